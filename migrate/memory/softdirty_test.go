package memory

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestSoftDirtyAndFrame(t *testing.T) {
	const frame, other = pmPresent | 7, pmPresent | 8
	for name, tt := range map[string]struct {
		was, is uint64
		same    bool
		unknown bool
	}{
		"as it was read":            {frame, frame, true, false},
		"written":                   {frame, frame | pmSoftDirty, false, false},
		"written before and since":  {frame | pmSoftDirty, frame | pmSoftDirty, false, false},
		"moved, as mremap does it":  {frame, other, false, false},
		"swapped out":               {frame, pmSwapped | 7, false, false},
		"never read":                {0, frame, false, false},
		"we may not see the frame":  {pmPresent, pmPresent, false, false},
		"somebody cleared the mark": {frame | pmSoftDirty, frame, false, true},
	} {
		p := &softDirty{read: newTable[uint64]()}
		p.read.set(5, tt.was)
		if got := p.same(5, tt.is); got != tt.same || (p.read == nil) != tt.unknown {
			t.Errorf("%s: same %v, unknown %v", name, got, p.read == nil)
		}
	}
}

// anonymous maps pages. At address zero the kernel chooses the address.
func anonymous(at uintptr, pages int) uintptr {
	flags := uintptr(unix.MAP_PRIVATE | unix.MAP_ANONYMOUS)
	if at != 0 {
		flags |= unix.MAP_FIXED
	}
	at, _, errno := unix.Syscall6(unix.SYS_MMAP, at, uintptr(pages*PageSize), unix.PROT_READ|unix.PROT_WRITE, flags,
		^uintptr(0), 0)
	if errno != 0 {
		panic(errno)
	}
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, at, uintptr(pages*PageSize), unix.MADV_NOHUGEPAGE)
	return at
}

// poke writes to a page outside of Go's heap.
func poke(at uintptr, page int, v byte) {
	*(*byte)(unsafe.Add(*(*unsafe.Pointer)(unsafe.Pointer(&at)), page*PageSize)) = v
}

// Processes keep writing, mapping, unmapping, remapping and forking during the rounds. After they are stopped, the
// target must have what a full read finds.
func TestTrackedRoundsAgreeWithReadingAll(t *testing.T) {
	eachTracker(t, func(t *testing.T, start func(*testing.T) *transfer) {
		seeds := uint64(2)
		if testenv.Long() {
			seeds = 30
		}
		for seed := range seeds {
			mut, m := startMutator(t, seed), start(t)
			for i := range 4 {
				m.round(mut.pids(t)...)
				if seed%3 == 1 && i == 2 {
					must(t, clearSoftDirty(mut.pids(t)[0])) // as another process might
				}
				mut.advance(t)
			}
			if m.finish(mut.stop(t)...); m.omitted == 0 {
				t.Error("nothing was omitted")
			}
		}
	})
}

// mutator is a process that keeps changing its memory, with its descendants.
type mutator struct {
	cmd  *exec.Cmd
	file string // its first page counts the operations
}

const mutatorSeed = "VZCLUSTER_TEST_RESTLESS"

func startMutator(t *testing.T, seed uint64) *mutator {
	t.Helper()
	r := &mutator{
		cmd: exec.Command(os.Args[0], "-test.run=^TestMutatorProcess$"), file: filepath.Join(t.TempDir(), "count"),
	}
	must(t, os.WriteFile(r.file, make([]byte, PageSize), 0o600))
	r.cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d %s", mutatorSeed, seed, r.file), "GODEBUG=asyncpreemptoff=1")
	r.cmd.Stderr = os.Stderr
	must(t, r.cmd.Start())
	t.Cleanup(func() {
		for _, pid := range r.pids(t) {
			_ = unix.Kill(pid, unix.SIGKILL)
		}
		_ = r.cmd.Wait()
	})
	r.advance(t)
	return r
}

func (r *mutator) count(t *testing.T) uint64 {
	t.Helper()
	b, err := os.ReadFile(r.file)
	must(t, err)
	return binary.NativeEndian.Uint64(b)
}

// advance waits for a few dozen more operations.
func (r *mutator) advance(t *testing.T) {
	t.Helper()
	until(t, func(from uint64) bool { return r.count(t) > from+40 }, r.count(t))
}

func until[T any](t *testing.T, met func(T) bool, v T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for !met(v) {
		select {
		case <-ctx.Done():
			t.Fatal("timed out after two minutes")
		case <-time.After(5 * time.Millisecond):
		}
	}
}

// pids returns the process and its descendants.
func (r *mutator) pids(t *testing.T) []int {
	t.Helper()
	all := []int{r.cmd.Process.Pid}
	for i := 0; i < len(all); i++ {
		tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", all[i]))
		for _, file := range tasks {
			b, _ := os.ReadFile(file)
			for _, f := range strings.Fields(string(b)) {
				pid, err := strconv.Atoi(f)
				must(t, err)
				all = append(all, pid)
			}
		}
	}
	return all
}

// stop returns when all processes are stopped.
func (r *mutator) stop(t *testing.T) (pids []int) {
	t.Helper()
	must(t, unix.Kill(r.cmd.Process.Pid, unix.SIGSTOP)) // it forks no more
	stopped := func(pid int) bool {
		tasks, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", pid))
		for _, file := range tasks {
			if b, err := os.ReadFile(file); err != nil || !strings.Contains(string(b), ") T ") {
				return false
			}
		}
		return len(tasks) > 0
	}
	until(t, stopped, r.cmd.Process.Pid)
	for _, pid := range r.pids(t) {
		b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil || strings.Contains(string(b), ") Z ") {
			continue
		}
		must(t, unix.Kill(pid, unix.SIGSTOP))
		until(t, stopped, pid)
		pids = append(pids, pid)
	}
	return pids
}

// TestMutatorProcess is the mutator's main function, not a test.
func TestMutatorProcess(t *testing.T) {
	var seed uint64
	var file string
	if _, err := fmt.Sscan(os.Getenv(mutatorSeed), &seed, &file); err != nil {
		t.Skip("only for the test above")
	}
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	must(t, err)
	count, err := unix.Mmap(int(f.Fd()), 0, PageSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err)
	r := rand.New(rand.NewPCG(seed, 4))
	// A few areas of 2 MiB, the span of one page table, at recurring addresses.
	const areas, pages = 4, 512
	base := (anonymous(0, (areas+1)*pages) + pages*PageSize - 1) &^ (pages*PageSize - 1)
	at := func(area int) uintptr { return base + uintptr(area*pages*PageSize) }
	for i := range areas * pages {
		poke(base, i, byte(r.Uint32())|1)
	}
	ballast := anonymous(0, minTracked/PageSize)
	for i := range minTracked / PageSize {
		poke(ballast, i, 1)
	}
	forks := 0
	for n := uint64(1); ; n++ {
		area, other := r.IntN(areas), r.IntN(areas)
		from, length := r.IntN(pages), uintptr(r.IntN(40)+1)
		switch r.IntN(12) {
		case 0:
			anonymous(at(area), pages)
		case 1:
			if area != other { // whole page tables
				_, _, _ = unix.Syscall6(unix.SYS_MREMAP, at(area), pages*PageSize, pages*PageSize,
					unix.MREMAP_MAYMOVE|unix.MREMAP_FIXED, at(other), 0)
				anonymous(at(area), pages)
				poke(at(area), from, byte(n)|1)
			}
		case 2:
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, at(area)+uintptr(from*PageSize),
				min(length, uintptr(pages-from))*PageSize, unix.MADV_DONTNEED)
		case 3:
			_, _, _ = unix.Syscall(unix.SYS_MPROTECT, at(area)+uintptr(from*PageSize), PageSize, unix.PROT_READ)
			_, _, _ = unix.Syscall(unix.SYS_MPROTECT, at(area), pages*PageSize, unix.PROT_READ|unix.PROT_WRITE)
		case 4:
			if forks < 4 && n > 30 {
				forks++
				forkMutator(base, areas*pages, uint32(n))
			}
		default:
			for i := range r.IntN(20) {
				poke(at(area), (from+i*7)%pages, byte(n)|1)
			}
		}
		binary.NativeEndian.PutUint64(count, n)
		_ = unix.Nanosleep(&unix.Timespec{Nsec: 1e6}, nil)
	}
}

// forkMutator forks a process that writes forever. It uses only raw system calls, because the child has none of the Go
// runtime's threads.
func forkMutator(base uintptr, pages int, x uint32) {
	pid, _, _ := unix.RawSyscall6(unix.SYS_CLONE, uintptr(unix.SIGCHLD), 0, 0, 0, 0, 0)
	if pid != 0 {
		return
	}
	pause := unix.Timespec{Nsec: 2e6}
	for {
		x = x*1664525 + 1013904223
		poke(base, int(x>>8)%pages, byte(x>>4)|1)
		_, _, _ = unix.RawSyscall(unix.SYS_NANOSLEEP, uintptr(unsafe.Pointer(&pause)), 0, 0)
	}
}
