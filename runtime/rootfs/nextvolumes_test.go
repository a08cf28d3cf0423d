package rootfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
)

// A restart keeps the volume until the layer is exchanged, and exchanges it from then on.
func TestVolumesFollowTheLayer(t *testing.T) {
	r, template := fixture(t)
	s, l := spec(101), NewLayers(r, nil)
	s.Mounts = []runtime.DirMount{{Source: "data.1", Path: "/srv", Size: 32 << 20}}
	files := func(s runtime.Spec) []string {
		root := mount(t, r, s, template)
		return []string{filepath.Join(root, "file"), filepath.Join(runtime.MountPoint(root, s.Mounts[0]), "file")}
	}
	write := func(text string) {
		for _, name := range files(s) {
			must(t, os.WriteFile(name, []byte(text), 0o600))
		}
	}
	want := func(s runtime.Spec, text, when string) {
		t.Helper()
		must(t, r.Unmount(101))
		for _, name := range files(s) {
			if got := read(t, name); got != text {
				t.Errorf("%s, %s has %q", when, name, got)
			}
		}
		must(t, r.Unmount(101))
	}
	write("old")
	layer := entry.Layer(t.TempDir())
	volume := runtime.VolumeCopy{Source: "data.1", Image: entry.SnapshotVolume(t.TempDir(), 0)}
	c, err := l.CopyLayer(s, runtime.VolumeCopy{Image: layer}, false, volume)
	must(t, err)
	must(t, errors.Join(c.Pass(t.Context(), true), c.Finish(), c.Close()))
	write("new")

	_, err = l.NextLayer(t.Context(), s, layer, volume)
	must(t, err)
	next := s
	next.OnNextLayer = true
	want(next, "old", "on the next layer")
	open(t, r.dir)
	want(s, "new", "after a restart before the exchange")
	must(t, l.DropNextLayer(101))
	open(t, r.dir)
	want(s, "new", "after the next layer was dropped")

	_, err = l.NextLayer(t.Context(), s, layer, volume)
	must(t, errors.Join(err, l.ExchangeLayer(s)))
	open(t, r.dir)
	want(s, "old", "after a restart during the exchange")
	must(t, l.ExchangeVolumes(s))
	want(s, "old", "after the exchange")
}
