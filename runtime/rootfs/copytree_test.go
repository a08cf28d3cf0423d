package rootfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestChmodRefusesALink(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Symlink(file, link), chmodNoFollow(file, 0o640)); err != nil {
		t.Fatal(err)
	}
	if err := chmodNoFollow(link, 0o644); !errors.Is(err, unix.ELOOP) {
		t.Errorf("chmod of a link: %v", err)
	}
	if st, err := os.Stat(file); err != nil || st.Mode() != 0o640 {
		t.Errorf("the file: %v, %v", st, err)
	}
}
