package blockcopy

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
)

// maxUndo bounds an undoLog, in bytes. A standby copy usually lacks the writes of a few seconds.
const maxUndo = 1 << 30

// undoLog holds the data that a Receiver has overwritten, in a file without a name. It does not outlast its process.
type undoLog struct {
	file    *os.File
	records []header // in the order of the file
	bytes   int64
	err     error // why the log is incomplete
}

// save must precede a write of an image. A failure only makes the log incomplete.
func (u *undoLog) save(image io.ReaderAt, h header) {
	if u == nil || u.err != nil {
		return
	}
	if u.bytes+int64(h.length) > maxUndo {
		u.err = fmt.Errorf("more than %d MiB were overwritten", maxUndo>>20)
		return
	}
	u.err = withBuffer(h.length, func(old []byte) error {
		if _, err := image.ReadAt(old, h.offset); err != nil {
			return err
		}
		_, err := u.file.WriteAt(old, u.bytes)
		return err
	})
	u.records = append(u.records, h)
	u.bytes += int64(h.length)
}

// AllowUndo makes the Receiver keep the data that it overwrites, in a directory, until it is closed.
func (r *Receiver) AllowUndo(dir string) error {
	f, err := os.CreateTemp(dir, "undo")
	if err != nil {
		return err
	}
	r.undo = &undoLog{file: f}
	return os.Remove(f.Name())
}

// Undo gives the images the data that they had at AllowUndo, durably. It must precede Release. After an error, the
// images hold no state of one instant.
func (r *Receiver) Undo() error {
	u := r.undo
	if u == nil {
		return errors.New("the overwritten data was not kept")
	}
	r.undo = nil
	defer u.file.Close()
	if u.err != nil {
		return u.err
	}
	for _, h := range slices.Backward(u.records) {
		u.bytes -= int64(h.length)
		err := withBuffer(h.length, func(old []byte) error {
			if _, err := u.file.ReadAt(old, u.bytes); err != nil {
				return err
			}
			return r.Write(h.disk, h.offset, old)
		})
		if err != nil {
			return err
		}
	}
	return r.Sync()
}
