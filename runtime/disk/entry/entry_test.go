package entry

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestNamesStayAndAreListed(t *testing.T) {
	const snapshot = "101/saved/snapshots/s"
	top := filepath.Join(t.TempDir(), "not [a] pattern")
	for want, got := range map[string]string{
		"101/layer.img":                  Layer("101"),
		"101/next.img":                   NextLayer("101"),
		"101/next.data.1.img":            NextVolume("101", "data.1"),
		"101/memory-2.img":               OfferedMemory("101", "2"),
		"volumes/data.1/volume.img":      Volume("volumes/data.1"),
		"standbys/101/volume-data.1.img": StandbyVolume("standbys/101", "../data.1"),
		".parked-101.img":                CachedLayer("", 101),
		snapshot + "/next.volume-0.img":  NextOf(SnapshotVolume(snapshot, 0)),
	} {
		path := filepath.Join(top, want)
		testenv.Must(t, os.MkdirAll(filepath.Dir(path), 0o700), os.Symlink("missing", path))
		if got != want || !slices.Contains(All(top), path) {
			t.Errorf("%s is called %s, and the list is %q", want, got, All(top))
		}
	}
}

func TestNextLayerIsNoVolume(t *testing.T) {
	if source, ok := SourceOfNext(NextLayer("")); ok {
		t.Errorf("it has the source %q", source)
	}
}

// The replicated state uses these paths as keys, and cannot import this package.
func TestStateNamesTheEntriesOfASnapshot(t *testing.T) {
	s := cluster.Snapshot{Name: "s", Volumes: make([]cluster.Mount, 1)}
	got := append(s.Images(), s.MemoryImage())
	if want := []string{Layer("s"), SnapshotVolume("s", 0), SnapshotMemory("s")}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
