package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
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

// stamps maps paths to stamps. Comparing two scans shows whether a tree has changed.
type stamps map[string]stamp

func (s stamps) record(path string) error {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return &fs.PathError{Op: "lstat", Path: path, Err: err}
	}
	s[path] = stamp{st.Ino, st.Ctim}
	return nil
}

// verify scans dir again and returns an error if anything has changed.
func (s stamps) verify(ctx context.Context, dir string) error {
	now := stamps{}
	err := filepath.WalkDir(dir, func(p string, _ fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err == nil {
			err = now.record(p)
		}
		if err == nil && now[p] != s[p] {
			return errChanged(p)
		}
		return err
	})
	if err == nil && len(now) != len(s) { // not expected: removing a file changes its directory's stamp
		err = errChanged(dir)
	}
	return err
}
