package engine

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/vzcluster/vzcluster/runtime"
)

// notes records the calls made on a container.
type notes []string

type noting struct {
	runtime.Cgroups
	*notes
}

func (n noting) PIDs(int) ([]int, error)           { return []int{7}, nil }
func (n noting) Frozen(int) (bool, error)          { return true, nil }
func (n noting) Freeze(context.Context, int) error { return n.note("freeze") }
func (n noting) Thaw(context.Context, int) error   { return n.note("thaw") }

func (n *notes) note(what string) error {
	*n = append(*n, what)
	return nil
}

type closing struct {
	runtime.Network
	*notes
}

func (c closing) Close(int) error { return c.note("close") }

// calls reports pending connections at the first freezes, and queued events at the next ones.
type calls struct {
	runtime.Checkpointer
	left, events, unaccepted int
}

func (c *calls) Unsettled(int, []int) (bool, error) {
	c.left--
	return c.left >= 0, nil
}

func (c *calls) Watching([]int) func() bool {
	return func() bool { c.events--; return c.events >= 0 }
}

func (c *calls) HoldConnections(int, []int) (runtime.ConnectionHold, error) { return c, nil }

func (c *calls) Pending() bool { c.unaccepted--; return c.unaccepted >= 0 }

func (*calls) Release() error { return nil }

func (*calls) Quiesce([]int) error { return nil }

func (*calls) ExecProcesses(int, []int) []runtime.Process { return nil }

func (*calls) Waits() runtime.Waits { return noWaits{} }

type noWaits struct{ runtime.Waits }

func (noWaits) Record([]int)                          {}
func (noWaits) Frozen()                               {}
func (noWaits) Thaw(_ []int, thaw func() error) error { return thaw() }

// nobody is a stub for a container's status.
type nobody struct{ runtime.OCI }

func (nobody) Status(int) (runtime.Status, error) { return runtime.Status{}, nil }

// A container that is frozen while it establishes a connection is resumed and frozen again. It ends up frozen even if
// the connection stays pending.
func TestFreezeWaitsForPendingConnections(t *testing.T) {
	for busy, want := range map[calls][]string{
		{}:                   {"freeze", "close"},
		{left: 1, events: 1}: {"freeze", "thaw", "freeze", "thaw", "freeze", "close"},
		{unaccepted: 1}:      {"freeze", "thaw", "freeze", "close"},
		{events: 1000}:       append(slices.Repeat([]string{"freeze", "thaw"}, freezeTries-1), "freeze", "close"),
		{left: 1000}:         append(slices.Repeat([]string{"freeze", "thaw"}, freezeTries-1), "freeze", "close"),
	} {
		var did notes
		e := New(Config{
			Cgroups: noting{notes: &did}, Network: closing{notes: &did}, Checkpoints: new(busy), OCI: nobody{},
		}).Checkpointer
		e.watched.Store(101, e.criu.Watching(nil))
		synctest.Test(t, func(t *testing.T) { // time passes at once
			if err := e.Freeze(t.Context(), 101); err != nil || !slices.Equal(did, want) {
				t.Errorf("busy so, %+v: %v, %v", busy, did, err)
			}
		})
	}
}

func TestFreezeForFilesWaitsForNothing(t *testing.T) {
	var did notes
	e := New(Config{
		Cgroups: noting{notes: &did}, Network: closing{notes: &did}, OCI: nobody{},
		Checkpoints: &calls{left: 1000, events: 1000},
	}).Checkpointer
	if err := e.FreezeForFiles(t.Context(), 101); err != nil || !slices.Equal(did, []string{"freeze", "close"}) {
		t.Errorf("%v, %v", did, err)
	}
}
