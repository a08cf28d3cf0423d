package converge

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
)

// Container is a copy of a container's inputs, together with the lock of its part. Change the fields, and call Apply.
type Container struct {
	desired.Container
	host   *Host
	part   desired.ID
	unlock func()
}

// Lock keeps the loop and other requests away from a container until Unlock.
func (h *Host) Lock(id int) *Container {
	c := &Container{host: h, part: desired.ID{Kind: desired.Ports, Container: id}}
	c.unlock = h.lock(c.part)
	if known := h.Inputs().Containers[id]; known != nil {
		c.Container = *known
	} else {
		c.Container = unrecorded(id)
	}
	return c
}

// Unlock discards the changes that were not applied.
func (c *Container) Unlock() { c.unlock() }

// ID returns the CTID.
func (c *Container) ID() int { return c.part.Container }

// Apply records the container, and then makes its part as desired.
func (c *Container) Apply() error {
	c.Record()
	return c.host.applyLocked(c.part, forRequest)
}

// Disconnect is Apply with only the steps that stop traffic. It works whatever else is broken.
func (c *Container) Disconnect() error {
	c.Record()
	return c.host.applyLocked(c.part, forDisconnection)
}

// Record makes the fields the container's inputs, also for the next agent.
func (c *Container) Record() {
	c.host.editContainer(c.ID(), func(stored *desired.Container) {
		c.Leased = stored.Leased // it changes without the lock
		*stored = c.Container
	})
}

func (h *Host) editContainer(id int, change func(*desired.Container)) {
	h.edit(func(in *desired.Inputs) {
		old := cmp.Or(in.Containers[id], &desired.Container{})
		c := *old
		if change(&c); reflect.DeepEqual(&c, old) {
			return
		}
		in.Containers = maps.Clone(in.Containers)
		if c.Stage == desired.Unplugged && !c.StandIn {
			delete(in.Containers, id)
			h.records.remove(strconv.Itoa(id))
		} else {
			in.Containers[id] = &c
			h.records.save(strconv.Itoa(id), c)
		}
	})
}

// SetLeased records whether a container has a lease. It does not wait for the container's lock.
func (h *Host) SetLeased(id int, leased bool) {
	if c := h.Inputs().Containers[id]; c != nil && c.Leased != leased {
		h.editContainer(id, func(c *desired.Container) { c.Leased = leased })
	}
}

// SetNICs is Apply for other NICs. It first sets up their segments.
func (c *Container) SetNICs(nics []runtime.NIC) error {
	var shared []desired.ID
	for _, nic := range nics {
		if _, err := net.ParseMAC(nic.MAC); err != nil {
			return err
		}
		shared = append(shared, desired.ID{Kind: desired.Segment, Segment: nic.Segment})
	}
	if slices.ContainsFunc(nics, func(nic runtime.NIC) bool { return nic.Segment.Routed }) {
		shared = append(shared, desired.ID{Kind: desired.Forwarding})
	}
	defer c.host.beginRequest(shared)()

	if err := c.chooseMTUs(nics); err != nil {
		return err
	}
	c.NICs = slices.Clone(nics)
	c.Unknown = false
	c.Record()
	err := c.host.Apply(shared...)
	return errors.Join(err, c.Apply()) // a broken segment must not keep an old firewall
}

// chooseMTUs keeps the MTU of the NICs that the container already has.
func (c *Container) chooseMTUs(nics []runtime.NIC) error {
	in, err := c.host.WithMTUs(c.host.Inputs().Config)
	if err != nil {
		return err
	}
	for _, nic := range nics {
		same := func(old runtime.NIC) bool { return old.Index == nic.Index && old.Segment == nic.Segment }
		if c.Plugged() && slices.ContainsFunc(c.NICs, same) {
			continue
		}
		mtu := cmp.Or(in.PortMTU(nic.Segment), linkNumber(nic.Segment.Bridge, "mtu"))
		if c.Unknown {
			mtu = cmp.Or(linkNumber(naming.Port(c.ID(), nic.Index), "mtu"), mtu)
		}
		c.MTUs[nic.Index] = mtu
	}
	return nil
}

// unrecorded returns what the kernel shows of a container that has no record.
func unrecorded(id int) (c desired.Container) {
	for _, port := range naming.Ports(id) {
		c.StandIn = c.StandIn || linkHas(naming.StandIn(port), "")
		if isHeld(port) {
			c.Stage = desired.Held
		} else if linkHas(port, "") {
			c.Stage = cmp.Or(c.Stage, desired.Open)
		}
	}
	c.Unknown = c.Plugged() || c.StandIn
	return c
}

// isHeld tells a port that an agent has closed from one that another program has taken out of its bridge.
func isHeld(port string) bool {
	return linkNumber(port, "flags")&unix.IFF_NOARP != 0 && !linkHas(port, "master")
}

const linkDir = "/sys/class/net"

func linkHas(link, file string) bool {
	_, err := os.Lstat(filepath.Join(linkDir, link, file))
	return err == nil
}

// linkNumber returns 0 if the interface does not exist.
func linkNumber(link, file string) int {
	text, _ := os.ReadFile(filepath.Join(linkDir, link, file))
	n, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 0, 0)
	return int(n)
}

// ProcessOf identifies the network namespace of a process.
func ProcessOf(pid int) (desired.Process, error) {
	var st unix.Stat_t
	if err := unix.Stat(fmt.Sprintf("/proc/%d/ns/net", pid), &st); err != nil {
		return desired.Process{}, fmt.Errorf("cannot find the network namespace of process %d: %w", pid, err)
	}
	return desired.Process{PID: pid, Namespace: st.Ino}, nil
}
