package confined

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var beneath = unix.OpenHow{Flags: unix.O_PATH, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_XDEV}

func openDirectory(t *testing.T, path string) int {
	dir, err := os.Open(path)
	testenv.Must(t, err)
	t.Cleanup(func() { dir.Close() })
	return int(dir.Fd())
}

func TestFileThatMovesAwayIsOpenedOrMissing(t *testing.T) {
	top := t.TempDir()
	inside := filepath.Join(top, "dir", "moving")
	outside := filepath.Join(top, "moving")
	testenv.Must(t, os.MkdirAll(inside, 0o755))
	dir := openDirectory(t, filepath.Dir(inside))

	moved := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 10_000 && err == nil; i++ {
			err = unix.Rename(inside, outside)
			inside, outside = outside, inside
		}
		moved <- err
	}()
	unexpected := map[error]int{}
	for len(moved) == 0 {
		for _, name := range []string{"moving", "moving/../moving"} {
			fd, err := Open(dir, name, beneath)
			if err == nil {
				unix.Close(fd)
			} else if err != unix.ENOENT {
				unexpected[err]++
			}
		}
	}
	testenv.Must(t, <-moved)
	if len(unexpected) > 0 {
		t.Errorf("the lookups failed with these errors: %v", unexpected)
	}
}

func TestPathThatLeavesIsRefused(t *testing.T) {
	for dir, name := range map[string]string{t.TempDir(): "..", "/": "proc"} {
		if _, err := Open(openDirectory(t, dir), name, beneath); err != unix.EXDEV {
			t.Errorf("opening %s in %s returns %v, want EXDEV", name, dir, err)
		}
	}
}
