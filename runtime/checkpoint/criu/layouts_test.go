package criu

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestPostCopyRefusesAHugeAddressSpace(t *testing.T) {
	reserved, err := unix.Mmap(-1, 0, maxLazy, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		t.Skip(err)
	}
	defer func() { _ = unix.Munmap(reserved) }()
	self := []int{os.Getpid()}
	if _, err := readLayouts(self, false); err != nil {
		t.Error(err)
	}
	if _, err := readLayouts(self, true); err == nil || !strings.Contains(err.Error(), "post-copy") {
		t.Errorf("post-copy: %v", err)
	}
}
