package agent

import (
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

func (m *member) handleVolumes(http.ResponseWriter, *http.Request) (any, error) {
	return api.ConvertAll(m.store.State().Volumes(), api.NewVolume), nil
}

func (m *member) handleVolumeAdd(_ http.ResponseWriter, r *http.Request) (any, error) {
	var v api.Volume
	if err := readJSON(r, &v); err != nil {
		return nil, err
	}
	if err := checkDiskSize("a volume", v.Size); err != nil {
		return nil, err
	}
	if v.Source == "" { // never that of an earlier volume: a host that was away may still have its files
		v.Source, v.Created = v.Name+"."+newOperationID(), time.Now().UTC()
	}
	made, err := applyHere[*cluster.Volume](r.Context(), m, cluster.AddVolume{Volume: v.Record()})
	m.spread()
	return toWire(api.NewVolume)(made, err)
}

func (m *member) handleVolumeResize(_ http.ResponseWriter, r *http.Request) (any, error) {
	var resize cluster.ResizeVolume
	if err := readJSON(r, &resize); err != nil {
		return nil, err
	}
	if err := checkDiskSize("a volume", resize.Size); err != nil {
		return nil, err
	}
	resize.Name = r.PathValue("name")
	v, err := applyHere[*cluster.Volume](r.Context(), m, resize)
	m.spread()
	return toWire(api.NewVolume)(v, err)
}

// checkDiskSize refuses a size in bytes for which no disk image can be created.
func checkDiskSize(of string, size int64) error {
	if size > 0 && size < runtime.MinDisk {
		return api.Errorf(api.CodeUsage, "give it at least "+cluster.Bytes(runtime.MinDisk), "%s is too small for %s", cluster.Bytes(size), of)
	}
	return nil
}

func (m *member) handleVolumeRelease(_ http.ResponseWriter, r *http.Request) (any, error) {
	_, err := applyHere[any](r.Context(), m, cluster.ReleaseVolumes{Name: r.PathValue("name")})
	m.spread()
	return nil, err
}

func (m *member) handleVolumeDrop(_ http.ResponseWriter, r *http.Request) (any, error) {
	_, err := applyHere[any](r.Context(), m, cluster.DropVolume{Name: r.PathValue("name")})
	m.spread()
	return nil, err
}

// cloneMounts are the folders and volumes that a clone has: those of the old container, except where the request says otherwise.
func cloneMounts(s *cluster.State, old *cluster.Container, req api.CloneRequest) (mounts []cluster.Mount, err error) {
	for _, path := range req.MountDel {
		if !slices.ContainsFunc(old.Mounts, func(m cluster.Mount) bool { return m.Path == path }) {
			return nil, api.Errorf(api.CodeUsage, "'vzcluster show "+old.Name+"' lists its mounts", "%s has no folder mounted on %q", old.Ref(), path)
		}
	}
	for _, m := range old.Mounts {
		if slices.Contains(req.MountDel, m.Path) || slices.ContainsFunc(req.MountAdd, func(o cluster.Mount) bool { return o.Path == m.Path }) {
			continue
		}
		if v := s.Volume(m.Volume); v != nil && !v.Many && !m.ReadOnly {
			return nil, api.Errorf(api.CodeConflict, "clone it with --volume "+v.Name+":"+m.Path+":ro, with another volume, or without any: --unbind "+m.Path,
				"%s writes to volume %s, and one container at a time may", old.Ref(), v.Name)
		}
		mounts = append(mounts, m)
	}
	return append(mounts, req.MountAdd...), nil
}
