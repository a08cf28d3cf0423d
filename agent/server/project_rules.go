package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// changeRules returns the rules of p with the changes of a request.
func changeRules(s *state.State, p *cluster.Project, req api.QuotaRequest) (rules cluster.ProjectRules, err error) {
	rules = p.ProjectRules
	if req.Firewall != nil {
		if rules.Firewall, err = setting.ParseFirewall(req.Firewall); err != nil {
			return rules, cluster.Refuse(cluster.ErrInvalid, "firewall: %v", err)
		} else if rules.Firewall.Empty() {
			rules.Firewall = nil
		}
	}
	if rules.Defaults, err = setting.MergeDefaults(p.Defaults, req.Defaults); err != nil {
		return rules, err
	}
	if rules.Maxima, err = setting.MergeMaxima(p.Maxima, req.Maxima); err != nil {
		return rules, err
	}
	if rules.Networks, err = changeGrants(s, p, req); err != nil {
		return rules, err
	}
	if rules.StorageQuotas, err = setting.MergeStorageQuotas(p.StorageQuotas, req.StorageQuotas); err != nil {
		return rules, err
	}
	rules.Storage = *cmp.Or(req.Storage, &p.Storage)
	if req.AllowedStorage != nil {
		rules.AllowedStorage = nil
	}
	for _, name := range req.AllowedStorage {
		if !slices.Contains(rules.AllowedStorage, cluster.StorageName(name)) {
			rules.AllowedStorage = append(rules.AllowedStorage, cluster.StorageName(name))
		}
	}
	changed := *p
	changed.ProjectRules = rules
	if err := changed.Check(); err != nil {
		return rules, err
	}
	limits := rules.NewLimits(setting.Defaults().Limits)
	if err := cmp.Or(limits.Check(), placement.CheckDiskSize("a disk", limits.Disk)); err != nil {
		return rules, cluster.Refuse(cluster.ErrInvalid, "these defaults and maxima allow no new container: %v", err)
	}
	return rules, nil
}

// changeGrants returns the stored form of the grants of p with the changes of a request.
func changeGrants(s *state.State, p *cluster.Project, req api.QuotaRequest) (map[string]int64, error) {
	if len(req.GrantNetworks)+len(req.RevokeNetworks) == 0 {
		return p.Networks, nil
	}
	grants := p.Grants()
	for i, name := range slices.Concat(req.RevokeNetworks, slices.Sorted(maps.Keys(req.GrantNetworks))) {
		n := s.NetworkFor(p.Name, name)
		revoke := i < len(req.RevokeNetworks)
		switch _, listed := grants[name]; {
		case revoke && listed: // a restored project may have a grant for a network that does not exist
			delete(grants, name)
		case n == nil || name == "":
			return nil, rpc.NotFound("network", name, "vzcluster network ls")
		case revoke:
			delete(grants, n.Key())
		default:
			grants[n.Key()] = req.GrantNetworks[name]
		}
	}
	return grants, nil
}

func containersOf(s *state.State, p *cluster.Project) []*cluster.Container {
	return slices.DeleteFunc(s.Containers(),
		func(c *cluster.Container) bool { return c.Project != cluster.StoredProject(p.Name) })
}

func (pa *projectAPI) suspend(r *http.Request, req api.SuspendRequest) (any, error) {
	p, err := store.CommitAs[*cluster.Project](r.Context(), pa.Store, state.SuspendProject{
		Project: r.PathValue("name"), Suspension: &cluster.Suspension{Since: time.Now().UTC(), Reason: req.Reason},
	})
	if err != nil {
		return nil, err
	}
	pa.endOperations(r.Context(), containersOf(pa.Store.State(), p))
	late := pa.await(r.Context(), containersOf(pa.Store.State(), p), func(c *cluster.Container) (bool, error) {
		if c != nil && c.Held == "" {
			return true, errors.New("the project was resumed meanwhile")
		}
		if c == nil || c.Waiting() {
			return true, nil
		}
		idle := []cluster.ContainerState{cluster.Stopped, cluster.Suspended, cluster.Failed}
		return c.Desired != cluster.WantRunning && slices.Contains(idle, c.State), nil
	})
	if len(late) > 0 {
		return nil, api.Errorf(api.CodeTimeout, "they stop without another command; see 'vzcluster ls'",
			"project %s is suspended, but these containers have not stopped yet: %s", p.Name, strings.Join(late, "; "))
	}
	return pa.view(p), nil
}

// endOperations ends the operations that keep the containers of a suspended project running. The caller reports the
// containers for which that fails.
func (pa *projectAPI) endOperations(ctx context.Context, all []*cluster.Container) {
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	var ending sync.WaitGroup
	for _, c := range all {
		holds := operation.Change(c.ID)
		if c.Desired == cluster.WantRunning && pa.Store.State().Obstacle(holds) != nil {
			ending.Go(func() { _ = pa.Containers.Stopper().Clear(ctx, holds, "its project was suspended", false) })
		}
	}
	ending.Wait()
}

func (pa *projectAPI) resume(r *http.Request) (any, error) {
	before := pa.Store.State()
	p, err := store.CommitAs[*cluster.Project](r.Context(), pa.Store,
		state.SuspendProject{Project: r.PathValue("name")})
	if err != nil {
		return nil, err
	}
	held := slices.DeleteFunc(containersOf(before, p),
		func(c *cluster.Container) bool { return c.Held != cluster.WantRunning || c.Waiting() })
	v := pa.view(p)
	v.Notes = pa.await(r.Context(), held, func(c *cluster.Container) (bool, error) {
		if c != nil && c.Held == cluster.WantRunning && c.Operation != "" {
			return false, nil
		}
		return containers.Reached(cluster.WantRunning)(c)
	})
	return v, nil
}

// await waits until done holds for each container, at most for rpc.DefaultWait in total. It describes the others.
func (pa *projectAPI) await(ctx context.Context, all []*cluster.Container, done containers.Condition) (late []string) {
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	for _, c := range all {
		if _, err := pa.Containers.Wait(ctx, c.ID, done); err != nil {
			late = append(late, fmt.Sprintf("%s: %s", c.Name, rpc.ToAPI(err).Message))
		}
	}
	return late
}
