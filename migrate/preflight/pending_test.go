package preflight

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestPendingChanges(t *testing.T) {
	dir := runtime.DirMount{Source: "/srv/a", Path: "/mnt/a"}
	now := []runtime.Mount{
		{Path: "/", Type: "overlay"}, {Path: "/mnt/a", Type: "ext4"}, {Path: "/proc/meminfo", Type: runtime.ProcFSType},
	}
	for says, want := range map[string]runtime.Spec{
		"":                           {Mounts: []runtime.DirMount{dir}},
		"until the next start":       {},
		"its mount on /b is missing": {Mounts: []runtime.DirMount{dir, {Source: "/srv/b", Path: "/b"}}},
		"the nesting feature":        {Mounts: []runtime.DirMount{dir}, Nesting: true},
	} {
		found := pendingChanges(runtime.Scan{Mounts: now}, want)
		if says == "" && len(found) == 0 {
			continue
		}
		if len(found) != 1 || says == "" || !strings.Contains(found[0].What, says) {
			t.Errorf("want %q, found %+v", says, found)
		}
	}
}
