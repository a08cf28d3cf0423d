package preflight

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/runtime"
)

// A blocker of a starting service is ignored once it disappears. A lasting one is reported, at once if it is not new.
func TestRunRescansNewBlockers(t *testing.T) {
	own, other := map[string]string{"user": "user:[1]"}, map[string]string{"user": "user:[2]"}
	initial := runtime.Process{PID: 1, Name: "systemd", Namespaces: own}
	starting := runtime.Process{PID: 7, Name: "(journald)", Namespaces: other, New: true}
	scanOf := func(p runtime.Process, mounts ...runtime.Mount) runtime.Scan {
		return runtime.Scan{Init: 1, Processes: []runtime.Process{initial, p}, Mounts: mounts}
	}
	bpf := runtime.Mount{Path: "/run/x", Type: "bpf", New: true}
	started := starting
	started.Namespaces = own
	for name, tt := range map[string]struct {
		before, after runtime.Scan
		says          string
		takes         time.Duration
	}{
		"nothing":                 {scanOf(started), scanOf(started), "", 0},
		"a service that starts":   {scanOf(starting), scanOf(started), "", 300 * time.Millisecond},
		"its mounts":              {scanOf(started, bpf), scanOf(started), "", 300 * time.Millisecond},
		"one that stays as it is": {scanOf(starting), scanOf(starting), "user namespace", rescanTimeout},
		"one that has long been so": {
			scanOf(runtime.Process{PID: 7, Namespaces: other}), scanOf(started), "user namespace", 0,
		},
		"a mount of the container": {
			scanOf(starting, runtime.Mount{Path: "/mnt", Type: "nfs"}), scanOf(started), "user namespace", 0,
		},
		"a service that has just ended": {
			scanOf(starting), runtime.Scan{Init: 1, Processes: []runtime.Process{initial}}, "", 300 * time.Millisecond,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				found, err := Run(t.Context(), func() (runtime.Scan, error) {
					if time.Since(start) < 250*time.Millisecond {
						return tt.before, nil
					}
					return tt.after, nil
				}, runtime.Spec{}, nil)
				if err != nil || (len(found) == 0) != (tt.says == "") ||
					len(found) > 0 && !strings.Contains(found[0].String(), tt.says) {
					t.Errorf("found %v, %v, want %q", found, err, tt.says)
				}
				if took := time.Since(start); took != tt.takes {
					t.Errorf("it took %s, want %s", took, tt.takes)
				}
			})
		})
	}
	if _, err := Run(t.Context(), func() (runtime.Scan, error) { return runtime.Scan{}, runtime.ErrNotRunning },
		runtime.Spec{}, nil); !errors.Is(err, runtime.ErrNotRunning) {
		t.Errorf("a container that does not run: %v", err)
	}
}

func TestOnlyDatabasesThatLoseTheirIdentityBlock(t *testing.T) {
	want := runtime.Spec{
		Mounts: []runtime.DirMount{{Source: "v1", Path: "/data"}, {Source: "/nfs", Path: "/mnt", Shared: true}},
	}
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
		runtime.InRoot: "/srv/a", runtime.InVolume: "/data/a", runtime.InBindMount: "/mnt/a",
		runtime.InOtherMount: "/dev/shm/a",
	} {
		found, err := Run(t.Context(), scan, want, func(l runtime.Location) bool { return l != lost })
		if err != nil || len(found) != 1 || !strings.Contains(found[0].What, path) {
			t.Errorf("found %v, %v; want only %s", found, err, path)
		}
	}
}
