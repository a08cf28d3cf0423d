package lease

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime"
)

// slowKernel calls during in each call that can be slow in a real kernel.
type slowKernel struct {
	worker.Fencer
	worker.Inspector
	expiry map[int]time.Duration
	during func(call string)
}

func (k *slowKernel) Status(int) (runtime.Status, error) {
	k.during("status")
	return runtime.Status{}, nil
}

func (k *slowKernel) Lease(expiry map[int]time.Duration) error {
	for id, at := range expiry {
		if _, armed := k.expiry[id]; !armed {
			k.during("attach")
		}
		k.expiry[id] = at
	}
	return nil
}

func (k *slowKernel) Release(id int) error {
	k.during("release")
	delete(k.expiry, id)
	return nil
}

func TestSlowKernelCallsDelayNoRenewal(t *testing.T) {
	k := &slowKernel{expiry: map[int]time.Duration{}, during: func(string) {}}
	r := &Renewer{
		Host: "a", Duration: protocol.Duration(time.Hour), Fencer: k, Inspector: k,
		File: filepath.Join(t.TempDir(), "leases"),
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	record := func(id int) *cluster.Container {
		return &cluster.Container{
			ID: id, Status: cluster.Status{Host: "a", Generation: 1}, HA: cluster.HA{Standby: "b", Serial: 1},
		}
	}
	must(r.Open())
	must(r.own(record(101)))
	calls := 0
	k.during = func(call string) {
		if calls++; !r.mu.TryLock() {
			t.Fatalf("renewals wait during the call %q", call)
		}
		r.mu.Unlock()
		before := k.expiry[101]
		must(r.update(func(h *protocol.Holder, now time.Duration) error {
			h.FromQuorum(now, now, protocol.RecordView(record(101)))
			h.FromQuorum(now, now, protocol.RecordView(record(102)))
			return nil
		}))
		if k.expiry[101] <= before {
			t.Errorf("a grant during the call %q did not reach the kernel", call)
		}
	}
	wantInstalled := func(when string) protocol.Lease {
		t.Helper()
		l, _ := r.lease(102)
		if l.Expiry == 0 || k.expiry[102] != l.Expiry {
			t.Errorf("after a grant %s, the lease expires at %v, and in the kernel at %v", when, l.Expiry,
				k.expiry[102])
		}
		return l
	}
	must(r.own(record(102)))
	must(r.remove(wantInstalled("while its filters were attached"), true))
	if _, armed := k.expiry[102]; !armed || calls != 4 {
		t.Errorf("a lease that changed during its removal is in the kernel: %v, after %d slow calls", armed, calls)
	}
}
