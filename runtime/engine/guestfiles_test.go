package engine

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

func TestGuestFilesOpensOnlyPlainFiles(t *testing.T) {
	at := t.TempDir() + "/"
	dir, err := os.Open(at)
	err = errors.Join(err, os.WriteFile(at+"file", make([]byte, 8192), 0o600), os.Symlink("file", at+"link"),
		unix.Mkfifo(at+"fifo", 0o600))
	if err != nil {
		t.Fatal(err)
	}
	defer dir.Close()
	for name, opens := range map[string]bool{".": true, "file": true, "link": false, "fifo": false, "..": false} {
		f, err := guestFiles{dir: dir}.Open(name)
		if err == nil {
			f.Close()
		}
		if (err == nil) != opens {
			t.Errorf("%s: %v", name, err)
		}
	}

	if err := errors.Join(os.Symlink("/file", at+"inside"), os.Symlink(at+"file", at+"outside")); err != nil {
		t.Fatal(err)
	}
	for name, opens := range map[string]bool{"link": true, "inside": true, "outside": false, "fifo": false} {
		if _, err := fs.Stat(guestFiles{dir: dir, followLinks: true}, name); (err == nil) != opens {
			t.Errorf("%s, if it follows links: %v", name, err)
		}
	}
}
