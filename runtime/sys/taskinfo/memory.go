package taskinfo

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/btf"
	"golang.org/x/sys/unix"
)

// structures lists the kernel structures whose members a View can name.
var structures = []string{
	"task_struct", "nsproxy", "files_struct", "fdtable", "file", "inode", "page", "pipe_inode_info", "pipe_buffer",
	"socket", "sock_common", "sock", "sock_reuseport", "inet_connection_sock", "tcp_sock", "udp_sock", "packet_sock",
	"inet_sock", "request_sock", "inet_request_sock", "tcp_request_sock", "inet_timewait_sock", "tcp_timewait_sock",
	"sk_buff", "skb_shared_info", "tcp_skb_cb", "rb_node",
	"unix_sock", "unix_skb_parms", "cred", "group_info", "pid", "upid",
	"ipv6_pinfo", "ipv6_ac_socklist", "tpacket_kbdq_core", "packet_fanout", "pgv",
	"pid_namespace", "net", "net_generic", "nfnl_log_net", "nfulnl_instance",
	"mm_struct", "kioctx_table", "kioctx", "aio_kiocb", "percpu_ref", "percpu_ref_data",
	"tty_file_private", "tty_struct", "n_tty_data", "tty_port", "tty_buffer",
	"fsnotify_group", "inotify_event_info", "super_block", "address_space",
	"signal_struct", "k_itimer", "hrtimer", "hrtimer_clock_base",
	"ipc_namespace", "ipc_ids", "fpu", "idr", "eventfd_ctx", "css_set", "cgroup", "task_exec_state",
}

// windowSize is the most that one run of the program copies, in bytes.
const windowSize = 64 << 10

// memory copies kernel memory. The queues of sockets are trees and lists of any length, which are easier to follow in
// Go than in a BPF program.
type memory struct {
	copier, tcp *ebpf.Program
	members     map[string]span // "structure.member.member", and "structure" for the whole
	modules     sync.Map        // by the name of a kernel module, the members of its structures
	pages       func() (pageMap, error)
	files       atomic.Uint64 // address of this process's files_struct, which never moves; 0 until it is known

	mu     sync.Mutex
	window []byte // the value of the map into which copier writes
}

// span is the position of a member, in bits.
type span struct{ offset, size int }

// copyRequest is the context of the copier, which sets Task, Clock and Jiffies.
type copyRequest struct{ Address, Size, Task, Clock, Jiffies uint64 }

func (m *memory) load(k *kernel) error {
	m.members = map[string]span{}
	m.pages = sync.OnceValues(m.mapPages)
	m.indexStructures(k.spec)
	window, err := ebpf.NewMap(&ebpf.MapSpec{
		Type: ebpf.Array, KeySize: 4, ValueSize: windowSize, MaxEntries: 1, Flags: unix.BPF_F_MMAPABLE,
	})
	if err != nil {
		return err
	}
	defer window.Close() // the program keeps it
	if m.window, err = unix.Mmap(window.FD(), 0, windowSize, unix.PROT_READ, unix.MAP_SHARED); err != nil {
		return err
	}
	m.copier, err = ebpf.NewProgram(&ebpf.ProgramSpec{
		Name: "vzcluster", Type: ebpf.Syscall, Flags: unix.BPF_F_SLEEPABLE, License: "Dual BSD/GPL",
		Instructions: asm.Instructions{
			asm.Mov.Reg(object, asm.R1),
			asm.FnGetCurrentTask.Call(),
			asm.StoreMem(object, 16, asm.R0, asm.DWord),
			asm.FnKtimeGetNs.Call(),
			asm.StoreMem(object, 24, asm.R0, asm.DWord),
			asm.FnJiffies64.Call(),
			asm.StoreMem(object, 32, asm.R0, asm.DWord),
			asm.LoadMem(asm.R3, object, 0, asm.DWord),
			asm.LoadMem(asm.R2, object, 8, asm.DWord),
			asm.JGT.Imm(asm.R2, windowSize, "exit"),
			asm.LoadMapValue(asm.R1, window.FD(), 0),
			asm.FnProbeReadKernel.Call(),
			asm.Return().WithSymbol("exit"),
		},
	})
	if err != nil {
		return err
	}
	m.tcp, err = k.load("tcp", 8, asm.Instructions{asm.StoreMem(asm.RFP, word, object, asm.DWord)}, write(word, 8))
	return err
}

func (m *memory) indexStructures(spec *btf.Spec) {
	for _, name := range structures {
		types, _ := spec.AnyTypesByName(name) // a View reports what is missing, if it is needed
		for _, t := range types {
			if s, ok := t.(*btf.Struct); ok && m.members[name].size < 8*int(s.Size) { // a driver may use the name too
				m.index(name, s, span{0, 8 * int(s.Size)}, 0)
			}
		}
	}
}

// index records a type under a name, and its members down to the second level.
func (m *memory) index(name string, t btf.Type, at span, depth int) {
	if at.size > 0 {
		m.members[name] = at
	}
	var members []btf.Member
	switch t := btf.UnderlyingType(t).(type) {
	case *btf.Struct:
		members = t.Members
	case *btf.Union:
		members = t.Members
	}
	for _, member := range members {
		offset := at.offset + int(member.Offset)
		size := int(member.BitfieldSize)
		if size == 0 {
			size, _ = btf.Sizeof(member.Type)
			size *= 8
		}
		if member.Name == "" {
			m.index(name, member.Type, span{offset, 0}, depth)
		} else if depth < 2 {
			m.index(name+"."+member.Name, member.Type, span{offset, size}, depth+1)
		}
	}
}

// ErrChanged means that an address was not valid any more.
var ErrChanged = errors.New("a kernel structure has changed while it was read")

// View reads kernel structures without their locks. The caller must make sure that what it has read was still in use
// afterwards. A View keeps its first error, and reads zeros from then on. It is not safe for concurrent use.
type View struct {
	m      *memory
	module map[string]span // further members; see UseModule
	Err    error
}

// View returns a view without an error.
func (r *Reader) View() *View { return &View{m: &r.memory} }

// Fail sets the error of the view, unless it has one.
func (v *View) Fail(err error) {
	if v.Err == nil {
		v.Err = err
	}
}

func (v *View) run(to []byte, address uint64) copyRequest {
	request := &copyRequest{Address: address, Size: uint64(len(to))}
	if v.Err != nil {
		return *request
	}
	attr := struct { // the member "test" of union bpf_attr
		program, result uint32
		_               [8]uint32
		size, _         uint32
		context         *copyRequest
	}{program: uint32(v.m.copier.FD()), size: uint32(unsafe.Sizeof(*request)), context: request}
	v.m.mu.Lock()
	defer v.m.mu.Unlock()
	_, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_RUN, uintptr(unsafe.Pointer(&attr)), unsafe.Sizeof(attr))
	switch {
	case errno != 0:
		v.Fail(fmt.Errorf("failed to run a BPF program: %w", errno))
	case attr.result != 0 && len(to) > 0:
		v.Fail(ErrChanged)
	default:
		copy(to, v.m.window)
	}
	return *request
}

// Copy fills to with the memory at an address.
func (v *View) Copy(to []byte, address uint64) {
	for done := 0; done < len(to); done += windowSize {
		v.run(to[done:min(done+windowSize, len(to))], address+uint64(done))
	}
}

// Clock returns the host's CLOCK_MONOTONIC in nanoseconds, which a time namespace does not shift.
func (v *View) Clock() uint64 { return v.run(nil, 0).Clock }

// Since returns the time since the lower 32 bits of the kernel's jiffies had a value.
func (v *View) Since(jiffies uint32) time.Duration {
	var tick unix.Timespec
	v.Fail(unix.ClockGetres(unix.CLOCK_MONOTONIC_COARSE, &tick))
	return time.Duration(uint32(v.run(nil, 0).Jiffies)-jiffies) * time.Duration(tick.Nano())
}

// Has reports whether this kernel has a member, such as "tcp_sock.rx_opt.mss_clamp".
func (v *View) Has(member string) bool { return v.find(member).size > 0 }

func (v *View) find(member string) span {
	if at, ok := v.m.members[member]; ok {
		return at
	}
	return v.module[member]
}

// UseModule lets the view name the structures of a loaded kernel module. The first call for a module can take some
// tenths of a second. It does nothing if that code is built into the kernel, or if the module has no BTF.
func (v *View) UseModule(name string) {
	if known, ok := v.m.modules.Load(name); ok {
		v.module = known.(map[string]span)
		return
	}
	if _, err := os.Stat("/sys/kernel/btf/" + name); err != nil {
		return
	}
	defer btf.FlushKernelSpec()
	spec, err := btf.LoadKernelModuleSpec(name)
	if err != nil {
		v.Fail(fmt.Errorf("failed to load the BTF of the module %s: %w", name, err))
		return
	}
	module := memory{members: map[string]span{}}
	module.indexStructures(spec)
	v.m.modules.Store(name, module.members)
	v.module = module.members
}

func (v *View) span(member string) span {
	if !v.Has(member) {
		v.Fail(fmt.Errorf("this kernel has no %s", member))
	}
	return v.find(member)
}

// Offset returns the position of a member in its structure, in bytes.
func (v *View) Offset(member string) uint64 { return uint64(v.span(member).offset / 8) }

// Size returns the size of a structure or a member, in bytes.
func (v *View) Size(member string) uint64 { return uint64(v.span(member).size / 8) }

// Task returns the address of the task_struct of a thread, or 0 if it has exited.
func (r *Reader) Task(v *View, tid int) uint64 { return r.tasks.find(v, tid) }

// Object is a copy of a kernel structure. The members of a structure that it begins with can be named too.
type Object struct {
	v     *View
	bytes []byte
}

// Load copies the structure at an address.
func (v *View) Load(structure string, address uint64) Object {
	o := Object{v, make([]byte, v.span(structure).size/8)}
	v.Copy(o.bytes, address)
	return o
}

// Bytes returns a member that is not a bit field.
func (o Object) Bytes(member string) []byte {
	at := o.v.span(member)
	if o.v.Err != nil {
		return make([]byte, at.size/8)
	}
	return o.bytes[at.offset/8 : (at.offset+at.size+7)/8]
}

// Get returns a member that is a number, a bit field or a pointer.
func (o Object) Get(member string) uint64 { return o.v.span(member).number(o.Bytes(member)) }

// number decodes a member from the bytes that contain it. All supported CPUs are little-endian.
func (s span) number(b []byte) uint64 {
	var whole [8]byte
	copy(whole[:], b)
	return binary.LittleEndian.Uint64(whole[:]) >> (s.offset % 8) & (1<<s.size - 1)
}

// Follow reads a member of the structure at an address, then the next member at the address that it has read, and so
// on.
func (v *View) Follow(address uint64, members ...string) uint64 {
	for _, member := range members {
		at := v.span(member)
		b := make([]byte, (at.offset%8+at.size+7)/8)
		v.Copy(b, address+uint64(at.offset/8))
		address = at.number(b)
	}
	return address
}

func (v *View) pointer(address uint64) uint64 {
	var b [8]byte
	v.Copy(b[:], address)
	return binary.NativeEndian.Uint64(b[:])
}

// self returns the address of the task_struct of the calling thread, which must be locked to its goroutine.
func (v *View) self() uint64 { return v.run(nil, 0).Task }

// file returns the private data of a descriptor of this process: a struct socket, or a struct pipe_inode_info.
func (v *View) file(fd int) uint64 { return v.Follow(v.openFile(fd), "file.private_data") }

// openFile returns the address of the struct file of a descriptor of this process.
func (v *View) openFile(fd int) uint64 {
	var st unix.Stat_t
	v.Fail(unix.Fstat(fd, &st))
	for try := 0; v.Err == nil; try++ {
		files := v.m.files.Load()
		if files == 0 || try > 0 {
			files = v.Follow(v.self(), "task_struct.group_leader", "task_struct.files")
		}
		file := v.pointer(v.Follow(files, "files_struct.fdt", "fdtable.fd") + 8*uint64(fd))
		if v.Follow(file, "file.f_inode", "inode.i_ino") == st.Ino {
			v.m.files.Store(files)
			return file
		}
		v.Fail(ErrChanged)
		if errors.Is(v.Err, ErrChanged) && try < 3 { // the table has grown, or the thread has ended
			v.Err = nil
		}
	}
	return 0
}

// Socket returns the address of the struct sock of a descriptor of this process.
func (v *View) Socket(fd int) uint64 { return v.Follow(v.file(fd), "socket.sk") }

// TCPSockets returns the addresses of the calling thread's struct net, and of the struct sock_common of all its TCP
// sockets that listen or have a connection, with or without a descriptor. The thread must be locked to its goroutine.
func (v *View) TCPSockets() (net uint64, sockets []uint64) {
	sockets, err := iterate[uint64](v.m.tcp, target{})
	v.Fail(err)
	return v.Follow(v.self(), "task_struct.nsproxy", "nsproxy.net_ns"), sockets
}

// pageMap is one struct page and the address of its contents. Both kinds of address grow with the page frame number.
type pageMap struct{ page, contents uint64 }

// Contents returns the address of the memory that a struct page describes.
func (v *View) Contents(page uint64) uint64 {
	known, err := v.m.pages()
	v.Fail(err)
	if v.Err != nil {
		return 0
	}
	return known.contents + uint64(int64(page-known.page)/int64(v.span("page").size/8)*int64(os.Getpagesize()))
}

// mapPages finds both addresses of one page, because the kernel chooses their bases at random. The ring of a packet
// socket records the address of its contents, and a pipe into which it is spliced records its struct page.
func (m *memory) mapPages() (known pageMap, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("failed to find the kernel's map of pages: %w", err)
		}
	}()
	size := os.Getpagesize()
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return known, err
	}
	defer func() { go unix.Close(socket) }() // it waits for an RCU grace period
	request := unix.TpacketReq{Block_size: uint32(size), Block_nr: 1, Frame_size: uint32(size), Frame_nr: 1}
	if err := unix.SetsockoptTpacketReq(socket, unix.SOL_PACKET, unix.PACKET_RX_RING, &request); err != nil {
		return known, err
	}
	ring, err := unix.Mmap(socket, 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return known, err
	}
	defer func() { _ = unix.Munmap(ring) }()
	var pipe [2]int
	if err := unix.Pipe2(pipe[:], unix.O_CLOEXEC); err != nil {
		return known, err
	}
	defer unix.Close(pipe[0])
	defer unix.Close(pipe[1])
	if _, err := unix.Vmsplice(pipe[1], []unix.Iovec{{Base: &ring[0], Len: 1}}, 0); err != nil {
		return known, err
	}
	v := &View{m: m}
	known.page = v.Follow(v.file(pipe[0]), "pipe_inode_info.bufs", "pipe_buffer.page")
	known.contents = v.pointer(v.Follow(v.Socket(socket), "packet_sock.rx_ring.pg_vec"))
	return known, v.Err
}
