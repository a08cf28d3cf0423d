package lease

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func view(host string, generation uint64, standby string, serial uint64) View {
	return View{ID: ctid, Host: host, Generation: generation, HA: cluster.HA{Standby: standby, Serial: serial}}
}

func TestAnAbortedMigrationDoesNotBlockATakeover(t *testing.T) {
	h := NewHolder("h3", duration, nil)
	h.Expect(1, view("h1", 1, "h2", 1))
	h.FromQuorum(2, 2, view("h1", 1, "h2", 1))
	if l, _ := h.Lease(ctid); !l.Superseded {
		t.Fatalf("after the abort the lease is %+v", l)
	}
	if err := h.Own(3, view("h3", 2, "h2", 4), false); err != nil {
		t.Error(err)
	}
}

// The simulation has no cluster epochs.
func TestALeaseOfAnEarlierEpochFollowsTheState(t *testing.T) {
	old := Lease{Claim: Claim{ID: ctid, Generation: 2, Standby: "h3", Serial: 5}, Expiry: time.Second, Outdated: true}
	for name, tc := range map[string]struct {
		state View
		want  Lease
	}{
		"an earlier standby": {
			view("h1", 2, "h2", 4), Lease{Claim: Claim{ID: ctid, Generation: 2, Standby: "h2", Serial: 4}},
		},
		"no standby": {
			view("h1", 2, "", 3), Lease{Claim: Claim{ID: ctid, Generation: 2, Serial: 3}, Released: true},
		},
		"an earlier owner": {view("h2", 1, "h3", 1), Lease{Claim: old.Claim, Outdated: true, Superseded: true}},
		"an empty replica": {View{ID: ctid}, old},
	} {
		h := NewHolder("h1", duration, []Lease{old})
		h.FromStandby(0, 0, Request{Claim: old.Claim}, Reply{Granted: true, View: View{ID: ctid}})
		h.Observe(0, tc.state)
		tc.want.Expiry = old.Expiry
		if got, _ := h.Lease(ctid); got != tc.want {
			t.Errorf("%s: the lease is %+v, want %+v", name, got, tc.want)
		}
	}
}
