package taskinfo

import (
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"
)

// AIOContext is a context of Linux AIO with the requests that have not completed.
type AIOContext struct {
	ID    uint64 // the aio_context_t
	Tail  uint32 // the position in its ring for the next completion
	Busy  int    // requests that end by themselves: reads, writes and syncs
	Polls []AIOPoll
}

// AIOPoll is a pending IOCB_CMD_POLL.
type AIOPoll struct {
	Block   uint64 `json:"block"` // address of the struct iocb, which identifies the request
	Data    uint64 `json:"data"`
	Events  uint16 `json:"events"`
	FD      int    `json:"fd"`       // negative if the process has closed it
	Notify  bool   `json:"notify"`   // the completion increments an eventfd
	EventFD int    `json:"event_fd"` // negative if the process has closed it
}

// AIO returns the AIO contexts of a process. If the process is frozen, Busy is zero only when all reads and writes have
// completed.
func (r *Reader) AIO(pid int) (all []AIOContext, err error) {
	v := r.View()
	if !v.Has("mm_struct.ioctx_table") {
		return nil, nil
	}
	task := r.tasks.find(v, pid)
	if table := v.followUnlessNull(task, "task_struct.mm", "mm_struct.ioctx_table"); table != 0 {
		for _, context := range v.pointers(v.behind("kioctx_table", table), v.Follow(table, "kioctx_table.nr")) {
			if context != 0 {
				all = append(all, r.aioContext(v, task, context))
			}
		}
	}
	if v.Err != nil {
		return nil, fmt.Errorf("failed to read its AIO requests: %w", v.Err)
	}
	return all, nil
}

func (r *Reader) aioContext(v *View, task, context uint64) AIOContext {
	c := AIOContext{ID: v.Follow(context, "kioctx.user_id"), Tail: uint32(v.Follow(context, "kioctx.tail"))}
	// Each request holds a reference, and the context holds two. Count before listing: requests only go away, so one
	// that completes in between makes Busy too large and never too small.
	requests := r.tasks.references(v, context+v.Offset("kioctx.reqs")) - 2
	polls := v.entries(context+v.Offset("kioctx.active_reqs"), "aio_kiocb.ki_list")
	c.Busy = requests - len(polls)
	if len(polls) == 0 {
		return c
	}
	files := v.filesOf(task)
	counters := sync.OnceValue(func() (all []uint64) {
		for _, file := range files {
			all = append(all, v.followUnlessNull(file, "file.private_data"))
		}
		return all
	})
	for _, address := range polls {
		request := v.Load("aio_kiocb", address)
		p := AIOPoll{
			Block: request.Get("aio_kiocb.ki_res.obj"), Data: request.Get("aio_kiocb.ki_res.data"),
			Events: uint16(request.Get("aio_kiocb.poll.events")),
			FD:     slices.Index(files, request.Get("aio_kiocb.poll.file")),
		}
		if counter := request.Get("aio_kiocb.ki_eventfd"); counter != 0 {
			p.Notify = true
			p.EventFD = slices.Index(counters(), counter)
		}
		c.Polls = append(c.Polls, p)
	}
	return c
}

// tasks finds the kernel's structures of other processes, and its per-CPU counters.
type tasks struct {
	address *ebpf.Program
	perCPU  []uint64 // for each possible CPU, what to add to a per-CPU pointer
}

// load finds perCPU by comparing the addresses of the values of a per-CPU map with the pointer that the map holds.
func (t *tasks) load(k *kernel, v *View) (err error) {
	pointers := uint64(k.offset("bpf_array", "pptrs"))
	t.address, err = k.load("task", 8, asm.Instructions{asm.StoreMem(asm.RFP, word, object, asm.DWord)}, write(word, 8))
	if err != nil {
		return err
	}
	array, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.PerCPUArray, KeySize: 4, ValueSize: 8, MaxEntries: 1})
	if err != nil {
		return err
	}
	defer array.Close()
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "vzcluster", Type: ebpf.Syscall, Flags: unix.BPF_F_SLEEPABLE, License: "Dual BSD/GPL",
		Instructions: asm.Instructions{
			asm.Mov.Reg(object, asm.R1),
			asm.StoreImm(asm.RFP, word, 0, asm.Word),
			asm.LoadMapPtr(asm.R1, array.FD()),
			asm.StoreMem(object, 8, asm.R1, asm.DWord),
			asm.Mov.Reg(asm.R2, asm.RFP),
			asm.Add.Imm(asm.R2, word),
			asm.LoadMem(asm.R3, object, 0, asm.DWord),
			asm.FnMapLookupPercpuElem.Call(),
			asm.StoreMem(object, 16, asm.R0, asm.DWord),
			asm.Mov.Imm(asm.R0, 0),
			asm.Return(),
		},
	})
	if err != nil {
		return err
	}
	defer program.Close()
	cpus, err := ebpf.PossibleCPU()
	v.Fail(err)
	for cpu := range cpus {
		context := &[3]uint64{uint64(cpu)} // the program adds the addresses of the map and of the value
		attr := struct {                   // the member "test" of union bpf_attr
			program uint32
			_       [9]uint32
			size    uint64
			context *[3]uint64
		}{program: uint32(program.FD()), size: uint64(unsafe.Sizeof(*context)), context: context}
		_, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_RUN, uintptr(unsafe.Pointer(&attr)),
			unsafe.Sizeof(attr))
		if errno != 0 {
			return errno
		}
		t.perCPU = append(t.perCPU, context[2]-v.pointer(context[1]+pointers))
	}
	return v.Err
}

// find returns the address of the task_struct of a process, or zero if it has exited.
func (t *tasks) find(v *View, pid int) uint64 {
	found, err := iterate[uint64](t.address, target{tid: uint32(pid)})
	v.Fail(err)
	if len(found) == 0 {
		return 0
	}
	return found[0]
}

// references returns the count of the struct percpu_ref at an address.
func (t *tasks) references(v *View, ref uint64) int {
	const modeBits, bias = 3, 1 << 63
	count := v.Follow(ref, "percpu_ref.data", "percpu_ref_data.count")
	if counters := v.Follow(ref, "percpu_ref.percpu_count_ptr"); counters&modeBits == 0 {
		count -= bias
		for _, offset := range t.perCPU {
			count += v.pointer(counters + offset)
		}
	}
	return int(count)
}

// maxEntries bounds lists and arrays, because one that changes during the walk may not end.
const maxEntries = 1 << 20

// entries returns the addresses of the structures on the list at head. Link is their list_head or hlist_node.
func (v *View) entries(head uint64, link string) (all []uint64) {
	for next := v.pointer(head); next != head && next != 0 && v.Err == nil; next = v.pointer(next) {
		all = append(all, next-v.Offset(link))
		if len(all) > maxEntries {
			v.Fail(ErrChanged)
		}
	}
	return all
}

// pointers returns an array of pointers.
func (v *View) pointers(address, count uint64) []uint64 {
	b := make([]byte, 8*min(count, maxEntries))
	all := make([]uint64, min(count, maxEntries))
	v.Copy(b, address)
	_, _ = binary.Decode(b, binary.NativeEndian, all) // the sizes match
	return all
}

// behind returns the address of the flexible array at the end of a structure.
func (v *View) behind(structure string, address uint64) uint64 {
	return address + uint64(v.span(structure).size/8)
}

// followUnlessNull is like Follow, but returns zero at the first null pointer.
func (v *View) followUnlessNull(address uint64, members ...string) uint64 {
	for i := 0; i < len(members) && address != 0; i++ {
		address = v.Follow(address, members[i])
	}
	return address
}

// filesOf returns the address of the struct file behind each descriptor of a task; zero if the descriptor is closed.
func (v *View) filesOf(task uint64) []uint64 {
	table := v.Follow(task, "task_struct.files", "files_struct.fdt")
	return v.pointers(v.Follow(table, "fdtable.fd"), v.Follow(table, "fdtable.max_fds"))
}
