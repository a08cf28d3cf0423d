package agent

import (
	"context"
	"net/netip"

	"github.com/vzcluster/vzcluster/runtime"
)

// fakeConnector is a host with one interface on the LAN of the test's pool.
type fakeConnector struct {
	connect func() error // nil: succeeds
	undo    func(runtime.Rollback)
}

func (fakeConnector) Survey() (runtime.Survey, error) {
	eth0 := runtime.Interface{Name: "eth0", Addresses: []netip.Prefix{netip.MustParsePrefix("10.77.0.11/16")}}
	return runtime.Survey{Interfaces: []runtime.Interface{eth0}}, nil
}

func (c fakeConnector) Connect(_ context.Context, at runtime.Attachment, save func(runtime.Rollback) error) error {
	if err := save(runtime.Rollback{Bridge: at.Bridge, Uplink: at.Uplink}); err != nil || c.connect == nil {
		return err
	}
	return c.connect()
}

func (c fakeConnector) Undo(r runtime.Rollback) error {
	if c.undo != nil {
		c.undo(r)
	}
	return nil
}
