// Package filter computes all of our nftables tables on a host: the anti-spoofing guard, firewall and counters of each
// port, the isolation of projects, NAT, published ports and floating addresses. Package nft keeps the kernel equal to
// them. This package creates no interfaces and sets no sysctls.
//
// The one rule for callers: call SetHost first, and SetPorts for a port before that port exists.
package filter

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"

	"github.com/google/nftables"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/nft"
)

// Rules holds the wanted content of all tables. What it has not been told yet stays as an earlier agent has left it. It
// is safe for concurrent use.
type Rules struct {
	writer *nft.Writer
	idle   chan *nftables.Conn // pool of unused connections for reading, and for dynamic sets; never closed
	nics   sync.Map            // CTID to the []runtime.NIC of SetPorts

	mu      sync.Mutex // guards the next fields, and orders the writes that follow from them
	host    Host
	written bool // the writer has all tables of host
	limited bool // the conntrack table exists
}

// New returns Rules that have read and written nothing yet.
func New() *Rules {
	return &Rules{writer: nft.NewWriter(layout{}), idle: make(chan *nftables.Conn, 4)}
}

// Watch calls wake when another program has written to one of the tables, until ctx ends. Wake must not block.
func (r *Rules) Watch(ctx context.Context, wake func()) error { return r.writer.Watch(ctx, wake) }

// Compare returns what other programs have changed, including what a request has already had to repair. The
// differences may be applied without a lock. It reads only the tables that another program has written to.
func (r *Rules) Compare() (all []drift.Difference) {
	for _, d := range r.writer.Compare() {
		all = append(all, drift.Difference{
			Object: d.Object, Problem: d.Problem, Containers: r.dependents(d), Apply: d.Repair,
		})
	}
	return all
}

// dependents returns the CTIDs of the containers that a difference affects. The result is never nil.
func (r *Rules) dependents(d nft.Difference) []int {
	r.mu.Lock()
	host := r.host
	r.mu.Unlock()
	shared := false
	named := map[int]bool{}
	for _, part := range d.Parts {
		id, _, isPort := naming.ParsePort(strings.TrimSuffix(part, countersSuffix))
		named[id] = true
		shared = shared || !isPort
	}
	ids := []int{}
	needs := func(nic runtime.NIC) bool { return shared && host.needs(nic, d.Table) }
	for id, nics := range r.nics.Range {
		if named[id.(int)] || slices.ContainsFunc(nics.([]runtime.NIC), needs) {
			ids = append(ids, id.(int))
		}
	}
	slices.Sort(ids)
	return ids
}

// put replaces the main part of a table.
func (r *Rules) put(family nftables.TableFamily, name string, t table) error {
	if err := t.checkLookups(); err != nil {
		return err
	}
	return r.writer.Put(nft.Table{Family: family, Name: name}, t.part(nft.Main))
}

// withConn calls do with a pooled nftables connection. Closing a connection after a deletion waits for an RCU grace
// period, and so does every other rule change during that time.
func (r *Rules) withConn(do func(c *nftables.Conn) error) (err error) {
	var c *nftables.Conn
	select {
	case c = <-r.idle:
	default:
		if c, err = nftables.New(nftables.AsLasting()); err != nil {
			return err
		}
	}
	if err := do(c); err != nil {
		return errors.Join(err, c.CloseLasting()) // it may hold unread replies
	}
	select {
	case r.idle <- c:
		return nil
	default:
		return c.CloseLasting()
	}
}
