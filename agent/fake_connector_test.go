package agent

import (
	"context"
	"net/netip"

	"github.com/vzcluster/vzcluster/runtime"
)

// fakeConnector is a host with one interface on the LAN of the test's pool.
type fakeConnector struct{}

func (fakeConnector) Survey() (runtime.Survey, error) {
	eth0 := runtime.Interface{Name: "eth0", Addresses: []netip.Prefix{netip.MustParsePrefix("10.77.0.11/16")}}
	return runtime.Survey{Interfaces: []runtime.Interface{eth0}}, nil
}

func (fakeConnector) Connect(context.Context, runtime.Attachment) (func() error, error) {
	return func() error { return nil }, nil
}
