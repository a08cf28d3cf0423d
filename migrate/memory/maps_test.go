package memory

import (
	"os"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

func TestMappingsThatMergeAreReadOnce(t *testing.T) {
	mapping := func(start, end uint64) *proc.Mapping {
		return &proc.Mapping{Start: start, End: end, Permissions: "rw-p", Inode: "0"}
	}
	got := regionsOf([]*proc.Mapping{mapping(0x1000, 0x3000), mapping(0x1000, 0x5000), mapping(0x4000, 0x5000)})
	if want := []region{{start: 0x1000, end: 0x3000}, {start: 0x3000, end: 0x5000}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// Regions must also ascend in the kernel's list for a process that keeps splitting and merging its mappings.
func TestRegionsAscendWhileMappingsMerge(t *testing.T) {
	const pages = 256 // more mappings than the kernel lists at once
	area, err := unix.Mmap(-1, 0, pages*PageSize, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	must(t, err)
	var merger sync.WaitGroup
	t.Cleanup(merger.Wait)
	merger.Go(func() {
		for t.Context().Err() == nil {
			for i := 0; i < pages; i += 2 {
				_ = unix.Mprotect(area[i*PageSize:][:PageSize], unix.PROT_READ)
			}
			_ = unix.Mprotect(area, unix.PROT_READ|unix.PROT_WRITE)
		}
		_ = unix.Munmap(area)
	})
	for round := range 1000 {
		regions, err := readMaps(os.Getpid())
		must(t, err)
		for i, r := range regions[1:] {
			if r.start < regions[i].end {
				t.Fatalf("list %d: a region begins at %#x, the one before it ends at %#x", round, r.start,
					regions[i].end)
			}
		}
	}
}
