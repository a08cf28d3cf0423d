package agenttest

import (
	"context"
	"net/netip"

	"github.com/vzcluster/vzcluster/runtime"
)

// Connector is a host with one interface on the LAN of the test's pool.
type Connector struct {
	OnConnect func() error           // returns the result of Connect; nil means success
	OnUndo    func(runtime.Rollback) // may be nil
}

func (Connector) Survey() (runtime.Survey, error) {
	eth0 := runtime.Interface{Name: "eth0", Addresses: []netip.Prefix{netip.MustParsePrefix("10.77.0.11/16")}}
	return runtime.Survey{Interfaces: []runtime.Interface{eth0}}, nil
}

func (c Connector) Connect(_ context.Context, at runtime.Attachment, save func(runtime.Rollback) error) error {
	if err := save(runtime.Rollback{Bridge: at.Bridge, Uplink: at.Uplink}); err != nil || c.OnConnect == nil {
		return err
	}
	return c.OnConnect()
}

func (c Connector) Undo(r runtime.Rollback) error {
	if c.OnUndo != nil {
		c.OnUndo(r)
	}
	return nil
}
