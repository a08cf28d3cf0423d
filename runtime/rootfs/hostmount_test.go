package rootfs

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMountedSnapshotShowsChangedHardLinks(t *testing.T) {
	r, template := fixture(t)
	must(t, os.Link(filepath.Join(template, "bin/sh"), filepath.Join(template, "bin/ash")))
	root := mount(t, r, spec(101), template)
	for _, step := range []struct {
		changed, want string
		copied        bool
	}{{"usr/sbin/sshd", "template", false}, {"bin/sh", "changed", true}} {
		must(t, os.WriteFile(filepath.Join(root, step.changed), []byte("changed"), 0o755))
		at, err := r.MountOnHost(spec(101), template, "one", save(t, r))
		must(t, err)
		if got := read(t, filepath.Join(at, "bin/ash")); got != step.want {
			t.Errorf("after a change of %s, bin/ash has %q", step.changed, got)
		}
		if err := os.WriteFile(filepath.Join(at, "new"), nil, 0o644); err == nil {
			t.Error("the snapshot can be written to")
		}
		hasCopy := func() bool {
			_, err := os.Lstat(r.shownImage(101, filepath.Base(at)))
			return err == nil
		}
		if hasCopy() != step.copied {
			t.Errorf("after a change of %s, the image was copied: %v", step.changed, hasCopy())
		}
		must(t, r.UnmountOnHost(101, "one"))
		if hasCopy() {
			t.Error("the copy of the image is left over")
		}
	}
}
