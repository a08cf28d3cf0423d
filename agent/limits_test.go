package agent

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime"
)

// A limit that is met is told once, in words and with a count, on any host, and also after the agent's restart.
func TestLimitsThatAreMet(t *testing.T) {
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
	eventually(t, "the counters are taken down", func() error {
		beans, err := hosts[1].Beans(t.Context(), "web")
		if err == nil && beans[0].Name != "numproc" {
			err = errors.New("nothing is counted")
		}
		return err
	})
	failed := int64(0)
	eventually(t, "it is told", func() error {
		failed++
		e.set(bean(failed))
		events, err := hosts[1].LimitEvents(t.Context(), "web")
		if err == nil && (len(events) != 1 || events[0].Times < 3 || !strings.Contains(events[0].What, "40 is its limit")) {
			err = fmt.Errorf("%d failures are told as %+v", failed, events)
		}
		return err
	})
	eventually(t, "a full disk is told, once", func() error {
		failed++
		e.set(func(e *fakeEngine) { e.full, e.cpu = runtime.ErrOwnDisk, map[int]int64{c.ID: failed} })
		events, err := hosts[1].LimitEvents(t.Context(), "web")
		full := func(e api.LimitEvent) bool { return e.Times == 1 && strings.Contains(e.What, "disk was full") }
		if err == nil && (len(events) != 2 || !slices.ContainsFunc(events, full)) {
			err = fmt.Errorf("%+v", events)
		}
		return err
	})
	owner.stop()
	owner.start()
	eventually(t, "it is told after a restart", func() error {
		events, err := owner.LimitEvents(t.Context(), "")
		if err == nil && len(events) != 2 {
			err = fmt.Errorf("%+v", events)
		}
		return err
	})
	if _, err := owner.LimitEvents(t.Context(), "nobody"); err == nil {
		t.Error("of a container that is not there something is told")
	}
}

// What a container is refused right after its start is told too, and so is why it has ended.
func TestMemoryIsShortFromTheStart(t *testing.T) {
	l, hosts := newCluster(t, 1)
	e := l.engines["host1"]
	killed := func(times int64) func(*fakeEngine) {
		return func(e *fakeEngine) {
			e.beans = []runtime.Bean{{Name: runtime.BeanOOM, Failures: times}, {Name: "physpages", Failures: times}}
		}
	}
	e.set(killed(1))
	c := hosts[0].create("web", 64<<20)
	eventually(t, "it is told", func() error {
		got, err := hosts[0].LimitEvents(t.Context(), "web")
		if err == nil && (len(got) != 1 || got[0].Times != 1 || !strings.Contains(got[0].What, "a process was killed")) {
			err = fmt.Errorf("%+v", got)
		}
		return err
	})
	e.set(killed(2))
	e.end(c.ID)
	eventually(t, "it says why it has failed", func() error {
		c, err := hosts[0].Container(t.Context(), "web")
		if err == nil && !strings.Contains(c.Detail, "no memory left") {
			err = fmt.Errorf("it is %s: %s", c.State, c.Detail)
		}
		return err
	})
}

func TestWhatAFailureMeans(t *testing.T) {
	for _, c := range []struct {
		name           string
		held, failures int64
		want           string
	}{
		{"numproc", 1, 0, ""},
		{"numproc", 1, 1, "another process"},
		{runtime.BeanOOM, 0, 1, "was killed"},
		{"physpages", 0, 5, "memory was full"},
		{runtime.BeanSoft, 0, 5, "raise --ram-soft"},
		{runtime.BeanCPU, 30, 9, ""},    // seldom
		{runtime.BeanCPU, 1000, 20, ""}, // a small part of the time
		{runtime.BeanCPU, 30, 20, "CPU time"},
	} {
		got := met(runtime.Bean{Name: c.name, Limit: 7}, c.held, c.failures)
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %q", c, got)
		}
	}
	if room, files := filled(runtime.ErrOwnDisk), filled(runtime.ErrOwnFiles); !strings.Contains(room, "delete files") || !strings.Contains(files, "as many files as it can hold; raise --disk") {
		t.Errorf("a full disk is %q and %q", room, files)
	}
}

// Going above a soft limit is told and counted once, however long it lasts; being at one is not.
func TestSoftLimits(t *testing.T) {
	_, hosts := newCluster(t, 1)
	h := hosts[0]
	h.create("web", 64<<20)
	if _, err := h.Set(t.Context(), "web", api.SetRequest{SoftSockets: new(int64(9)), SoftOpenFiles: new(int64(30)), SoftDisk: new(int64(2048))}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is told", func() error {
		got, err := h.LimitEvents(t.Context(), "web")
		if err == nil && (len(got) != 2 || !strings.Contains(got[0].What, "10 sockets, more than its soft limit of 9")) {
			err = fmt.Errorf("%+v", got)
		}
		return err
	})
	beans, err := h.Beans(t.Context(), "web")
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
