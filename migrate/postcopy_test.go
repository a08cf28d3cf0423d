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

// ending is a host that counts how often a container was ended.
type ending struct {
	TargetHost
	kills int
}

func (e *ending) Kill(context.Context, int) error                           { e.kills++; return nil }
func (e *ending) RestoreLazily(context.Context, runtime.Spec, string) error { return nil }

// failing is a host whose CRIU writes why it cannot restore.
type failing struct{ TargetHost }

func (failing) RestoreLazily(_ context.Context, _ runtime.Spec, images string) error {
	return errors.Join(errors.New("criu failed"), os.MkdirAll(images, 0o700), os.WriteFile(filepath.Join(images, restoreLog), []byte("why"), 0o600))
}

// lost is memory that never becomes complete.
type lost struct{ Lacking }

func (lost) Lose(error) {}

// losing tells what it brings of a loss.
type losing struct{ fail func(error) }

func (l *losing) Begin(_ string, _ PageStore, _ func([]byte), fail func(error)) (Lacking, error) {
	l.fail = fail
	return lost{}, nil
}

func (*losing) Release() error { return nil }

// A loss that is noticed while the copy is restored ends it, and so does giving up; one that is noticed later meets a container that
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
		t.Errorf("it was ended %d times, want 2: %v", host.kills, err)
	}
	brought.fail(why)
	if host.kills != 2 {
		t.Error("what was started since was ended")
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
