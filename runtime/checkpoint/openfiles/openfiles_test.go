package openfiles

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestChanged(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	dir, files := t.TempDir(), map[string]*os.File{}
	for name, flags := range map[string]int{
		"same": os.O_RDWR, "written": os.O_RDWR, "removed": os.O_RDONLY, "mapped": os.O_RDWR, "closed": os.O_RDWR,
		"log": os.O_WRONLY | os.O_APPEND,
	} {
		must(os.WriteFile(filepath.Join(dir, name), []byte("old"), 0o600))
		f, err := os.OpenFile(filepath.Join(dir, name), flags, 0)
		must(err)
		defer f.Close()
		files[name] = f
	}
	page, err := unix.Mmap(int(files["mapped"].Fd()), 0, 3, unix.PROT_WRITE, unix.MAP_SHARED)
	must(err)
	defer func() { must(unix.Munmap(page)) }()
	page[0] = 'a'
	for name := range files {
		must(os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Unix(1, 0)))
	}
	must(files["mapped"].Close())
	must(files["closed"].Close())

	mounts := Mounts{dir: dir}
	recorded, err := Record([]int{os.Getpid()}, mounts)
	must(err)
	page[0] = 'b'
	for _, name := range []string{"written", "closed", "log"} {
		must(os.WriteFile(filepath.Join(dir, name), []byte("new"), 0))
	}
	must(os.Remove(filepath.Join(dir, "removed")))
	changed, err := Changed(recorded, mounts)
	must(err)
	want := []string{dir + "/mapped", dir + "/removed", dir + "/written"}
	var fs unix.Statfs_t
	if must(unix.Statfs(dir, &fs)); fs.Type == unix.TMPFS_MAGIC { // tmpfs does not note writes through a mapping
		want = want[1:]
	}
	if !slices.Equal(changed, want) {
		t.Errorf("changed: %q, want %q", changed, want)
	}
}
