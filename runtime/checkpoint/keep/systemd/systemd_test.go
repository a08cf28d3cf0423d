package systemd

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

func pidRef(pid, fd int, id uint64) []byte {
	ref := binary.NativeEndian.AppendUint32(nil, uint32(pid))
	ref = binary.NativeEndian.AppendUint32(ref, uint32(fd))
	return binary.NativeEndian.AppendUint64(ref, id)
}

func TestOnlyWholeReferencesMatch(t *testing.T) {
	pidfds := map[int]target{5: {pid: 70, id: 900}, 6: {pid: -1, id: 901}}
	for name, c := range map[string]struct {
		memory []byte
		want   []int
	}{
		"running":     {pidRef(70, 5, 900), []int{8}},
		"reaped":      {pidRef(71, 6, 901), []int{8}},
		"32-bit":      {append(make([]byte, 4), pidRef(70, 5, 900)...), []int{12}},
		"another PID": {pidRef(71, 5, 900), nil},
		"no PID":      {pidRef(0, 6, 901), nil},
		"another fd":  {pidRef(70, 6, 900), nil},
		"another ID":  {pidRef(70, 5, 900+1<<32), nil},
		"truncated":   {pidRef(70, 5, 900)[:15], nil},
	} {
		if got, _ := cachedIDs(c.memory, pidfds); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestIDsAreClearedAcrossChunksAndMappings(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	pid := os.Getpid()
	fd, err := unix.PidfdOpen(pid, 0)
	must(err)
	defer unix.Close(fd)
	var st unix.Stat_t
	must(unix.Fstat(fd, &st))
	memory, err := unix.Mmap(-1, 0, 4*chunkSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	must(err)
	defer func() { must(unix.Munmap(memory)) }()

	offsets := []int{0, chunkSize - 8, 2*chunkSize - 8, len(memory) - refSize}
	for _, at := range offsets {
		copy(memory[at:], pidRef(pid, fd, st.Ino))
	}
	must(ForgetIDs([]int{pid}))
	if !slices.Equal(memory[:refSize], pidRef(pid, fd, st.Ino)) {
		t.Error("a process that is not systemd was changed")
	}

	file, err := os.OpenFile("/proc/self/mem", os.O_RDWR, 0)
	must(err)
	defer file.Close()
	start := uint64(uintptr(unsafe.Pointer(&memory[0])))
	halves := []proc.Mapping{
		{Start: start, End: start + 2*chunkSize, Permissions: "rw-p", Inode: "0"},
		{Start: start + 2*chunkSize, End: start + 4*chunkSize, Permissions: "rw-p", Inode: "0", Name: "[heap]"},
	}
	for _, a := range anonymousAreas(slices.Values(halves)) {
		must((&search{forget: true}).inArea(file, a, pidfdsOf(pid)))
	}
	for _, at := range offsets {
		if !slices.Equal(memory[at:at+refSize], pidRef(pid, fd, 0)) {
			t.Errorf("offset %d has %x", at, memory[at:at+refSize])
		}
	}
}

func TestMayReadID(t *testing.T) {
	for call, want := range map[int]bool{-1: true, unix.SYS_FSTAT: true, unix.SYS_EPOLL_PWAIT: false} {
		if got := mayReadID(fmt.Sprintln(call, "0x4 0x7ffd")); got != want {
			t.Errorf("call %d: got %t", call, got)
		}
	}
}

func TestTooMuchMemoryIsRefused(t *testing.T) {
	half := daemon{areas: []area{{end: maxSearched / 2}}}
	if err := checkSize([]daemon{half, half}); err != nil {
		t.Error(err)
	}
	if checkSize([]daemon{half, half, half}) == nil {
		t.Error("the limit does not apply to the sum")
	}
}

func TestUnknownLayoutIsRefused(t *testing.T) {
	own := proc.Name(os.Getpid())
	rename := func(name string) {
		if err := os.WriteFile("/proc/self/comm", []byte(name), 0); err != nil {
			t.Fatal(err)
		}
	}
	defer rename(own)
	page, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = unix.Munmap(page) }()
	id := binary.NativeEndian.AppendUint64(nil, 900)
	for name, c := range map[string]struct {
		program string
		isChild bool
		memory  []byte
		refused bool
	}{
		"cached":                  {"systemd", true, pidRef(70, 5, 900), false},
		"not read yet":            {"systemd", true, pidRef(70, 5, 0), false},
		"version without a cache": {"systemd", true, pidRef(70, 5, 0x55aa00001000), false},
		"ID behind a new member":  {"systemd", true, append(pidRef(70, 5, 0), id...), true},
		"ID first":                {"systemd-logind", false, append(id, pidRef(70, 5, 0)...), true},
		"members swapped":         {"systemd", true, pidRef(5, 70, 900), true},
		"only a stored pidfd":     {"systemd", false, pidRef(0, 0, 0), false},
		"daemon without a PidRef": {"systemd-udevd", true, pidRef(0, 0, 0), false},
	} {
		rename(c.program)
		d := daemon{pid: os.Getpid(), pidfds: map[int]target{5: {pid: 70, id: 900, isChild: c.isChild}}}
		start := uint64(uintptr(unsafe.Pointer(&page[0])))
		copy(page, c.memory)
		d.areas = []area{{start: start, end: start + uint64(len(c.memory))}}
		if err := new(search).inProcess(d); (err != nil) != c.refused {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
