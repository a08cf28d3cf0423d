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

// maxLookup is the maximum size of a file that LookInto reads.
const maxLookup = 1 << 20

// LookInto reads the first of the named files that exists in a local root file system, which is a directory or an
// archive. It returns fs.ErrNotExist if none exists. Names are relative, like etc/hostname. It follows no symlink out
// of the root.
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
		return nil, fmt.Errorf("failed to read %s: %w", source, err)
	}
	defer archive.Close()
	for in := tarfile.NewReader(archive); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return nil, fs.ErrNotExist
		}
		if err != nil {
			return nil, fmt.Errorf("failed to read %s: %w", source, err)
		}
		if h.Typeflag == tar.TypeReg && slices.Contains(names, path.Clean(h.Name)) {
			return in.Bytes(maxLookup)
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
		return io.ReadAll(io.LimitReader(f, maxLookup))
	}
	return nil, fs.ErrNotExist
}
