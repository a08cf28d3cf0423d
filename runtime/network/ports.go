package network

import (
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
)

// How long a request and a repair wait until a port forwards. A guest can keep its NIC down, and must not delay the
// repairs of others.
const (
	requestTimeout = 2 * time.Second
	repairTimeout  = 50 * time.Millisecond
)

// ports moves the NICs of containers from one desired.Stage to the next.
type ports struct{ *host }

// Prepare implements runtime.Network.
func (p *ports) Prepare(id int, nics []runtime.NIC) error {
	c := p.state.Lock(id)
	defer c.Unlock()
	return p.prepare(c, nics)
}

func (p *ports) prepare(c *converge.Container, nics []runtime.NIC) error {
	if err := p.unplug(c); err != nil {
		return err
	}
	if err := p.mayConnect(); err != nil {
		return err
	}
	c.Stage = desired.Prepared
	if err := c.SetNICs(nics); err != nil {
		return err
	}
	for _, nic := range nics {
		if _, err := p.bridge(nic.Segment); err != nil {
			return err
		}
	}
	return nil
}

// Plug creates the container's NICs in the network namespace of process pid, replacing those of an earlier attempt. It
// does not wait for carrier; Open does.
func (p *ports) Plug(id, pid int, nics []runtime.NIC, hold bool) (err error) {
	c := p.state.Lock(id)
	defer c.Unlock()
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot set up the network of container %d: %w", id, err)
			_ = p.unplug(c)
		}
	}()
	if c.Stage != desired.Prepared || !reflect.DeepEqual(c.NICs, nics) {
		if err := p.prepare(c, nics); err != nil {
			return err
		}
	}
	if c.Process, err = converge.ProcessOf(pid); err != nil {
		return err
	}
	c.Stage = desired.Held
	if err := c.Apply(); err != nil {
		return err
	}
	if err := configureIfChanged(id, pid, nics); err != nil || hold {
		return err
	}
	defer p.AnnounceOwn(id, pid, nics)
	return p.open(c, nics)
}

// Open adds the ports to their bridges and announces the addresses, so that the LAN sends the container's frames to
// this host.
func (p *ports) Open(id int, nics []runtime.NIC) error {
	c := p.state.Lock(id)
	defer c.Unlock()
	err := p.open(c, nics)
	// Some callers thaw the container after an error too.
	if err := errors.Join(err, p.tunnels.start(id, nics)); err != nil {
		return fmt.Errorf("cannot open the NICs of container %d: %w", id, err)
	}
	return nil
}

func (p *ports) open(c *converge.Container, nics []runtime.NIC) (err error) {
	if !c.Plugged() && len(nics) > 0 {
		return errors.New("they do not exist")
	}
	c.SetOpen()
	if c.Unknown {
		err = c.SetNICs(nics)
	} else {
		err = c.Apply()
	}
	if err != nil {
		return err
	}
	if err := p.attract(c.ID(), c.Container, requestTimeout); err != nil {
		return err
	}
	if known, ok := p.known.LoadAndDelete(c.ID()); ok {
		if err := introduce(c.ID(), nics, known.([]learned)); err != nil { // the container asks again after a second
			p.log.Warn("failed to restore the neighbours of a container", "container", c.ID(), "error", err)
		}
	}
	p.reviewer.reviewOrLog(c)
	return nil
}

// Close removes the ports from their bridges. The kernel drops their forwarding entries.
func (p *ports) Close(id int) error {
	c := p.state.Lock(id)
	defer c.Unlock()
	if c.Stage == desired.Open {
		c.Stage = desired.Held
	}
	if err := c.Disconnect(); err != nil {
		return fmt.Errorf("cannot close the ports of container %d: %w", id, err)
	}
	return nil
}

// Change implements runtime.Network.
func (p *ports) Change(id, pid int, nics []runtime.NIC) (err error) {
	c := p.state.Lock(id)
	defer c.Unlock()
	defer func() {
		if err != nil {
			err = fmt.Errorf("cannot change the network of container %d: %w", id, err)
		}
	}()
	if err := p.mayConnect(); err != nil {
		return err
	}
	if c.Process, err = converge.ProcessOf(pid); err != nil {
		return err
	}
	c.SetOpen()
	err = c.SetNICs(nics) // the NICs that it has created are configured in any case
	if err := errors.Join(err, configureIfChanged(id, pid, nics)); err != nil {
		return err
	}
	defer p.AnnounceOwn(id, pid, nics)
	return errors.Join(p.attract(id, c.Container, requestTimeout), p.rules.ForgetDroppedAddresses(id),
		p.reviewer.review(c))
}

// Unplug removes the NICs and their firewall rules.
func (p *ports) Unplug(id int) error {
	c := p.state.Lock(id)
	defer c.Unlock()
	return p.unplug(c)
}

func (h *host) unplug(c *converge.Container) error {
	h.known.Delete(c.ID())
	if err := h.tunnels.forget(c.ID()); err != nil {
		h.log.Warn("failed to delete the WireGuard keys of a container", "container", c.ID(), "error", err)
	}
	if c.StandIn { // it needs the rules and routes
		c.Stage = desired.Unplugged
		c.Process = desired.Process{}
		c.Diverted = true
		return c.Apply()
	}
	c.Container = desired.Container{}
	if err := c.Apply(); err != nil {
		return err
	}
	return h.fence.Unplugged(c.ID())
}

// reconnected implements converge.Hooks.
func (p *ports) reconnected(id int, c desired.Container, plugged bool) error {
	if plugged {
		if err := configureIfChanged(id, c.Process.PID, c.NICs); err != nil {
			return err
		}
	}
	if c.Stage == desired.Open && c.Process.PID != 0 {
		defer p.AnnounceOwn(id, c.Process.PID, c.NICs)
	}
	return p.attract(id, c, repairTimeout)
}
