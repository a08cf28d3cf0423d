package atomicfile

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

// checkOnlyFile fails unless dir holds nothing but "file", with the given content and mode.
func checkOnlyFile(t *testing.T, dir, content string, mode os.FileMode) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 1 {
		t.Fatalf("directory has %v, %v; want one file", entries, err)
	}
	got, err := os.ReadFile(filepath.Join(dir, "file"))
	if err != nil || string(got) != content {
		t.Errorf("content = %q, %v; want %q", got, err, content)
	}
	if info, err := entries[0].Info(); err != nil || info.Mode() != mode {
		t.Errorf("file info = %v, %v; want mode %v", info, err, mode)
	}
}

func TestReplacesContentAndMode(t *testing.T) {
	for name, write := range map[string]func(string, []byte, os.FileMode) error{
		"WriteFile":       WriteFile,
		"WriteFileNoSync": WriteFileNoSync,
		"WriteInRootNoSync": func(path string, data []byte, mode os.FileMode) error {
			root, err := os.OpenRoot(filepath.Dir(path))
			if err != nil {
				return err
			}
			defer root.Close()
			if err := root.Symlink("victim", "file.vzcluster-new"); err != nil { // must not be followed
				return err
			}
			return WriteInRootNoSync(root, "file", data, mode, os.Getuid(), os.Getgid())
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			path := filepath.Join(dir, "file")
			if err := errors.Join(os.WriteFile(path, []byte("old"), 0o644),
				write(path, []byte("new"), 0o600)); err != nil {
				t.Fatal(err)
			}
			checkOnlyFile(t, dir, "new", 0o600)
		})
	}
}

func TestFailedWriteKeepsOldFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	if err := WriteFile(path, []byte("old"), 0o640); err != nil {
		t.Fatal(err)
	}
	err := Write(path, 0o600, func(io.Writer) error {
		entries, _ := os.ReadDir(dir)
		if len(entries) != 2 || !IsTemp(entries[0].Name(), "file") || IsTemp(entries[1].Name(), "file") {
			t.Errorf("directory has %v; want a temporary file and the old file", entries)
		}
		return io.ErrShortWrite
	})
	if !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("Write = %v; want the error of the callback", err)
	}
	checkOnlyFile(t, dir, "old", 0o640)
}
