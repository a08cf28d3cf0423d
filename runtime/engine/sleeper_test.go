package engine_test

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

type noStandIns struct{ runtime.StandIns }

func (noStandIns) Begin(int, []runtime.NIC, *runtime.OpenPorts) error { return nil }
func (noStandIns) Listen(int, runtime.OpenPorts) bool                 { return false }
func (noStandIns) Exists(int) bool                                    { return false }
func (noStandIns) End(int, []runtime.NIC) error                       { return nil }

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

// With so little CPU time, runc would need long to hand over to the init. CRIU cannot save the open files of runc.
func TestInitRunsWhenAStartReturns(t *testing.T) {
	h, s := newHost(t)
	s.Limits.MilliCPU = 50
	must(t, h.Lifecycle.Start(t.Context(), s))
	st, err := h.Inspector.Status(s.ID)
	must(t, err)
	if output := proc.Link(st.PID, "fd/1"); output != "/dev/kmsg" {
		t.Errorf("process 1 writes to %s", output)
	}
}
