package meter

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

// world is a kernel and a real state with one running container, which both outlive meters.
type world struct {
	*testing.T
	dir string

	mu        sync.Mutex
	s         *state.State
	cpu, sent int64 // the kernel's counters; without CPU time there is no cgroup
	readErr   error
	commitErr error // returned instead of a commit
	replyErr  error // returned after a commit
	reports   int
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, dir: t.TempDir(), s: state.NewState()}
	w.apply(
		state.InitCluster{
			Settings: cluster.Settings{
				ID: "c1", CACert: []byte("cert"), CAKey: []byte("key"), GossipKey: []byte("0123456789abcdef"),
				Pool: "10.77.0.0/24", PoolFirst: "10.77.0.10", PoolLast: "10.77.0.20", Gateway: "10.77.0.1",
			},
			Host: cluster.Host{
				Name: "h1", Address: "10.77.0.2:7443", Gossip: "10.77.0.2:7946", Key: "key",
				Capacity: cluster.Resources{MilliCPU: 4000, RAM: 4 << 30, Disk: 100 << 30},
			},
		},
		state.PutTemplate{Template: cluster.Template{
			Name: "deb", Digest: "sha256:" + strings.Repeat("a", 64), Init: []string{"/init"}, Hosts: []string{"h1"},
		}},
		state.CreateContainer{Container: cluster.Container{
			Status: cluster.Status{Host: "h1", Created: time.Now()},
			Spec:   cluster.Spec{Template: "deb", Limits: cluster.Limits{RAM: 1 << 30, Disk: 1 << 30}},
		}},
		state.ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Running},
	)
	w.must(os.Mkdir(filepath.Join(w.dir, "101"), 0o700))
	return w
}

func (w *world) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) apply(commands ...state.Command) {
	w.Helper()
	for _, c := range commands {
		var err error
		w.s, _, err = w.s.ApplyAt(c, time.Now())
		w.must(err)
	}
}

func (w *world) with(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *world) State() (s *state.State) {
	w.with(func() { s = w.s })
	return s
}

func (w *world) WaitReplayed(context.Context) bool { return true }

func (w *world) Commit(_ context.Context, c state.Command) (_ any, err error) {
	w.with(func() {
		if err = w.commitErr; err == nil {
			w.apply(c)
			w.reports, err = w.reports+1, w.replyErr
		}
	})
	return nil, err
}

func (w *world) CPUTime(int) (cpu int64, err error) {
	w.with(func() { cpu, err = w.cpu, w.readErr })
	if err != nil {
		return 0, err
	} else if cpu == 0 {
		return 0, fs.ErrNotExist
	}
	return cpu, nil
}

func (w *world) Traffic(int) (t runtime.Traffic, _ error) {
	w.with(func() { t.OutsideOut = w.sent })
	return t, nil
}

// agent returns the meter of a new agent. The previous one gets no chance to save anything.
func (w *world) agent() *Meter {
	m := &Meter{
		Host: "h1", Store: w, Counters: w, Log: slog.New(slog.DiscardHandler),
		File: filepath.Join(w.dir, "meter.json"), Dir: w.dir,
	}
	m.Open()
	return m
}

// use adds to both counters.
func (w *world) use(n int64) { w.with(func() { w.cpu, w.sent = w.cpu+n, w.sent+n }) }

// reset ends the run as the engine does, and also deletes the traffic counters if the container leaves.
func (w *world) reset(m *Meter, leaves bool) {
	m.Measure(101)
	w.with(func() {
		if w.cpu = 0; leaves {
			w.sent = 0
		}
	})
	m.Measure(101)
}

func (w *world) report(m *Meter) error {
	m.Sweep()
	return m.Flush(w.Context())
}

// check compares the CPU time and the traffic of each month.
func (w *world) check(when string, want ...int64) {
	w.Helper()
	for a := range w.State().UsageAccounts("", time.Now()) {
		for i, n := range want {
			if got := a.Records[i].Totals; got[billing.CPUTime] != n || got[billing.OutsideOut] != n {
				w.Fatalf("%s: month %d has %v, want %d", when, i, got, n)
			}
		}
	}
}

func TestEverythingCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, lost := newWorld(t), errors.New("the leader is lost")
		m, used := w.agent(), int64(0)
		for _, step := range []struct {
			name string
			do   func()
		}{
			{"nothing", func() {}},
			{"a stop", func() { w.reset(m, false) }},
			{"a longer run than the last", func() { w.reset(m, false); w.use(5000); used += 5000 }},
			{"a migration", func() { w.reset(m, true) }},
			{"an agent crash", func() { m = w.agent() }},
			{"a crash after a reading", func() { m.Measure(101); m = w.agent() }},
			{"a failed read", func() { w.readErr = lost; m.Sweep(); w.readErr = nil }},
			{"a failed commit", func() { w.commitErr = lost; _ = w.report(m); w.commitErr = nil }},
			{"a lost reply", func() { w.replyErr = lost; _ = w.report(m); w.replyErr = nil }},
			{"a lost reply and a crash", func() { w.replyErr = lost; _ = w.report(m); w.replyErr, m = nil, w.agent() }},
			{"a reboot without a quorum", func() {
				w.commitErr = lost
				_ = w.report(m)
				w.commitErr, w.cpu, w.sent = nil, 0, 0
				m = w.agent()
				m.Measure(101)
			}},
			{"a damaged file", func() {
				w.must(errors.Join(w.report(m), os.WriteFile(m.File, []byte("{"), 0o600)))
				m = w.agent()
			}},
			{"a file that cannot be written", func() {
				m.File = filepath.Join(w.dir, "missing", "meter.json")
				w.must(errors.Join(os.Remove(filepath.Join(w.dir, "meter.json")), w.report(m)))
				m = w.agent()
			}},
		} {
			w.use(100)
			step.do()
			w.use(10)
			used += 110
			if got := m.Traffic(w.s.Container(101)); got.OutsideOut != used && step.name != "a lost reply and a crash" {
				t.Fatalf("after %s, the traffic is %d, want %d", step.name, got.OutsideOut, used)
			}
			w.must(w.report(m))
			w.check("after "+step.name, used)
		}
	})
}

// run runs a new agent's meter until the returned function is called.
func (w *world) run() (*Meter, func()) {
	m := w.agent()
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = m.Run(ctx) })
	time.Sleep(time.Minute)
	return m, func() { cancel(); running.Wait() }
}

func TestRunIsQuietButReportsTheEndOfARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		m, stop := w.run()
		defer stop()
		reportsDuring := func(d time.Duration) (n int) {
			w.with(func() { w.reports = 0 })
			time.Sleep(d)
			w.with(func() { n = w.reports })
			return n
		}
		w.use(100)
		if n := reportsDuring(time.Hour); n != 15 {
			t.Errorf("%d reports in an hour", n)
		}
		w.use(10)
		w.reset(m, false)
		time.Sleep(pause)
		w.check("after the stop", 110)
		w.with(func() { w.apply(state.ReportContainer{ID: 101, Host: "h1", Generation: 1, State: cluster.Stopped}) })
		if n := reportsDuring(time.Hour); n != 0 {
			t.Errorf("%d reports in an hour without a running container", n)
		}
	})
}

func TestMonths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		month := billing.MonthOf(time.Now().UnixMilli())
		sleepUntil := func(m billing.Month, offset time.Duration) { time.Sleep(time.Until(m.Start().Add(offset))) }
		sleepUntil(month+1, -2*time.Minute)
		w := newWorld(t)
		_, stop := w.run()
		w.use(100)
		sleepUntil(month+1, time.Second)
		w.use(10)
		time.Sleep(interval)
		w.check("with an agent at midnight", 100, 10)
		stop()

		sleepUntil(month+2, -time.Hour-time.Minute)
		_, stop = w.run()
		stop()
		w.use(400)
		sleepUntil(month+2, 3*time.Hour)
		_, stop = w.run()
		stop()
		w.check("without one", 100, 110, 300)
	})
}

// The copy that a host kept of a container is not charged to the next container with its CTID.
func TestReusedCTID(t *testing.T) {
	with := func(created int64, host string) *cluster.Container {
		return &cluster.Container{ID: 101, Status: cluster.Status{Host: host, Created: time.Unix(0, created)}}
	}
	tl := tally{Readings: map[int]reading{}}
	for _, r := range []struct {
		ct  *cluster.Container
		cpu int64
	}{{nil, 1}, {with(1, "h1"), 2}, {nil, 3}, {with(2, "h2"), 4}, {with(2, "h2"), 5}, {nil, 0}, {with(2, "h1"), 7}} {
		tl.record("h1", 101, r.ct, counters{CPUTime: r.cpu}, 1)
	}
	if got := tl.take(); len(got) != 2 || got[0].Created != 1 || got[0].CPUTime != 5 || got[1].CPUTime != 7 {
		t.Errorf("the uses are %+v", got)
	}
}

func TestFixtureTally(t *testing.T) {
	open := func(dir string) *Meter {
		m := &Meter{File: filepath.Join(dir, "meter.json"), Log: slog.New(slog.DiscardHandler)}
		m.Open()
		return m
	}
	formattest.Fixture(t, "meter", func(dir string) {
		m, traffic := open(dir), cluster.Traffic{LocalIn: 1, OutsideOut: 2}
		uses := []billing.Use{{Key: billing.Key{ID: 101, Created: 3}, Month: 4, CPUTime: 5, Traffic: traffic}}
		m.dirty, m.tally = true, tally{
			Readings: map[int]reading{101: {counters{6, traffic}, 3, true}}, Swept: 7, Number: 8,
			Waiting: map[int][]billing.Use{101: uses}, Report: &state.ReportUsage{Host: "host1", Number: 8, Uses: uses},
		}
		if err := m.save(); err != nil {
			t.Fatal(err)
		}
	}, func(_ *testing.T, dir string) any { return open(dir).tally })
}
