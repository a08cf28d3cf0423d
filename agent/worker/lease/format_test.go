package lease

import (
	"errors"
	"testing"
	"time"

	protocol "github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion/formattest"
)

// An upgraded agent must continue the leases and honor the takeovers of its predecessor.
func TestFixtureLeases(t *testing.T) {
	both := func(dir string) (*Renewer, *Standby) {
		return &Renewer{Host: "host1", File: dir + "/leases.json", BootID: "boot", Epoch: "epoch"},
			&Standby{Host: "host1", File: dir + "/takeovers.json", Epoch: "epoch"}
	}
	formattest.Fixture(t, "leases", func(dir string) {
		r, sb := both(dir)
		created := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
		sb.grantor = protocol.NewGrantor(sb.Host, sb.Duration,
			[]protocol.Takeover{{ID: 102, Created: created, Generation: 1, Serial: 2, Attempt: 3}})
		if err := errors.Join(sb.save(), r.save([]protocol.Lease{{
			Claim:  protocol.Claim{ID: 101, Created: created, Generation: 4, Standby: "host2", Serial: 5},
			Expiry: time.Hour, Since: time.Minute, Superseded: true, Ended: 6,
		}})); err != nil {
			t.Fatal(err)
		}
	}, func(t *testing.T, dir string) any {
		r, sb := both(dir)
		if err := errors.Join(r.Open(), sb.Open()); err != nil {
			t.Fatal(err)
		}
		return []any{r.holder.Leases(), sb.grantor.Takeovers()}
	})
}
