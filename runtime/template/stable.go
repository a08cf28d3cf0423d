package template

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/fstree"
)

// errChanged returns the error for a source that changed during the import. The template would be an inconsistent mix.
func errChanged(path string) error {
	return fmt.Errorf("%s was changed while it was read; stop writing to it and import it again", path)
}

// stableFile is a file whose last Read fails if the file was modified after it was opened. Renaming another file over
// it is harmless.
type stableFile struct {
	*os.File
	was fs.FileInfo
}

func openStable(file string) (io.ReadCloser, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	was, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &stableFile{f, was}, nil
}

func (f *stableFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	if errors.Is(err, io.EOF) {
		if now, err := f.Stat(); err != nil || now.Size() != f.was.Size() || !now.ModTime().Equal(f.was.ModTime()) {
			return n, errors.Join(err, errChanged(f.Name()))
		}
	}
	return n, err
}

// stamp changes with every modification of a file.
type stamp struct {
	ino   uint64
	ctime unix.Timespec
}

func stampOf(e *fstree.Entry) stamp { return stamp{e.Ino, e.Ctim} }

// stamps maps the names in a tree to stamps. Comparing two scans shows whether the tree has changed.
type stamps map[string]stamp

// verify scans dir again and returns an error if anything has changed. Removing a file changes its directory's stamp.
func (s stamps) verify(ctx context.Context, dir string) error {
	top, err := fstree.Open(dir, ".")
	if err != nil {
		return err
	}
	defer top.Close()
	return new(fstree.Reader).Walk(ctx, top, func(e *fstree.Entry) error {
		if socket := e.Type() == 0; !socket && s[e.Name] != stampOf(e) {
			return errChanged(filepath.Join(dir, e.Name))
		}
		return nil
	})
}
