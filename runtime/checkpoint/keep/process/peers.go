package process

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/ptrace"
)

// CRIU creates every unix socket before it restores credentials, so SO_PEERCRED would name root, and the wrong process.
// The kernel cannot change the peer credentials of a connection. Therefore the original processes make each connection
// again with their original credentials, and the new sockets take the place of those that CRIU has made.

// peerWriter restores the peer credentials of unix sockets.
type peerWriter struct {
	*inventory
	remotes   *remotes
	want      map[uint32]identity // by the inode number of the restored socket
	listeners map[string]listener // temporary ones, by socket type, identity and network namespace
	watches   map[string][]watch  // by the link of the watched socket; nil until needed
	borrowed  []holder            // the epoll sets in transit, for as long as sockets are replaced
}

type listener struct {
	fd      int
	address []byte // struct sockaddr_un
}

func restorePeers(in *inventory, rs *remotes, s *state) error {
	w := peerWriter{inventory: in, remotes: rs, want: map[uint32]identity{}, listeners: map[string]listener{}}
	defer func() {
		for _, l := range w.listeners {
			unix.Close(l.fd)
		}
	}()
	var sockets []*unixSocket
	for _, p := range s.Processes {
		for _, f := range p.Files {
			if f.Peer == nil {
				continue
			}
			socket := in.unixSocketOf(rs.byInner[p.PID].descriptor(f.FD))
			if socket == nil {
				return fmt.Errorf("process %d: descriptor %d is not a unix socket", p.PID, f.FD)
			}
			w.want[socket.inode] = *f.Peer
			sockets = append(sockets, socket)
			socket.reset = f.Reset
		}
	}
	for _, socket := range sockets {
		if err := w.restore(socket); err != nil {
			h := in.holders[socket.link()][0]
			return fmt.Errorf("process %d: restore the peer credentials of descriptor %d: %w", h.inner, h.fd, err)
		}
	}
	if err := w.restoreUnaccepted(s); err != nil { // last, because a client gets the credentials of its listener
		return err
	}
	for _, h := range w.borrowed {
		if err := rs.attached[h.inner].close(uintptr(h.fd)); err != nil {
			return err
		}
	}
	return nil
}

func (w *peerWriter) restore(s *unixSocket) error {
	want, pending := w.want[s.inode]
	if !pending { // it was replaced together with its peer
		return nil
	}
	h := w.holders[s.link()][0]
	if err := h.with(func(fd int) error { return w.verify(fd, want) }); !errors.Is(err, errWrongPeer) && !s.reset {
		return err
	}
	if s.listens() {
		return h.with(func(fd int) error { return w.listenAgain(fd, want, s.backlog) })
	}
	if s.unaccepted() { // restoreUnaccepted replaces it
		return nil
	}
	ends := []*unixSocket{s}
	own := want // the credentials that the other end sees
	if w.unix.paired(s) {
		own, pending = w.want[s.peer]
		if !pending {
			return errors.New("its peer is missing in the checkpoint")
		}
		ends = append(ends, w.unix[s.peer])
	}
	err := w.replace(ends, want, own)
	for _, end := range ends {
		delete(w.want, end.inode)
	}
	return err
}

var errWrongPeer = errors.New("the kernel reports other credentials")

func (w *peerWriter) verify(fd int, want identity) error {
	have, err := w.peerOf(fd)
	if err != nil {
		return err
	}
	if have != nil { // the former pid may not be available
		want.FormerPID = have.FormerPID
	}
	if have == nil || !have.equal(want) {
		return errWrongPeer
	}
	return nil
}

// listenAgain sets the credentials that later clients of a listener see.
func (w *peerWriter) listenAgain(fd int, id identity, backlog uint32) error {
	r, err := w.remotes.as(id)
	if err != nil {
		return err
	}
	n, err := r.give(fd)
	if err != nil {
		return err
	}
	if _, err := r.Call(unix.SYS_LISTEN, n, uintptr(backlog)); err != nil {
		return fmt.Errorf("listen: %w", err)
	}
	if err := r.close(n); err != nil {
		return err
	}
	return w.verify(fd, id)
}

// connect returns two connected sockets. The first reports the peer a, the second the peer b.
func (w *peerWriter) connect(socketType int, a, b identity) (fds []int, err error) {
	take := func(r *remote, numbers ...uintptr) error {
		for _, n := range numbers {
			fd, err := r.take(n)
			if err != nil {
				return err
			}
			fds = append(fds, fd)
		}
		return nil
	}
	if a.equal(b) {
		r, err := w.remotes.as(a)
		if err != nil {
			return nil, err
		}
		ends, err := r.socketPair(socketType)
		if err == nil {
			err = take(r, ends[:]...)
		}
		return fds, err
	}
	l, err := w.listener(socketType, a, b)
	if err != nil {
		return nil, err
	}
	r, err := w.remotes.as(b)
	if err != nil {
		return nil, err
	}
	n, err := r.Call(unix.SYS_SOCKET, unix.AF_UNIX, uintptr(socketType|unix.SOCK_NONBLOCK))
	if err == nil {
		err = r.callWith(l.address, unix.SYS_CONNECT, n, r.Scratch(), uintptr(len(l.address)))
	}
	if err == nil {
		err = take(r, n)
	}
	if err != nil {
		return fds, err
	}
	accepted, _, err := unix.Accept4(l.fd, unix.SOCK_CLOEXEC)
	if err != nil {
		return fds, err
	}
	return append(fds, accepted), nil
}

// listener returns a listener with an automatic abstract address whose clients see the identity id. An abstract address
// belongs to a network namespace, so the client creates the socket.
func (w *peerWriter) listener(socketType int, id, client identity) (listener, error) {
	r, err := w.remotes.as(client)
	if err != nil {
		return listener{}, err
	}
	key := fmt.Sprint(socketType, id, r.task.namespace("net"))
	if l, ok := w.listeners[key]; ok {
		return l, nil
	}
	n, err := r.Call(unix.SYS_SOCKET, unix.AF_UNIX, uintptr(socketType|unix.SOCK_NONBLOCK))
	if err != nil {
		return listener{}, err
	}
	var l listener
	if l.fd, err = r.take(n); err != nil {
		return l, err
	}
	w.listeners[key] = l // so that it is closed after an error
	if err := unix.Bind(l.fd, &unix.SockaddrUnix{}); err != nil {
		return l, err
	}
	address, err := unix.Getsockname(l.fd)
	if err != nil {
		return l, err
	}
	family := uint16(unix.AF_UNIX)
	l.address = slices.Concat(ptrace.Bytes(&family), []byte{0}, []byte(address.(*unix.SockaddrUnix).Name[1:]))
	w.listeners[key] = l
	return l, w.listenAgain(l.fd, id, 1)
}

// replace puts a new connection in the place of one whose second end may be closed. The first end reports the peer a.
func (w *peerWriter) replace(ends []*unixSocket, a, b identity) error {
	fresh, err := w.connect(ends[0].socketType, a, b)
	defer closeAll(fresh)
	if err == nil {
		err = errors.Join(w.verify(fresh[0], a), w.verify(fresh[1], b))
	}
	if err != nil {
		return err
	}
	if ends[0].reset { // the other end is closed with unread data, which sets the error
		if _, err := unix.Write(fresh[0], []byte{0}); err != nil {
			return err
		}
	}
	if err := w.swap(ends, fresh); err != nil {
		return err
	}
	for i, end := range ends { // the old sockets are closed now, so their addresses are free
		if end.datagram() && end.name != "" && end.name[0] == 0 {
			if err := unix.Bind(fresh[i], &unix.SockaddrUnix{Name: "@" + end.name[1:]}); err != nil {
				return fmt.Errorf("bind: %w", err)
			}
		}
	}
	return nil
}

func (w *peerWriter) swap(ends []*unixSocket, fresh []int) error {
	if w.watches == nil {
		var err error
		if w.borrowed, err = w.borrowQueuedEpolls(); err != nil {
			return err
		}
		if w.watches, err = w.socketWatches(w.borrowed); err != nil {
			return err
		}
	}
	var old []int
	defer func() { closeAll(old) }()
	for i, end := range ends {
		h := w.holders[end.link()][0]
		fd, err := unix.PidfdGetfd(h.pidfd, h.fd, 0)
		if err != nil {
			return err
		}
		old = append(old, fd)
		// All data moves before SO_PASSCRED is set: with it, the kernel would attach our credentials.
		if err := moveQueue(fd, fresh[1-i]); err != nil {
			return fmt.Errorf("failed to move the unread data: %w", err)
		}
	}
	for i, end := range ends {
		if err := copySettings(old[i], fresh[i], end.shutdown); err != nil {
			return err
		}
		if err := unix.Fchown(fresh[i], int(w.UIDBase), int(w.UIDBase)); err != nil { // applyFile sets another owner
			return err
		}
		if err := w.install(w.holders[end.link()], w.watches[end.link()], old[i], fresh[i]); err != nil {
			return err
		}
	}
	return nil
}

// install puts an open file behind all descriptors of the old one, and into its epoll sets.
func (w *peerWriter) install(holders []holder, watches []watch, old, fresh int) error {
	signals, err := w.takeSignals(holders[0], old)
	if err != nil {
		return err
	}
	for _, h := range holders {
		r, err := w.remotes.of(h.task)
		if err != nil {
			return err
		}
		info, err := proc.ReadFDInfo(h.pid, h.fd)
		if err != nil {
			return err
		}
		flags, err := strconv.ParseUint(info.Word("flags"), 8, 64)
		if err != nil {
			return err
		}
		n, err := r.give(fresh)
		if err != nil {
			return err
		}
		if _, err := r.Call(unix.SYS_DUP3, n, uintptr(h.fd), uintptr(flags&unix.O_CLOEXEC)); err != nil {
			return fmt.Errorf("dup3: %w", err)
		}
		if err := r.close(n); err != nil {
			return err
		}
	}
	for _, watch := range watches {
		r, err := w.remotes.of(watch.task)
		if err != nil {
			return err
		}
		// EEXIST: processes share the epoll set.
		if err := watch.control(r, unix.EPOLL_CTL_ADD, watch.events); err != nil && err != unix.EEXIST {
			return fmt.Errorf("failed to add it to an epoll set: %w", err)
		}
	}
	return signals()
}

// takeSignals stops signal-driven I/O on the old socket, whose end would send a signal. It returns a function that sets
// it up on the new socket of that descriptor.
func (w *peerWriter) takeSignals(h holder, old int) (func() error, error) {
	const getOwnerUIDs = 17 // F_GETOWNER_UIDS
	var owner struct{ kind, pid int32 }
	var uids [2]uint32
	flags, err := unix.FcntlInt(uintptr(old), unix.F_GETFL, 0)
	if err == nil {
		err = fcntl(old, unix.F_GETOWN_EX, &owner)
	}
	if err == nil {
		err = fcntl(old, getOwnerUIDs, &uids)
	}
	sendsSignals := owner.pid != 0 || flags&unix.O_ASYNC != 0
	if err != nil || !sendsSignals {
		return func() error { return nil }, err
	}
	r, err := w.remotes.of(h.task)
	if err != nil {
		return nil, err
	}
	if _, err := unix.FcntlInt(uintptr(old), unix.F_SETFL, flags&^unix.O_ASYNC); err != nil {
		return nil, err
	}
	// The process sees another pid than we do.
	if _, err := r.Call(unix.SYS_FCNTL, uintptr(h.fd), unix.F_GETOWN_EX, r.Scratch()); err != nil {
		return nil, err
	}
	if err := r.Read(ptrace.Bytes(&owner)); err != nil {
		return nil, err
	}
	return func() error {
		var c credentials // they decide whom the socket may signal
		c.realUID, _ = w.innerID(uids[0])
		c.uid, _ = w.innerID(uids[1])
		err := r.become(c)
		if err == nil {
			err = r.callWith(ptrace.Bytes(&owner), unix.SYS_FCNTL, uintptr(h.fd), unix.F_SETOWN_EX, r.Scratch())
		}
		if err == nil {
			_, err = r.Call(unix.SYS_FCNTL, uintptr(h.fd), unix.F_SETFL, uintptr(flags))
		}
		return os.NewSyscallError("fcntl", err)
	}, nil
}
