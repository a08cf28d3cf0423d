package server

import (
	"net/http"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

func (ra *resourceAPI) handleVolumes(r *http.Request) (any, error) {
	return api.ConvertAll(seen(r, ra.Store.State().Volumes(), func(v *cluster.Volume) string { return v.Project }),
		api.NewVolume), nil
}

func (ra *resourceAPI) handleVolumeCreate(r *http.Request, req api.VolumeRequest) (any, error) {
	v, err := newVolume(ra.Store.State(), r, req)
	if err != nil {
		return nil, err
	}
	created, err := store.CommitAs[*cluster.Volume](r.Context(), ra.Store, state.AddVolume{Volume: v})
	return toWire(api.NewVolume)(created, err)
}

// newVolume returns the record for a request.
func newVolume(s *state.State, r *http.Request, req api.VolumeRequest) (v cluster.Volume, err error) {
	v = cluster.Volume{
		Name: req.Name, Project: req.Project, Source: req.Source, Host: req.Host, MultiWriter: req.MultiWriter,
		Size: req.Size, Storage: req.Storage,
	}
	if v.Source != "" && v.Managed() { // it could name the data of another volume
		return v, api.Errorf(api.CodeUsage,
			"use an absolute path such as /srv/data, or omit it to let the cluster manage the data",
			"invalid volume directory %q", v.Source)
	}
	if err := placement.CheckDiskSize("a volume", v.Size); err != nil {
		return v, err
	}
	if v.Project, v.Name, err = rpc.CallerOf(r.Context()).NewName(v.Project, v.Name); err != nil {
		return v, err
	}
	if v.Source == "" { // must be unique: an offline host may still have the files of an earlier volume
		v.Source = v.Name + "." + store.NewID()
		v.Created = time.Now().UTC()
		v.Storage = s.RulesOf(v.Project).StorageFor(req.Storage)
		return v, checkVolumeFits(s, v)
	}
	return v, nil
}

// checkVolumeFits refuses a volume that exceeds its storage pool on every host, because no container could mount it.
func checkVolumeFits(s *state.State, v cluster.Volume) error {
	if err := s.CheckStorage(v.Project, v.Storage); err != nil {
		return err
	}
	var largest int64
	for _, h := range s.Workers() {
		offer := s.Policy().Offer(h)
		if v.Storage != "" {
			offer.Disk = offer.Pools.In(v.Storage)
		}
		largest = max(largest, offer.Disk)
	}
	if largest > 0 && v.Size > largest { // a new cluster may have no capacity yet
		return cluster.Refuse(cluster.ErrNoFit, "storage pool %s is smaller than %s on every host; choose a smaller "+
			"size or another storage pool", cluster.StorageName(v.Storage), cluster.Bytes(v.Size))
	}
	return nil
}

func (ra *resourceAPI) handleVolumeResize(r *http.Request, req api.VolumeResizeRequest) (any, error) {
	key, err := keyOf(r, "volume")
	if err != nil {
		return nil, err
	}
	unlock, err := ra.locks.LockContext(r.Context(), key)
	if err != nil {
		return nil, err
	}
	defer unlock()
	size := &req.Size
	if req.Delta != 0 {
		old := ra.Store.State().Volume(key)
		if old == nil {
			return nil, rpc.NotFound("volume", r.PathValue("name"), "vzcluster volume ls")
		}
		if req.Size == 0 {
			size = nil
		}
		if err := setting.AddToLimit("volume "+old.Name, &size, old.Size, req.Delta); err != nil {
			return nil, err
		}
	}
	if err := placement.CheckDiskSize("a volume", *size); err != nil {
		return nil, err
	}
	s := ra.Store.State()
	resize := state.ResizeVolume{Name: key, Size: *size}
	if v := s.Volume(key); v != nil && v.Host != "" {
		if err := containers.CheckNextStart(r.Context(), ra.Peers, s, resize, s.On(v.Host)...); err != nil {
			return nil, err
		}
	}
	v, err := store.CommitAs[*cluster.Volume](r.Context(), ra.Store, resize)
	if err != nil {
		return nil, err
	}
	resized := api.NewVolume(v)
	resized.Notes = ra.Containers.ApplyVolumeSize(r.Context(), v)
	return resized, nil
}

func (ra *resourceAPI) handleVolumeRelease(r *http.Request) (any, error) {
	key, err := keyOf(r, "volume")
	if err != nil {
		return nil, err
	}
	_, err = ra.Store.Commit(r.Context(), state.ReleaseVolumes{Name: key})
	return nil, err
}

func (ra *resourceAPI) handleVolumeDelete(r *http.Request) (any, error) {
	key, err := keyOf(r, "volume")
	if err != nil {
		return nil, err
	}
	_, err = ra.Store.Commit(r.Context(), state.DropVolume{Name: key})
	return nil, err
}
