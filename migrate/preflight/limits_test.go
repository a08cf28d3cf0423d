package preflight

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

func TestAnIncompleteScanIsABlocker(t *testing.T) {
	for cause, want := range map[error]string{
		budget.Exceeded("the mounts", 4<<20): "the mounts exceed the limit of 4 MiB; reduce",
		stall.ErrStalled:                     "does not respond; check its FUSE mounts",
	} {
		scan := func() (runtime.Scan, error) { return runtime.Scan{}, cause }
		found, err := Run(t.Context(), scan, runtime.Spec{}, nil)
		if err != nil || len(found) != 1 || !strings.Contains(found[0].String(), want) {
			t.Errorf("%v: got %v, %v", cause, found, err)
		}
	}
}

func TestBlockersAreLimitedInNumberAndLength(t *testing.T) {
	var s runtime.Scan
	for range maxListed + 5 {
		s.Mounts = append(s.Mounts, runtime.Mount{Path: strings.Repeat("/x", 2000), Type: "fuse"})
	}
	found, err := Run(t.Context(), func() (runtime.Scan, error) { return s, nil }, runtime.Spec{}, nil)
	if err != nil || len(found) != maxListed+1 {
		t.Fatalf("got %d blockers, %v", len(found), err)
	}
	if last := found[maxListed]; len(found[0].What) > maxText || last.What != "it has 5 more blockers" || last.Session {
		t.Errorf("the first has %d bytes, and the last is %+v", len(found[0].What), last)
	}
}
