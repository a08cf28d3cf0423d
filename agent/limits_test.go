package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

func (h *testHost) limitEvents(ct string) ([]api.Event, error) {
	return h.Events(context.Background(), api.EventQuery{Container: ct, Types: []string{"limit"}})
}

// Hitting a limit is reported with a description and a count of its repeats, on any host and also after an agent restart.
func TestLimitHitsAreReported(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 2)
	c := hosts[0].create("web", 64<<20)
	e := l.engines[c.Host]
	bean := func(failed int64) func(*fakeEngine) {
		return func(e *fakeEngine) {
			e.beans = []runtime.Bean{{Name: "numproc", Held: 40, Limit: 40, Failures: failed}}
			e.cpu = map[int]int64{c.ID: failed}
		}
	}
	e.set(bean(0))
	owner := hosts[0]
	if c.Host != "host1" {
		owner = hosts[1]
	}
	eventually(t, "the counters are recorded", func() error {
		beans, err := hosts[1].Beancounters(t.Context(), "web")
		if err == nil && beans[0].Name != "numproc" {
			err = errors.New("nothing is counted")
		}
		return err
	})
	failed := int64(0)
	eventually(t, "it is reported", func() error {
		failed++
		e.set(bean(failed))
		events, err := hosts[1].limitEvents("web")
		if err == nil && (len(events) < 2 || events[len(events)-1].Count < 3 || !strings.Contains(events[0].Message, "limit of 40 processes")) {
			err = fmt.Errorf("%d failures are told as %+v", failed, events)
		}
		return err
	})
	eventually(t, "a full disk is reported once", func() error {
		failed++
		e.set(func(e *fakeEngine) { e.diskFullErr, e.cpu = runtime.ErrContainerDiskFull, map[int]int64{c.ID: failed} })
		events, err := hosts[1].limitEvents("web")
		full := func(e api.Event) bool { return e.Count == 1 && strings.Contains(e.Message, "disk was full") }
		if err == nil && len(slices.DeleteFunc(events, func(e api.Event) bool { return !full(e) })) != 1 {
			err = fmt.Errorf("%+v", events)
		}
		return err
	})
	owner.stop()
	owner.start()
	eventually(t, "it is reported after a restart", func() error {
		events, err := owner.limitEvents("")
		if err == nil && len(events) < 3 {
			err = fmt.Errorf("%+v", events)
		}
		return err
	})
	if _, err := owner.limitEvents("nobody"); err == nil {
		t.Error("of a container that is not there something is told")
	}
}

// A limit that is hit right after the start is reported, and so is the exit reason.
func TestMemoryLimitHitAtStart(t *testing.T) {
	t.Parallel()
	l, hosts := newCluster(t, 1)
	e := l.engines["host1"]
	killed := func(times int64) func(*fakeEngine) {
		return func(e *fakeEngine) {
			e.beans = []runtime.Bean{{Name: runtime.BeanOOM, Failures: times}, {Name: "physpages", Failures: times}}
		}
	}
	e.set(killed(1))
	c := hosts[0].create("web", 64<<20)
	eventually(t, "it is reported", func() error {
		got, err := hosts[0].limitEvents("web")
		if err == nil && (len(got) != 1 || got[0].Count != 1 || !strings.Contains(got[0].Message, "a process was killed")) {
			err = fmt.Errorf("%+v", got)
		}
		return err
	})
	e.set(killed(2))
	e.exit(c.ID)
	eventually(t, "it says why it has failed", func() error {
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
	_, hosts := newCluster(t, 1)
	h := hosts[0]
	h.create("web", 64<<20)
	if _, err := h.Set(t.Context(), "web", api.SetRequest{SoftSockets: new(int64(9)), SoftOpenFiles: new(int64(30)), SoftDisk: new(int64(2048))}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is reported", func() error {
		got, err := h.limitEvents("web")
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
	if want := []string{"numfile 30 30 0", "numsock 10 9 1", "diskspace 4 2 1"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
