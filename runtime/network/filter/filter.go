// Package filter writes all of our nftables rules on a host: the anti-spoofing guard, firewall and counters of each
// port, the isolation of projects, NAT, published ports and floating addresses. It creates no interfaces and sets no
// sysctls.
//
// The one rule for callers: call Setup first, and Ports.Install for a port before that port exists.
package filter

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/google/nftables"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/naming"
)

// Setup creates the chains and sets that all ports share. Traffic with the networks in near counts as local. It is
// idempotent.
func Setup(near []netip.Prefix) error {
	if err := setupGuard(); err != nil {
		return fmt.Errorf("cannot set up the anti-spoofing rules (does the kernel have nftables for bridges?): %w", err)
	}
	if err := setupFilter(); err != nil {
		return fmt.Errorf("cannot set up the containers' firewalls: %w", err)
	}
	if err := setupTraffic(near); err != nil {
		return fmt.Errorf("cannot set up the traffic accounting rules: %w", err)
	}
	return nil
}

// IsSetUp reports whether the rules of Setup exist.
func IsSetUp() (bool, error) { return hasTable(nftables.TableFamilyBridge, naming.Table) }

// Ports changes the rules of single ports. It is safe for concurrent use.
type Ports struct {
	idle chan *nftables.Conn // pool of unused connections; never closed
}

// NewPorts returns Ports without a connection.
func NewPorts() *Ports { return &Ports{idle: make(chan *nftables.Conn, 4)} }

// Has reports whether the rules of a port exist.
func (p *Ports) Has(port string) bool {
	return p.withRules(func(c *nftables.Conn) error {
		_, err := c.ListChain(guardTable(), port)
		return err
	}) == nil
}

// Remove removes the rules of a port, but keeps its counters. It is idempotent.
func (p *Ports) Remove(port string) error {
	return p.withRules(func(c *nftables.Conn) error { return removeRules(c, port) })
}

// Install installs a port's anti-spoofing, firewall and accounting rules in one transaction.
func (p *Ports) Install(port string, nic runtime.NIC) error {
	mac, err := net.ParseMAC(nic.MAC)
	if err != nil {
		return err
	}
	c, err := nftables.New(nftables.WithSockOptions(largeBuffers))
	if err != nil {
		return err
	}
	err = addFilter(c, port, nic.Firewall)
	if err == nil {
		err = addGuard(c, port, mac, nic)
	}
	if err == nil {
		err = addCounters(c, port, nic.Rates.Out)
	}
	if err != nil {
		return err
	}
	if err := c.Flush(); err != nil {
		return fmt.Errorf("cannot install the rules of %s: %w", port, err)
	}
	return nil
}

// removeRules removes the rules of a port. It is idempotent. It first checks that they exist, because a failed
// transaction waits for an RCU grace period, and it is called for every possible port name of a container.
func removeRules(c *nftables.Conn, port string) error {
	if _, err := c.ListChain(guardTable(), port); isAbsent(err) {
		return nil
	}
	if err := errors.Join(undispatch(c, guardMap, port, port), removeFilter(c, port),
		removeCounting(c, port)); err != nil {
		return err
	}
	if err := c.Flush(); err != nil && !errors.Is(err, syscall.ENOENT) {
		return fmt.Errorf("cannot remove the rules of %s: %w", port, err)
	}
	return nil
}

// forPorts calls do for every possible port name of a container.
func (p *Ports) forPorts(id int, do func(c *nftables.Conn, port string) error) error {
	return p.withRules(func(c *nftables.Conn) error {
		for _, port := range naming.Ports(id) {
			if err := do(c, port); err != nil {
				return err
			}
		}
		return nil
	})
}

// withRules calls do with a pooled nftables connection. Closing a connection after a deletion waits for an RCU grace
// period, and so does every other rule change during that time.
func (p *Ports) withRules(do func(c *nftables.Conn) error) (err error) {
	var c *nftables.Conn
	select {
	case c = <-p.idle:
	default:
		if c, err = nftables.New(nftables.AsLasting()); err != nil {
			return err
		}
	}
	if err := do(c); err != nil {
		return errors.Join(err, c.CloseLasting()) // it may hold unread replies
	}
	select {
	case p.idle <- c:
		return nil
	default:
		return c.CloseLasting()
	}
}
