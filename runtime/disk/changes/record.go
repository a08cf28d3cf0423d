package changes

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

// record is a change map together with the proof that it is current: a seal, or the bitmap that has the later writes.
// The zero value knows nothing.
type record struct {
	Map  runtime.ChangeMap `json:"-"`
	Size int64             `json:"size"` // of the image, in bytes

	// Exact is set in every new file. The tags in a file without it say nothing about free blocks.
	Exact bool `json:"exact"`

	Seal runtime.Seal `json:"seal,omitzero"` // while nothing writes to the image

	Device     uint64 `json:"device,omitempty"`
	Attachment string `json:"attachment,omitempty"` // of that device, or of a sealed one
	Bitmap     uint64 `json:"bitmap,omitempty"`     // its ID
}

// A record's file has the SHA-256 of the rest, one line of JSON, and the map. It is written without a sync, because a
// lost or damaged record only costs a comparison of checksums.

func (r record) write(path string) error {
	r.Exact = true
	header, err := json.Marshal(r)
	if err != nil {
		return err
	}
	body := append(append(header, '\n'), r.Map.Delta(runtime.ChangeMap{}, r.Size)...)
	sum := sha256.Sum256(body)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteFileNoSync(path, append(sum[:], body...), 0o600)
}

// readRecord returns the zero record for a file that is missing or damaged.
func readRecord(path string) (r record) {
	raw, _ := os.ReadFile(path)
	if len(raw) < sha256.Size || sha256.Sum256(raw[sha256.Size:]) != [sha256.Size]byte(raw) {
		return record{}
	}
	header, delta, _ := bytes.Cut(raw[sha256.Size:], []byte{'\n'})
	err := json.Unmarshal(header, &r)
	if err == nil {
		r.Map, err = runtime.ChangeMap{}.Apply(delta, r.Size)
	}
	if err != nil {
		return record{}
	}
	if !r.Exact {
		r.Map = runtime.ChangeMap{}.Completed(r.Size, newTag())
	}
	return r
}

// removeRecord deletes the file of a record durably (idempotent).
func removeRecord(path string) error {
	err := os.Remove(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(path))
}
