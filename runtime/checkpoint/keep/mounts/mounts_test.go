package mounts

import (
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// These mounts belong to no process, so they count as covered. Package engine tests real ones.
func TestOwn(t *testing.T) {
	ct := runtime.Checkpoint{Masked: []string{"/proc/kcore"}}
	for _, path := range []string{"/run", "/proc/fs", "/proc/meminfo"} {
		ct.Binds = append(ct.Binds, runtime.Bind{Path: path, Source: t.TempDir()})
	}
	for name, c := range map[string]struct {
		path, kind, root, options string
		stacked, own              bool
	}{
		"no external path":      {"/tmp", "tmpfs", "/", "rw", false, false},
		"a bind in its place":   {"/run", "overlay", "/run", "rw", false, true},
		"a bind on top":         {"/run", "overlay", "/srv", "rw", true, true},
		"a tmpfs in its place":  {"/run", "tmpfs", "/", "ro", false, true},
		"runc's mask":           {"/proc/fs", "tmpfs", "/", "ro,nr_inodes=1,uid=9", false, false},
		"a cover":               {"/proc/fs", "tmpfs", "/empty", "rw,size=64k", false, false},
		"a tmpfs for the mask":  {"/proc/fs", "tmpfs", "/", "ro,uid=9", false, true},
		"a tmpfs on the mask":   {"/proc/fs", "tmpfs", "/", "ro", true, true},
		"a masked file":         {"/proc/kcore", "overlay", "/dev/null", "rw", false, false},
		"a file on the mask":    {"/proc/kcore", "overlay", "/srv/f", "rw", true, true},
		"a new server of /proc": {"/proc/meminfo", runtime.ProcFSType, "/proc/meminfo", "ro", true, false},
	} {
		below := &mountinfo.Info{ID: 1, Mountpoint: "/", FSType: "proc", Root: "/null"}
		if c.stacked {
			below.Mountpoint = c.path
		}
		m := &mountinfo.Info{ID: 2, Parent: 1, Mountpoint: c.path, FSType: c.kind, Root: c.root, VFSOptions: c.options}
		own := Own(ct, []proc.Mount{{Info: below}, {Info: m}})
		if found := len(own) > 0 && own[len(own)-1].ID == m.ID; found != c.own {
			t.Errorf("%s: got %d own mounts", name, len(own))
		}
	}
}
