package server

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

const (
	storageStepTimeout    = time.Minute     // for one host to set up, empty or tear down a storage pool
	storageMeasureTimeout = 2 * time.Second // after it, a list shows what the host has last reported
)

// storageAPI serves the routes of storage pools on the leader.
type storageAPI struct {
	Services

	changing sync.Mutex // held while hosts set up or tear down a storage pool
}

func (sa *storageAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteStoragePools:      rpc.JSON(sa.list),
		api.RouteStoragePoolCreate: rpc.WithBody(sa.create),
		api.RouteStoragePoolDelete: rpc.JSON(sa.remove),
	}
}

func (sa *storageAPI) list(r *http.Request) (any, error) {
	caller := rpc.CallerOf(r.Context())
	if !caller.Confined { // the hosts report what has changed before they answer
		ctx, cancel := context.WithTimeout(r.Context(), storageMeasureTimeout)
		defer cancel()
		hosts := slices.DeleteFunc(sa.Store.State().Hosts(), func(h *cluster.Host) bool { return len(h.Storage) == 0 })
		peer.FanOut[cluster.HostStorage](ctx, sa.Peers, hosts, api.RoutePeerStorage)
	}
	s := sa.Store.State()
	all := []api.StoragePool{sa.describeLocal(s)}
	for _, p := range s.StoragePools() {
		all = append(all, sa.describe(s, p))
	}
	for i, p := range all {
		all[i].Default = cluster.StoredStorage(p.Name) == s.RulesOf(caller.Project).StorageFor("")
	}
	return all, nil
}

func (sa *storageAPI) describeLocal(s *state.State) api.StoragePool {
	v := api.StoragePool{Name: cluster.LocalStorage, Kind: cluster.StorageDir, Hosts: []api.StorageHost{}}
	uses := sa.Placement.Usage.ByHost(s)
	for _, h := range s.Workers() {
		fill := uses[h.Name].Disk
		_, fault, _ := strings.Cut(sa.Peers.Fault(h.Name).Reason, cluster.LocalFault)
		v.Hosts = append(v.Hosts, api.StorageHost{
			Host: h.Name, Alive: sa.Peers.Alive(h.Name), Capacity: s.Policy().Offer(h).Disk,
			Reserved: s.Reserved(h.Name).Disk, Available: max(fill.Size-fill.Used, 0), Fault: fault,
		})
	}
	return v
}

func (sa *storageAPI) describe(s *state.State, p *cluster.StoragePool) api.StoragePool {
	v := api.StoragePool{Name: p.Name, Kind: p.Kind, Source: p.Source, Created: p.Created, Hosts: []api.StorageHost{}}
	v.Shared = p.Shared
	for _, h := range s.Hosts() {
		if own := h.StorageNamed(p.Name); own != nil {
			v.Hosts = append(v.Hosts, api.StorageHost{
				Host: h.Name, Alive: sa.Peers.Alive(h.Name), Capacity: s.Policy().Offer(h).Pools.In(p.Name),
				Reserved: s.ReservedIn(h.Name, p.Name), Available: own.Available,
				Reserves: own.Reserves, Clones: own.Clones, Fault: own.Fault, Warning: own.Warning,
			})
		}
	}
	return v
}

// newPool returns the record for a request, which is the existing one if only hosts are added.
func newPool(s *state.State, req api.StoragePoolRequest) (cluster.StoragePool, error) {
	p := cluster.StoragePool{
		Name: req.Name, Kind: cluster.StorageDir, Source: req.Dir, Created: time.Now().UTC(),
	}
	if !req.HasOneSource() {
		return p, api.Errorf(api.CodeUsage, "", "a storage pool needs a directory, a volume group or a pool of Ceph")
	}
	p.Shared = req.Shared || req.Ceph != ""
	if req.LVM != "" {
		p.Kind = cluster.StorageLVM
		p.Source = req.LVM
	}
	if req.Ceph != "" {
		p.Kind = cluster.StorageCeph
		p.Source = req.Ceph
	}
	// A lost storage pool that is created again gets its former ID, so it finds its mark and its disks if they return.
	id := sha256.Sum256(fmt.Appendf(nil, "%s %s %t %s", p.Name, p.Kind, p.Shared, p.Source))
	p.ID = hex.EncodeToString(id[:6])
	old := s.StoragePool(p.Name)
	if old != nil && old.Source == p.Source && old.Kind == p.Kind && old.Shared == p.Shared {
		p = *old
	}
	for _, host := range req.Hosts {
		if s.Host(host) == nil {
			return p, rpc.NotFound("host", host, "vzcluster host ls")
		}
		if err := s.CheckRunsContainers(host); err != nil {
			return p, err
		}
	}
	_, _, err := s.Apply(state.AddStoragePool{Pool: p})
	return p, cmp.Or(err, s.CheckHostsHave(state.AddStoragePool{}.Since()))
}

func (sa *storageAPI) create(r *http.Request, req api.StoragePoolRequest) (_ any, err error) {
	sa.changing.Lock()
	defer sa.changing.Unlock()
	ctx := r.Context()
	s := sa.Store.State()
	p, err := newPool(s, req)
	if err != nil {
		return nil, err
	}
	var tried []string
	defer func() {
		if err != nil && rpc.ToAPI(err).Code != api.CodeNoQuorum { // otherwise it may have been committed
			_ = sa.tearDown(ctx, &p, tried) // it fails on the hosts that have not set it up
		}
	}()

	add := state.AddStoragePool{Pool: p, Hosts: map[string]cluster.HostStorage{}}
	var lacking []api.HostFailure
	var notes []string
	for _, h := range s.Workers() { // one after the other, so that a host sees the mark of one that shares its disk
		named := slices.Contains(req.Hosts, h.Name)
		leftOut := len(req.Hosts) > 0 && !named
		if leftOut || h.StorageNamed(p.Name) != nil {
			continue
		}
		var done peer.StorageSetUp
		tried = append(tried, h.Name)
		route := api.RoutePeerStorageSetUp
		marked := len(add.Hosts) > 0 || s.StoragePool(p.Name) != nil
		if p.Shared && marked {
			route = route.Query(url.Values{"join": {"1"}})
		}
		err := sa.call(ctx, h.Name, route, &p, &done)
		lacks := errors.Is(err, errHostDown) || errors.Is(err, cluster.ErrNotFound)
		switch {
		case lacks && !named:
			lacking = append(lacking, api.HostFailure{Host: h.Name, Error: rpc.ToAPI(err).Message})
			continue
		case err != nil:
			return nil, api.Errorf(api.CodeConflict, "nothing was changed; --host chooses the hosts",
				"cannot create storage pool %s on %s: %s", p.Name, h.Name, rpc.ToAPI(err).Message)
		case done.InMemory:
			notes = append(notes, fmt.Sprintf("on %s, %s is on a tmpfs, so its disks are lost at a reboot; check that "+
				"its disk is mounted", h.Name, p.Source))
		case done.OnDataDisk:
			notes = append(notes, fmt.Sprintf("on %s, %s is on the file system of the data directory, so both "+
				"storage pools count the same space; check that its disk is mounted", h.Name, p.Source))
		}
		add.Hosts[h.Name] = done.Storage
	}
	if len(add.Hosts) == 0 {
		return nil, errNoHostAdded(s, &p, lacking)
	}
	// A client that disconnects must not leave the outcome unknown.
	commit, cancel := context.WithTimeout(context.WithoutCancel(ctx), storageStepTimeout)
	defer cancel()
	if _, err := sa.Store.Commit(commit, add); err != nil {
		return nil, err
	}
	v := sa.describe(sa.Store.State(), &p)
	v.Lacking = lacking
	v.Notes = notes
	return v, nil
}

func errNoHostAdded(s *state.State, p *cluster.StoragePool, lacking []api.HostFailure) error {
	var reasons strings.Builder
	for _, l := range lacking[:min(len(lacking), 3)] {
		fmt.Fprintf(&reasons, "; %s: %s", l.Host, l.Error)
	}
	if s.StoragePool(p.Name) != nil {
		return api.Errorf(api.CodeConflict, "see 'vzcluster storage show "+p.Name+"'",
			"storage pool %s already exists, and there is no host to add%s", p.Name, &reasons)
	}
	return api.Errorf(api.CodeNotFound, "create it on at least one host first", "no host has %s%s", p.Source, &reasons)
}

var errHostDown = errors.New("the host is down")

func (sa *storageAPI) call(ctx context.Context, host string, route api.Route, p *cluster.StoragePool, out any) error {
	ctx, cancel := context.WithTimeout(ctx, storageStepTimeout)
	defer cancel()
	if sa.Peers.Down(ctx, host) {
		return errHostDown
	}
	return sa.Peers.Call(ctx, host, route, p, out)
}

// tearDown removes the marks of a storage pool, also if the request has ended.
func (sa *storageAPI) tearDown(ctx context.Context, p *cluster.StoragePool, hosts []string) (err error) {
	if now := sa.Store.State().StoragePool(p.Name); p.Shared && now != nil && now.ID == p.ID {
		return nil // the other hosts need its only mark
	}
	for _, host := range hosts {
		failed := sa.call(context.WithoutCancel(ctx), host, api.RoutePeerStorageTearDown, p, nil)
		if failed == nil && p.Shared {
			return nil
		}
		if failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %s", host, rpc.ToAPI(failed).Message))
		}
	}
	return err
}

func (sa *storageAPI) remove(r *http.Request) (any, error) {
	sa.changing.Lock()
	defer sa.changing.Unlock()
	drop := state.DropStoragePool{Name: r.PathValue("name"), Host: r.URL.Query().Get("host")}
	s := sa.Store.State()
	if _, _, err := s.Apply(drop); err != nil {
		return nil, err
	}
	p := s.StoragePool(drop.Name)
	var empty []string
	for _, h := range s.Hosts() {
		if h.StorageNamed(p.Name) == nil || !drop.Covers(h.Name) {
			continue
		}
		switch err := sa.call(r.Context(), h.Name, api.RoutePeerStorageEmpty, p, nil); {
		case err == nil:
			empty = append(empty, h.Name)
		case errors.Is(err, cluster.ErrConflict):
			return nil, err
		case !rpc.Flag(r, "force"):
			return nil, api.Errorf(api.CodeConflict, "if its disk is gone for good, use --force",
				"cannot check that storage pool %s is empty on %s: %s", p.Name, h.Name, rpc.ToAPI(err).Message)
		}
	}
	if _, err := sa.Store.Commit(r.Context(), drop); err != nil {
		return nil, err
	}
	if err := sa.tearDown(r.Context(), p, empty); err != nil {
		return nil, fmt.Errorf("storage pool %s was removed, but its mark remains on %w", p.Name, err)
	}
	return nil, nil
}
