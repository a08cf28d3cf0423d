// Package taskinfo reads state of processes that neither /proc nor a system call shows to another process: Landlock
// domains, SEM_UNDO adjustments, settings of prctl, flags of mappings, session keyrings, and what threads share. It
// uses BPF task iterators, which do not disturb a process and work while it is frozen. A View reads the kernel's
// structures of sockets. Offsets come from the kernel's BTF, and flag bits from experiments.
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
	threads, undo, mappings *ebpf.Program
	tasks                   tasks
	bits                    flagBits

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
	if err := r.memory.load(k); err != nil {
		return nil, err
	}
	if err := r.loadThreads(k); err != nil {
		return nil, err
	}
	if err := r.loadUndo(k); err != nil {
		return nil, err
	}
	if err := r.tasks.load(k, r.View()); err != nil {
		return nil, err
	}
	if err := r.findBits(k); err != nil {
		return nil, err
	}
	r.mappings, err = k.mappingsProgram(r.bits.sealed | r.bits.droppable | r.bits.key*maxKey)
	return r, err
}

// loadThreads finds where Landlock keeps its domain among the data of all security modules. The kernel decides that at
// boot, so each place is tried on a thread that restricts itself.
func (r *Reader) loadThreads(k *kernel) (err error) {
	const none, lastOffset = -1, 128
	words, err := r.memory.copyWords()
	if err != nil {
		return err
	}
	_, _, errno := unix.Syscall(unix.SYS_LANDLOCK_CREATE_RULESET, 0, 0, unix.LANDLOCK_CREATE_RULESET_VERSION)
	if errno != 0 {
		r.threads, err = k.threadsProgram(none, words)
		return err
	}
	for offset := int32(0); offset <= lastOffset; offset += 8 {
		if r.threads, err = k.threadsProgram(offset, words); err != nil {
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
			return nil, fmt.Errorf("cannot read its SEM_UNDO adjustments: %w", err)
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
		return nil, fmt.Errorf("cannot read its SEM_UNDO adjustments: %w", err)
	}
	return out, nil
}

// Range is a range of addresses. End is not part of it.
type Range struct {
	Start uint64 `json:"start"`
	End   uint64 `json:"end"`
}

// Mapping is a mapping with a property that /proc/PID/maps does not show.
type Mapping struct {
	Range
	Sealed    bool // by mseal
	Droppable bool // MAP_DROPPABLE
	Key       int  // of pkey_mprotect
}

// mappingRecord is what the iterator writes for a mapping.
type mappingRecord struct {
	Range
	Flags uint64
}

// maxKey is the highest protection key.
const maxKey = 15

// Mappings returns those of a process that have one of the properties of a Mapping.
func (r *Reader) Mappings(pid int) (out []Mapping, err error) {
	records, err := iterate[mappingRecord](r.mappings, target{tid: uint32(pid)})
	for _, rec := range records {
		m := Mapping{Range: rec.Range, Sealed: rec.Flags&r.bits.sealed != 0, Droppable: rec.Flags&r.bits.droppable != 0}
		if r.bits.key != 0 {
			m.Key = int(rec.Flags / r.bits.key & maxKey)
		}
		out = append(out, m)
	}
	return out, err
}

// target selects one thread or all threads of a process: the member "task" of union bpf_iter_link_info.
type target struct{ tid, pid, _, _ uint32 }

func iterate[T any](program *ebpf.Program, t target) ([]T, error) {
	b, err := run(program, t)
	if err != nil {
		return nil, fmt.Errorf("failed to run a BPF iterator: %w", err)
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
