package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// keepDetaching makes a program on a host detach an interface from its bridge for as long as the interface exists.
func (k *kit) keepDetaching(host, name string) {
	k.on(host, "setsid sh -c 'while ip link set "+name+" nomaster; do sleep 0.5; done' </dev/null >/dev/null 2>&1 &")
}

// strand breaks the container's port. It waits until the fault was shown, the owner is empty, the fault has ended, and
// the container answers again.
func (h *haLab) strand() {
	h.t.Helper()
	old := h.ct
	h.keepDetaching(old.Host, fmt.Sprint("vz", old.ID))
	h.waitForNetworkFault(old.Name, fmt.Sprint("vz", old.ID))
	if text := h.vz("status"); !strings.Contains(text, "warning: "+old.Host+" has a network fault") {
		h.t.Errorf("the status has no warning:\n%s", text)
	}
	h.inside(old.Name, "echo "+old.Host+" > /srv/kept")

	h.waitFor("the container has left, and the fault has ended", failoverTimeout, func() error {
		if host := h.host(old.Host); host.Containers > 0 || host.NetworkFault.Exists() {
			return fmt.Errorf("it has %d containers and the fault %+v", host.Containers, host.NetworkFault)
		}
		return nil
	})
	h.waitForPort(old, port)
	if got := strings.TrimSpace(h.inside(old.Name, "cat /srv/kept")); got != old.Host {
		h.t.Errorf("the last write on %s is lost: the file has %q", old.Host, got)
	}
	h.ct = h.show(old.Name)
}

func TestHALeavesANetworkFault(t *testing.T) {
	testenv.NeedLong(t)
	h := newHALab(t, "hafault", 3, "busybox", "--ram", "128M", "--disk", "100M")
	sleeper := vzJSON[api.Container](h.kit,
		"run", "sleeper", "--template", "busybox", "--ha", "--ram", "32M", "--disk", "32M", "--host", h.ct.Host)
	h.vz("sleep", sleeper.Name)
	h.keepDetaching(sleeper.Host, fmt.Sprint("vzs", sleeper.ID))
	h.strand()
	if got := h.show(sleeper.Name); got.State != cluster.Sleeping || got.Restarted != 0 {
		t.Errorf("the sleeping container is %s: %+v", got.State, got.History)
	}
	h.vz("destroy", "-y", "-f", "--now", sleeper.Name)
	h.waitProtected()
	if move := h.ct.LastMove; move == nil || move.Mode != cluster.ModeLive || h.ct.Restarted != 0 {
		t.Fatalf("it has not migrated live: %+v", h.ct.History)
	}

	// No migration meets this limit, and only the last sync sends the last write.
	h.vz("set", h.ct.Name, "--max-downtime", "1ms", "--rpo", "1h")
	standby := h.ct.HA.Standby
	h.strand()
	events := h.vz("events", "--type", string(cluster.TypeFailoverDone))
	if h.ct.Host != standby || !strings.Contains(events, cluster.LeftNetworkFault) {
		t.Errorf("it has not failed over to %s: %+v\n%s", standby, h.ct.History, events)
	}
}
