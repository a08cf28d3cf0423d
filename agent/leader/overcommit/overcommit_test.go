package overcommit_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

const mib = 1 << 20

func set(h *agenttest.Host, s api.Settings) {
	h.T.Helper()
	_, err := h.UpdateSettings(h.T.Context(), s)
	agenttest.Must(h.T, err)
}

// run starts a container with a limit of 900 MiB, and returns its CTID.
func run(h *agenttest.Host, host, name string, rules cluster.Rules) int {
	h.T.Helper()
	spec := cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 900 * mib}, Rules: rules}
	c, err := h.Create(h.T.Context(), api.CreateRequest{Spec: spec, Host: host, Start: true})
	agenttest.Must(h.T, err)
	return c.ID
}

func wantRelieved(h *agenttest.Host, name, to string) {
	h.T.Helper()
	agenttest.Eventually(h.T, name+" has left", func() error {
		c, err := h.Container(h.T.Context(), name)
		if err != nil {
			return err
		}
		relieved := len(c.History) > 0 && strings.Contains(c.History[len(c.History)-1].Why, "short of memory")
		if !relieved || c.Host != to {
			return fmt.Errorf("it is on %s, after %+v", c.Host, c.History)
		}
		return nil
	})
}

// The other host has no reservation left, and migrations fail at first. An event says why nothing can leave then.
func TestReliefOfAClusterThatIsFullOnPaper(t *testing.T) {
	t.Parallel()
	var repaired atomic.Bool
	l := &agenttest.Cluster{T: t, OnMigration: func(*cluster.Operation) string {
		if repaired.Load() {
			return ""
		}
		return "the agent was restarted"
	}}
	l.Grow(2)
	h := l.Hosts[0]
	set(h, api.Settings{Policy: cluster.Policy{RAMPercent: 200}})
	stays := run(h, "host1", "stays", cluster.Rules{Stay: true})
	leaves := run(h, "host1", "leaves", cluster.Rules{})
	run(h, "host2", "idle1", cluster.Rules{})
	run(h, "host2", "idle2", cluster.Rules{})

	l.SetUse(leaves, 500*mib, 0)
	l.SetUse(stays, 450*mib, 0)
	h.WantEvent(cluster.TypeHostShort, "stays: it has --stay set", "leaves: its last migration failed")
	repaired.Store(true)
	wantRelieved(h, "leaves", "host2")
}

func TestReliefWakesAParkedHost(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, HooksDir: t.TempDir()}
	agenttest.Must(t, testenv.WriteProgram(filepath.Join(l.HooksDir, "switch"), []byte("#!/bin/sh\n")))
	l.Grow(4)
	h := l.Hosts[0]
	h.WaitForThreeVoters()
	set(h, api.Settings{Policy: cluster.Policy{RAMPercent: 200}})
	_, err := h.SetHost(t.Context(), "host4",
		api.HostSetRequest{Power: &cluster.Power{Method: cluster.PowerCommand, Hook: "switch"}})
	agenttest.Must(t, err)
	agenttest.Eventually(t, "host4 is parked", func() error {
		if state := h.Node().Store.State().Host("host4").State; state != cluster.HostParked {
			_, err := h.Power(t.Context(), "host4", false)
			return fmt.Errorf("it is %s: %v", state, err)
		}
		return nil
	})
	for _, host := range []string{"host2", "host3"} {
		l.SetUse(run(h, host, "on-"+host, cluster.Rules{}), 700*mib, 0)
	}

	l.SetUse(run(h, "host1", "stays", cluster.Rules{Stay: true}), 450*mib, 0)
	l.SetUse(run(h, "host1", "leaves", cluster.Rules{}), 500*mib, 0)
	wantRelieved(h, "leaves", "host4")
}

func TestMeasuredDemandMakesRoom(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, RAM: 1200 * mib}
	l.Grow(1)
	h := l.Hosts[0]
	first := run(h, "host1", "first", cluster.Rules{})
	at := time.Now()
	for range 12 {
		l.SetUse(first, 20*mib, 0)
		at = at.Add(time.Minute)
		h.Node().Usage.Sample(t.Context(), at)
		h.Node().Usage.Report(t.Context(), at)
	}

	set(h, api.Settings{Policy: cluster.Policy{ReserveByDemand: true}})
	agenttest.Eventually(t, "it reserves its demand", func() error {
		if reserved := h.Node().Store.State().Reserved("host1").RAM; reserved > 300*mib {
			return fmt.Errorf("it reserves %s", cluster.Bytes(reserved))
		}
		return nil
	})
	run(h, "host1", "second", cluster.Rules{})
	_, err := h.Create(t.Context(), api.CreateRequest{
		Spec: cluster.Spec{Name: "third", Template: "tiny", Limits: cluster.Limits{RAM: 900 * mib}},
	})
	if api.CodeOf(err) != api.CodeNoFit {
		t.Errorf("a container without history does not count in full: %v", err)
	}
}
