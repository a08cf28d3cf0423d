package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestASleepingContainerReservesItsShare(t *testing.T) {
	c := create(101, "h1")
	c.Container.Desired = cluster.WantRunning
	s := must(t, NewState(), append(threeHosts(), c)...)
	ct, free := s.Container(101), s.Free("h1").RAM
	asleep := ReportSleep{ID: 101, Host: "h1", Generation: ct.Generation, Epoch: ct.Epoch, Since: at(1)}
	waiting, woke, earlier, stale := asleep, asleep, asleep, asleep
	waiting.WantedBy, woke.Woke = "a session", &cluster.Wake{Cause: "a timer"}
	earlier.Epoch, stale.Host = ct.Epoch+1, "h2"
	refuses(t, s, stale, cluster.ErrStale)
	unchanged(t, s, earlier)
	policy := s.Policy()
	policy.SleepPercent = 25
	for i, step := range []struct {
		command Command
		freed   int64 // percent
	}{{asleep, 0}, {SetPolicy{Policy: policy}, 75}, {waiting, 0}, {asleep, 75}, {woke, 0}, {woke, 0}} {
		if s = must(t, s, step.command); s.Free("h1").RAM-free != ct.Limits.RAM*step.freed/100 {
			t.Errorf("after step %d, it has freed %d bytes of %d", i, s.Free("h1").RAM-free, ct.Limits.RAM)
		}
	}
	if now := s.Container(101); now.State != cluster.Running || now.Sleep.Wakes != 1 || !now.Sleep.Since.IsZero() {
		t.Errorf("it is %s with %+v", now.State, now.Sleep)
	}
}

func TestSavedMemoryOfASleepCountsAgainstTheQuota(t *testing.T) {
	s := withQuota(t, 11*gib)
	base := s.Usage("acme").Disk
	reserve := func(bytes int64) Command { return ReserveSleep{ID: 101, Host: "h1", Generation: 1, Bytes: bytes} }
	asleep := ReportSleep{ID: 101, Host: "h1", Generation: 1, Epoch: s.Container(101).Epoch, Bytes: 3 * gib}
	woke := asleep
	woke.Woke, woke.Bytes = &cluster.Wake{}, 0
	refuses(t, s, reserve(gib+1), cluster.ErrQuota)
	refuses(t, must(t, s, asleep), reserve(0), cluster.ErrLocked)
	for i, step := range []struct {
		command Command
		counted int64
	}{
		{reserve(gib), gib},
		{reserve(0), 0},
		{reserve(gib), gib},
		{asleep, 3 * gib},
		{woke, 0},
		{asleep, 3 * gib},
		{reportOf(cluster.Stopped), 0},
	} {
		if s = must(t, s, step.command); s.Usage("acme").Disk-base != step.counted {
			t.Errorf("after step %d, it counts %d bytes", i, s.Usage("acme").Disk-base)
		}
	}
}
