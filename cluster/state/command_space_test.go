package state

import (
	"reflect"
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
		BeginTask{Operation: cluster.Operation{Kind: cluster.OpMoveStorage}},
		BeginPlan{Operation: cluster.Operation{Kind: cluster.OpDrain}},
		BeginBackup{Operation: cluster.Operation{Kind: cluster.OpPrune}},
		ExtendPlan{},
		EndTask{},
		UpdateHost{Boot: "1"}, // or nothing is done on a host that was booted
		AddTemplateCopy{},     // or nothing can migrate to a host that had to fetch it
	} {
		if !FreesSpace.In(c) {
			t.Errorf("%+v is refused on a full disk", c)
		}
	}
	for _, c := range []Command{
		SetDesired{Desired: cluster.WantRunning},
		SetDesired{Desired: cluster.WantSuspended},
		CreateContainer{},
		SetContainer{},
		PutTemplate{},
		BeginBackup{Operation: cluster.Operation{Kind: cluster.OpBackup}},
		BeginTask{Operation: cluster.Operation{Kind: cluster.OpSnapshot}},
	} {
		if FreesSpace.In(c) {
			t.Errorf("%+v is taken on a full disk", c)
		}
	}
}

// A row with the wrong sender or condition panics.
func TestEveryRowFitsItsCommand(t *testing.T) {
	for _, r := range commands {
		c := reflect.Zero(r.typ).Interface().(Command)
		r.conditional.In(c)
		if NewState().MaySend("host1", c) && HostResult(c) == nil {
			t.Errorf("a host may send %T, which is no host command", c)
		}
	}
	if len(kinds) != len(commands) {
		t.Error("a command has two rows")
	}
}
