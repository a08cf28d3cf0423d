package sleep

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// situation is what the decisions know about one container.
type situation struct {
	c         cluster.Container
	a         applied.State
	e         entry
	migrating bool
}

// facts change a situation.
type facts []func(*situation)

// situation applies the facts to a running container with 100 bytes of memory.
func (fs facts) situation() *situation {
	s := &situation{}
	s.c.Desired = cluster.WantRunning
	s.c.State = cluster.Running
	s.c.Limits.RAM = 100
	for _, apply := range fs {
		apply(s)
	}
	return s
}

func asleep(s *situation)   { s.a.Asleep = &applied.Asleep{Since: noon, Memory: 40} }
func reported(s *situation) { s.c.State = cluster.Sleeping }
func wanted(s *situation)   { s.c.Sleep.WantedBy = "tcp/80" }
func waking(s *situation)   { s.e.waking = &wakeCall{} }
func stopping(s *situation) { s.c.Desired = cluster.WantStopped }

func TestDecide(t *testing.T) {
	enabled := func(s *situation) { s.c.SleepSettings = oneMinute }
	hourly := func(s *situation) { s.c.WakeEvery = 3600_000 }
	timer := func(s *situation) { s.a.Asleep.Timer = noon }

	for _, c := range []struct {
		name  string
		facts facts
		want  action
	}{
		{"never sleeps", nil, action{do: doIgnore}},
		{"may sleep", facts{enabled}, action{do: doSleepIfIdle}},
		{"busy", facts{enabled, func(s *situation) { s.c.Operation = "op" }}, action{do: doWatch}},
		{"restarting", facts{enabled, func(s *situation) { s.c.Epoch++ }}, action{do: doIgnore}},
		{"asleep", facts{enabled, asleep}, action{do: doWakeIfDue}},
		{"unreported wake", facts{reported}, action{do: doWatch}},
		{"scheduled", facts{asleep, hourly}, action{doWake, "--wake-every", true}},
		{"wanted", facts{asleep, timer, wanted}, action{doWake, "tcp/80", false}},
		{"wanted but stopping", facts{asleep, wanted, stopping}, action{do: doIgnore}},
	} {
		s := c.facts.situation()
		if got := decide(noon, &s.c, s.a); got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestDecideReport(t *testing.T) {
	woke := func(s *situation) { s.a.Woke = &cluster.Wake{} }
	lacksMemory := func(s *situation) { s.e.wantedBy = "tcp/80" }

	for _, c := range []struct {
		name  string
		facts facts
		due   bool
	}{
		{"fell asleep", facts{asleep}, true},
		{"sleep is known", facts{asleep, reported}, false},
		{"report in progress", facts{asleep, func(s *situation) { s.e.reporting = true }}, false},
		{"migrating", facts{asleep, func(s *situation) { s.migrating = true }}, false},
		{"woke", facts{reported, woke}, true},
		{"wake is known", facts{woke}, false},
		{"booted instead", facts{reported}, false},
		{"lacks memory", facts{asleep, reported, waking, lacksMemory}, true},
		{"lack is known", facts{asleep, reported, waking, lacksMemory, wanted}, false},
		{"found memory", facts{asleep, reported, waking, wanted}, false},
		{"gave up the wake", facts{asleep, reported, wanted}, true},
	} {
		s := c.facts.situation()
		if r, due := decideReport(&s.c, s.a, &s.e, s.migrating); due != c.due {
			t.Errorf("%s: got %t with %+v, want %t", c.name, due, r, c.due)
		}
	}
}

func TestConfirmIdle(t *testing.T) {
	for _, c := range []struct {
		name            string
		facts           facts
		activity        runtime.Activity
		idle, requested bool // whether it falls asleep for that reason
	}{
		{name: "idle", idle: true, requested: true},
		{name: "computes", activity: runtime.Activity{CPU: time.Second}, requested: true},
		{name: "datagram", activity: runtime.Activity{Datagrams: runtime.Datagrams{Read: 1}}},
		{name: "timer", activity: runtime.Activity{Timer: noon.Add(5 * time.Second)}, requested: true},
		{name: "kept awake", activity: runtime.Activity{KeptAwakeBy: runtime.GuestProcess{PID: 7}}},
		{name: "connection", activity: runtime.Activity{Peer: netip.MustParseAddrPort("192.0.2.7:22")}},
		{name: "session", facts: facts{func(s *situation) { s.e.sessions = 1 }}},
		{name: "held packet", facts: facts{waking}},
	} {
		for requested, want := range map[bool]bool{false: c.idle, true: c.requested} {
			e := c.facts.situation().e
			e.observe(noon, runtime.Activity{})
			if err := e.confirmIdle(noon.Add(time.Second), c.activity, requested); (err == nil) != want {
				t.Errorf("%s, requested %t: got %v", c.name, requested, err)
			}
		}
	}
}

func TestMemoryForAWake(t *testing.T) {
	const fits, overLimits, overKernel = "<nil>", "lacks", "of free memory"
	admitted := func(s *situation) { s.e.admitted = true }
	standby := func(s *situation) { s.c.RPOMS = 1000 }
	stopped := func(s *situation) { s.c.State = cluster.Stopped }
	guarantee := func(s *situation) { s.c.Rules.Guarantee = 51 }

	for _, c := range []struct {
		name                         string
		neighbour                    facts
		percent, capacity, available int64
		want                         string
	}{
		{"both limits fit", nil, 10, 200, 40, fits},
		{"one byte is missing", nil, 10, 199, 40, overLimits},
		{"full reservation on a smaller host", nil, 100, 199, 40, fits},
		{"the kernel lacks memory", nil, 100, 200, 39, overKernel},
		{"neighbour sleeps", facts{asleep, reported}, 10, 100, 40, fits},
		{"neighbour's sleep is unreported", facts{asleep}, 10, 100, 40, fits},
		{"neighbour's wake is unreported", facts{reported}, 10, 150, 40, overLimits},
		{"neighbour wakes", facts{asleep, admitted}, 10, 150, 80, overLimits},
		{"neighbour's wake takes the memory", facts{asleep, admitted}, 10, 200, 79, overKernel},
		{"neighbour has a guarantee", facts{asleep, guarantee}, 10, 150, 40, overLimits},
		{"neighbour has a standby", facts{asleep, standby}, 10, 150, 40, overLimits},
		{"neighbour stops", facts{stopping}, 10, 150, 40, overLimits},
		{"neighbour has stopped", facts{stopping, stopped}, 10, 100, 40, fits},
		{"neighbour has failed", facts{func(s *situation) { s.a.Failed = "exit" }}, 10, 100, 40, fits},
		{"neighbour has arrived", facts{func(s *situation) { s.c.Generation++ }}, 10, 150, 40, overLimits},
	} {
		m := hostMemory{policy: cluster.Policy{SleepPercent: c.percent}, unreserved: c.capacity, available: c.available}
		own := facts{asleep, reported}.situation()
		for id, s := range []*situation{own, c.neighbour.situation()} {
			s.c.ID = id
			s.c.UpdateSleep(m.policy)
			m.unreserved -= s.c.Need().RAM
			m.containers = append(m.containers, localContainer{&s.c, s.a, s.e.admitted})
		}

		if got := fmt.Sprint(m.check(&own.c, own.a)); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}
