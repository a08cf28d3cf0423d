package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// changed says that a source is neither what it was nor what it is going to be: nobody could say what such a template holds.
func changed(path string) error {
	return fmt.Errorf("%s was changed while it was read; import it again when nobody writes there", path)
}

// steadyFile is an archive that ends with an error if it was written to since it was opened. Who puts another file in its place
// disturbs nobody.
type steadyFile struct {
	*os.File
	was fs.FileInfo
}

func openSteady(file string) (io.ReadCloser, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	was, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &steadyFile{f, was}, nil
}

func (f *steadyFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	if errors.Is(err, io.EOF) {
		if now, err := f.Stat(); err != nil || now.Size() != f.was.Size() || !now.ModTime().Equal(f.was.ModTime()) {
			return n, errors.Join(err, changed(f.Name()))
		}
	}
	return n, err
}

// stamp is what the kernel changes with everything that is done to a file.
type stamp struct {
	ino   uint64
	ctime syscall.Timespec
}

// stamps of a tree say, when they are taken twice, whether anything in it has changed in between.
type stamps map[string]stamp

func (s stamps) note(path string, d fs.DirEntry) error {
	info, err := d.Info()
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	s[path] = stamp{st.Ino, st.Ctim}
	return nil
}

// same takes them once more.
func (s stamps) same(ctx context.Context, dir string) error {
	now := stamps{}
	err := filepath.WalkDir(dir, func(p string, d fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err == nil {
			err = now.note(p, d)
		}
		if err == nil && now[p] != s[p] {
			return changed(p)
		}
		return err
	})
	if err == nil && len(now) != len(s) { // cannot be: its directory has changed
		err = changed(dir)
	}
	return err
}
