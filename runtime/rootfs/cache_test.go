package rootfs

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// cached returns how many pages of a file are in memory.
func cached(t *testing.T, name string) (n int) {
	t.Helper()
	f, err := os.Open(name)
	must(t, err)
	defer f.Close()
	st, err := f.Stat()
	must(t, err)
	b, err := unix.Mmap(int(f.Fd()), 0, int(st.Size()), unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer func() { must(t, unix.Munmap(b)) }()
	pages := make([]byte, len(b)/os.Getpagesize())
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&b[0])), uintptr(len(b)),
		uintptr(unsafe.Pointer(&pages[0]))); errno != 0 {
		t.Fatal(errno)
	}
	for _, p := range pages {
		n += int(p & 1)
	}
	return n
}

// Template pages that one container has read are cached for all others, regardless of their ID ranges.
func TestTemplateIsCachedOnce(t *testing.T) {
	r, template := fixture(t)
	const pages = 256
	library := filepath.Join(template, "bin/library")
	must(t, os.WriteFile(library, bytes.Repeat([]byte("x"), pages*os.Getpagesize()), 0o755))
	other := spec(102)
	other.UIDBase = 5 * base
	one, two := filepath.Join(mount(t, r, spec(101), template),
		"bin/library"), filepath.Join(mount(t, r, other, template), "bin/library")
	f, err := os.OpenFile(library, os.O_RDWR, 0)
	must(t, err)
	defer f.Close()
	must(t, f.Sync()) // only clean pages can go
	must(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	if n := cached(t, two); n > pages/2 {
		t.Skipf("%d of %d pages stay in memory: this file system does not let them go", n, pages)
	}
	_ = read(t, one)
	if n := cached(t, two); n != pages {
		t.Errorf("one container has read %d pages, and another one finds %d of them in memory", pages, n)
	}
	must(t, os.Chmod(two, 0o700)) // copied up: now it is its own
	must(t, os.WriteFile(two, bytes.Repeat([]byte("y"), pages*os.Getpagesize()), 0o700))
	if got := read(t, one)[:1]; got != "x" {
		t.Errorf("what one container has written is read by the other: %q", got)
	}
}
