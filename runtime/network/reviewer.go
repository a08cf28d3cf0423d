package network

import (
	"fmt"
	"sync"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/converge"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
)

// reviewer keeps the flows that firewalls have admitted in agreement with their rules.
type reviewer struct {
	host    *host
	waiting sync.Map      // the CTIDs that are scheduled
	turns   chan struct{} // has an element for each scheduled review that runs; never closed
}

// review calls filter.Firewall.Review for the NICs of a container whose ports are open.
func (r *reviewer) review(c *converge.Container) error {
	if c.Stage != desired.Open || c.Process.PID == 0 {
		return nil
	}
	for _, nic := range c.NICs {
		if err := r.host.rules.Firewall(c.ID(), nic).Review(guest{c.Process}); err != nil {
			return fmt.Errorf("cannot apply the firewall to the open connections: %w", err)
		}
	}
	return nil
}

// reviewOrLog is review for callers that must continue. The next comparison of the container repeats it.
func (r *reviewer) reviewOrLog(c *converge.Container) {
	if err := r.review(c); err != nil {
		r.host.log.Warn("failed to review the connections of a container", "container", c.ID(), "error", err)
	}
}

// schedule implements converge.Hooks. A container can make its review take seconds, which must not delay repairs.
func (r *reviewer) schedule(id int) {
	if _, waits := r.waiting.LoadOrStore(id, true); waits {
		return
	}
	go func() {
		r.turns <- struct{}{}
		defer func() { <-r.turns }()
		c := r.host.state.Lock(id)
		defer c.Unlock()
		r.waiting.Delete(id)
		r.reviewOrLog(c)
	}()
}

// guest implements filter.Guest.
type guest struct{ process desired.Process }

// inside refuses a process that has taken the pid of a container's init.
func (g guest) inside(do func() error) error {
	if now, err := converge.ProcessOf(g.process.PID); err != nil || now != g.process {
		return runtime.ErrNotRunning
	}
	return InNamespace(g.process.PID, do)
}

// Openers implements filter.Guest.
func (g guest) Openers() (ends map[runtime.FlowEnd]bool, err error) {
	err = g.inside(func() (err error) {
		ends, err = flows.Openers()
		return err
	})
	return ends, err
}

// Signal implements filter.Guest.
func (g guest) Signal(resets map[runtime.FlowEnd]bool) error {
	return g.inside(func() error { return flows.Signal(resets) })
}
