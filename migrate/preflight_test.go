package migrate

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func (a *agent) Recheck(int) (runtime.Scan, error) {
	defer a.enter()()
	return runtime.Scan{Processes: a.w.blockers, Memory: a.w.footprint}, nil
}

func TestDatabaseOpenedAfterPreflightAborts(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.hook = func(at Failpoint, _ string) error {
		if at == FailpointSourceFreeze {
			r.blockers = []runtime.Process{{PID: 7, Name: "app", Databases: []runtime.Database{{Path: "/srv/late"}}}}
		}
		return nil
	}
	r.start(ctx)
	r.settle(ctx, "")
	r.verify()
	reason := r.op().Error
	if r.container().Host != "a" || !strings.Contains(reason, "7 app") || !strings.Contains(reason, "/srv/late") {
		t.Errorf("the container is on %s, the reason is %q", r.container().Host, reason)
	}
}

// rootless is a host on which the container's mounts differ from its configuration.
type rootless struct{ *agent }

func (rootless) Root(context.Context, runtime.Spec) (string, error) {
	return "", runtime.UnsupportedError("its mounts were changed")
}

// Source.Before is not called for a container that cannot be migrated.
func TestBeforeRunsOnlyAfterPreflight(t *testing.T) {
	for name, blocked := range map[string]func(*run, *Source){
		"": func(*run, *Source) {},
		"from outside": func(r *run, _ *Source) {
			r.blockers = []runtime.Process{{PID: 7, Name: "sleep", Foreign: true}}
		},
		"its mounts were changed": func(r *run, src *Source) { src.Host.Lifecycle = rootless{r.agents["a"]} },
	} {
		r := newRun(t, cluster.ModeLive)
		src, announced := r.source(r.agents["a"]), false
		src.Before = func(context.Context, *cluster.Operation) error { announced = true; return nil }
		blocked(r, src)
		m := &outgoing{Source: src, op: r.op(), spec: spec(), live: true, progress: src.Progress.begin(operation)}
		err := m.preflight(t.Context())
		if announced != (name == "") || (err == nil) != (name == "") ||
			err != nil && !strings.Contains(err.Error(), name) {
			t.Errorf("%q: announced: %v, %v", name, announced, err)
		}
	}
}

// busyHost has a service that is still starting during the first scans.
type busyHost struct {
	*agent
	scans int
}

func (h *busyHost) Scan(int, ...runtime.DirMount) (runtime.Scan, error) {
	h.scans++
	return runtime.Scan{
		Init: 1, Processes: []runtime.Process{{PID: 7, Name: "(journald)", Traced: h.scans < 3, New: true}},
	}, nil
}

func TestPreflightWaitsForStartingService(t *testing.T) {
	r := newRun(t, cluster.ModeLive)
	src := r.source(r.agents["a"])
	src.Host = hostOf(&busyHost{agent: r.agents["a"]})
	synctest.Test(t, func(t *testing.T) {
		m := &outgoing{Source: src, op: r.op(), spec: spec(), live: true, progress: src.Progress.begin(operation)}
		if err := m.preflight(context.Background()); err != nil {
			t.Errorf("the migration was refused: %v", err)
		}
	})
}
