package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestFreesSpace(t *testing.T) {
	for _, c := range []Command{
		SetDesired{Desired: cluster.WantDestroyed},
		SetDesired{Desired: cluster.WantStopped},
		RemoveContainer{},
		DropTemplate{},
		BeginMigration{},
		BeginTask{Operation: cluster.Operation{Kind: cluster.OpDropSnapshot}},
		EndTask{},
		UpdateHost{Boot: "1"}, // or nothing is done on a host that was booted
		AddTemplateCopy{},     // or nothing can migrate to a host that had to fetch it
	} {
		if !FreesSpace(c) {
			t.Errorf("%+v is refused on a full disk", c)
		}
	}
	for _, c := range []Command{
		SetDesired{Desired: cluster.WantRunning},
		SetDesired{Desired: cluster.WantSuspended},
		CreateContainer{},
		SetContainer{},
		PutTemplate{},
		BeginTask{Operation: cluster.Operation{Kind: cluster.OpSnapshot}},
	} {
		if FreesSpace(c) {
			t.Errorf("%+v is taken on a full disk", c)
		}
	}
}
