package image

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/tarfile"
)

// maxLook bounds a file that LookInto reads.
const maxLook = 1 << 20

// LookInto reads the first of some files that a root file system has, in a directory or an archive of this machine, without
// unpacking it; fs.ErrNotExist when there is none. Names are relative, as etc/hostname. No link leads out of it.
func LookInto(source string, names ...string) ([]byte, error) {
	st, err := os.Stat(source)
	if err != nil {
		return nil, err
	}
	if st.IsDir() {
		return lookIntoDir(source, names)
	}
	archive, err := openPlain(source)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", source, err)
	}
	defer archive.Close()
	for in := tarfile.NewReader(archive); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil, fs.ErrNotExist
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", source, err)
		}
		if h.Typeflag == tar.TypeReg && slices.Contains(names, path.Clean(h.Name)) {
			return in.Bytes(maxLook)
		}
	}
}

func lookIntoDir(dir string, names []string) ([]byte, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	for _, name := range names {
		f, err := root.Open(filepath.FromSlash(name))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		defer f.Close()
		return io.ReadAll(io.LimitReader(f, maxLook))
	}
	return nil, fs.ErrNotExist
}
