package procview

import (
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// A reader that asks again as soon as it has its answer gets its share, and what it has saved up.
func TestReaderGetsItsShare(t *testing.T) {
	const cost, period = time.Millisecond, 100 * time.Second
	for cpus, want := range map[int]time.Duration{1: 11 * time.Second, 4: 44 * time.Second} {
		b := budgets{cpus: func(int) int { return cpus }, of: map[int]*account{}}
		start := time.Now()
		now := start
		var used time.Duration
		for ; now.Sub(start) < period; used += cost {
			now = now.Add(cost + b.charge(101, now, cost))
		}
		if (used - want).Abs() > want/100 {
			t.Errorf("with %d CPUs it has used %s in %s, want %s", cpus, used, period, want)
		}
		if delay := b.charge(101, now, time.Hour); delay != maxDelay {
			t.Errorf("an expensive request waits for %s", delay)
		}
		if delay := b.charge(102, now, cost); delay != 0 {
			t.Errorf("another container waits for %s", delay)
		}
		b.charge(103, now.Add(time.Minute), cost)
		if len(b.of) != 1 {
			t.Errorf("idle containers keep their accounts: %v", b.of)
		}
	}
}

func TestOpenFilesAreChargedAndLimited(t *testing.T) {
	f := &file{server: newServer(noContainers{})}
	f.find = func(pid int) (int, error) { return pid, nil }
	f.text = func(_ string, pid int) (string, int) { return "text", pid }
	f.handles.limit = 1
	in := func(container uint32) *fuse.Context { return &fuse.Context{Caller: fuse.Caller{Pid: container}} }

	first, _, _ := f.Open(in(101), 0)
	if _, _, errno := f.Open(in(101), 0); errno != unix.ENFILE {
		t.Errorf("beyond the limit, an open returns %v", errno)
	}
	if _, _, errno := f.Open(in(102), 0); errno != 0 {
		t.Errorf("in another container, an open returns %v", errno)
	}
	first.(*handle).Read(in(103), make([]byte, 10), 0)
	first.(*handle).Release(in(0))
	if _, _, errno := f.Open(in(101), 0); errno != 0 {
		t.Errorf("after a close, an open returns %v", errno)
	}
	if len(f.budgets.of) != 3 {
		t.Errorf("of three containers, these were charged: %v", f.budgets.of)
	}
}
