package preflight

import (
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
)

func TestPendingChanges(t *testing.T) {
	dir := runtime.Folder{Source: "/srv/a", Path: "/mnt/a"}
	now := []runtime.Mount{{Path: "/", Type: "overlay"}, {Path: "/mnt/a", Type: "ext4"}, {Path: "/proc/meminfo", Type: runtime.FiguresFS}}
	for says, want := range map[string]runtime.Spec{
		"":                      {Folders: []runtime.Folder{dir}},
		"until the next start":  {},
		"will be mounted on /b": {Folders: []runtime.Folder{dir, {Source: "/srv/b", Path: "/b"}}},
		"the nesting feature":   {Folders: []runtime.Folder{dir}, Nesting: true},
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
