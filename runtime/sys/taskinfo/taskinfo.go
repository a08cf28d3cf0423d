// Package taskinfo reads state of processes that neither /proc nor a system call shows to another process: Landlock
// domains, SEM_UNDO adjustments, memory-deny-write-execute, mlockall, sealed mappings and session keyrings. It uses BPF
// task iterators, which do not disturb a process and work while it is frozen. A View reads the kernel's structures
// of sockets.
//
// The one rule for callers: a host may be unable to run the iterators, so handle the error of Open.
package taskinfo

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// Reader reads processes. Its methods may be called concurrently.
type Reader struct {
	threads, undo, sealed *ebpf.Program // sealed is nil if the kernel has no mseal
	droppable             *ebpf.Program
	tasks                 tasks

	mu    sync.Mutex // for the maps, which only undo uses
	sizes *ebpf.Map  // id of a semaphore set -> bytes of its adjustments

	memory memory
}

// Open returns the Reader of this program. The first call loads the iterators, which takes some tenths of a second. It
// fails without root, before Linux 6.1, and on a kernel that has no BTF or is locked down for confidentiality.
var Open = sync.OnceValues(func() (*Reader, error) {
	defer btf.FlushKernelSpec() // it takes tens of MiB
	r, err := open()
	if err != nil {
		return nil, fmt.Errorf("failed to load the BPF task iterators: %w", err)
	}
	return r, nil
})

func open() (*Reader, error) {
	spec, err := btf.LoadKernelSpec()
	if err != nil {
		return nil, err
	}
	k := &kernel{spec: spec}
	r := &Reader{}
	if err := r.loadThreads(k); err != nil {
		return nil, err
	}
	if _, err := r.Threads(os.Getpid()); err != nil {
		return nil, err
	}
	if err := r.loadUndo(k); err != nil {
		return nil, err
	}
	if err := r.memory.load(k); err != nil {
		return nil, err
	}
	if err := r.tasks.load(k, r.View()); err != nil {
		return nil, err
	}
	if r.droppable, err = k.mappingsProgram(vmDroppableBit); err != nil {
		return nil, err
	}
	return r, r.loadSealed(k)
}

// Thread is the state of one thread.
type Thread struct {
	TID            int  // in its own pid namespace
	Landlock       bool // a Landlock domain restricts it
	SessionKeyring int  // serial number; 0 if it has none
	MDWE           int  // of its process: the argument of PR_SET_MDWE
	LockFuture     int  // of its process: MCL_FUTURE and MCL_ONFAULT of mlockall
}

// threadRecord is what the iterator writes for a thread.
type threadRecord struct {
	TID, Landlock, Keyring, MemoryFlags, DefaultFlags uint64
}

// Flags of struct mm_struct. They are macros, so BTF does not have them.
const (
	mmfHasMDWE       = 1 << 28
	mmfMDWENoInherit = 1 << 29
	vmLocked         = 0x2000
	vmLockOnFault    = 0x80000
)

// Threads returns the threads of a process; none if it has exited.
func (r *Reader) Threads(pid int) (out []Thread, err error) {
	records, err := iterate[threadRecord](r.threads, target{pid: uint32(pid)})
	for _, rec := range records {
		t := Thread{TID: int(rec.TID), Landlock: rec.Landlock != 0, SessionKeyring: int(rec.Keyring)}
		t.MDWE = flag(rec.MemoryFlags, mmfHasMDWE, unix.PR_MDWE_REFUSE_EXEC_GAIN) |
			flag(rec.MemoryFlags, mmfMDWENoInherit, unix.PR_MDWE_NO_INHERIT)
		t.LockFuture = flag(rec.DefaultFlags, vmLocked, unix.MCL_FUTURE) |
			flag(rec.DefaultFlags, vmLockOnFault, unix.MCL_ONFAULT)
		out = append(out, t)
	}
	return out, err
}

func flag(bits, bit uint64, value int) int {
	if bits&bit != 0 {
		return value
	}
	return 0
}

// loadThreads finds where Landlock keeps its domain among the data of all security modules. The kernel decides that at
// boot, so each place is tried on a thread that restricts itself.
func (r *Reader) loadThreads(k *kernel) (err error) {
	const none, lastOffset = -1, 128
	_, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		r.threads, err = k.threadsProgram(none)
		return err
	}
	for offset := int32(0); offset <= lastOffset; offset += 8 {
		if r.threads, err = k.threadsProgram(offset); err != nil {
			return err
		}
		if found, err := seesLandlock(r.threads); found || err != nil {
			return err
		}
		r.threads.Close()
	}
	return errors.New("cannot find the Landlock domain of a thread")
}

func seesLandlock(program *ebpf.Program) (found bool, err error) {
	err = osthread.Run(func() error {
		self := target{tid: uint32(unix.Gettid())}
		before, err := iterate[threadRecord](program, self)
		if err != nil {
			return err
		}
		if err := restrictThread(); err != nil {
			return fmt.Errorf("failed to restrict a thread with Landlock: %w", err)
		}
		after, err := iterate[threadRecord](program, self)
		wasFree := len(before) == 1 && before[0].Landlock == 0
		isRestricted := len(after) == 1 && after[0].Landlock != 0
		found = wasFree && isRestricted
		return err
	})
	return found, err
}

// restrictThread forbids the calling thread to create block devices.
func restrictThread() error {
	handled := uint64(unix.LANDLOCK_ACCESS_FS_MAKE_BLOCK)
	rules, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, uintptr(unsafe.Pointer(&handled)), 8, 0)
	if errno != 0 {
		return errno
	}
	defer unix.Close(int(rules))
	if _, _, errno := unix.Syscall(unix.SYS_LANDLOCK_RESTRICT_SELF, rules, 0, 0); errno != 0 {
		return errno
	}
	return nil
}

// Adjustment is what the kernel adds to a System V semaphore when a process exits, because it has used SEM_UNDO.
type Adjustment struct {
	Set       int `json:"set"` // semid
	Semaphore int `json:"semaphore"`
	Value     int `json:"value"`
}

// Adjustments returns those of a process that are not zero. Sets maps the id of each semaphore set in the process's IPC
// namespace to its number of semaphores.
func (r *Reader) Adjustments(pid int, sets map[int]int) (out []Adjustment, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, count := range sets {
		defer func() { _ = r.sizes.Delete(int32(id)) }()
		if err := r.sizes.Put(int32(id), uint32(2*count)); err != nil {
			return nil, fmt.Errorf("cannot read the SEM_UNDO adjustments of process %d: %w", pid, err)
		}
	}
	b, err := run(r.undo, target{tid: uint32(pid)})
	for err == nil && len(b) > 0 {
		id := int(int32(binary.NativeEndian.Uint32(b)))
		count, ok := sets[id]
		b = b[4:]
		if !ok || len(b) < 2*count {
			err = fmt.Errorf("it uses more than %d semaphore sets, or one of more than %d semaphores", maxSets,
				maxSetBytes/2)
			break
		}
		for i := range count {
			if value := int16(binary.NativeEndian.Uint16(b[2*i:])); value != 0 {
				out = append(out, Adjustment{id, i, int(value)})
			}
		}
		b = b[2*count:]
	}
	if err != nil {
		return nil, fmt.Errorf("cannot read the SEM_UNDO adjustments of process %d: %w", pid, err)
	}
	return out, nil
}

// Range is a range of addresses. End is not part of it.
type Range struct {
	Start uint64 `json:"start"`
	End   uint64 `json:"end"`
}

// Sealed returns the mappings of a process that mseal protects.
func (r *Reader) Sealed(pid int) ([]Range, error) {
	if r.sealed == nil {
		return nil, nil
	}
	return iterate[Range](r.sealed, target{tid: uint32(pid)})
}

// vmDroppableBit is the position of VM_DROPPABLE, which older kernels do not use.
const vmDroppableBit = 40

// Droppable returns the mappings that a process has made with MAP_DROPPABLE.
func (r *Reader) Droppable(pid int) ([]Range, error) {
	return iterate[Range](r.droppable, target{tid: uint32(pid)})
}

// target selects one thread or all threads of a process: the member "task" of union bpf_iter_link_info.
type target struct{ tid, pid, _, _ uint32 }

func iterate[T any](program *ebpf.Program, t target) ([]T, error) {
	b, err := run(program, t)
	if err != nil {
		return nil, fmt.Errorf("failed to run a BPF iterator on process %d: %w", max(t.tid, t.pid), err)
	}
	var one T
	out := make([]T, len(b)/binary.Size(one))
	_, err = binary.Decode(b, binary.NativeEndian, out)
	return out, err
}

// run returns the output of an iterator. The package ebpf/link cannot limit one to a process.
func run(program *ebpf.Program, t target) ([]byte, error) {
	create := struct {
		program, target, attachType, flags uint32
		info                               *target
		infoSize                           uint64
	}{program: uint32(program.FD()), attachType: unix.BPF_TRACE_ITER, info: &t, infoSize: uint64(unsafe.Sizeof(t))}
	link, _, errno := unix.Syscall(
		unix.SYS_BPF, unix.BPF_LINK_CREATE, uintptr(unsafe.Pointer(&create)), unsafe.Sizeof(create))
	if errno != 0 {
		return nil, errno
	}
	defer unix.Close(int(link))
	attr := [2]uint32{uint32(link)}
	fd, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_ITER_CREATE, uintptr(unsafe.Pointer(&attr)),
		unsafe.Sizeof(attr))
	if errno != 0 {
		return nil, errno
	}
	f := os.NewFile(fd, "BPF iterator")
	defer f.Close()
	return io.ReadAll(f)
}

// BlocksParent reports whether the parent of a process waits for it in vfork.
func (r *Reader) BlocksParent(pid int) bool {
	v := r.View()
	return v.followUnlessNull(r.tasks.find(v, pid), "task_struct.vfork_done") != 0
}
