package ownership

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// spareAttribute is an extended attribute of the directory of a layer or volume. It repeats the stamp of the owner's
// record, and so proves whose data the directory holds if that file is damaged. It is never synced: an outdated one
// has another generation, and proves nothing.
const spareAttribute = "user.vzcluster.owner"

func spareOf(st cluster.Stamp) string {
	return fmt.Sprint(st.Cluster, "/", st.Container, "/", st.Volume, "/", st.Created.UnixNano(), "/", st.Generation)
}

func (s Store) hasSpare(st cluster.Stamp) bool {
	value := make([]byte, 512)
	n, err := unix.Getxattr(filepath.Dir(s.imagePath(st)), spareAttribute, value)
	return err == nil && string(value[:n]) == spareOf(st)
}

// keepSpare must be called only for the valid record of the owner. A file system without attributes gets no repairs.
func (s Store) keepSpare(st cluster.Stamp) {
	if !s.hasSpare(st) {
		_ = unix.Setxattr(filepath.Dir(s.imagePath(st)), spareAttribute, []byte(spareOf(st)), 0)
	}
}

// repairRecords writes the absent or damaged records of a locked container of this host, and those of its volumes,
// where the spare stamp is exactly the current one.
func (g *Guard) repairRecords(s *state.State, c *cluster.Container) error {
	if c.Host != g.Host || c.Desired == cluster.WantDestroyed {
		return nil
	}
	records := []cluster.OwnerRecord{s.ContainerRecord(c)}
	for _, v := range volumesOf(s, c) {
		if v.Host == g.Host {
			records = append(records, s.VolumeRecord(v))
		}
	}
	g.volumes.Lock()
	defer g.volumes.Unlock()
	for _, want := range records {
		stored, err := g.Store.read(want.Stamp)
		if err != nil {
			return err
		}
		isProved := stored.Cluster == "" && g.Store.hasSpare(want.Stamp) && exists(g.Store.imagePath(want.Stamp))
		if !isProved {
			continue
		}
		if err := g.Store.Write(want); err != nil {
			return err
		}
		g.Log.Warn("repaired an ownership record", "container", c.ID, "path", g.Store.recordPath(want.Stamp))
	}
	return nil
}
