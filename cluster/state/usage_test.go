package state

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
)

// biller applies commands by a clock that starts two hours before the end of March 2026.
type biller struct {
	*testing.T
	s      *State
	now    time.Time
	number int64
}

const march, april = billing.Month(2026*12 + 2), billing.Month(2026*12 + 3)

// newBiller returns a cluster in which container 101 has just started on h1.
func newBiller(t *testing.T) *biller {
	b := &biller{T: t, s: NewState(), now: april.Start().Add(-2 * time.Hour)}
	b.do(threeHosts()...)
	b.do(create(101, "h1"))
	b.enter(101, cluster.Running)
	return b
}

// do also checks that each command leaves the previous state alone, and continues from a snapshot.
func (b *biller) do(commands ...Command) {
	b.Helper()
	for _, c := range commands {
		before := dump(b, b.s)
		next, _, err := b.s.ApplyAt(c, b.now)
		if err != nil {
			b.Fatalf("%+v: %v", c, err)
		}
		if dump(b, b.s) != before {
			b.Fatalf("%T changed the previous state", c)
		}
		if b.s, err = ReadState(strings.NewReader(dump(b, next))); err != nil {
			b.Fatal(err)
		}
	}
}

func (b *biller) enter(id int, state cluster.ContainerState) {
	b.Helper()
	c := b.s.Container(id)
	b.do(ReportContainer{ID: id, Host: c.Host, Generation: c.Generation, State: state})
}

func (b *biller) report(host string, uses ...billing.Use) ReportUsage {
	b.Helper()
	b.number++
	c := ReportUsage{host, b.number, uses}
	b.do(c)
	return c
}

// pass lets time pass while the hosts report.
func (b *biller) pass(d time.Duration, hosts ...string) {
	b.Helper()
	for end := b.now.Add(d); b.now.Before(end); {
		b.now = b.now.Add(min(4*time.Minute, end.Sub(b.now)))
		for _, host := range hosts {
			b.report(host)
		}
	}
}

func (b *biller) accounts() []*billing.Account { return slices.Collect(b.s.UsageAccounts("", b.now)) }

// checkTime compares the time that the first container has spent in each state.
func (b *biller) checkTime(month billing.Month, want map[billing.Column]time.Duration) {
	b.Helper()
	totals := b.accounts()[0].Record(month).Totals
	for state := billing.Running; state <= billing.Trashed; state++ {
		if got := time.Duration(totals[state]) * time.Millisecond; got != want[state] {
			b.Errorf("%s, column %d: %v, want %v", month, state, got, want[state])
		}
	}
}

func TestUsageFollowsStatesLimitsAndNames(t *testing.T) {
	b := newBiller(t)
	name := b.s.Container(101).Name
	b.pass(time.Hour, "h1")
	b.enter(101, cluster.Stopped)
	b.pass(3 * time.Hour) // no command at the start of April
	b.do(SetContainer{ID: 101, Values: cluster.Values{"name": "renamed", "ram": 2 * gib}})
	b.pass(time.Hour)
	b.do(TrashContainer{ID: 101, At: b.now})
	b.pass(30 * time.Minute)

	b.checkTime(march, map[billing.Column]time.Duration{billing.Running: time.Hour, billing.Stopped: time.Hour})
	b.checkTime(april, map[billing.Column]time.Duration{billing.Stopped: 3 * time.Hour, billing.Trashed: time.Hour / 2})
	const hour = int64(time.Hour / time.Millisecond)
	first, second := b.accounts()[0].Record(march), b.accounts()[0].Record(april)
	if first.Name != name || second.Name != "renamed" {
		t.Errorf("the names are %s and %s", first.Name, second.Name)
	}
	if got := second.Totals; got[billing.RAM] != 4*1024*hour || got[billing.CPU] != 3*1000*hour ||
		got[billing.Disk] != 35*1024*hour {
		t.Errorf("April has the totals %v", got)
	}
}

func TestUsageOfAHostThatIsDown(t *testing.T) {
	b := newBiller(t)
	b.pass(10*time.Minute, "h1")
	b.do(ReportCondition{Host: "h1", Condition: cluster.TypeHostDown})
	b.pass(20 * time.Minute)
	b.checkTime(march, map[billing.Column]time.Duration{
		billing.Running: 10 * time.Minute, billing.Unknown: 20 * time.Minute,
	})
	b.do(ReportCondition{Host: "h1", Condition: cluster.TypeHostUp})
	b.pass(10*time.Minute, "h1")
	b.pass(time.Hour) // the whole cluster is off, so no leader records it
	b.report("h1")
	b.pass(time.Minute)
	b.checkTime(march, map[billing.Column]time.Duration{
		billing.Running: 21*time.Minute + UsageTimeout, billing.Unknown: 80*time.Minute - UsageTimeout,
	})
}

func TestUsageReportsCountOnce(t *testing.T) {
	b := newBiller(t)
	use := billing.Use{
		Key: billing.KeyOf(b.s.Container(101)), Month: march, CPUTime: 7, Traffic: cluster.Traffic{OutsideOut: 100},
	}
	first := b.report("h1", use)
	b.do(first)
	b.report("h1", use)
	b.do(first)
	if got := b.s.Traffic(b.s.Container(101)); got.OutsideOut != 200 {
		t.Errorf("the traffic is %+v", got)
	}

	b.pass(time.Minute)
	b.do(SetDesired{ID: 101, Desired: cluster.WantDestroyed}, RemoveContainer{ID: 101, Host: "h1", Generation: 1})
	reused := create(101, "h2")
	reused.Container.Created = b.now
	b.do(reused)
	b.pass(5 * time.Hour)
	use.Month = april + 1 // the report is late, and the host's clock is wrong
	b.report("h1", use, billing.Use{Key: billing.Key{ID: 999}, CPUTime: 1})

	all := b.accounts()
	if len(all) != 2 || !all[0].Destroyed || len(all[0].Records) != 1 || all[1].Destroyed {
		t.Fatalf("the accounts are %+v", all)
	}
	b.checkTime(march, map[billing.Column]time.Duration{billing.Running: time.Minute})
	if got := all[0].Record(march).Totals; got[billing.CPUTime] != 21 || got[billing.OutsideOut] != 300 {
		t.Errorf("the destroyed container has %v", got)
	}
	if got := b.s.Traffic(b.s.Container(101)); got != (cluster.Traffic{}) {
		t.Errorf("the new container has the traffic %+v", got)
	}
}

func TestUsageIsKeptFor13Months(t *testing.T) {
	b := newBiller(t)
	b.enter(101, cluster.Stopped)
	b.do(create(102, "h1"), SetDesired{ID: 102, Desired: cluster.WantDestroyed},
		RemoveContainer{ID: 102, Host: "h1", Generation: 1})
	for month := april; month <= march+billing.KeptMonths; month++ {
		b.now = month.Start()
		b.report("h1")
	}
	if len(b.accounts()) != 2 || b.s.FirstUsageMonth() != march {
		t.Fatalf("13 months later, the records start in %s: %+v", b.s.FirstUsageMonth(), b.accounts())
	}
	b.now = b.now.AddDate(10, 0, 0) // a wrong clock costs one month
	b.report("h1")
	if all := b.accounts(); len(all) != 1 || all[0].Records[0].Month != april || b.s.FirstUsageMonth() != april {
		t.Fatalf("the records start in %s: %+v", b.s.FirstUsageMonth(), all)
	}
	b.checkTime(april, map[billing.Column]time.Duration{billing.Stopped: 30 * 24 * time.Hour})
}

func TestUsageWhenTheClockIsSetBack(t *testing.T) {
	b := newBiller(t)
	b.pass(4*time.Minute, "h1")
	b.enter(101, cluster.Stopped)
	b.now = b.now.Add(-3 * time.Minute)
	b.enter(101, cluster.Running)
	b.pass(4*time.Minute, "h1")
	b.checkTime(march, map[billing.Column]time.Duration{billing.Running: 5 * time.Minute})
}
