package state

import (
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// A reinstall can leave settings without effect. They must not block a copy of the container, or another change.
func TestOnlyNewSettingsNeedAnEffect(t *testing.T) {
	c := create(101, "h1")
	c.Container.Application = cluster.Application{User: "1000", WorkDir: "/data"}
	s := must(t, must(t, NewState(), threeHosts()...), c)
	if s.CheckApplication(s.Container(101), cluster.Application{}) == nil {
		t.Error("a user may create such a container")
	}
	must(t, s, SetContainer{ID: 101, Env: map[string]string{"A": "1"}})
	must(t, s, SetContainer{ID: 101, Values: cluster.Values{"user": ""}})
	if _, _, err := s.Apply(SetContainer{ID: 101, Values: cluster.Values{"user": "app"}}); err == nil {
		t.Error("a user may set a value without effect")
	}
}
