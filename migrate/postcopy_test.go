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
	"github.com/vzcluster/vzcluster/runtime"
)

// killCounter is a host that counts calls to Kill.
type ending struct {
	TargetHost
	kills int
}

func (e *ending) Kill(context.Context, int) error                           { e.kills++; return nil }
func (e *ending) RestoreLazily(context.Context, runtime.Spec, string) error { return nil }

// failingHost is a host whose restore fails and leaves a log.
type failing struct{ TargetHost }

func (failing) RestoreLazily(_ context.Context, _ runtime.Spec, images string) error {
	return errors.Join(errors.New("criu failed"), os.MkdirAll(images, 0o700), os.WriteFile(filepath.Join(images, restoreLog), []byte("why"), 0o600))
}

// lostMemory never becomes complete.
type lost struct{ Lacking }

func (lost) Lose(error) {}

// failingFetcher exposes the fail callback of Begin.
type losing struct{ fail func(error) }

func (l *losing) Begin(_ string, _ PageStore, _ func([]byte), fail func(error)) (Lacking, error) {
	l.fail = fail
	return lost{}, nil
}

func (*losing) Release() error { return nil }

// A failure during the restore kills the copy, and so does abandon. A later failure must not kill the container that
// was started from disk.
func TestALateLossEndsNothing(t *testing.T) {
	host, brought := &ending{}, &losing{}
	conn, other := net.Pipe()
	t.Cleanup(func() { conn.Close(); other.Close() })
	a := &arrival{s: newStream(conn), op: &cluster.Operation{}, bringer: brought, Target: &Target{Host: host, Log: slog.New(slog.DiscardHandler)}}
	if err := a.restoreLazily(t.Context()); err != nil {
		t.Fatal(err)
	}
	why := errors.New("the source has died")
	brought.fail(why)
	if err := a.abandon(t.Context(), why); err != nil || host.kills != 2 {
		t.Errorf("killed %d times, want 2: %v", host.kills, err)
	}
	brought.fail(why)
	if host.kills != 2 {
		t.Error("the restarted container was killed")
	}
}

func TestLogOfAFailedPostCopyIsKept(t *testing.T) {
	conn, _ := connect(t)
	tg := &Target{Host: failing{}, Disk: LocalDisk{}, Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	a := &arrival{s: newStream(conn), op: &cluster.Operation{ID: operation, Mode: cluster.ModePostCopy}, images: tg.imagesOf(operation), bringer: &losing{}, Target: tg}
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
