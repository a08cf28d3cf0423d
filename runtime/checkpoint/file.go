// Package checkpoint reads and writes the files that vzcluster adds to CRIU's images. Each one is a File, declared
// beside the code that uses its content. This package declares those that the agent reads too. Package imagefile edits
// CRIU's own images.
//
// The one rule for callers: a checkpoint may come from another host, so check every value before you act on it.
package checkpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
)

var (
	// ErrTooLarge matches the error about a file that exceeds its Limit.
	ErrTooLarge = errors.New("too large")
	// ErrInvalid matches the error about a file that cannot be decoded, or that its Validate rejects.
	ErrInvalid = errors.New("invalid")
)

// Unlimited is the Limit of a file whose Encoding does not hold it in memory.
const Unlimited = math.MaxInt64

// File describes a file with a value of type T. Its methods take the directory of a checkpoint.
type File[T any] struct {
	// Name is the base name. A live migration sends the file only if the name ends in ".img".
	Name string
	// Limit is the largest size in bytes. Write enforces it too, so that no dump succeeds that cannot be restored.
	Limit int64
	// Required makes a missing file an error that matches fs.ErrNotExist. Otherwise it stands for the zero value.
	Required bool
	// Durable makes Write atomic and synced. Other files are synced with the whole checkpoint, if that is needed.
	Durable bool
	// Mode holds the permissions. Zero means 0o600.
	Mode fs.FileMode
	// Encoding converts between the value and the bytes of the file.
	Encoding Encoding[T]
	// Validate checks a decoded value. It may be nil.
	Validate func(T) error
}

// Path returns the path of the file.
func (f File[T]) Path(images string) string { return filepath.Join(images, f.Name) }

// Exists reports whether the checkpoint has the file.
func (f File[T]) Exists(images string) (bool, error) {
	_, err := os.Stat(f.Path(images))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Remove deletes the file (idempotent).
func (f File[T]) Remove(images string) error {
	err := os.Remove(f.Path(images))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Write creates or replaces the file. After an error it may be incomplete, unless it is Durable.
func (f File[T]) Write(images string, value T) error {
	mode := cmp.Or(f.Mode, 0o600)
	if f.Durable {
		return atomicfile.Write(f.Path(images), mode, func(w io.Writer) error { return f.encode(w, value) })
	}

	file, err := os.OpenFile(f.Path(images), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	err = f.encode(file, value)
	return errors.Join(err, file.Close())
}

func (f File[T]) encode(w io.Writer, value T) error {
	if f.Limit != Unlimited { // a wrapper would keep io.Copy from using copy_file_range
		w = &limitedWriter{to: w, left: f.Limit}
	}
	err := f.Encoding.Encode(w, value)
	if errors.Is(err, ErrTooLarge) {
		return f.tooLarge()
	}
	return err
}

// Read returns the validated value of the file, or the zero value with an error.
func (f File[T]) Read(images string) (T, error) {
	var value, zero T
	if err := f.ReadInto(images, &value); err != nil {
		return zero, err
	}
	return value, nil
}

// ReadInto is Read for an Encoding that needs a prepared value, such as an open file to fill.
func (f File[T]) ReadInto(images string, value *T) error {
	file, err := os.Open(f.Path(images))
	if errors.Is(err, fs.ErrNotExist) {
		if f.Required {
			return fmt.Errorf("the checkpoint has no %s: %w", f.Name, err)
		}
		return nil
	}
	if err != nil {
		return err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return err
	}
	if info.Size() > f.Limit {
		return f.tooLarge()
	}
	return f.Decode(file, value)
}

// Decode decodes and validates the content of the file. It reads at most Limit bytes.
func (f File[T]) Decode(r io.Reader, value *T) error {
	if f.Limit != Unlimited {
		r = io.LimitReader(r, f.Limit)
	}
	err := f.Encoding.Decode(r, value)
	if errors.As(err, new(*fs.PathError)) { // a fault of the disk says nothing about the content
		return err
	}
	if err == nil && f.Validate != nil {
		err = f.Validate(*value)
	}
	if err != nil {
		return fmt.Errorf("%s is %w: %w", f.Name, ErrInvalid, err)
	}
	return nil
}

func (f File[T]) tooLarge() error {
	return fmt.Errorf("%s is %w: its limit is %d bytes", f.Name, ErrTooLarge, f.Limit)
}

// limitedWriter fails with ErrTooLarge instead of writing more than left bytes.
type limitedWriter struct {
	to   io.Writer
	left int64
}

func (w *limitedWriter) Write(b []byte) (int, error) {
	if int64(len(b)) > w.left {
		return 0, ErrTooLarge
	}
	w.left -= int64(len(b))
	return w.to.Write(b)
}
