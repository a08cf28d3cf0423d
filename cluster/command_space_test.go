package cluster

import "testing"

func TestFreesSpace(t *testing.T) {
	for _, c := range []Command{
		SetDesired{Desired: WantDestroyed},
		SetDesired{Desired: WantStopped},
		RemoveContainer{},
		DropTemplate{},
		BeginMigration{},
		BeginTask{Operation: Operation{Kind: OpDropSnapshot}},
		EndTask{},
		UpdateHost{Boot: "1"}, // or nothing is done on a host that was booted
		AddTemplateCopy{},     // or nothing can migrate to a host that had to fetch it
	} {
		if !FreesSpace(c) {
			t.Errorf("%+v is refused on a full disk", c)
		}
	}
	for _, c := range []Command{
		SetDesired{Desired: WantRunning},
		SetDesired{Desired: WantSuspended},
		CreateContainer{},
		SetContainer{},
		PutTemplate{},
		BeginTask{Operation: Operation{Kind: OpSnapshot}},
	} {
		if FreesSpace(c) {
			t.Errorf("%+v is taken on a full disk", c)
		}
	}
}
