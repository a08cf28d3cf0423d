// Package survey tells the leader what migrations away from this host would cost: the bytes that each target lacks, and
// the speed of the link to it. It works only when it is asked.
//
// The one rule for callers: use the results only for predictions, because a migration finds out by itself what to send.
package survey

import (
	"cmp"
	"context"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	"github.com/vzcluster/vzcluster/scheduler"
)

// maxMapBytes limits the maps of changed blocks in one reply. The further copies count as if they had none.
const maxMapBytes = 4 << 20

// Service answers the questions of the leader, and those of other owners about the copies on this host.
type Service struct {
	Host     string
	Store    *store.Store
	Peers    *peer.Client
	Disks    worker.Disks
	SavedDir func(id int) string
	// StandbyImages returns the images of a complete standby copy like worker.Disks.ImagePaths, or nil.
	StandbyImages func(c *cluster.Container, volumes []string) []string
	CachedLayers  func() []api.CachedLayer
	// Probe measures the bytes per second of migrations to a host.
	Probe func(ctx context.Context, host string) (float64, error)
	// ReportMemory sends the leader the present use of the containers.
	ReportMemory func(context.Context)
}

// Handlers returns the handlers of the routes that sv serves.
func (sv *Service) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerSurvey: rpc.JSON(sv.handleSurvey),
		api.RoutePeerCopies: rpc.JSON(sv.handleCopies),
		api.RoutePeerProbe: rpc.JSON(func(r *http.Request) (any, error) {
			return sv.Probe(r.Context(), r.PathValue("host"))
		}),
	}
}

// diskCopy describes this host's copy of one disk of a container that another host owns.
type diskCopy struct {
	Host      string `json:"host"`
	Container int    `json:"container"`
	Disk      int    `json:"disk"` // 0 is the layer; the migrating volumes follow
	Used      int64  `json:"used"` // bytes
	Map       []byte `json:"map,omitempty"`

	Snapshots []string `json:"snapshots,omitempty"` // those in a cached copy; only with the layer
}

// handleCopies lists the standby and cached copies of the caller's containers.
func (sv *Service) handleCopies(r *http.Request) (any, error) {
	s := sv.Store.State()
	cached := sv.CachedLayers()
	budget := maxMapBytes
	copies := []diskCopy{}
	for _, c := range s.On(rpc.Peer(r)) {
		volumes := s.MigratingVolumes(c)
		images := sv.StandbyImages(c, volumes)
		isCached := slices.ContainsFunc(cached, func(k api.CachedLayer) bool { return k.Container == c.ID })
		var snapshots []string
		if images == nil && isCached {
			snapshots = sv.cachedSnapshots(c.ID)
			images = sv.Disks.ImagePaths(c.ID, volumes)
			images[0] = sv.Disks.StashPath(c.ID)
		}
		for i, image := range images {
			if info, _ := sv.Disks.StatImage(image); info.Pool != poolOf(c, volumes, i) { // a migration replaces it
				continue
			}
			contents := sv.Disks.Contents(image)
			encoded := contents.Changes.Delta(runtime.ChangeMap{}, mapSize(c))
			if budget -= len(encoded); budget < 0 {
				encoded = nil
			}
			copies = append(copies, diskCopy{
				Host: sv.Host, Container: c.ID, Disk: i, Used: contents.Used, Map: encoded, Snapshots: snapshots,
			})
			snapshots = nil
		}
	}
	return copies, nil
}

// poolOf returns the storage pool of a container's layer for the index 0, and of one of some volumes for the others.
func poolOf(c *cluster.Container, volumes []string, index int) string {
	for _, m := range c.Mounts {
		if index > 0 && m.Source == volumes[index-1] {
			return cluster.StorageName(m.Storage)
		}
	}
	return cluster.StorageName(c.Storage)
}

// cachedSnapshots returns the names of the snapshots in a cached copy.
func (sv *Service) cachedSnapshots(id int) (names []string) {
	dir := filepath.Join(entry.CachedSaved(filepath.Dir(sv.Disks.StashPath(id)), id), runtime.SnapshotsDir)
	entries, _ := os.ReadDir(dir) // it may have none
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// mapSize returns a size in bytes that no disk of a container exceeds.
func mapSize(c *cluster.Container) int64 { return 2 * cmp.Or(c.Need().Disk, 128<<30) }

// handleSurvey returns the scheduler.Files of this host's containers, by CTID.
func (sv *Service) handleSurvey(r *http.Request) (any, error) {
	sv.ReportMemory(r.Context())
	s := sv.Store.State()
	holders := map[*cluster.Host]bool{}
	for _, c := range s.On(sv.Host) {
		holders[s.Host(c.HA.Standby)] = true
		for _, e := range c.History {
			holders[s.Host(e.From)] = true
		}
	}
	delete(holders, s.Host(sv.Host))
	ctx, cancel := context.WithTimeout(r.Context(), peer.QueryTimeout)
	defer cancel()
	copies := map[int][]diskCopy{}
	for _, k := range peer.FanOut[diskCopy](ctx, sv.Peers, slices.Collect(maps.Keys(holders)), api.RoutePeerCopies) {
		copies[k.Container] = append(copies[k.Container], k)
	}

	all := map[int]scheduler.Files{}
	for _, c := range s.On(sv.Host) {
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
		volumes := s.MigratingVolumes(c)
		var disks []runtime.DiskContents
		for i, image := range sv.Disks.ImagePaths(c.ID, volumes) {
			var contents runtime.DiskContents
			if !s.IsShared(poolOf(c, volumes, i)) { // otherwise the target only clones it
				contents = sv.Disks.Contents(image)
			}
			disks = append(disks, contents)
		}
		all[c.ID] = filesOf(disks, sv.measureSaved(c, volumes, disks), copies[c.ID], mapSize(c))
	}
	return all, nil
}

// savedFiles holds the transfer of each snapshot of a container by name, and that of its saved memory under "".
type savedFiles map[string]scheduler.Transfer

// measureSaved describes the snapshots and the saved memory of a container. The source reads a snapshot and sends its
// differences from the disk. The target copies the rest from its own disk.
func (sv *Service) measureSaved(
	c *cluster.Container, volumes []string, disks []runtime.DiskContents,
) savedFiles {
	saved := savedFiles{}
	dir := sv.SavedDir(c.ID)
	bases := map[string]int64{} // by the image of a snapshot: the bytes in use on its disk
	for _, snapshot := range c.Snapshots {
		at := filepath.Join(dir, runtime.SnapshotsDir, snapshot.Name)
		bases[entry.Layer(at)] = disks[0].Used
		for i, volume := range snapshot.Volumes {
			image := entry.SnapshotVolume(at, i)
			bases[image] = 0
			if k := slices.Index(volumes, volume.Source); k >= 0 {
				bases[image] = disks[k+1].Used
			}
		}
	}
	cloned := sv.Store.State().DiskRefs(c).Snapshots
	_ = filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return nil // what cannot be read counts as empty
		}
		name := ""
		if below, isSnapshot := strings.CutPrefix(path, filepath.Join(dir, runtime.SnapshotsDir)+"/"); isSnapshot {
			name, _, _ = strings.Cut(below, "/")
		}
		transfer := saved[name]
		if cloned[strings.TrimPrefix(path, filepath.Join(dir, runtime.SnapshotsDir)+"/")] != "" {
			return nil
		}
		if base, isImage := bases[path]; isImage {
			used := sv.Disks.Contents(path).Used
			transfer.Send += max(used-base, 0)
			transfer.Compare += 2 * min(used, base)
		} else if info, err := entry.Info(); err == nil && entry.Type().IsRegular() {
			transfer.Send += info.Size()
		}
		saved[name] = transfer
		return nil
	})
	return saved
}

// without returns the transfer of all but some snapshots, and whether it includes a snapshot.
func (s savedFiles) without(snapshots []string) (sum scheduler.Transfer, hasSnapshot bool) {
	for name, transfer := range s {
		if !slices.Contains(snapshots, name) {
			sum.Send += transfer.Send
			sum.Compare += transfer.Compare
			hasSnapshot = hasSnapshot || name != ""
		}
	}
	return sum, hasSnapshot
}

// filesOf returns what a container's disks and saved files cost for each target. No disk exceeds size.
func filesOf(disks []runtime.DiskContents, saved savedFiles, copies []diskCopy, size int64) scheduler.Files {
	var used int64
	for _, disk := range disks {
		used += disk.Used
	}
	files := scheduler.Files{Copies: map[string]scheduler.Transfer{}}
	files.Full, _ = saved.without(nil)
	files.Full.Send += used

	snapshots := map[string][]string{} // by host
	for _, k := range copies {
		snapshots[k.Host] = append(snapshots[k.Host], k.Snapshots...)
	}
	for _, k := range copies {
		if k.Disk < 0 || k.Disk >= len(disks) {
			continue
		}
		lacking, comparesAll := saved.without(snapshots[k.Host]) // a snapshot needs all checksums of the disks
		transfer, begun := files.Copies[k.Host]
		if !begun {
			transfer = scheduler.Transfer{Send: lacking.Send + used, Compare: lacking.Compare}
		}
		disk := disks[k.Disk]
		lacks := max(disk.Used-k.Used, 0)
		held, _ := runtime.ChangeMap{}.Apply(k.Map, size) // an invalid map knows no region
		same := disk.Changes.Same(held, size).Length()
		if same > 0 {
			lacks = min(size-same, disk.Used)
		}
		if same == 0 || comparesAll {
			transfer.Compare += disk.Used - lacks + k.Used
		}
		transfer.Send -= disk.Used - lacks
		files.Copies[k.Host] = transfer
	}
	return files
}
