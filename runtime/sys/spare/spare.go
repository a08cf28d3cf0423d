// Package spare keeps a second copy of a small file that the agent could not make again, and repairs the file from it.
// The copy lies beside the file, so it guards against the loss of one file, but not of a disk.
//
// The one rule for callers: call Keep after each write, and delete the file with Remove or with its directory.
package spare

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// suffix ends the name of a copy. It holds the SHA-256 of the contents, and then the contents.
const suffix = ".spare"

// Keep copies a file that has just been written. If that fails, the file has no copy until the next Repair. It does not
// sync, because Repair also renews the copy after a power failure.
func Keep(path string) {
	contents, err := os.ReadFile(path)
	if err == nil {
		sum := sha256.Sum256(contents)
		err = atomicfile.WriteFileNoSync(path+suffix, append(sum[:], contents...), 0o600)
	}
	if err != nil {
		_ = os.Remove(path + suffix) // an old copy is worse than none
	}
}

// Repair replaces a file that is missing or not valid with its copy, if that is valid. It renews the copy of a valid
// file. Without either, it changes nothing, and leaves the error to the reader of the file.
func Repair(path string, valid func([]byte) bool) error {
	copied, intact := read(path)
	contents, err := os.ReadFile(path)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist): // the file may be intact
	case err == nil && valid(contents):
		if !intact || !bytes.Equal(copied, contents) {
			Keep(path)
		}
	case intact && valid(copied):
		if err := atomicfile.WriteFile(path, copied, 0o600); err != nil {
			return fmt.Errorf("failed to repair %s: %w", path, err)
		}
	}
	return nil
}

func read(path string) (contents []byte, intact bool) {
	raw, err := os.ReadFile(path + suffix)
	if err != nil || len(raw) < sha256.Size {
		return nil, false
	}
	contents = raw[sha256.Size:]
	return contents, sha256.Sum256(contents) == [sha256.Size]byte(raw)
}

// Remove deletes a file and its copy (idempotent).
func Remove(path string) error {
	if err := os.RemoveAll(path + suffix); err != nil {
		return err
	}
	return os.RemoveAll(path)
}
