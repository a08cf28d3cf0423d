package storage

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/loop"
	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/disk/pool/directory"
)

func (h *host) trials() Trials { return Trials{Pools: h.set, LocalDir: h.dir, LockDir: h.t.TempDir()} }

func TestTrialsTakeTurnsAndLeaveNothing(t *testing.T) {
	h := newHost(t)
	trials := h.trials()
	var all errgroup.Group
	for _, d := range append(h.set.Definitions(), pool.Definition{Name: runtime.LocalPool}) {
		for range 2 {
			all.Go(func() error { return trials.Prove(t.Context(), d) })
		}
	}
	must(t, all.Wait())
	h.expect("files", 0, 0)
	h.expect("devices", 0, 0)
	if left := localFiles(h.dir); len(left) > 0 {
		t.Errorf("the trials have left %v", left)
	}
}

func TestDiskOfAnInterruptedTrialIsNoOrphan(t *testing.T) {
	h := newHost(t)
	d := h.set.Definition("files")
	p, _ := h.set.Get(d.Name)
	for _, next := range []func(context.Context, pool.Definition) error{h.trials().Prove, h.trials().Clean} {
		must(t, p.Create(t.Context(), d.TrialID(), mib, false))
		h.restart()
		h.expect(d.Name, 1, 0)
		must(t, next(t.Context(), d))
		h.expect(d.Name, 0, 0)
	}
}

func TestHostsOfASharedPoolHaveTheirOwnTrialDisks(t *testing.T) {
	a := pool.Definition{Shared: true, Host: "a"}
	b := pool.Definition{Shared: true, Host: "b"}
	if a.TrialID() == b.TrialID() || !pool.ValidID(a.TrialID()) {
		t.Errorf("the IDs are %s and %s", a.TrialID(), b.TrialID())
	}
}

// unmountable is a pool that creates disks, but whose devices do not work.
type unmountable struct{ pool.Managed }

func (p unmountable) Attach(_ context.Context, id string, _ uint32) (*os.File, error) {
	return loop.Attach(p.Path(id), loop.Options{ReadOnly: true})
}

func TestTrialFindsAPoolWhoseDisksCannotBeMounted(t *testing.T) {
	dir := tempDir(t)
	kind := func(d pool.Definition) pool.Managed { return unmountable{directory.New(d)} }
	set, err := pool.OpenSet(t.TempDir(), map[string]pool.Kind{pool.KindDir: kind})
	d := pool.Definition{Name: "odd", Kind: pool.KindDir, Source: dir}
	must(t, err, set.SetUp(t.Context(), d))
	err = Trials{Pools: set, LockDir: t.TempDir()}.Prove(t.Context(), d)
	if err == nil || !strings.Contains(err.Error(), "storage pool odd: failed to mount") {
		t.Errorf("got %v", err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "*", "*.img")); len(left) > 0 {
		t.Errorf("the trial has left %v", left)
	}
}
