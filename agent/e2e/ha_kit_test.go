package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// failoverTimeout limits the wait for a failover, or for a new standby. It is generous, because labs share the machine.
const failoverTimeout = 4 * time.Minute

// haLab is a lab with one highly available container, whose beacon is observed from outside.
type haLab struct {
	*kit
	ct       api.Container // as of the last waitProtected
	observer *observer
	repairs  []func() // undo the present faults
}

// newHALab creates the container with a volume at /srv. A busybox container also serves a counter.
func newHALab(t *testing.T, name string, hosts int, template string, flags ...string) *haLab {
	t.Helper()
	return ownLab(t, name, hosts).runHA(template, flags...)
}

// runHA is newHALab in an existing lab.
func (k *kit) runHA(template string, flags ...string) *haLab {
	k.t.Helper()
	h := &haLab{kit: k}
	h.observer = h.observe()
	h.ensureTemplate(template)
	h.vz("volume", "create", "data", "--size", "512M")
	h.ct = vzJSON[api.Container](h.kit,
		append([]string{"run", "ha", "--template", template, "--ha", "--volume", "data:/srv"}, flags...)...)
	h.copyProgram(h.ct, shared.traffic, "/bin/traffic")
	if template == "busybox" {
		for _, command := range []string{beaconCommand, "/bin/traffic serve :" + port + " /var/log/counter"} {
			h.inside(h.ct.Name, "echo 'setsid "+command+" </dev/null >/dev/null 2>&1 &' | tee -a /etc/rc | sh; sync")
		}
		h.waitForPort(h.ct, port)
	} else {
		h.waitForSystemd(h.ct.Name)
		h.enableService("beacon", "ExecStart="+beaconCommand)
	}
	h.waitProtected()
	return h
}

// enableService starts a systemd service now and at every boot.
func (h *haLab) enableService(name, settings string) {
	h.t.Helper()
	h.inside(h.ct.Name,
		fmt.Sprintf(`printf '[Service]\n%s\n[Install]\nWantedBy=multi-user.target\n' > `+
			`/etc/systemd/system/%s.service && systemctl enable -q --now %[2]s`, settings, name))
}

// current returns the container as the entry host sees it. It fails the test if two copies were heard.
func (h *haLab) current() (ct api.Container, err error) {
	h.t.Helper()
	if proof := h.observer.now().proof; proof != "" {
		h.t.FailNow() // the observer reports it
	}
	r := h.try("show", h.ct.Name, "-o", "json")
	if r.code != 0 {
		return ct, fmt.Errorf("show: %v", r)
	}
	return ct, json.Unmarshal([]byte(r.stdout), &ct)
}

// waitProtected waits until exactly one copy runs and is heard, and the standby has all that it wrote before the call.
func (h *haLab) waitProtected() {
	h.t.Helper()
	began := time.Now()
	h.waitFor("one copy runs, and its standby is up to date", failoverTimeout, func() error {
		ct, err := h.current()
		switch {
		case err != nil:
			return err
		case ct.State != cluster.Running || ct.Operation != "":
			return fmt.Errorf("it is %s on %s (%s), operation %q", ct.State, ct.Host, ct.Detail, ct.Operation)
		case !ct.HA.Ready || ct.HA.Failover.Pending() || !ct.HA.SyncedAt.After(began):
			return fmt.Errorf("it runs on %s with %+v", ct.Host, ct.HA)
		case time.Since(h.observer.now().at) > time.Second:
			return fmt.Errorf("it runs on %s, and was last heard at %s", ct.Host, h.observer.now().at)
		}
		if copies := h.copies(ct.ID); !slices.Equal(copies, []string{ct.Host}) {
			return fmt.Errorf("it belongs to %s and has processes on %v", ct.Host, copies)
		}
		h.ct = ct
		return nil
	})
}

// waitForBoot waits until the beacon of a later life than that of before is heard.
func (h *haLab) waitForBoot(before observation) {
	h.t.Helper()
	h.waitFor("a new copy is heard", failoverTimeout, func() error {
		if now := h.observer.now(); now.life == before.life {
			return fmt.Errorf("the old one was last heard at %s", now.at)
		}
		return nil
	})
}

// third returns a host that is neither the owner nor the standby.
func (h *haLab) third() string { return h.otherHost(h.ct.Host, h.ct.HA.Standby) }

func (h *haLab) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// repair undoes all faults, the last one first.
func (h *haLab) repair() {
	for _, undo := range slices.Backward(h.repairs) {
		undo()
	}
	h.repairs = nil
}

func (h *haLab) powerOff(host string) {
	h.must(h.lab.PowerOff(h.t.Context(), host))
	h.repairs = append(h.repairs, func() { h.must(h.lab.Start(h.t.Context(), host)) })
}

// crashAgent kills an agent and keeps it down.
func (h *haLab) crashAgent(host string) {
	h.must(h.lab.Kill(h.t.Context(), host, true))
	h.repairs = append(h.repairs, func() { h.must(h.lab.Start(h.t.Context(), host)) })
}

func (h *haLab) stopAgent(host string) {
	pid, err := h.lab.AgentPID(host)
	if h.must(err); pid == 0 {
		h.t.Fatalf("%s has no agent", host)
	}
	h.must(syscall.Kill(pid, syscall.SIGSTOP))
	h.repairs = append(h.repairs, func() { h.must(syscall.Kill(pid, syscall.SIGCONT)) })
}

// deafen makes a host drop the packets of the other hosts. The observer still hears its containers.
func (h *haLab) deafen(host string) {
	for _, other := range h.lab.Hosts() {
		if other != host {
			h.drop(host, other)
		}
	}
	h.repairs = append(h.repairs, h.healAll)
}

// mute makes the other hosts drop the packets of a host.
func (h *haLab) mute(host string) {
	for _, other := range h.lab.Hosts() {
		if other != host {
			h.drop(other, host)
		}
	}
	h.repairs = append(h.repairs, h.healAll)
}

func (h *haLab) isolate(host string) {
	h.deafen(host)
	h.mute(host)
}

// separate cuts the link between two hosts.
func (h *haLab) separate(a, b string) {
	h.drop(a, b)
	h.drop(b, a)
	h.repairs = append(h.repairs, h.healAll)
}

// hold lets the present faults last for d.
func (h *haLab) hold(d time.Duration) { <-time.After(d) }

// longerThanALease is long enough for a lease to expire and for a failover to begin.
const longerThanALease = 15 * time.Second
