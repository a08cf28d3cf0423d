package migrate

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func (a *agent) Databases(int) ([]runtime.Process, error) {
	defer a.enter()()
	return a.w.blockers, nil
}

func TestDatabaseOpenedAfterPreflightAborts(t *testing.T) {
	ctx := testContext(t)
	r := newRun(t, cluster.ModeLive)
	r.hook = func(at Point, _ string) error {
		if at == PointSourceFreeze {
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

func TestOnlyDatabasesThatLoseTheirIdentityBlock(t *testing.T) {
	want := runtime.Spec{Folders: []runtime.Folder{{Source: "v1", Path: "/data"}, {Source: "/nfs", Path: "/mnt", Shared: true}}}
	scan := func() (runtime.Scan, error) {
		mounts := []runtime.Mount{{Path: "/data"}, {Path: "/mnt"}}
		return runtime.Scan{Mounts: mounts, Processes: []runtime.Process{{PID: 7, Databases: []runtime.Database{
			{Path: "/srv/a", Mount: "/"},
			{Path: "/data/a", Mount: "/data"},
			{Path: "/mnt/a", Mount: "/mnt"},
			{Path: "/dev/shm/a", Mount: "/dev/shm"},
		}}}}, nil
	}
	for lost, path := range map[runtime.Location]string{
		runtime.InRoot: "/srv/a", runtime.InVolume: "/data/a", runtime.InBindMount: "/mnt/a", runtime.InOtherMount: "/dev/shm/a",
	} {
		found, _, err := Look(t.Context(), scan, want, func(l runtime.Location) bool { return l != lost })
		if err != nil || len(found) != 1 || !strings.Contains(found[0].What, path) {
			t.Errorf("found %v, %v; want only %s", found, err, path)
		}
	}
}
