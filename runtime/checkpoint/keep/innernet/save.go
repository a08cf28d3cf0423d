package innernet

import (
	"fmt"
	"os"

	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// SaveConnections stops the packets between the namespaces of a frozen container until Close, and then calls tcp.Save
// for each. It must end before CRIU reads the sockets.
func (s *Set) SaveConnections(images string) error {
	for _, n := range s.saved {
		for _, nic := range n.nics {
			if err := s.hold(n, nic.Index); err != nil {
				return err
			}
			if err := s.hold(s.first, nic.Peer); err != nil {
				return err
			}
		}
	}
	for _, n := range append([]namespace{s.first}, s.saved...) {
		loopback, err := tcp.Save(n.pid, images)
		if err != nil {
			return err
		}
		s.release = append(s.release, loopback.Release)
	}
	return nil
}

func (s *Set) hold(n namespace, index uint32) error {
	return n.run(func() error {
		held, err := tcp.HoldInterface(int(index))
		s.release = append(s.release, held.Release)
		return err
	})
}

// Save adds the rest of the further namespaces to the checkpoint. It may run while CRIU dumps.
func (s *Set) Save(images string) error {
	pid, what, err := s.Lost() // the container may have added it since the preflight check
	if what != "" {
		return fmt.Errorf("process %s: %s; try again, or migrate the container with --offline", proc.Guest(pid), what)
	}
	if err != nil || s.IsEmpty() {
		return err
	}

	bound := budget.Of(maxImages, 0)
	var members []int
	for _, n := range s.saved {
		member := proc.Status(n.pid).OuterPID()
		members = append(members, member)
		if err := n.run(func() error { return s.saveCurrent(member, images, bound) }); err != nil {
			return fmt.Errorf("failed to save the network namespace of process %d: %w", member, err)
		}
	}
	return listImage.Write(images, members)
}

func (s *Set) saveCurrent(member int, images string, bound *budget.Budget) (err error) {
	var c configuration
	if c.Sysctls, err = keepnet.ReadSysctls(); err != nil {
		return err
	}
	if err := c.Layout.Read(nil, s.first.File); err != nil {
		return err
	}
	if err := configurationImage(member).Write(images, c); err != nil {
		return err
	}
	if err := firewallImage(member, 0).Write(images, struct{}{}); err != nil {
		return err
	}
	for _, file := range []string{configurationImage(member).Path(images), firewallImage(member, 0).Path(images)} {
		info, err := os.Stat(file)
		if err != nil {
			return err
		}
		_ = bound.Spend("the nested networks", int(info.Size())) // the budget keeps the error
	}
	return bound.Err()
}
