package state

import (
	"errors"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestSetMounts(t *testing.T) {
	local, shared := cluster.Mount{Source: "/srv", Path: "/data"},
		cluster.Mount{Source: "/srv", Path: "/all", Shared: true}
	ct := &cluster.Container{
		ID: 101, Spec: cluster.Spec{Name: "web"}, Status: cluster.Status{Host: "host1", State: cluster.Running},
	}
	if err := (SetContainer{MountAdd: []cluster.Mount{local, shared}}).setMounts(NewState(), ct); err != nil ||
		ct.Rules.Pinned != "host1" || len(ct.Mounts) != 2 {
		t.Errorf("%v: %+v", err, ct)
	}
	if err := (SetContainer{MountDel: []string{"/data"}}).setMounts(NewState(), ct); err != nil ||
		len(ct.Mounts) != 1 || ct.Mounts[0] != shared {
		t.Errorf("%v: %+v", err, ct.Mounts)
	}
	if err := (SetContainer{MountDel: []string{"/none"}}).setMounts(NewState(), ct); !errors.Is(err,
		cluster.ErrInvalid) {
		t.Errorf("what is not mounted: %v", err)
	}
	ct.State = cluster.Suspended
	if err := (SetContainer{MountDel: []string{"/all"}}).setMounts(NewState(), ct); !errors.Is(err,
		cluster.ErrConflict) {
		t.Errorf("of a suspended one: %v", err)
	}
	if err := (SetContainer{Features: map[string]bool{"nesting": true}}).setFeatures(ct); !errors.Is(err,
		cluster.ErrConflict) {
		t.Errorf("nesting of a suspended one: %v", err)
	}
}
