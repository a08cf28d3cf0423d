package containers

import (
	"reflect"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// A rollback restores only the fields that the rejected request changed, because others may have changed since.
func TestRollbackKeepsOtherChanges(t *testing.T) {
	old := &cluster.Container{
		ID: 101, Spec: cluster.Spec{
			Name: "web", Text: "shop", Limits: cluster.Limits{RAM: 1 << 30},
			Labels:      map[string]string{"tier": "front", "rack": "7"},
			NameServers: []string{"10.0.0.1"}, Firewall: &cluster.Firewall{}, Rules: cluster.Rules{Group: "web"},
		},
	}
	now := *old
	now.Limits.RAM, now.Labels = 1<<20, map[string]string{"tier": "back", "rack": "7", "new": "yes"}
	want := state.SetContainer{
		ID: 101, Labels: map[string]string{"tier": "front", "new": ""}, Features: map[string]bool{},
		Values: cluster.Values{"ram": old.RAM},
	}
	if got := inverse(old, &now); !reflect.DeepEqual(got, want) {
		t.Errorf("the undo is %+v, want %+v", got, want)
	}
}
