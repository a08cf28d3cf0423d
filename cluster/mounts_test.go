package cluster

import (
	"errors"
	"testing"
)

func TestMountsAreChecked(t *testing.T) {
	for _, m := range []Mount{
		{Source: "/", Path: "/a"},
		{Source: "a", Path: "/a"},
		{Source: "/a/../b", Path: "/a"},
		{Source: "/a", Path: "/"},
		{Source: "/a", Path: "/proc/x"},
		{Source: "/sys", Path: "/x"},
		{Source: "/dev", Path: "/x"},
		{Source: "/a:b", Path: "/x"},
		{Source: "/a", Path: "/run"},
		{Source: "", Path: ""},
	} {
		if err := m.Check(); !errors.Is(err, ErrInvalid) {
			t.Errorf("%+v is taken: %v", m, err)
		}
	}
	local, shared := Mount{Source: "/srv", Path: "/data"}, Mount{Source: "/srv", Path: "/data", Shared: true, ReadOnly: true}
	for _, c := range []struct {
		ct Container
		ok bool
	}{
		{Container{Host: "h1", Mounts: []Mount{shared}}, true},
		{Container{Host: "h1", Mounts: []Mount{local}}, false},
		{Container{Host: "h1", Mounts: []Mount{local}, Rules: Rules{Pinned: "h1"}}, true},
		{Container{Host: "h1", Mounts: []Mount{local}, Rules: Rules{Pinned: "h2"}}, false},
		{Container{Mounts: []Mount{local}, Rules: Rules{Pinned: "h2"}}, true}, // it waits for capacity there
		{Container{Host: "h1", Mounts: []Mount{shared, shared}}, false},
	} {
		if err := c.ct.checkMounts(); (err == nil) != c.ok {
			t.Errorf("%+v: %v", c.ct.Mounts, err)
		}
	}
	if got := shared.String(); got != "/srv:/data:ro:shared" {
		t.Error(got)
	}
}

func TestSetMounts(t *testing.T) {
	local, shared := Mount{Source: "/srv", Path: "/data"}, Mount{Source: "/srv", Path: "/all", Shared: true}
	ct := &Container{ID: 101, Name: "web", Host: "host1", State: Running}
	if err := (SetContainer{MountAdd: []Mount{local, shared}}).setMounts(NewState(), ct); err != nil || ct.Rules.Pinned != "host1" || len(ct.Mounts) != 2 {
		t.Errorf("%v: %+v", err, ct)
	}
	if err := (SetContainer{MountDel: []string{"/data"}}).setMounts(NewState(), ct); err != nil || len(ct.Mounts) != 1 || ct.Mounts[0] != shared {
		t.Errorf("%v: %+v", err, ct.Mounts)
	}
	if err := (SetContainer{MountDel: []string{"/none"}}).setMounts(NewState(), ct); !errors.Is(err, ErrInvalid) {
		t.Errorf("what is not mounted: %v", err)
	}
	ct.State = Suspended
	if err := (SetContainer{MountDel: []string{"/all"}}).setMounts(NewState(), ct); !errors.Is(err, ErrConflict) {
		t.Errorf("of a suspended one: %v", err)
	}
	if err := (SetContainer{Features: map[string]bool{"nesting": true}}).setFeatures(ct); !errors.Is(err, ErrConflict) {
		t.Errorf("nesting of a suspended one: %v", err)
	}
}
