package server_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func limitEvents(h *agenttest.Host, ct string) ([]api.Event, error) {
	return h.Events(context.Background(), api.EventQuery{Container: ct, Types: []string{"limit"}})
}

// Hitting a limit is reported with a description and a count of its repeats, on any host and also after an agent
// restart.
func TestLimitHitsAreReported(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	c := hosts[0].Run("web", 64<<20)
	e := l.Host(c.Host).Engine
	bean := func(failed int64) func(*agenttest.Engine) {
		return func(e *agenttest.Engine) {
			e.Counters = []runtime.Bean{{Name: "numproc", Held: 40, Limit: 40, Failures: failed}}
			e.CPU = map[int]int64{c.ID: failed}
		}
	}
	e.With(bean(0))
	owner := hosts[0]
	if c.Host != "host1" {
		owner = hosts[1]
	}
	agenttest.Eventually(t, "the counters are recorded", func() error {
		beans, err := hosts[1].Beancounters(t.Context(), "web")
		if err == nil && beans[0].Name != "numproc" {
			err = errors.New("nothing is counted")
		}
		return err
	})
	failed := int64(0)
	agenttest.Eventually(t, "it is reported", func() error {
		failed++
		e.With(bean(failed))
		events, err := limitEvents(hosts[1], "web")
		if err == nil && (len(events) < 2 || events[len(events)-1].Count < 3 ||
			!strings.Contains(events[0].Message, "limit of 40 processes")) {
			err = fmt.Errorf("%d failures are told as %+v", failed, events)
		}
		return err
	})
	agenttest.Eventually(t, "a full disk is reported once", func() error {
		failed++
		e.With(func(e *agenttest.Engine) {
			e.DiskFullErr, e.CPU = runtime.ErrContainerDiskFull, map[int]int64{c.ID: failed}
		})
		events, err := limitEvents(hosts[1], "web")
		full := func(e api.Event) bool { return e.Count == 1 && strings.Contains(e.Message, "disk was full") }
		if err == nil && len(slices.DeleteFunc(events, func(e api.Event) bool { return !full(e) })) != 1 {
			err = fmt.Errorf("%+v", events)
		}
		return err
	})
	owner.Stop()
	owner.Start()
	agenttest.Eventually(t, "it is reported after a restart", func() error {
		events, err := limitEvents(owner, "")
		if err == nil && len(events) < 3 {
			err = fmt.Errorf("%+v", events)
		}
		return err
	})
	if _, err := limitEvents(owner, "nobody"); err == nil {
		t.Error("of a container that is not there something is told")
	}
}

// A limit that is hit right after the start is reported, and so is the exit reason.
func TestMemoryLimitHitAtStart(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 1)
	e := l.Host("host1").Engine
	killed := func(times int64) func(*agenttest.Engine) {
		return func(e *agenttest.Engine) {
			e.Counters = []runtime.Bean{{Name: runtime.BeanOOM, Failures: times}, {Name: "physpages", Failures: times}}
		}
	}
	e.With(killed(1))
	c := hosts[0].Run("web", 64<<20)
	agenttest.Eventually(t, "it is reported", func() error {
		got, err := limitEvents(hosts[0], "web")
		if err == nil && (len(got) != 1 || got[0].Count != 1 ||
			!strings.Contains(got[0].Message, "a process was killed")) {
			err = fmt.Errorf("%+v", got)
		}
		return err
	})
	e.With(killed(2))
	e.Exit(c.ID)
	agenttest.Eventually(t, "it says why it has failed", func() error {
		c, err := hosts[0].Container(t.Context(), "web")
		if err == nil && !strings.Contains(c.Detail, "no memory left") {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
}

// Exceeding a soft limit is reported and counted once, however long it lasts. Reaching it is not reported.
func TestSoftLimits(t *testing.T) {
	t.Parallel()
	_, hosts := agenttest.NewCluster(t, 1)
	h := hosts[0]
	h.Run("web", 64<<20)
	if _, err := h.Set(t.Context(), "web",
		api.SetRequest{"sockets_soft": 9, "open_files_soft": 30, "disk_soft": 2048}); err != nil {
		t.Fatal(err)
	}
	agenttest.Eventually(t, "it is reported", func() error {
		got, err := limitEvents(h, "web")
		if err == nil && (len(got) != 2 || !strings.Contains(got[0].Message, "10 sockets, above its soft limit of 9")) {
			err = fmt.Errorf("%+v", got)
		}
		return err
	})
	beans, err := h.Beancounters(t.Context(), "web")
	var got []string
	for _, b := range beans {
		got = append(got, fmt.Sprint(b.Name, " ", b.Held, b.Barrier, b.Failures))
		if b.Last.IsZero() != (b.Failures == 0) {
			t.Errorf("when did it fail: %+v", b)
		}
	}
	if want := []string{"numfile 30 30 0", "numsock 10 9 1", "diskspace 4 2 1"}; err != nil ||
		!slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
