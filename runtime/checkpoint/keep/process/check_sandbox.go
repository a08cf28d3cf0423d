package process

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/sandbox"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// members returns one process for each namespace of a kind, beginning with init.
func (in *inventory) members(kind string) []*task {
	if known := in.byNamespace[kind]; known != nil {
		return known
	}
	first := in.init()
	found := []*task{first}
	seen := map[string]bool{"": true, first.namespace(kind): true}
	for _, t := range in.tasks {
		if link := t.namespace(kind); !seen[link] {
			seen[link] = true
			found = append(found, t)
		}
	}
	in.byNamespace[kind] = found
	return found
}

// hasMember reports whether a process is in the namespace with this link.
func (in *inventory) hasMember(kind, link string) bool {
	return slices.ContainsFunc(in.members(kind), func(t *task) bool { return t.namespace(kind) == link })
}

// checkSandboxes finds what a restore would lose in further IPC namespaces, and in namespaces without processes.
func (c *checker) checkSandboxes() error {
	for _, t := range c.members("ipc")[1:] {
		err := t.inIPCNamespace(func() error {
			what, err := sandbox.FindInUsedIPC()
			if what != "" {
				c.lasting(t, "it has an IPC namespace of its own with "+what, offline)
			}
			return err
		})
		if err != nil && !c.gone(err) {
			return fmt.Errorf("process %d: %w", t.inner, err)
		}
	}
	for _, kind := range sandbox.Kinds() {
		c.checkOpenNamespaces(kind.Name)
	}
	return nil
}

func (c *checker) checkNamespace(t *task, kind sandbox.Kind, fd int) error {
	what, err := kind.Lost(fd)
	if what != "" {
		c.lasting(t, "it has a "+kind.Name+" namespace of its own with "+what,
			"if its unit asks for that, switch "+kind.Option+" off there; otherwise "+offline)
	}
	return err
}

// checkOpenNamespaces finds descriptors of namespaces without processes. Each would get a new namespace.
func (c *checker) checkOpenNamespaces(kind string) {
	prefix := kind + ":["
	for _, t := range c.tasks {
		for _, d := range t.descriptors {
			if strings.HasPrefix(d.Target, prefix) && !c.hasMember(kind, d.Target) {
				c.transient(t, "it has a "+kind+" namespace open in which no process runs")
			}
		}
	}
}

// checkStoredNamespaces inspects the queues that begin with an empty datagram, which sock_diag(7) reports as empty.
// systemd stores the namespaces of a unit in that way, also while the unit has no process.
func (c *checker) checkStoredNamespaces() error {
	for _, s := range c.unix {
		holders := c.holders[s.link()]
		if len(holders) == 0 || !s.datagram() || s.unread {
			continue
		}
		h := holders[0]
		err := h.with(func(fd int) error { return c.checkEmptyDatagram(h.task, fd, !c.unix.paired(s)) })
		if err != nil && !c.gone(err) {
			return fmt.Errorf("process %d: %w", h.inner, err)
		}
	}
	return nil
}

func (c *checker) checkEmptyDatagram(t *task, socket int, anyoneMaySend bool) error {
	if !hasDatagram(socket) {
		return nil
	}
	offset, err := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_PEEK_OFF)
	if err != nil {
		return err
	}
	if offset >= 0 { // a peek would change what the process sees
		c.transient(t, "it has not received an empty datagram on a unix socket")
		return nil
	}
	_, rights, sender, err := receive(socket, make([]byte, 1), unix.MSG_PEEK)
	if err == unix.EAGAIN {
		return nil
	}
	if err != nil {
		return err
	}
	defer closeAll(rights)
	if showsAddress := sender != "" && sender != "@"; anyoneMaySend && showsAddress {
		c.transient(t, "it has an unread empty datagram on a unix socket, whose sender address would change")
	}

	kinds := sandbox.Kinds()
	for _, fd := range rights {
		link := proc.OwnLink(fd)
		i := slices.IndexFunc(kinds, func(k sandbox.Kind) bool { return strings.HasPrefix(link, k.Name+":[") })
		if i < 0 {
			c.transient(t, "it has not received an empty datagram with a file descriptor")
			continue
		}
		if c.hasMember(kinds[i].Name, link) {
			continue
		}
		if err := c.checkNamespace(t, kinds[i], fd); err != nil {
			return err
		}
		if down, _ := sandbox.LoopbackDown(fd); down { // it fails for an IPC namespace
			c.lasting(t, "it keeps a net namespace without processes whose loopback interface is down", offline)
		}
	}
	return nil
}

// hasDatagram reports whether a socket is readable for another reason than a shutdown or an error.
func hasDatagram(fd int) bool {
	all := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN | unix.POLLRDHUP}}
	for {
		if _, err := unix.Poll(all, 0); err != unix.EINTR {
			return all[0].Revents == unix.POLLIN
		}
	}
}

// checkSocketNetwork finds a socket in a network namespace without processes. In a dump, CRIU refuses it.
func (c *checker) checkSocketNetwork(t *task, socket int) {
	if c.frozen {
		return
	}
	network, err := unix.IoctlRetInt(socket, unix.SIOCGSKNS)
	if err != nil {
		return
	}
	defer unix.Close(network)
	if !c.hasMember("net", proc.OwnLink(network)) {
		c.transient(t, "it has a socket in a net namespace in which no process runs, "+
			"as for a socket unit with PrivateNetwork")
	}
}
