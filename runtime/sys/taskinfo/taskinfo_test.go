package taskinfo

import (
	"os"
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func reader(t *testing.T) *Reader {
	t.Helper()
	testenv.NeedRoot(t)
	if _, err := os.Stat("/sys/kernel/btf/vmlinux"); err != nil {
		t.Skip("BPF iterators need a kernel with BTF")
	}
	r, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestLandlockIsSeenOnlyInTheRestrictedThread(t *testing.T) {
	r := reader(t)
	err := osthread.Run(func() error {
		if err := restrictThread(); err != nil {
			t.Logf("this kernel has no Landlock: %v", err)
			return nil
		}
		threads, err := r.Threads(os.Getpid())
		if !slices.ContainsFunc(threads, func(th Thread) bool { return th.TID == unix.Gettid() && th.Landlock }) ||
			!slices.ContainsFunc(threads, func(th Thread) bool { return th.TID == os.Getpid() && !th.Landlock }) {
			t.Errorf("only thread %d is restricted; got %+v", unix.Gettid(), threads)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestAdjustmentsAreThoseOfSemUndo(t *testing.T) {
	r := reader(t)
	const count, semUndo = 300, 0x1000
	id, _, errno := unix.Syscall(unix.SYS_SEMGET, unix.IPC_PRIVATE, count, 0o600)
	if errno != 0 {
		t.Fatal(errno)
	}
	defer unix.Syscall(unix.SYS_SEMCTL, id, 0, unix.IPC_RMID)
	ops := [][3]int16{{0, 5, 0}, {0, -2, semUndo}, {1, 1, 0}, {count - 1, 3, semUndo}}
	if _, _, errno := unix.Syscall(unix.SYS_SEMOP, id, uintptr(unsafe.Pointer(&ops[0])),
		uintptr(len(ops))); errno != 0 {
		t.Fatal(errno)
	}
	got, err := r.Adjustments(os.Getpid(), map[int]int{int(id): count})
	if want := []Adjustment{{int(id), 0, 2}, {int(id), count - 1, -3}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	if _, err := r.Adjustments(os.Getpid(), map[int]int{int(id): maxSetBytes}); err == nil {
		t.Error("a set beyond the limit gives no error")
	}
}

func TestEachSettingIsSeenAlone(t *testing.T) {
	r := reader(t)
	for _, s := range settings {
		if s.Call == nil {
			continue
		}
		err := ptrace.WithChild(func(child *ptrace.Thread, pid int) error {
			if _, err := child.Call(s.Call[0], s.Call[1:]...); err != nil {
				t.Logf("this host lacks %s: %v", s.Name, err)
				return nil
			}
			threads, err := r.Threads(pid)
			if len(threads) != 1 || !slices.Equal(threads[0].Settings, []string{s.Name}) {
				t.Errorf("%s: got %+v", s.Name, threads)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	t.Logf("%x", r.bits)
}

func TestFlagThatIsNotOneBitIsAnError(t *testing.T) {
	reader(t)
	for _, set := range []uint64{0, 0b11} {
		if _, err := findBit("x", func(*ptrace.Thread, int) (uint64, error) { return set, nil }); err == nil {
			t.Errorf("the bits %#b were accepted", set)
		}
	}
}
