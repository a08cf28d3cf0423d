package process

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

// remote makes system calls in the first thread of a restored process. CRIU has not restored its credentials yet: it
// is the container's root without groups.
type remote struct {
	*ptrace.Thread
	task     *task // holds the descriptors
	current  credentials
	switched bool        // it has had other credentials
	limit    unix.Rlimit // of open files, if it had to be raised
	channel  *channel
}

type credentials struct {
	realUID, uid, gid uint32
	groups            []uint32
}

func (c credentials) equal(o credentials) bool {
	sameUser := c.realUID == o.realUID && c.uid == o.uid
	return sameUser && c.gid == o.gid && slices.Equal(c.groups, o.groups)
}

// channel is a socket pair through which descriptors are sent into the process.
type channel struct {
	ours   int
	theirs uintptr
}

// remotes attaches to processes on demand. It must be used on one locked OS thread.
type remotes struct {
	byInner  map[int]*task
	attached map[int]*remote // by the pid in the container
	standIns map[int]*remote // temporary processes that act for those that have exited; likewise
	sparePID int             // of the stand-in for those whose pid is not available; 0 until it exists
}

// spareDescriptors is more than the calls in one process have open at a time.
const spareDescriptors = 64

func (rs *remotes) of(t *task) (*remote, error) {
	if r := rs.attached[t.inner]; r != nil {
		return r, nil
	}
	thread, err := ptrace.Attach(t.pid)
	if err != nil {
		return nil, err
	}
	r := &remote{Thread: thread, task: t}
	// If the limit cannot be raised, a call that needs a descriptor fails.
	if limit, err := proc.FileLimit(t.pid); err == nil && limit.Cur < uint64(len(t.descriptors)+spareDescriptors) {
		if setFileLimit(t.pid, unix.Rlimit{Cur: limit.Max, Max: limit.Max}) == nil {
			r.limit = limit
		}
	}
	rs.attached[t.inner] = r
	return r, nil
}

// as returns a process that has the pid and the credentials of an identity.
func (rs *remotes) as(id identity) (r *remote, err error) {
	if t := rs.byInner[id.PID]; t != nil {
		r, err = rs.of(t)
	} else {
		r, err = rs.exited(id.FormerPID)
	}
	if err != nil {
		return nil, err
	}
	return r, r.become(credentials{uid: id.UID, gid: id.GID, groups: id.Groups})
}

// exited returns a process that will have exited before the container runs. It has the former pid if that is available.
func (rs *remotes) exited(former int) (*remote, error) {
	r, err := rs.standIn(former)
	inUse := errors.Is(err, unix.EEXIST)
	outOfRange := errors.Is(err, unix.EINVAL)
	if !inUse && !outOfRange {
		return r, err
	}
	if rs.sparePID != 0 {
		return rs.standIn(rs.sparePID)
	}
	// The kernel counts on from the highest pid, so a free one below that is not reused soon. Nor is a very high one.
	const highPID = 32000
	highest := slices.Max(slices.Collect(maps.Keys(rs.byInner)))
	for pid := 2; ; pid++ {
		if pid == highest+1 {
			pid = max(pid, highPID)
		}
		if rs.byInner[pid] != nil {
			continue
		}
		if r, err := rs.standIn(pid); !errors.Is(err, unix.EEXIST) { // otherwise a thread or a zombie has it
			rs.sparePID = pid
			return r, err
		}
	}
}

// standIn returns the temporary process with a pid, and creates it if necessary.
func (rs *remotes) standIn(pid int) (*remote, error) {
	if r := rs.standIns[pid]; r != nil {
		return r, nil
	}
	parent, err := rs.of(rs.byInner[1])
	if err == nil {
		err = parent.become(credentials{}) // choosing a pid takes a capability
	}
	if err != nil {
		return nil, err
	}
	child, err := parent.Fork(pid)
	if err != nil {
		return nil, fmt.Errorf("failed to create a temporary process: %w", err)
	}
	parent.switched = true // they share the flag "dumpable"
	rs.standIns[pid] = &remote{Thread: child, task: parent.task}
	return rs.standIns[pid], nil
}

// release undoes what was done for the calls, and lets the processes return to CRIU's code.
func (rs *remotes) release() error {
	for pid, s := range rs.standIns {
		if err := errors.Join(s.closeChannel(), rs.attached[1].Reap(s.Thread, pid)); err != nil {
			return err
		}
	}
	for _, r := range rs.attached {
		if err := r.release(); err != nil {
			return fmt.Errorf("process %d: %w", r.task.inner, err)
		}
	}
	return nil
}

func (r *remote) release() error {
	if err := errors.Join(r.closeChannel(), r.become(credentials{})); err != nil {
		return err
	}
	if r.switched { // the kernel has cleared the flag; CRIU needs it, and sets the final value later
		if _, err := r.Call(unix.SYS_PRCTL, unix.PR_SET_DUMPABLE, 1); err != nil {
			return err
		}
	}
	if r.limit.Cur < r.limit.Max {
		if err := setFileLimit(r.task.pid, r.limit); err != nil {
			return fmt.Errorf("failed to restore the limit of open files: %w", err)
		}
	}
	return r.Detach()
}

// become changes the credentials. The saved user id stays root, so the process can return.
func (r *remote) become(c credentials) error {
	if r.current.equal(c) {
		return nil
	}
	const unchanged = ^uintptr(0)
	var err error
	call := func(needed bool, number uintptr, args ...uintptr) {
		if needed && err == nil {
			_, err = r.Call(number, args...)
		}
	}
	call(r.current.uid != 0 || r.current.realUID != 0, unix.SYS_SETRESUID, 0, 0, unchanged)
	if err == nil && !slices.Equal(r.current.groups, c.groups) {
		err = r.setGroups(c.groups)
	}
	call(r.current.gid != c.gid, unix.SYS_SETRESGID, unchanged, uintptr(c.gid), unchanged)
	call(c.uid != 0 || c.realUID != 0, unix.SYS_SETRESUID, uintptr(c.realUID), uintptr(c.uid), unchanged)
	if err != nil {
		return fmt.Errorf("failed to change the credentials of process %d: %w", r.task.inner, err)
	}
	r.current = c
	r.switched = true
	return nil
}

func (r *remote) setGroups(groups []uint32) (err error) {
	b, _ := binary.Append(nil, binary.NativeEndian, groups)
	address := r.Scratch()
	if len(b) > ptrace.ScratchSize {
		const protection, flags = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_PRIVATE | unix.MAP_ANONYMOUS
		if address, err = r.Call(unix.SYS_MMAP, 0, uintptr(len(b)), protection, flags, ^uintptr(0), 0); err != nil {
			return err
		}
		defer func() {
			_, failed := r.Call(unix.SYS_MUNMAP, address, uintptr(len(b)))
			err = errors.Join(err, failed)
		}()
	}
	if err = r.WriteAt(b, address); err == nil {
		_, err = r.Call(unix.SYS_SETGROUPS, uintptr(len(groups)), address)
	}
	return err
}

// callWith writes data to the scratch memory and makes a system call.
func (r *remote) callWith(data []byte, number uintptr, args ...uintptr) error {
	if err := r.Write(data); err != nil {
		return err
	}
	_, err := r.Call(number, args...)
	return err
}

func (r *remote) close(n uintptr) error {
	_, err := r.Call(unix.SYS_CLOSE, n)
	return err
}

// take moves a descriptor of the process into ours.
func (r *remote) take(n uintptr) (int, error) {
	fd, err := unix.PidfdGetfd(r.task.pidfd, int(n), 0)
	if err != nil {
		return -1, err
	}
	if err := r.close(n); err != nil {
		unix.Close(fd)
		return -1, err
	}
	return fd, nil
}

func (r *remote) socketPair(socketType int) (ends [2]uintptr, err error) {
	var fds [2]int32
	if _, err = r.Call(unix.SYS_SOCKETPAIR, unix.AF_UNIX, uintptr(socketType), 0, r.Scratch()); err == nil {
		err = r.Read(ptrace.Bytes(&fds))
	}
	return [2]uintptr{uintptr(fds[0]), uintptr(fds[1])}, err
}

// give copies one of our descriptors into the process and returns its number there.
func (r *remote) give(fd int) (uintptr, error) {
	if r.channel == nil {
		ends, err := r.socketPair(unix.SOCK_DGRAM | unix.SOCK_NONBLOCK)
		if err != nil {
			return 0, err
		}
		ours, err := r.take(ends[0])
		if err != nil {
			return 0, err
		}
		r.channel = &channel{ours, ends[1]}
	}
	if err := unix.Sendmsg(r.channel.ours, nil, unix.UnixRights(fd), nil, 0); err != nil {
		return 0, err
	}
	var m struct { // struct msghdr without data, followed by its control message
		name, nameSize, vector, vectorSize, control, controlSize, flags uint64
		header                                                          unix.Cmsghdr
		fd, _                                                           int32
	}
	offset := unsafe.Offsetof(m.header)
	m.control = uint64(r.Scratch() + offset)
	m.controlSize = uint64(unsafe.Sizeof(m) - offset)
	if err := r.callWith(ptrace.Bytes(&m), unix.SYS_RECVMSG, r.channel.theirs, r.Scratch(), 0); err != nil {
		return 0, err
	}
	if err := r.Read(ptrace.Bytes(&m)); err != nil {
		return 0, err
	}
	if m.flags&unix.MSG_CTRUNC != 0 || m.header.Type != unix.SCM_RIGHTS {
		return 0, unix.EMFILE
	}
	return uintptr(m.fd), nil
}

func (r *remote) closeChannel() error {
	c := r.channel
	if c == nil {
		return nil
	}
	r.channel = nil
	unix.Close(c.ours)
	return r.close(c.theirs)
}

// abandon closes our descriptors after an error. The processes die with the OS thread that is attached to them.
func (rs *remotes) abandon() {
	for _, r := range slices.AppendSeq(slices.Collect(maps.Values(rs.attached)), maps.Values(rs.standIns)) {
		if r.channel != nil {
			unix.Close(r.channel.ours)
		}
	}
}

// setFileLimit sets the RLIMIT_NOFILE of a process of a container. On a host whose root lacks CAP_SYS_RESOURCE, it acts
// as the owner of the container's user namespace, who has every capability there.
func setFileLimit(pid int, limit unix.Rlimit) error {
	call := func() error { return unix.Prlimit(pid, unix.RLIMIT_NOFILE, &limit, nil) }
	if err := call(); err != unix.EPERM {
		return err
	}
	owner, err := proc.NamespaceOwner(pid)
	if err != nil {
		return err
	}
	return osthread.RunAsUser(owner, call)
}
