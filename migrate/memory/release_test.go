package memory

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestReleaseEmptiesOnlyDeletedFiles(t *testing.T) {
	const size = 2*releaseStep + 1
	for deleted, want := range map[bool]int64{true: 0, false: size} {
		name := filepath.Join(t.TempDir(), "pages-1.img")
		watched, err := os.Create(name)
		must(t, err)
		defer watched.Close()
		f, err := os.OpenFile(name, os.O_WRONLY, 0)
		must(t, errors.Join(err, watched.Truncate(size)))
		if deleted {
			must(t, os.Remove(name))
		}
		release(f)
		info, err := watched.Stat()
		if must(t, err); info.Size() != want {
			t.Errorf("deleted %v: the file has %d bytes, want %d", deleted, info.Size(), want)
		}
	}
}
