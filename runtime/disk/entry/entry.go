// Package entry names and lists the disks in the data directory. An entry is a disk image, or a link to a disk in a
// storage pool. Its path says whose disk it is and which role it has, so these names are a stored format.
//
// Top is the directory of all containers. Dir is that of the owner: a container, a volume, a snapshot, a standby copy
// or an orphan. With the directory "", a function returns only the name.
//
// The one rule for callers: rename and delete an entry only through runtime.Storage.
package entry

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

const (
	suffix       = runtime.ImageSuffix
	nextPrefix   = "next."
	cachedPrefix = ".parked-"
)

func in(dir, name string) string { return filepath.Join(dir, name+suffix) }

// Is reports whether a path has the name of an entry.
func Is(path string) bool { return strings.HasSuffix(path, suffix) }

// Layer returns the private layer of a container, a snapshot, a standby copy or an orphan.
func Layer(dir string) string { return in(dir, "layer") }

// Volume returns the disk of a managed volume, or of its orphan.
func Volume(dir string) string { return in(dir, "volume") }

// SnapshotVolume returns a snapshot's copy of the volume that has an index in the snapshot's record.
func SnapshotVolume(dir string, index int) string { return in(dir, "volume-"+strconv.Itoa(index)) }

// SnapshotMemory returns the disk with the memory of a snapshot that has been in a shared storage pool.
func SnapshotMemory(dir string) string { return in(dir, "memory") }

// StandbyVolume returns a standby's copy of the volume with a source.
func StandbyVolume(dir, source string) string { return in(dir, "volume-"+filepath.Base(source)) }

// OfferedMemory returns the disk with the saved memory that a container's host offers to others during a term.
func OfferedMemory(dir, term string) string { return in(dir, "memory-"+term) }

// NextLayer returns the disk that is about to replace the layer of a container.
func NextLayer(dir string) string { return in(dir, "next") }

// NextVolume returns the disk, beside NextLayer, that is about to replace the volume with a source.
func NextVolume(dir, source string) string { return in(dir, nextPrefix+filepath.Base(source)) }

// SourceOfNext returns the source of a volume, given the name of its NextVolume. It reports false for other names.
func SourceOfNext(name string) (source string, ok bool) {
	rest, isNext := strings.CutPrefix(name, nextPrefix)
	source, isEntry := strings.CutSuffix(rest, suffix)
	return source, isNext && isEntry
}

// NextOf returns the disk that is about to replace an entry of a snapshot.
func NextOf(path string) string {
	return filepath.Join(filepath.Dir(path), nextPrefix+filepath.Base(path))
}

// CachedLayer returns the layer that the migration of a container has left.
func CachedLayer(top string, ctid int) string { return in(top, cachedPrefix+strconv.Itoa(ctid)) }

// CachedSaved returns the runtime.SavedDir that the migration of a container has left.
func CachedSaved(top string, ctid int) string {
	return filepath.Join(top, cachedPrefix+strconv.Itoa(ctid)+".saved")
}

// Temporary returns a disk that only its creator knows, by a name that no other role has.
func Temporary(dir, name string) string { return in(dir, name) }

// Cached lists everything that migrations have left, also directories.
func Cached(top string) []string { return list(top, cachedPrefix+"*") }

// Current lists the layers, volumes and standby copies, with the entries beside them.
func Current(top string) []string {
	return list(top, in("*", "*"), in(runtime.Volumes+"/*", "*"), in(runtime.Standbys+"/*", "*"))
}

// All is Current with the cached layers, the orphans and the snapshots. It enters no file system of a container.
func All(top string) []string {
	snapshots := filepath.Join("*", runtime.SavedDir, runtime.SnapshotsDir, "*")
	return append(Current(top), list(top, in("", "*"), in("orphans/*/data", "*"), in(snapshots, "*"))...)
}

// OfSnapshots lists the entries in the runtime.SnapshotsDir of a container, relative to that directory.
func OfSnapshots(dir string) []string { return match(dir, in("*", "*")) }

// OfferedMemories lists the names of a container's results of OfferedMemory.
func OfferedMemories(dir string) []string { return match(dir, OfferedMemory("", "*")) }

// match does not take the path of the directory for a pattern.
func match(dir, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // the patterns are valid
	return names
}

func list(dir string, patterns ...string) (paths []string) {
	for _, pattern := range patterns {
		for _, name := range match(dir, pattern) {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths
}
