package server

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// dryRun applies steps to a state that is never committed, with the functions that the real routes use.
type dryRun struct {
	request   *http.Request
	placement *placement.Service
	trash     bool // the cluster has a trash
	state     *state.State
}

func (ca *containerAPI) handleDryRun(r *http.Request, req api.DryRunRequest) (any, error) {
	placements := 0
	for _, step := range req.Assume {
		if step.Container != nil {
			step.Container.Password = "" // hashing it takes time, and affects no other step
			placements++
		}
	}
	if len(req.Assume) > api.MaxAssumed || placements > api.MaxAssumedContainers {
		return nil, api.Errorf(api.CodeTooLarge, "leave some out",
			"a dry run can assume at most %d steps with %d containers", api.MaxAssumed, api.MaxAssumedContainers)
	}
	d := dryRun{r, ca.Placement, ca.Containers.Trash, ca.Store.State()}
	for _, step := range req.Assume {
		if err := r.Context().Err(); err != nil {
			return nil, err
		}
		_ = d.step(step) // the caller learns of a refusal when it checks that step
	}
	return nil, d.step(req.Check)
}

func (d *dryRun) apply(c state.Command) (err error) {
	d.state, _, err = d.state.Apply(c)
	return err
}

func (d *dryRun) step(step api.DryRunStep) error {
	if err := d.remove(step); err != nil {
		return err
	}
	switch {
	case step.Container != nil:
		return d.putContainer(*step.Container)
	case step.Volume != nil:
		return d.putVolume(*step.Volume, step.Update)
	case step.Network != nil:
		return d.putNetwork(*step.Network, step.Update)
	case step.Project != nil:
		return d.putProject(*step.Project, step.Update)
	}
	return nil
}

// remove removes the object that a step names, if it exists for the caller.
func (d *dryRun) remove(step api.DryRunStep) error {
	caller := rpc.CallerOf(d.request.Context())
	if c := d.state.FindIn(caller.Project, step.RemoveContainer); c != nil {
		d.state = d.state.AfterDestroy(c.ID, step.Trash && d.trash)
	}
	if key, err := caller.Key("volume", step.RemoveVolume); err == nil && d.state.Volume(key) != nil {
		d.removeUsers(func(c *cluster.Container) bool { return c.MountsVolume(d.state.Volume(key), false) })
		return d.apply(state.DropVolume{Name: key})
	}
	if key, err := caller.Key("network", step.RemoveNetwork); err == nil && d.state.Network(key) != nil {
		d.removeUsers(func(c *cluster.Container) bool {
			return slices.ContainsFunc(c.AllNICs(), func(n cluster.NIC) bool { return n.Network == key })
		})
		return d.apply(state.DropNetwork{Name: key})
	}
	if step.RemoveProject != "" {
		return d.apply(state.DropProject{Name: step.RemoveProject})
	}
	return nil
}

// removeUsers removes the containers that use a volume or network. Terraform destroys them before that object, but
// plans them after it.
func (d *dryRun) removeUsers(uses func(*cluster.Container) bool) {
	for _, c := range seenContainers(d.request, d.state) {
		if uses(c) {
			d.state = d.state.AfterDestroy(c.ID, false)
		}
	}
}

func (d *dryRun) putContainer(req api.CreateRequest) (err error) {
	if req.Count > 1 {
		return api.Errorf(api.CodeUsage, "use one step for each container", "a step cannot have a count")
	}
	if err := cmp.Or(containers.CheckHasFiles(req.Template), chooseProject(d.request, d.state, &req)); err != nil {
		return err
	}
	_, err = d.state.PlanVolumeMoves(func(s *state.State) (err error) {
		d.state, err = d.placement.Simulate(s, req)
		return err
	})
	return err
}

func (d *dryRun) putVolume(req api.VolumeRequest, update bool) error {
	v, err := newVolume(d.state, d.request, req)
	if err != nil {
		return err
	}
	if update {
		return d.apply(state.ResizeVolume{Name: v.Key(), Size: v.Size})
	}
	return d.apply(state.AddVolume{Volume: v})
}

func (d *dryRun) putNetwork(req api.Network, update bool) error {
	n, err := newNetwork(d.request, req)
	if err != nil {
		return err
	}
	if update {
		for _, pool := range n.Pools {
			err = cmp.Or(err, d.apply(state.AddPool{Network: n.Key(), Pool: pool}))
		}
	} else {
		err = d.apply(state.AddNetwork{Network: n})
	}
	if req.Floating != nil {
		err = cmp.Or(err, d.apply(state.SetFloating{Network: n.Key(), Addresses: req.Floating.Addresses}))
	}
	return err
}

func (d *dryRun) putProject(req api.ProjectRequest, update bool) error {
	if old := d.state.Project(req.Name); update && old != nil {
		set, err := changeProject(d.state, old, req.QuotaRequest)
		if err != nil {
			return err
		}
		return d.apply(set)
	}
	p, err := newProject(d.state, req, time.Now().UTC())
	if err != nil {
		return err
	}
	return d.apply(state.AddProject{Project: p})
}
