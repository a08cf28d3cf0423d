package agent

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// diskTime bounds how long hosts measure.
const diskTime = 2 * time.Minute

// handleDisk gathers what containers take of the disks of all hosts that answer.
func (m *member) handleDisk(_ http.ResponseWriter, r *http.Request) (any, error) {
	ctx, cancel := context.WithTimeout(r.Context(), diskTime)
	defer cancel()
	hosts, route := m.store.State().Hosts(), api.RoutePeerDisk
	if ct := r.URL.Query().Get("ct"); ct != "" {
		c, err := m.find(ct)
		if err != nil {
			return nil, err
		}
		if !c.Waits() && !m.alive(c.Host) && c.Host != m.name {
			return nil, errDown(c.Host)
		}
		route = route.Query(url.Values{"ct": {strconv.Itoa(c.ID)}})
		hosts = []*cluster.Host{m.store.State().Host(c.Host)}
	}
	out := gather[api.Disk](ctx, m, hosts, route, "a host does not say what its containers take of the disk")
	slices.SortFunc(out, func(a, b api.Disk) int { return cmp.Compare(a.ID, b.ID) })
	return out, nil
}

// handleOwnerDisk measures the containers of this host, or one of them.
func (m *member) handleOwnerDisk(_ http.ResponseWriter, r *http.Request) (any, error) {
	out := []api.Disk{}
	for _, c := range m.store.State().On(m.name) {
		if ct := r.URL.Query().Get("ct"); ct != "" && ct != strconv.Itoa(c.ID) {
			continue
		}
		if r.Context().Err() != nil {
			return nil, r.Context().Err()
		}
		d, err := m.diskOf(c)
		if err != nil {
			m.log.Warn("a container's disk cannot be measured", "container", c.ID, "error", err)
			continue
		}
		out = append(out, d)
	}
	return out, nil
}

// diskOf measures a container of this host.
func (m *member) diskOf(c *cluster.Container) (api.Disk, error) {
	e, d := m.deps.Engine, api.Disk{ID: c.ID, Name: c.Name, Host: m.name, Limit: c.Limits.Disk}
	u, err := e.DiskUsage(c.ID)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // one that was never started has nothing
		return d, err
	}
	d.Layer, d.Files = u.Bytes, u.Files
	for _, s := range c.Snapshots {
		d.Snapshots += sizeIfThere(filepath.Join(e.Saved(c.ID), snapshotsDir, s.Name))
	}
	d.Memory = sizeIfThere(e.MemoryDir(c.ID))
	for _, v := range m.store.State().Travelling(c) {
		size, err := e.VolumeSize(v)
		if err != nil {
			return d, err
		}
		d.Volumes += size
	}
	d.Total = d.Layer + d.Snapshots + d.Memory + d.Volumes
	return d, nil
}

// sizeIfThere is how much room a folder takes; one that is gone takes none.
func sizeIfThere(dir string) int64 {
	n, err := treeSize(dir)
	if err != nil {
		return 0
	}
	return n
}
