// Package flows reads the conntrack table of the current network namespace, and resets TCP connections that pass it.
// It does not know which flows belong to containers.
//
// The one rule for callers: call Reset before Untrack, so that the ends still reach each other.
package flows

import (
	"errors"
	"fmt"
	"net/netip"
	"os"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/conntrack"
)

// List returns all TCP and UDP flows.
func List() (all []runtime.Flow, err error) {
	err = withTable(func(t conntrack.Table) error {
		entries, err := t.List()
		for _, entry := range entries {
			if f, ok := entry.Flow(); ok {
				all = append(all, f)
			}
		}
		return err
	})
	return all, err
}

// From returns the ends of flows that send from an address, each with whether its flow is open. It leaves out the
// flows that use a floating address.
func From(a netip.Addr, floating ...netip.Addr) (ends map[runtime.FlowEnd]bool, err error) {
	ends = map[runtime.FlowEnd]bool{}
	err = withTable(func(t conntrack.Table) error {
		entries, err := t.ListFrom(a)
		for _, entry := range entries {
			f, ok := entry.Flow()
			if !ok || f.Uses(floating...) {
				continue
			}
			for _, e := range f.Ends {
				if e.From.Addr() == a {
					ends[e] = ends[e] || f.Open
				}
			}
		}
		return err
	})
	return ends, err
}

// Tracked returns the flow of each end that has one.
func Tracked(ends []runtime.FlowEnd) (map[runtime.FlowEnd]runtime.Flow, error) {
	all := map[runtime.FlowEnd]runtime.Flow{}
	return all, withTable(func(t conntrack.Table) error {
		for _, e := range ends {
			entry, err := t.Get(e)
			if err != nil {
				return err
			}
			if f, ok := entry.Flow(); ok {
				all[e] = f
			}
		}
		return nil
	})
}

// Untrack deletes flows from the table. It ignores those that are gone.
func Untrack(all []runtime.Flow) error {
	return withTable(func(t conntrack.Table) error {
		for _, f := range all {
			if err := t.Delete(f.Ends[0]); err != nil {
				return err
			}
		}
		return nil
	})
}

// withTable calls do, unless the table is empty. Even then a dump would visit every bucket.
func withTable(do func(conntrack.Table) error) error {
	count, err := os.ReadFile("/proc/sys/net/netfilter/nf_conntrack_count")
	if errors.Is(err, os.ErrNotExist) || string(count) == "0\n" {
		return nil
	}
	return open(do)
}

func open(do func(conntrack.Table) error) error {
	t, err := conntrack.Open()
	if err == nil {
		err = do(t)
		t.Close()
	}
	if err != nil {
		return fmt.Errorf("cannot use the conntrack table: %w", err)
	}
	return nil
}
