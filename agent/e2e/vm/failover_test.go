package vm

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/lab/vm"
	"github.com/vzcluster/vzcluster/cluster"
)

// The owner loses its power and its page cache. The hosts have different kernels, uptimes and wall clocks.
func TestFailoverBetweenMachines(t *testing.T) {
	runAlone(t)
	k := ownLab(t, vm.Options{
		Hosts: 3, Binary: shared.vzcluster, Memory: 768 << 20,
		Ahead: []time.Duration{0, 20 * time.Minute, 10 * time.Minute},
	})
	k.waitForCluster()
	owner := k.lab.Machines()[1] // commands go to the first
	k.vz("volume", "create", "data", "--size", "32M")
	// Starting a container and writing a program keep an emulated machine busy for longer than a lease, so they come
	// first.
	k.run("ha", "busybox", "--host", owner.Name, "--disk", "100M", "--volume", "data:/srv")
	k.installProgram("ha", shared.traffic, "witness :9000 /srv")
	k.inside("ha", "sync")
	k.vz("set", "ha", "--ha")
	k.waitForSync("ha")
	k.inside("ha", "echo layer > /root/kept; sync")
	client := k.count(address(k.waitForSync("ha")) + ":9000")
	synced := client.finish()
	k.inside("ha", "sync")
	old := k.waitForSync("ha")
	if old.Host != owner.Name {
		t.Fatalf("the container failed over to %s without a fault", old.Host)
	}

	// A machine that is reset while it is paused stays off.
	if err := errors.Join(owner.Pause(t.Context()), owner.CutPower(t.Context())); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	k.waitForContainer("ha",
		func(c api.Container) bool { return c.Host == old.HA.Standby && c.State == cluster.Running })
	t.Logf("the container runs on %s after %.1f s", old.HA.Standby, time.Since(began).Seconds())
	k.waitFor("the server listens", func() error {
		_, err := k.try(nil, "exec", "ha", "--", "sh", "-c", "netstat -ltn | grep -q :9000")
		return err
	})
	client = k.count(address(old) + ":9000")
	if first := client.last.Load(); first <= synced || k.inside("ha", "cat /root/kept") != "layer" {
		t.Errorf("synced data is lost: the counter was at %d and is at %d", synced, first)
	}

	if err := errors.Join(owner.Unpause(t.Context()), owner.Reconnect(t.Context(), k.lab)); err != nil {
		t.Fatal(err)
	}
	k.waitForCluster()
	now := k.waitForSync("ha")
	client.waitForProgress()
	client.finish()
	if now.Host != old.HA.Standby || now.ID != old.ID || now.MAC != old.MAC ||
		!slices.Equal(now.Addresses, old.Addresses) {
		t.Errorf("the container was\n%+v\nand is\n%+v", old, now)
	}
	if left := k.on(owner.Name, fmt.Sprintf("ls -d /sys/fs/cgroup/vz/%d 2>/dev/null || true", old.ID)); left != "" {
		t.Errorf("the former owner has started its old copy: %s", left)
	}
}

// ownLab boots machines for one test.
func ownLab(t *testing.T, o vm.Options) *kit {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	defer cancel()
	l, err := vm.Up(ctx, o)
	return useLab(t, l, err)
}

// useLab takes the result of starting a lab, and removes the lab after the test.
func useLab(t *testing.T, l *vm.Lab, err error) *kit {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	k := &kit{t, l}
	t.Cleanup(func() {
		k.logAgentsOnFailure()
		if err := l.Down(); err != nil {
			t.Error(err)
		}
	})
	return k
}

// pollInterval keeps the load of waitForContainer low. Each poll queries the owner and the standby. A query that times
// out costs both sides a new TLS handshake, which is slow on an emulated machine.
const pollInterval = 3 * time.Second

func (k *kit) waitForContainer(name string, met func(api.Container) bool) (c api.Container) {
	k.t.Helper()
	k.waitFor("a change of "+name, func() error {
		c = api.Container{}
		out, err := k.try(nil, "show", name, "-o", "json")
		if err == nil {
			err = json.Unmarshal([]byte(out), &c)
		}
		if err == nil && !met(c) {
			err = fmt.Errorf("it is %s on %s with %+v", c.State, c.Host, c.HA)
			time.Sleep(pollInterval)
		}
		return err
	})
	return c
}

// waitForSync waits until the standby has all that a container wrote before the call. It compares no clocks.
func (k *kit) waitForSync(name string) api.Container {
	k.t.Helper()
	began := time.Now()
	var asked time.Time
	return k.waitForContainer(name, func(c api.Container) bool {
		defer func() { asked = time.Now() }() // the next request is later than this
		return c.State == cluster.Running && c.HA.Ready && c.HA.LagMS != nil &&
			asked.After(began.Add(time.Duration(*c.HA.LagMS)*time.Millisecond))
	})
}
