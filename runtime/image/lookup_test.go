package image

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// A directory and its archive have the same files.
func TestLookInto(t *testing.T) {
	dir, file := t.TempDir(), filepath.Join(t.TempDir(), "root.tar")
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "etc"), 0o755), os.WriteFile(filepath.Join(dir, "etc/old.conf"), []byte("x"), 0o644), os.Symlink(file, filepath.Join(dir, "out"))); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(TarDir(t.Context(), dir, f), f.Close()); err != nil {
		t.Fatal(err)
	}
	for _, source := range []string{dir, file} {
		if got, err := LookInto(source, "etc/none", "etc/old.conf"); err != nil || string(got) != "x" {
			t.Errorf("%s: got %q, %v", source, got, err)
		}
		if _, err := LookInto(source, "etc/none"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: what is not there gives %v", source, err)
		}
		if got, err := LookInto(source, "out"); err == nil {
			t.Errorf("%s: followed a link outside and read %d bytes", source, len(got))
		}
	}
}
