package agent_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func TestThreeHosts(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[2].WaitForThreeVoters()

	t.Run("a follower creates, the leader spreads", func(t *testing.T) {
		f := l.Followers()[0]
		on := map[string]int{}
		for i := range 6 {
			c := f.Run(fmt.Sprintf("web%d", i), 128<<20)
			on[c.Host]++
			if !l.Host(c.Host).Engine.Runs(c.ID) {
				t.Errorf("container %d does not run on %s", c.ID, c.Host)
			}
		}
		for _, h := range hosts {
			if on[h.Config.Name] != 2 {
				t.Errorf("containers by host: %v, want two on each", on)
			}
		}
		tiny, err := f.Template(t.Context(), "tiny")
		agenttest.Must(t, err)
		if got := tiny.Hosts; len(got) != 3 {
			t.Errorf("the template is on %v, want all three hosts", got)
		}
	})
	t.Run("stop, start, restart", func(t *testing.T) {
		h := hosts[1]
		c, err := h.Container(t.Context(), "web0")
		agenttest.Must(t, err)
		e := l.Host(c.Host).Engine
		c, err = h.Action(t.Context(), "web0", "stop", api.ActionRequest{})
		agenttest.Must(t, err)
		if c.State != cluster.Stopped || e.Runs(c.ID) {
			t.Errorf("after stop it is %s, runs: %v", c.State, e.Runs(c.ID))
		}
		c, err = h.Action(t.Context(), "web0", "start", api.ActionRequest{})
		agenttest.Must(t, err)
		before := e.StartCount()
		c, err = h.Action(t.Context(), "web0", "restart", api.ActionRequest{})
		agenttest.Must(t, err)
		if c.State != cluster.Running || e.StartCount() != before+1 {
			t.Errorf("after restart it is %s and was started %d times more, want once", c.State, e.StartCount()-before)
		}
	})
	t.Run("a stubborn one is killed with force", func(t *testing.T) {
		c, err := hosts[0].Container(t.Context(), "web1")
		agenttest.Must(t, err)
		e := l.Host(c.Host).Engine
		e.With(func(e *agenttest.Engine) { e.IgnoreStop = true })
		defer e.With(func(e *agenttest.Engine) { e.IgnoreStop = false })
		_, err = hosts[0].Action(t.Context(), "web1", "stop",
			api.ActionRequest{Force: true, Wait: api.Duration(agenttest.WaitTimeout)})
		agenttest.Must(t, err)
	})
	t.Run("limits reach the kernel or are rolled back", func(t *testing.T) {
		c, err := hosts[2].Container(t.Context(), "web2")
		agenttest.Must(t, err)
		e, ram := l.Host(c.Host).Engine, int64(192<<20)
		c, err = hosts[2].Set(t.Context(), "web2", api.SetRequest{"ram": ram})
		agenttest.Must(t, err)
		if c.Limits.RAM != ram || e.Limits(c.ID).RAM != ram {
			t.Errorf("record %d, kernel %d, want %d", c.Limits.RAM, e.Limits(c.ID).RAM, ram)
		}
		e.With(func(e *agenttest.Engine) { e.UpdateErr = errors.New("it uses more") })
		less, boot := int64(64<<20), cluster.BootYes
		_, err = hosts[2].Set(t.Context(), "web2", api.SetRequest{
			"ram": less, "name": "other", "hostname": "other", "description": "other", "onboot": boot, "bootorder": 7,
			"labels":   map[string]string{"tier": "other", "more": "yes"},
			"priority": 3, "ip_add": []string{"auto"}, "nic": []cluster.NIC{{Name: "eth1"}},
			"publish":  []cluster.PublishedPort{{Host: 8080, Container: 80, Proto: "tcp"}},
			"firewall": &cluster.Firewall{In: "deny"}, "nameserver": []string{"10.0.0.53"},
			"searchdomain": []string{"example.org"}, "feature": []string{"tun"},
			"bind": []cluster.Mount{{Source: "/srv", Path: "/srv"}},
		})
		e.With(func(e *agenttest.Engine) { e.UpdateErr = nil })
		agenttest.WantError(t, err, api.CodeRefused)
		now, err := hosts[2].Container(t.Context(), "web2")
		agenttest.Must(t, err)
		now.Preflight, c.Preflight = nil, nil // the owner's
		if got, want := fmt.Sprintf("%+v", now), fmt.Sprintf("%+v", c); got != want {
			t.Errorf("after a refusal there is\n%s, want\n%s", got, want)
		}
	})
	t.Run("an init exit is a failure, and start recovers", func(t *testing.T) {
		c, err := hosts[0].Container(t.Context(), "web3")
		agenttest.Must(t, err)
		l.Host(c.Host).Engine.Exit(c.ID)
		agenttest.Eventually(t, "failed", func() error {
			c, err := hosts[0].Container(t.Context(), "web3")
			if err == nil && (c.State != cluster.Failed || !strings.Contains(c.Detail, "init process exited")) {
				err = fmt.Errorf("%s %q", c.State, c.Detail)
			}
			return err
		})
		_, err = hosts[0].Action(t.Context(), "web3", "start", api.ActionRequest{})
		agenttest.Must(t, err)
	})
	t.Run("destroy leaves nothing", func(t *testing.T) {
		c, err := hosts[1].Container(t.Context(), "web4")
		agenttest.Must(t, err)
		_, err = hosts[1].Action(t.Context(), "web4", "destroy", api.ActionRequest{Now: true})
		agenttest.Must(t, err)
		ids, _ := l.Host(c.Host).Engine.List()
		for _, id := range ids {
			if id == c.ID {
				t.Errorf("container %d has left a trace on %s", id, c.Host)
			}
		}
		_, err = hosts[1].Container(t.Context(), "web4")
		agenttest.WantError(t, err, api.CodeNotFound)
	})
}

func TestLeaderLost(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	for i := range 3 { // one on each host, and the template with it
		hosts[0].Run(fmt.Sprintf("before%d", i), 64<<20)
	}
	old := l.Leader()
	rest := l.Followers()
	old.Stop()
	// The user sees no error: the request waits for the next leader.
	c, err := rest[0].Create(t.Context(), api.CreateRequest{
		Spec: cluster.Spec{Name: "after", Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true,
		Host: rest[1].Config.Name,
	})
	agenttest.Must(t, err)
	if c.State != cluster.Running {
		t.Errorf("created after the leader was lost, it is %s (%s)", c.State, c.Detail)
	}
	agenttest.Eventually(t, "the lost host is seen as down", func() error {
		hosts, err := rest[0].Hosts(t.Context())
		if err != nil {
			return err
		}
		for _, h := range hosts {
			if h.Name == old.Config.Name && h.Alive {
				return errors.New("it looks alive")
			}
		}
		return nil
	})
	old.Start()
	for _, h := range hosts { // a request would not show that, because the leader answers it
		agenttest.WaitUntil(t, "the replica has it", func() bool { return h.Node().Store.State().Count() == 4 })
	}

	// With two of three hosts down, reads come from the replica and say so. Writes fail with the reason.
	rest = l.Followers()
	l.Leader().Stop()
	rest[1].Stop()
	last := rest[0]
	agenttest.Eventually(t, "a read without a quorum", func() error {
		s, err := last.Status(t.Context())
		if err == nil && (s.Quorum || len(s.Containers) != 4) {
			err = fmt.Errorf("quorum %v, %d containers", s.Quorum, len(s.Containers))
		}
		return err
	})
	_, err = last.Create(t.Context(),
		api.CreateRequest{Spec: cluster.Spec{Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}})
	agenttest.WantError(t, err, api.CodeNoQuorum, "most of the voting hosts are down")
}

// The new leader is late here because the election begins after Timing.Quorum. Split votes have the same effect.
func TestWriteWaitsForASlowElection(t *testing.T) {
	t.Parallel()
	l := &agenttest.Cluster{T: t, Heartbeat: 4500 * time.Millisecond}
	l.Grow(3)
	l.Hosts[0].WaitForThreeVoters()
	rest := l.Followers()
	for _, h := range rest {
		agenttest.WaitUntil(t, "the replica has all voters", func() bool {
			known := h.Node().Store.State().Hosts()
			return len(known) == 3 && !slices.ContainsFunc(known, func(h *cluster.Host) bool { return !h.Voter })
		})
	}
	l.Leader().Stop()
	_, err := rest[0].CreateToken(t.Context(), time.Minute)
	agenttest.Must(t, err)
}

func TestLastKnownStateIsServed(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 3)
	hosts[0].WaitForThreeVoters()
	h := hosts[0]
	h.Run("web", 64<<20)
	if h.Stale() {
		t.Error("a response of the leader is marked as stale")
	}
	for _, h := range hosts {
		h.Stop()
	}
	h.Start()
	st, err := h.Status(t.Context())
	agenttest.Must(t, err)
	if !st.Stale || !h.Stale() || st.Quorum || len(st.Hosts) != 3 || len(st.Containers) != 1 {
		t.Errorf("without a leader the status is %+v", st)
	}
}
