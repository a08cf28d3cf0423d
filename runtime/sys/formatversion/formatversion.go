// Package formatversion holds the format versions of everything that vzcluster stores, and refuses data of a newer
// version. It does not know what the data contains. docs/internals/formats.md lists what each version covers.
//
// The one rule for callers: check the version before the data is parsed or changed, and never handle ErrNewer as
// damage.
package formatversion

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// ErrNewer matches the errors about data that only a later version of vzcluster can read.
var ErrNewer = errors.New("written by a newer version")

// ErrOlder matches the errors about saved memory that only an earlier version of vzcluster can restore.
var ErrOlder = errors.New("saved by an earlier version of vzcluster")

// First is the version of every format in release 0.1, and of a directory that records no version. A writer states the
// lowest version that can hold its data, not the newest one that it knows.
const First = 1

// Kind is a kind of stored data that has a version of its own.
type Kind struct {
	newest int    // this build reads all versions from First to this one
	file   string // holds the version of a directory as a decimal number; empty for data that is no directory
}

// The kinds of stored data.
var (
	State      = Kind{newest: 1}                        // a snapshot of the replicated state
	Backup     = Kind{newest: 2}                        // of a container or a cluster, in a repository or a file
	Manifest   = Kind{newest: 1}                        // a document for 'vzcluster apply'
	DataDir    = Kind{newest: 1, file: "format"}        // data_dir, and its directory of containers
	RunDir     = Kind{newest: 1, file: "format"}        // run_dir
	Standby    = Kind{newest: 1, file: "format"}        // a standby copy
	Checkpoint = Kind{newest: 5, file: "vz-format.img"} // a migration sends only files that end in .img
)

// oldestCheckpoint is the oldest version that this build restores. It writes only the newest.
const oldestCheckpoint = 3

// Newest returns the highest version that this build reads.
func (k Kind) Newest() int { return k.newest }

// File returns the name of the file that holds the version of a directory.
func (k Kind) File() string { return k.file }

type newerError struct {
	what            string
	version, newest int
}

func (e newerError) Error() string {
	return fmt.Sprintf("%s has format version %d, and this vzcluster reads up to version %d; "+
		"install the version of vzcluster that wrote it, or a later one", e.what, e.version, e.newest)
}

func (newerError) Unwrap() error { return ErrNewer }

// Check returns ErrNewer if this build cannot read a version. What names the data, as in "the backup".
func (k Kind) Check(what string, version int) error {
	if version > k.newest {
		return newerError{what, version, k.newest}
	}
	return nil
}

// CheckDir is Check for a directory, which need not exist. It returns another error if the version cannot be read.
func (k Kind) CheckDir(dir string) error {
	version, err := k.recorded(dir)
	return cmp.Or(err, k.Check(dir, version))
}

// CheckCheckpoint is CheckDir for a complete checkpoint. It also returns ErrOlder.
func CheckCheckpoint(dir string) error {
	version, err := Checkpoint.recorded(dir)
	if err != nil || version >= oldestCheckpoint {
		return cmp.Or(err, Checkpoint.Check(dir, version))
	}
	return fmt.Errorf("the memory was %w, in format version %d instead of %d; "+
		"restore it with that version, or start the container from its disk",
		ErrOlder, max(version, First), oldestCheckpoint)
}

// recorded returns 0 if dir records no version.
func (k Kind) recorded(dir string) (int, error) {
	path := filepath.Join(dir, k.file)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("failed to read a format version: %w", err)
	}
	version, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil || version < First {
		return 0, fmt.Errorf("%s is damaged: it holds no format version; "+
			"delete it if no newer vzcluster has used the directory", path)
	}
	return version, nil
}

// Raise durably records that a directory holds data of a version, unless it records that version or a higher one. Call
// it before such data is written.
func (k Kind) Raise(dir string, version int) error {
	return k.raise(dir, version, atomicfile.WriteFile)
}

// RaiseNoSync is Raise for a directory that the caller syncs, or that need not survive a power failure.
func (k Kind) RaiseNoSync(dir string, version int) error {
	return k.raise(dir, version, atomicfile.WriteFileNoSync)
}

func (k Kind) raise(dir string, version int, write func(string, []byte, os.FileMode) error) error {
	if old, err := k.recorded(dir); err != nil || old >= version {
		return err
	}
	if err := write(filepath.Join(dir, k.file), fmt.Appendln(nil, version), 0o644); err != nil {
		return fmt.Errorf("failed to record the format version of %s: %w", dir, err)
	}
	return nil
}
