package process

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
	"github.com/vzcluster/vzcluster/runtime/sys/taskinfo"
)

// The server's end of a unix connection has no descriptor before accept, so only the kernel's memory shows its data and
// its peer. CRIU connects the open clients again as root, in any order. The restore replaces those connections.

// Limits of what waits in all listeners of a container.
const (
	maxWaitingMessages = 1 << 14 // a connection counts as one too
	maxWaitingBytes    = 16 << 20
)

// waitingConnection is a connection in the queue of a unix listener.
type waitingConnection struct {
	Client   identity         `json:"client"`
	PID      int              `json:"pid,omitempty"` // of a process that has the client's end; 0 if that is closed
	FD       int              `json:"fd,omitempty"`
	Messages []waitingMessage `json:"messages,omitempty"`
}

type waitingMessage struct {
	Sender identity `json:"sender"` // as SCM_CREDENTIALS reports it
	Data   []byte   `json:"data"`
}

func (c waitingConnection) validate() error {
	for _, m := range c.Messages {
		if err := m.Sender.validate(); err != nil {
			return err
		}
	}
	return c.Client.validate()
}

// queueReader reads the queues of listeners.
type queueReader struct {
	*inventory
	*taskinfo.View
	messages, bytes uint64
}

// queueObstacle is an error that describes connections that cannot be kept.
type queueObstacle string

func (o queueObstacle) Error() string { return string(o) }

// checkUnaccepted finds the waiting connections that cannot be made again, and records the others for Capture.
func (c *checker) checkUnaccepted() error {
	c.unaccepted = map[uint32][]waitingConnection{}
	r := queueReader{inventory: c.inventory}
	for _, s := range c.unix {
		holders := c.holders[s.link()]
		if len(holders) == 0 || len(s.clients) == 0 {
			continue
		}
		info, err := taskinfo.Open()
		if err != nil {
			return nil // checkThreads reports it
		}
		h := holders[0]
		r.View = info.View()
		err = h.with(func(fd int) error {
			c.unaccepted[s.inode] = r.readQueue(s, h, fd)
			return r.Err
		})
		if obstacle, ok := errors.AsType[queueObstacle](err); ok {
			c.transient(h.task, "it has not accepted a unix connection "+string(obstacle))
		} else if err != nil && c.frozen { // otherwise the queue can change while it is read
			return fmt.Errorf("process %d: %w", h.inner, err)
		}
	}
	return nil
}

// buffers returns the addresses of the socket buffers in the receive queue of a struct sock.
func (r *queueReader) buffers(socket uint64) (all []uint64) {
	head := socket + r.Offset("sock.sk_receive_queue")
	for at := r.Follow(head, "sk_buff.next"); at != head && r.Err == nil; at = r.Follow(at, "sk_buff.next") {
		if r.messages++; r.messages > maxWaitingMessages {
			r.Fail(queueObstacle("among too many others"))
		}
		all = append(all, at)
	}
	return all
}

func (r *queueReader) readQueue(s *unixSocket, h holder, fd int) (queue []waitingConnection) {
	if s.shutdown != 0 || len(s.clients) > int(s.backlog)+1 {
		r.Fail(queueObstacle("on a listener that takes no new ones"))
	}
	buffers := r.buffers(r.Socket(fd))
	if len(buffers) != len(s.clients) {
		r.Fail(taskinfo.ErrChanged)
		return nil
	}
	for i, buffer := range buffers {
		c := r.readConnection(r.Follow(buffer, "sk_buff.sk"))
		if s.clients[i] != 0 {
			c.PID, c.FD = r.findClient(s.clients[i])
		}
		if !s.hasPath() && !r.inFirstNetwork(h.task, c.Client) {
			r.Fail(queueObstacle("to an abstract address in a net namespace of its own"))
		}
		queue = append(queue, c)
	}
	return queue
}

// inFirstNetwork reports whether a server and its client have the network namespace of init.
func (r *queueReader) inFirstNetwork(server *task, client identity) bool {
	first := r.init().namespace("net")
	i := slices.IndexFunc(r.tasks, func(t *task) bool { return t.inner == client.PID })
	return server.namespace("net") == first && (i < 0 || r.tasks[i].namespace("net") == first)
}

func (r *queueReader) findClient(inode uint32) (pid, fd int) {
	client := r.unix[inode]
	if client == nil || len(r.holders[client.link()]) == 0 {
		r.Fail(queueObstacle("whose client is no process of the container"))
		return 0, 0
	}
	if !client.unaccepted() {
		r.Fail(queueObstacle("that its client has shut down"))
	}
	h := r.holders[client.link()][0]
	return h.inner, h.fd
}

// readConnection reads the server's end of a connection, a struct sock.
func (r *queueReader) readConnection(socket uint64) waitingConnection {
	if r.Has("unix_sock.oob_skb") && r.Follow(socket, "unix_sock.oob_skb") != 0 {
		r.Fail(queueObstacle("with urgent data"))
	}
	cred := r.Follow(socket, "sock.sk_peer_cred")
	client := unix.Ucred{
		Pid: int32(r.PID(r.Follow(socket, "sock.sk_peer_pid"))),
		Uid: uint32(r.Follow(cred, "cred.euid")),
		Gid: uint32(r.Follow(cred, "cred.egid")),
	}
	c := waitingConnection{Client: r.identify(client, r.Groups(cred))}
	for _, buffer := range r.buffers(socket) {
		c.Messages = append(c.Messages, r.readMessage(buffer))
	}
	return c
}

func (r *queueReader) readMessage(buffer uint64) waitingMessage {
	control := r.Load("unix_skb_parms", buffer+r.Offset("sk_buff.cb"))
	if control.Get("unix_skb_parms.fp") != 0 {
		r.Fail(queueObstacle("over which a file descriptor was sent"))
	}
	sender := unix.Ucred{
		Pid: int32(r.PID(control.Get("unix_skb_parms.pid"))),
		Uid: uint32(control.Get("unix_skb_parms.uid")),
		Gid: uint32(control.Get("unix_skb_parms.gid")),
	}
	m := waitingMessage{Sender: r.identify(sender, nil)}
	r.BufferPieces(buffer, func(address, size uint64) {
		if r.bytes += size; r.bytes > maxWaitingBytes {
			r.Fail(queueObstacle(fmt.Sprintf("while such connections hold more than %d MiB", maxWaitingBytes>>20)))
			return
		}
		piece := make([]byte, size)
		r.Copy(piece, address)
		m.Data = append(m.Data, piece...)
	})
	return m
}

// restoreUnaccepted fills the queue of each listener again.
func (w *peerWriter) restoreUnaccepted(s *state) error {
	for _, p := range s.Processes {
		t := w.remotes.byInner[p.PID]
		for _, f := range p.Files {
			if len(f.Unaccepted) == 0 {
				continue
			}
			listener := w.unixSocketOf(t.descriptor(f.FD))
			if listener == nil || !listener.listens() {
				return fmt.Errorf("process %d: descriptor %d is not a unix listener", p.PID, f.FD)
			}
			err := t.withFile(f.FD, func(fd int) error { return w.refill(listener, fd, f.Unaccepted) })
			if err != nil {
				return fmt.Errorf("process %d: failed to restore an unaccepted connection: %w", p.PID, err)
			}
		}
	}
	return nil
}

func (w *peerWriter) refill(listener *unixSocket, fd int, queue []waitingConnection) error {
	for range listener.clients {
		old, _, err := unix.Accept4(fd, unix.SOCK_CLOEXEC)
		if err != nil {
			return fmt.Errorf("accept: %w", err)
		}
		defer unix.Close(old) // not earlier, because its client may have asked for a signal
	}
	for _, c := range queue {
		client, err := w.connectAgain(listener, fd, c.Client)
		if err != nil {
			return err
		}
		err = w.fillConnection(client, c)
		unix.Close(client)
		if err != nil {
			return err
		}
	}
	return nil
}

// connectAgain returns a socket that an identity has connected to a listener, of which fd is a copy.
func (w *peerWriter) connectAgain(listener *unixSocket, fd int, id identity) (int, error) {
	r, err := w.remotes.as(id)
	if err != nil {
		return -1, err
	}
	n, err := r.Call(unix.SYS_SOCKET, unix.AF_UNIX, uintptr(listener.socketType|unix.SOCK_NONBLOCK))
	if err != nil {
		return -1, fmt.Errorf("socket: %w", err)
	}
	if listener.hasPath() {
		err = w.connectToFile(r, n, fd)
	} else {
		err = r.connect(n, listener.name)
	}
	if err != nil {
		return -1, fmt.Errorf("connect: %w", err)
	}
	return r.take(n)
}

func (r *remote) connect(socket uintptr, name string) error {
	family := uint16(unix.AF_UNIX)
	address := slices.Concat(ptrace.Bytes(&family), []byte(name))
	return r.callWith(address, unix.SYS_CONNECT, socket, r.Scratch(), uintptr(len(address)))
}

// connectToFile connects a socket of a process to the file of a listener. The path may be deleted, forbidden, or
// outside of the process's root by now. So the process gets a descriptor of the file, and connects to its link in the
// /proc of init. It uses root's rights to files, which SO_PEERCRED does not show.
func (w *peerWriter) connectToFile(r *remote, socket uintptr, listener int) error {
	file, err := unix.IoctlRetInt(listener, openSocketFile)
	if err != nil {
		return err
	}
	defer unix.Close(file)
	links, err := w.openLinks(r)
	if err != nil {
		return err
	}
	defer unix.Close(links)
	cwd, err := unix.Open(r.task.path("cwd"), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(cwd)

	var given [3]uintptr
	for i, fd := range []int{file, links, cwd} {
		if given[i], err = r.give(fd); err != nil {
			return err
		}
	}
	call := func(number uintptr, argument uintptr) {
		if err == nil {
			_, err = r.Call(number, argument)
		}
	}
	call(unix.SYS_SETFSUID, 0)
	call(unix.SYS_FCHDIR, given[1])
	if err == nil {
		err = r.connect(socket, strconv.Itoa(int(given[0])))
	}
	call(unix.SYS_FCHDIR, given[2])
	call(unix.SYS_SETFSUID, uintptr(r.current.uid))
	for _, n := range given {
		call(unix.SYS_CLOSE, n)
	}
	return err
}

// openLinks opens the directory /proc/PID/fd of a process, as init sees it.
func (w *peerWriter) openLinks(r *remote) (int, error) {
	root, err := unix.Open(w.init().path("root"), unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, err
	}
	defer unix.Close(root)
	name := fmt.Sprintf("proc/%d/fd", proc.Status(r.TID()).OuterPID())
	return unix.Openat2(root, name, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
}

// fillConnection sends the saved messages through a new client socket, and puts it in the place of CRIU's.
func (w *peerWriter) fillConnection(client int, c waitingConnection) error {
	if err := unix.SetsockoptInt(client, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 1<<29); err != nil {
		return err
	}
	for _, m := range c.Messages {
		if err := w.send(client, m); err != nil {
			return fmt.Errorf("failed to send its data: %w", err)
		}
	}
	if c.PID == 0 {
		return nil
	}
	var old *unixSocket
	if t := w.remotes.byInner[c.PID]; t != nil {
		old = w.unixSocketOf(t.descriptor(c.FD))
	}
	if old == nil || old.unread {
		return fmt.Errorf("descriptor %d of process %d is not its client", c.FD, c.PID)
	}
	const noServer = -1 // only unread data would need it
	return w.swap([]*unixSocket{old}, []int{client, noServer})
}

func (w *peerWriter) send(client int, m waitingMessage) error {
	sender, err := w.remotes.as(identity{PID: m.Sender.PID})
	if err != nil {
		return err
	}
	credentials := unix.UnixCredentials(&unix.Ucred{
		Pid: int32(sender.TID()), Uid: w.UIDBase + m.Sender.UID, Gid: w.UIDBase + m.Sender.GID,
	})
	// unix.SendmsgN would send a byte in the place of an empty message.
	header := unix.Msghdr{Iov: &unix.Iovec{Base: unsafe.SliceData(m.Data)}, Iovlen: 1, Control: &credentials[0]}
	header.Iov.SetLen(len(m.Data))
	header.SetControllen(len(credentials))
	sent, _, errno := unix.Syscall(unix.SYS_SENDMSG, uintptr(client), uintptr(unsafe.Pointer(&header)),
		unix.MSG_NOSIGNAL)
	if errno != 0 {
		return errno
	}
	if int(sent) != len(m.Data) {
		return fmt.Errorf("only %d of %d bytes were sent", sent, len(m.Data))
	}
	return nil
}
