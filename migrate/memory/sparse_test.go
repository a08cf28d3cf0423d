package memory

import (
	"bytes"
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// reserve maps 16 GiB, writes a few pages and reads another one. It returns the mapping and the written pages.
func reserve(t *testing.T) (all extent, written extents) {
	const pages = 4 << 20
	mapped, err := unix.Mmap(-1, 0, pages*PageSize, unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_NORESERVE)
	must(t, err)
	t.Cleanup(func() { must(t, unix.Munmap(mapped)) })
	_ = unix.Madvise(mapped, unix.MADV_NOHUGEPAGE) // the kernel may have no huge pages
	first := uint64(uintptr(unsafe.Pointer(&mapped[0]))) / PageSize
	table := regionPages - first%regionPages // the first page of a page table
	for _, page := range []uint64{0, table + 511, table + 512, table + 2048, pages / 2, pages/2 + 700, pages - 1} {
		mapped[page*PageSize] = 1
		written.add(extent{first + page, first + page + 1})
	}
	if mapped[pages/4*PageSize] != 0 {
		t.Fatal("new memory is not empty")
	}
	return extent{first, first + pages}, written
}

// bytesRead returns how much this process has read from files.
func bytesRead(t *testing.T) int {
	counters, err := proc.ReadFields("/proc/self/io")
	if err != nil {
		t.Skip("the kernel does not count reads")
	}
	return counters.Int("rchar")
}

func TestUnusedAddressSpaceIsNotRead(t *testing.T) {
	testenv.NeedRoot(t)
	all, written := reserve(t)
	pagemap, err := openPagemap(os.Getpid())
	must(t, err)
	defer pagemap.Close()
	before := bytesRead(t)

	found, err := ownPages(&proc.PageWindow{File: pagemap}, all)
	if err != nil || !slices.Equal(found, written) {
		t.Errorf("a round without tracking found %v, %v; want %v", found, err, written)
	}
	found = nil
	err = new(softDirty).scan(pagemap, all, true, func(e extent, _ bool) { found.add(e) })
	if err != nil || !slices.Equal(found, written) {
		t.Errorf("soft-dirty tracking found %v, %v; want %v", found, err, written)
	}
	if read := bytesRead(t) - before; proc.CanSkipUnused() && read > 1<<20 {
		t.Errorf("%d bytes of the pagemap were read", read)
	}
}

func TestOldKernelsLeaveSparseProcessesToTheDump(t *testing.T) {
	testenv.NeedRoot(t)
	r := NewReader(nil)
	r.skipsUnused = false
	hasPrivate := func() bool {
		all, err := r.find([]int{os.Getpid()})
		must(t, err)
		return slices.ContainsFunc(all[0].regions, func(r region) bool { return !r.shared })
	}
	if !hasPrivate() {
		t.Error("the rounds ignore an ordinary process")
	}
	for range 16 {
		reserve(t)
	}
	if hasPrivate() {
		t.Error("the rounds search 256 GiB of unused address space")
	}
}

// Pages without a hash are sent again, so the target has them all.
func TestHashesOfScatteredPagesAreLimited(t *testing.T) {
	const pages = 320
	space := ProcessSpace(1)
	c := content{space: {}}
	for i := range uint64(pages) {
		c[space][i*regionPages] = page(byte(i), byte(i>>8), 1)
	}
	s := NewSender()
	s.allowance = 0
	s.SendParts()
	store, dir := newStore(t, free)
	var wire bytes.Buffer
	s.Begin(&wire, false)
	must(t, c.round(s))
	must(t, store.Receive(&wire, false))
	if size := len(s.known[space].leaves) * leafPages * hashSize; size > (2*pages+leafPages)*hashSize {
		t.Errorf("the hashes of %d pages take %d bytes", pages, size)
	}

	for i := range uint64(pages / 2) {
		c[space][2*i*regionPages] = page(byte(i), 2, 2)
	}
	s.Begin(&wire, true)
	_, err := serve(t, c, s)
	must(t, err)
	must(t, store.Receive(&wire, true))
	c.same(t, dir)
}
