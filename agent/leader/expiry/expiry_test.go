package expiry

import (
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestTemporarySnapshotsEndWithTheirRequest(t *testing.T) {
	now := time.Now()
	later := cluster.MomentOf(now.Add(time.Hour))
	d := Duty{InUse: func(snapshot string) bool { return snapshot == "used" }}
	for snap, want := range map[*cluster.Snapshot]bool{
		{Name: "lasting"}:                                              false,
		{Name: "used", Expires: later}:                                 false,
		{Name: "left", Expires: later}:                                 true,
		{Name: "used", Expires: cluster.MomentOf(now.Add(-time.Hour))}: true,
	} {
		if d.isLeft(*snap, now) != want {
			t.Errorf("%+v is left: want %t", snap, want)
		}
	}
}
