package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestHAFailover powers the owner off, and then breaks the disk of the next one. It runs by default.
func TestHAFailover(t *testing.T) {
	h := newHALab(t, "failover", 3, "busybox", "--ram", "128M", "--disk", "100M")
	const facts = "cat /root/kept /srv/kept /sys/class/net/eth0/address; hostname; " +
		"ip -o -4 addr show eth0 | awk '{print $4}'"
	h.inside(h.ct.Name, "echo layer > /root/kept; echo volume > /srv/kept; sync")
	want := h.inside(h.ct.Name, facts)
	h.waitProtected()
	old, before := h.ct, h.observer.reset()

	h.entry = old.HA.Standby
	h.powerOff(old.Host)
	h.waitForBoot(before)
	t.Logf("the container was silent for %.1f s", h.observer.now().gap.Seconds())
	h.waitForPort(old, port)
	client := h.countEvery(address(old)+":"+port, requestInterval)

	h.repair()
	h.waitProtected()
	client.waitForProgress()
	client.stop()
	if now := h.ct; now.Host != old.HA.Standby || now.ID != old.ID || now.MAC != old.MAC ||
		!slices.Equal(now.Addresses, old.Addresses) {
		t.Errorf("the container was\n%+v\nand is\n%+v", old, now)
	}
	if got := h.inside(h.ct.Name, facts); got != want {
		t.Errorf("inside, it had\n%s\nand has\n%s", want, got)
	}

	// The volume's image rejects all writes, while the agent lives. The last sync saves what was written before.
	old, before = h.ct, h.observer.reset()
	h.inside(old.Name, "echo last > /srv/kept; sync")
	if out, code := h.on(old.Host, "chattr +i /var/lib/vzcluster/containers/volumes/*/volume.img"); code != 0 {
		t.Fatalf("failed to break the image: %s", out)
	}
	h.try("exec", old.Name, "--", "sh", "-c", "echo lost > /srv/other; sync")
	h.waitForBoot(before)
	h.waitProtected()
	if got := h.inside(old.Name, "cat /srv/kept"); h.ct.Host != old.HA.Standby || strings.TrimSpace(got) != "last" {
		t.Errorf("after the fault it is on %s, and has %q", h.ct.Host, got)
	}
}

// TestHAFilesOfANewContainer copies files into a stopped container, several at once, while its first sync runs.
func TestHAFilesOfANewContainer(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "hafiles", 3)
	k.ensureTemplate("busybox")
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("x"), 0o644); err != nil {
		t.Fatal(err)
	}
	for round := range 8 {
		name := fmt.Sprint("new", round)
		k.vz("volume", "create", name, "--size", "64M")
		k.vz("create", name, "--template", "busybox", "--ha", "--ram", "64M", "--disk", "64M", "--volume", name+":/srv")
		var copies sync.WaitGroup
		for i := range 4 {
			copies.Go(func() {
				for _, dir := range []string{"root", "tmp"} {
					if r := k.try("cp", file, fmt.Sprintf("%s:/%s/copy%d", name, dir, i)); r.code != 0 {
						t.Errorf("a copy to %s failed: %v", name, r)
					}
				}
			})
		}
		copies.Wait()
		k.vz("start", name)
		if got := k.inside(name, "cat /root/copy?"); got != "xxxx" {
			t.Errorf("the four files of %s contain %q", name, got)
		}
	}
}

// checkContinued repairs the faults and fails unless the container has kept its host, its memory and its connection.
func (h *haLab) checkContinued(what string, before observation, client *counter) observation {
	h.t.Helper()
	old := h.ct
	h.repair()
	h.waitProtected()
	now := h.observer.now()
	if h.ct.Generation != old.Generation || now.life != before.life {
		h.t.Fatalf("%s: the container was restarted: it was on %s and is on %s", what, old.Host, h.ct.Host)
	}
	client.waitForProgress()
	h.t.Logf("%s: the longest gap was %v, and %d datagrams are missing", what, now.gap, now.missing)
	return now
}

// Nobody can take over if all hosts fail alike, so the fence must be undone.
func TestHANeedlessFenceKeepsMemoryAndConnections(t *testing.T) {
	testenv.NeedLong(t)
	h := newHALab(t, "needless", 3, "busybox", "--ram", "128M")
	client := h.countEvery(address(h.ct)+":"+port, requestInterval)
	for _, c := range []struct {
		name  string
		fault func(host string)
	}{{"stopped agents", h.stopAgent}, {"dead agents", h.crashAgent}, {"isolated hosts", h.deafen}} {
		before := h.observer.reset()
		c.fault(h.third()) // the owner is last, so that it is the first to return
		c.fault(h.ct.HA.Standby)
		c.fault(h.ct.Host)
		h.waitFor(c.name+": the fence closes", failoverTimeout, func() error {
			if time.Since(h.observer.now().at) < 2*time.Second {
				return errors.New("the container is heard")
			}
			return nil
		})
		if out, code := h.on(h.ct.Host,
			"nft flush ruleset; timeout 2 bash -c '</dev/tcp/"+address(h.ct)+"/"+port+"'"); code == 0 {
			t.Errorf("%s: the fenced container accepts a connection from its host: %s", c.name, out)
		}
		h.checkContinued(c.name, before, client)
	}
	client.stop()
}

func TestHAIsNotInterrupted(t *testing.T) {
	testenv.NeedLong(t)
	runAlone(t)
	h := newHALab(t, "steady", 4, "busybox", "--ram", "128M")
	client := h.countEvery(address(h.ct)+":"+port, requestInterval)
	const restart = 5 * time.Second
	for _, c := range []struct {
		name  string
		fault func()
	}{
		{"an election", func() { h.crashAgent(h.leader()); h.hold(3 * time.Second) }},
		{"a restart of the owner's agent", func() { h.crashAgent(h.ct.Host); h.hold(restart) }},
		{"a restart of the standby's agent", func() { h.crashAgent(h.ct.HA.Standby); h.hold(restart) }},
		{"a lost standby", func() { h.powerOff(h.ct.HA.Standby); h.hold(longerThanALease) }},
		{"a minority with the standby", func() {
			h.exceptPair(func(host string) { h.separate(host, h.ct.Host); h.separate(host, h.ct.HA.Standby) })
			h.hold(longerThanALease)
		}},
		{"no quorum", func() { h.exceptPair(h.crashAgent); h.hold(longerThanALease) }},
	} {
		h.moveToNonVoter()
		before := h.observer.reset()
		c.fault()
		if now := h.checkContinued(c.name, before, client); now.missing > 0 || now.gap > time.Second {
			t.Errorf("%s interrupted the container", c.name)
		}
	}
	client.stop()
}

// moveToNonVoter migrates the container so that the owner and the standby together are no quorum.
func (h *haLab) moveToNonVoter() {
	for _, host := range h.status().Hosts {
		if !host.Voter && host.Name != h.ct.Host {
			h.vz("migrate", h.ct.Name, host.Name)
			h.waitProtected()
		}
	}
}

// exceptPair applies a fault to all hosts but the owner and the standby.
func (h *haLab) exceptPair(fault func(host string)) {
	for _, host := range h.lab.Hosts() {
		if host != h.ct.Host && host != h.ct.HA.Standby {
			fault(host)
		}
	}
}
