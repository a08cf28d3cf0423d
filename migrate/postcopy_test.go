package migrate

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/wire"
	"github.com/vzcluster/vzcluster/runtime"
)

// killCounter is a host that counts calls to Kill.
type killCounter struct {
	Lifecycle
	Restorer
	kills int
}

func (e *killCounter) Kill(context.Context, int) error { e.kills++; return nil }

func (e *killCounter) RestoreLazily(context.Context, runtime.Spec, string) ([]runtime.StepTime, error) {
	return nil, nil
}

// failingHost is a host whose restore fails and leaves a log.
type failingHost struct{ Restorer }

func (failingHost) RestoreLazily(_ context.Context, _ runtime.Spec, images string) ([]runtime.StepTime, error) {
	return nil, errors.Join(errors.New("criu failed"), os.MkdirAll(images, 0o700),
		os.WriteFile(filepath.Join(images, restoreLog), []byte("why"), 0o600))
}

// lostMemory never becomes complete.
type lostMemory struct{ LazyMemory }

func (lostMemory) Abort(error) {}

// failingFetcher exposes the fail callback of Begin.
type failingFetcher struct{ fail func(error) }

func (l *failingFetcher) Begin(_ string, _ PageStore, _ func([]byte), fail func(error)) (LazyMemory, error) {
	l.fail = fail
	return lostMemory{}, nil
}

func (*failingFetcher) Release() error { return nil }

// A failure during the restore kills the copy, and so does abandon. A later failure must not kill the container that
// was started from disk.
func TestLateFailureKillsNothing(t *testing.T) {
	host, fetcher := &killCounter{}, &failingFetcher{}
	conn, other := net.Pipe()
	t.Cleanup(func() { conn.Close(); other.Close() })
	a := &incoming{
		s: wire.New(conn), op: &cluster.Operation{}, fetcher: fetcher,
		Target: &Target{Host: Host{Lifecycle: host, Restorer: host}, Log: slog.New(slog.DiscardHandler)},
	}
	if err := a.restoreLazily(t.Context()); err != nil {
		t.Fatal(err)
	}
	why := errors.New("the source has died")
	fetcher.fail(why)
	if err := a.abandon(t.Context(), why); err != nil || host.kills != 2 {
		t.Errorf("killed %d times, want 2: %v", host.kills, err)
	}
	fetcher.fail(why)
	if host.kills != 2 {
		t.Error("the restarted container was killed")
	}
}

func TestFailedPostCopySavesLog(t *testing.T) {
	conn, _ := connect(t)
	host := Host{Restorer: failingHost{}}
	tg := &Target{Host: host, Disk: LocalDisk{}, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	a := &incoming{
		s: wire.New(conn), op: &cluster.Operation{
			ID: operation, Migration: cluster.Migration{Mode: cluster.ModePostCopy},
		}, images: tg.imagesOf(operation), fetcher: &failingFetcher{}, Target: tg,
	}
	if err := a.restore(t.Context()); err == nil {
		t.Fatal("it was restored")
	}
	if err := tg.cleanUp(operation); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(a.images + "." + restoreLog); string(text) != "why" {
		t.Errorf("the log is %q: %v", text, err)
	}
}
