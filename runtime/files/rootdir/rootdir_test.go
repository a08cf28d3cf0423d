package rootdir

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
)

func TestEntries(t *testing.T) {
	root, err := os.OpenRoot(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	err = errors.Join(root.Mkdir("dir", 0o755), syscall.Mkfifo(filepath.Join(root.Name(), "pipe"), 0o600))
	for i := range 2*batch + 1 {
		err = errors.Join(err, root.Symlink("x", "dir/"+strconv.Itoa(i)))
	}
	if err != nil {
		t.Fatal(err)
	}
	for e, err := range Entries(root, "dir") {
		if err != nil || root.Remove("dir/"+e.Name()) != nil {
			t.Fatal(e, err)
		}
	}
	if err := root.Remove("dir"); err != nil {
		t.Errorf("entries were skipped: %v", err)
	}
	for _, err = range Entries(root, "pipe") {
		break
	}
	if !errors.Is(err, syscall.ENOTDIR) {
		t.Errorf("listing a FIFO gives %v", err)
	}
}
