package migrate

import (
	"context"
	"io"
	"io/fs"
	"slices"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// syncSpy is a FileSystem that reports each SyncAll.
type syncSpy struct {
	FileSystem
	path string
	saw  func()
}

func (d syncSpy) Open(name string, flag int, perm fs.FileMode) (File, error) {
	f, err := d.FileSystem.Open(name, flag, perm)
	if err != nil || name != d.path {
		return f, err
	}
	return syncSpyFile{f, d.saw}, nil
}

type syncSpyFile struct {
	File
	saw func()
}

func (f syncSpyFile) SyncAll() error { f.saw(); return f.File.SyncAll() }

// Writes to shared storage are synced before the target's copy runs.
func TestSharedDirectoriesAreSynced(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	r := newRun(t, cluster.ModeNearLive)
	dir := t.TempDir()
	var frozen []bool
	src := r.source(r.agents["a"])
	src.Disk = syncSpy{src.Disk, dir, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		frozen = append(frozen, !r.copies["a"].running)
		if b := r.copies["b"]; b != nil && b.running {
			t.Error("the target's copy is already running")
		}
	}}
	ours, theirs := connect(t)
	src.Dial = func(context.Context, string) (io.ReadWriteCloser, error) { return ours, nil }
	go func() {
		r.targetDone <- r.target(r.agents["b"]).Serve(ctx, theirs, "a", func(string) error { return nil })
	}()
	s := spec()
	s.Mounts = []runtime.DirMount{
		{Source: dir, Path: "/srv", Shared: true},
		{Source: t.TempDir() + "/missing", Path: "/ro", Shared: true, ReadOnly: true},
	}
	if err := src.Run(ctx, r.op(), s); err != nil {
		t.Fatal(err)
	}
	if err := <-r.targetDone; err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(frozen, []bool{false, true}) {
		t.Errorf("frozen at each sync: %v, want one sync before the freeze and one after", frozen)
	}
}
