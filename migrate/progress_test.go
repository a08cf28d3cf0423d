package migrate

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
)

// Progress shows each stage with its bytes, and is dropped with the operation.
func TestProgress(t *testing.T) {
	for mode, want := range map[string][]string{
		cluster.ModeLive: {
			"running preflight checks", "checking b", "fetching the template on b, 180M", "copying the layer",
			"preparing b", "copying the memory",
			"frozen, sending the last changes", "frozen, restoring on b", "running on b, cleaning up",
		},
		cluster.ModeNearLive: {
			"checking b", "fetching the template on b, 180M", "copying the layer", "stopping the container",
			"copying the rest of the layer", "starting on b", "running on b, cleaning up",
		},
	} {
		t.Run(mode, func(t *testing.T) {
			r := newRun(t, mode)
			ctx := testContext(t)
			r.start(ctx)
			r.settle(ctx, "")
			var got []string
			for _, s := range r.progress.Progress(operation).Stages {
				// There may be more of them.
				if !strings.Contains(s.Name, ", pass") && !strings.Contains(s.Name, ", round") {
					got = append(got, s.Name)
				}
				if strings.HasPrefix(s.Name, "copying the layer") && s.Bytes == 0 {
					t.Errorf("%s has sent nothing", s.Name)
				}
			}
			if strings.Join(got, "; ") != strings.Join(want, "; ") {
				t.Errorf("the stages were\n%s\nwant\n%s", strings.Join(got, "; "), strings.Join(want, "; "))
			}
			r.progress.prune(func(id string) bool { return id != operation })
			if p := r.progress.Progress(operation); len(p.Stages) > 0 {
				t.Errorf("after prune: %v", p)
			}
		})
	}
}

// The number of stages is limited, however often they repeat.
func TestProgressIsBounded(t *testing.T) {
	var none *ProgressTracker
	track := none.begin("x")
	for i := range 1000 {
		track.stage(0, "stage %d", i)
		track.stage(0, "stage %d", i)
	}
	track.sent(5)
	if n := len(track.stages); n != maxStages || track.stages[n-1] != (cluster.Stage{Name: "stage 999", Bytes: 5}) {
		t.Errorf("%d stages are kept, the last is %+v", n, track.stages[n-1])
	}
}
