package systemd

import (
	"encoding/binary"
	"fmt"
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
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
		if got := cachedIDs(c.memory, pidfds); !slices.Equal(got, c.want) {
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
	for _, a := range anonymousAreas(fmt.Sprintf("%x-%x rw-p 0 00:00 0\n%[2]x-%x rw-p 0 00:00 0 [heap]\n",
		start, start+2*chunkSize, start+4*chunkSize)) {
		must(new(search).clearArea(file, a, pidfdsOf(pid)))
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
	half := daemon{areas: []area{{0, maxSearched / 2}}}
	if err := checkSize([]daemon{half, half}); err != nil {
		t.Error(err)
	}
	if checkSize([]daemon{half, half, half}) == nil {
		t.Error("the limit does not apply to the sum")
	}
}
