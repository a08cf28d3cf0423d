// Package innernet keeps the further network namespaces of a container, such as those of Docker's containers: their
// veth pairs, addresses, routes, sysctls, firewalls and connections. It applies the packages network and tcp to each.
// CRIU alone restores a namespace that has nothing but its loopback interface; see package sandbox.
//
// The one rule for callers: call everything on a thread in the host's network namespace.
package innernet

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/sandbox"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Bounds of a container.
const (
	maxNamespaces = 256
	maxImages     = 64 << 20 // bytes of the configurations and the firewalls of all namespaces
)

// listImage has one process of each saved namespace, by its ID in the container. That ID names the other images.
var listImage = checkpoint.File[[]int]{
	Name:     "vz-networks.img",
	Limit:    16 * maxNamespaces,
	Encoding: checkpoint.StrictJSON[[]int](),
}

// configuration is the state of a namespace that must exist before its sockets.
type configuration struct {
	Layout  keepnet.Layout
	Sysctls keepnet.Sysctls
}

func configurationImage(member int) checkpoint.File[configuration] {
	return checkpoint.File[configuration]{
		Name:     fmt.Sprintf("vz-network-%d.img", member),
		Limit:    maxImages / 4,
		Required: true,
		Encoding: checkpoint.JSON[configuration](),
	}
}

// firewallImage streams the firewall of the current network namespace. Init is the container's, for a restore.
func firewallImage(member, init int) checkpoint.File[struct{}] {
	return checkpoint.File[struct{}]{
		Name:     fmt.Sprintf("vz-firewall-%d.img", member),
		Limit:    maxImages,
		Required: true,
		Encoding: checkpoint.Encoding[struct{}]{
			Encode: func(w io.Writer, _ struct{}) error { return keepnet.SaveFirewall(w) },
			Decode: func(r io.Reader, _ *struct{}) error { return errors.Join(keepnet.RestoreFirewall(r, init)) },
		},
	}
}

// namespace is an open network namespace.
type namespace struct {
	*os.File
	pid  int           // of a process in it, on the host
	nics []keepnet.End // that lead to the container's first namespace
}

func open(pid int) (n namespace, err error) {
	n.pid = pid
	n.File, err = os.Open(proc.Path(pid, "ns/net"))
	return n, err
}

// run calls f on a thread in the namespace.
func (n namespace) run(f func() error) error {
	return osthread.Run(func() error {
		if err := unix.Setns(int(n.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("failed to enter a network namespace: %w", err)
		}
		return f()
	})
}

// Set holds the network namespaces of a container. It must be closed.
type Set struct {
	first   namespace
	further []namespace
	saved   []namespace // those of further that CRIU cannot restore alone
	release []func()
}

// Open opens the namespaces of a container's processes. It skips those that exit meanwhile.
func Open(init int, pids []int) (s *Set, err error) {
	s = &Set{}
	if s.first, err = open(init); err != nil {
		return nil, err
	}
	seen := map[string]bool{"": true, proc.Link(init, "ns/net"): true}
	for _, pid := range pids {
		link := proc.Link(pid, "ns/net")
		if seen[link] {
			continue
		}
		n, err := open(pid)
		if err != nil {
			continue
		}
		seen[link] = true
		if err := s.add(n); err != nil {
			s.Close()
			return nil, fmt.Errorf("failed to inspect the network namespace of process %s: %w", proc.Guest(pid), err)
		}
	}
	return s, nil
}

func (s *Set) add(n namespace) error {
	s.further = append(s.further, n)
	contents := ""
	err := n.run(func() (err error) {
		n.nics, _, err = keepnet.Ends(s.first.File)
		if err == nil && len(n.nics) == 0 {
			contents, err = sandbox.FindInNetwork()
		}
		return err
	})
	if len(n.nics) > 0 || contents != "" {
		s.saved = append(s.saved, n)
	}
	if len(s.saved) > maxNamespaces {
		return fmt.Errorf("the container has configured more than %d; stop some nested containers", maxNamespaces)
	}
	return err
}

// IsEmpty reports whether CRIU restores all namespaces alone.
func (s *Set) IsEmpty() bool { return len(s.saved) == 0 }

// Close lets held packets pass again, and closes the namespaces. S may be nil.
func (s *Set) Close() {
	if s == nil {
		return
	}
	for _, release := range s.release {
		release()
	}
	for _, n := range append(s.further, s.first) {
		n.Close()
	}
}

// Lost describes something that a restore would lose, with "it" for the process pid. What is empty if there is nothing.
func (s *Set) Lost() (pid int, what string, err error) {
	for _, n := range s.saved {
		var found []string
		err := n.run(func() (err error) {
			found, err = keepnet.UnmigratableNested(s.first.File)
			return err
		})
		if err != nil {
			return 0, "", err
		}
		if len(found) > 0 {
			return n.pid, "it has a net namespace of its own with " + found[0], nil
		}
	}
	return s.Unpaired()
}

// Unpaired is the quick part of Lost, which finds what a nested container has while it starts or stops.
func (s *Set) Unpaired() (pid int, what string, err error) {
	peers := map[uint32]bool{}
	for _, n := range s.saved {
		for _, nic := range n.nics {
			peers[nic.Peer] = true
		}
	}
	host, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		return 0, "", err
	}
	defer host.Close()
	err = s.first.run(func() error {
		_, inward, err := keepnet.Ends(host)
		for _, end := range inward {
			if !peers[end.Index] {
				what = "its interface " + end.Name + " has a peer in a namespace in which no process runs"
			}
		}
		return err
	})
	return s.first.pid, what, err
}
