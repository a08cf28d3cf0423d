package formatversion

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestVersionOfADirectoryOnlyRises(t *testing.T) {
	dir, older, newer := t.TempDir(), Kind{1, "format"}, Kind{2, "format"}
	if err := errors.Join(older.CheckDir(filepath.Join(dir, "absent")), older.CheckDir(dir), newer.Raise(dir, First),
		older.CheckDir(dir)); err != nil {
		t.Fatalf("a newer version that has used nothing new leaves no way back: %v", err)
	}
	if err := errors.Join(newer.Raise(dir, 2), newer.Raise(dir, First), newer.CheckDir(dir)); err != nil {
		t.Fatal(err)
	}
	err := older.CheckDir(dir)
	if want := dir + " has format version 2, and this vzcluster reads up to version 1"; !errors.Is(err, ErrNewer) ||
		!strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestDamagedVersionIsNeitherAcceptedNorReplaced(t *testing.T) {
	for _, text := range []string{"", "0", "two", "\x00\x00"} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, DataDir.File()), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if DataDir.Raise(dir, First) == nil {
			t.Errorf("%q was replaced", text)
		}
		if err := DataDir.CheckDir(dir); err == nil || errors.Is(err, ErrNewer) {
			t.Errorf("%q: got %v, want damage", text, err)
		}
	}
}
