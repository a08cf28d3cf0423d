package engine_test

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

type noStandIns struct{ runtime.StandIns }

func (noStandIns) Begin(int, []runtime.NIC, *runtime.OpenPorts) error { return nil }
func (noStandIns) Listen(int, runtime.OpenPorts) bool                 { return false }
func (noStandIns) Exists(int) bool                                    { return false }

func TestAnyPortWakesAContainerThatWasStillBooting(t *testing.T) {
	h, s := newHost(t)
	h.cfg.StandIns = noStandIns{}
	h.rewire()
	s.Systemd = true
	must(t, h.Lifecycle.Start(t.Context(), s))
	closedPortWakes := func() bool {
		must(t, h.Sleeper.Sleep(t.Context(), s, 1, func(runtime.Activity) error { return nil }))
		record, _, err := h.Sleeper.Sleeping(s.ID)
		must(t, err)
		must(t, h.Lifecycle.Start(t.Context(), s))
		return record.Ports.Listens(unix.IPPROTO_TCP, netip.MustParseAddrPort("192.0.2.1:80"))
	}
	if !closedPortWakes() {
		t.Error("a service that starts later in the boot could never be reached")
	}
	h.run("echo 'systemd[1]: Startup finished' >>/dev/kmsg")
	if closedPortWakes() {
		t.Error("a closed port wakes it after its boot")
	}
}
