package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestDeadlineDoesNotWaitForAHungTarget(t *testing.T) {
	hung := func(context.Context) (string, error) { <-t.Context().Done(); return "late", nil }
	if got, err := withDeadline(t.Context(), time.Millisecond, hung); got != "" || !errors.Is(err, errTooSlow) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestDownloadsAreLimited(t *testing.T) {
	var s slots
	for _, step := range []struct {
		project string
		want    error
	}{{"a", nil}, {"a", cluster.ErrConflict}, {"b", nil}, {"c", cluster.ErrConflict}} {
		if _, err := s.take(t.Context(), step.project, 0); !errors.Is(err, step.want) {
			t.Errorf("project %s gets %v", step.project, err)
		}
	}
	if got := allowance(1<<30, 100<<30); got > 0 {
		t.Errorf("a nearly full disk spares %d bytes", got)
	}
	h := newHost(t)
	at := filepath.Join(h.dir, "limited")
	must(t, h.mountNew(at+".img", at, "", runtime.Space{}, 32<<20))
	must(t, os.WriteFile(filepath.Join(at, "small"), make([]byte, 1<<20), 0o600))
	if err := os.WriteFile(filepath.Join(at, "large"), make([]byte, 48<<20), 0o600); !runtime.IsDiskFull(err) {
		t.Errorf("a write beyond the limit gives %v", err)
	}
}

func TestDeletedParentAsksForARepeat(t *testing.T) {
	t.Parallel()
	testenv.NeedLong(t)
	c := newHost(t).newContainer()
	target := c.newTarget()
	first, _ := c.backUp(target)
	taken := c.take(target)
	must(t, c.Prune(t.Context(), target, []string{first}))
	_, _, err := c.upload(t.Context(), target, taken, nil)
	if must(t, taken.close()); err == nil || !strings.Contains(err.Error(), "was deleted") {
		t.Errorf("got %v", err)
	}
}
