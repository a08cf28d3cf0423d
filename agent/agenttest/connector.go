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

// WireGuard is a host's tunnel.
type WireGuard struct {
	Key     string
	MTU     int
	Fault   error // why the host cannot use it; nil: it can
	Removed bool
}

func (w *WireGuard) Check() error               { return w.Fault }
func (w *WireGuard) PublicKey() (string, error) { return w.Key, nil }
func (w *WireGuard) OverlayMTU() int            { return w.MTU }

func (w *WireGuard) Remove() error {
	w.Removed = true
	return nil
}
