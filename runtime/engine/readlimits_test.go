package engine

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestALongCommandLineIsCut(t *testing.T) {
	if p, _ := readProcess(os.Getpid(), 3); p.Command != os.Args[0][:3]+"..." {
		t.Errorf("got %q", p.Command)
	}
}

func TestVisitDevicesSkipsWhiteoutsAndLinks(t *testing.T) {
	testenv.NeedRoot(t)
	top := t.TempDir()
	for _, err := range []error{
		os.MkdirAll(filepath.Join(top, "a/b"), 0o700),
		unix.Mknod(filepath.Join(top, "a/b/null"), unix.S_IFCHR, int(unix.Mkdev(1, 3))),
		unix.Mknod(filepath.Join(top, "a/whiteout"), unix.S_IFCHR, 0),
		os.Symlink("/dev", filepath.Join(top, "link")),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, err := os.Open(top)
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()

	var found []string
	visitDevices(int(dir.Fd()), "", func(path, device string) { found = append(found, path, device) })
	if want := []string{"/a/b/null", "char 1:3"}; !slices.Equal(found, want) {
		t.Errorf("got %q, want %q", found, want)
	}
}
