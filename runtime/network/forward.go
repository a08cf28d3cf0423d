package network

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
)

// published does the work for published ports that is no kernel object.
type published struct {
	mu       sync.Mutex
	forwards map[runtime.Forward]bool
	relays   relays // the forwards on the loopback addresses
}

// set must follow the change of the rules.
func (p *published) set(all []runtime.Forward, log *slog.Logger) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.relays.set(all, log)
	gone := p.forwards
	p.forwards = map[runtime.Forward]bool{}
	for _, f := range all {
		f.Link = netip.Prefix{} // connections survive a change of it
		p.forwards[f] = true
		delete(gone, f)
	}
	return endFlows(gone)
}

// endFlows resets the connections of removed forwards and deletes their conntrack entries, so that further packets
// match the new rules.
func endFlows(gone map[runtime.Forward]bool) error {
	if len(gone) == 0 {
		return nil
	}
	all, err := flows.List()
	all = slices.DeleteFunc(all, func(f runtime.Flow) bool {
		return !f.Translated() ||
			!gone[runtime.Forward{Proto: f.Ends[0].Proto, Port: f.Ends[0].To.Port(), To: f.Ends[1].From}]
	})
	open := slices.DeleteFunc(slices.Clone(all), func(f runtime.Flow) bool { return !f.Open })
	// The answers of a destroyed container never come, and the other routes must not wait for them.
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	if err := errors.Join(err, flows.Reset(ctx, open), flows.Untrack(all)); err != nil {
		return fmt.Errorf("cannot end the connections of changed published ports: %w", err)
	}
	return nil
}
