package server

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/containers"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// containerAPI serves the routes of containers.
type containerAPI struct {
	Services
	views *views
}

func (ca *containerAPI) handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RouteContainerSettings: rpc.JSON(ca.handleContainerSettings),
		api.RouteContainers:        rpc.JSON(ca.handleContainers),
		api.RouteList:              rpc.JSON(ca.handleList),
		api.RouteContainer:         rpc.JSON(ca.handleContainer),
		api.RouteSettingTexts:      rpc.JSON(ca.handleSettingTexts),
		api.RouteCreate:            rpc.WithBody(ca.handleCreate),
		api.RouteCreateMany:        rpc.WithBody(ca.handleCreateMany),
		api.RouteImport:            rpc.WithBody(ca.handleImport),
		api.RoutePlace:             rpc.WithBody(ca.handlePlace),
		api.RouteDryRun:            rpc.WithBody(ca.handleDryRun),
		api.RouteAction:            rpc.WithBody(ca.handleAction),
		api.RouteDestroy:           rpc.JSON(ca.handleDestroy),
		api.RouteSet:               rpc.WithBody(ca.handleSet),
		api.RouteMigrate:           rpc.WithBody(ca.handleMigrate),
		api.RouteScript:            rpc.WithBody(ca.handleScript),
		api.RouteClone:             rpc.WithBody(ca.handleClone),
		api.RouteClones:            rpc.WithBody(ca.handleClones),
		api.RouteChangeProject:     change(ca, ca.Containers.ChangeProject),
		api.RouteFailover:          change(ca, ca.Failovers.Force),
		api.RouteReinstall:         change(ca, ca.Containers.Reinstall),
		api.RouteSnapshotCreate:    rpc.WithBody(ca.handleSnapshot),
		api.RouteSnapshotSwitch:    rpc.WithBody(ca.handleSwitch),
		api.RouteSnapshotDelete:    rpc.JSON(ca.handleSnapshotDelete),
		api.RouteTrash:             rpc.JSON(ca.handleTrash),
		api.RouteTrashRestore:      rpc.WithBody(ca.handleRestore),
		api.RouteStats:             rpc.JSON(ca.handleStats),
		api.RouteDisk:              rpc.JSON(ca.handleDisk),
	}
}

// change returns the handler for a method of containers.Controller.
func change[T any](ca *containerAPI, f func(context.Context, string, T) (*cluster.Container, error)) http.HandlerFunc {
	return rpc.WithBody(func(r *http.Request, req T) (any, error) {
		return ca.reply(f(r.Context(), r.PathValue("ct"), req))
	})
}

func (ca *containerAPI) reply(c *cluster.Container, err error) (any, error) {
	if err != nil {
		return nil, err
	}
	return ca.views.container(ca.Store.State(), c), nil
}

func (ca *containerAPI) handleAction(r *http.Request, req api.ActionRequest) (any, error) {
	c, err := ca.Containers.Act(r.Context(), r.PathValue("ct"), r.PathValue("action"), req)
	if err != nil {
		return nil, err
	}
	v := ca.views.container(ca.Store.State(), c)
	if warning := c.StartWarning(); warning != "" {
		v.Notes = append(v.Notes, warning)
	}
	v.Notes = append(v.Notes, dhcpNotes(c)...)
	if r.PathValue("action") == "suspend" && c.State == cluster.Suspended && c.Detail != "" {
		v.Notes = append(v.Notes, c.Detail)
	}
	for _, m := range c.Mounts {
		if req.Volumes && m.Managed() && !slices.Contains(c.OwnVolumes, m.Source) {
			v.Notes = append(v.Notes, "volume "+m.Volume+" stays, because it was not made for "+c.Name+
				"; delete it with 'vzcluster volume rm'")
		}
	}
	return v, nil
}

// dhcpNotes tells the user of a container that has started why it lacks a lease.
func dhcpNotes(c *cluster.Container) []string {
	if fault := c.DHCPFault(); fault != "" && c.State == cluster.Running {
		return []string{fault}
	}
	return nil
}

func (ca *containerAPI) handleDestroy(r *http.Request) (any, error) {
	_, err := ca.Containers.Act(r.Context(), r.PathValue("ct"), "destroy",
		api.ActionRequest{Force: rpc.Flag(r, "force"), Now: rpc.Flag(r, "now")})
	return nil, err
}

func (ca *containerAPI) handleSnapshot(r *http.Request, req api.SnapshotRequest) (any, error) {
	c, err := ca.Containers.Snapshot(r.Context(), r.PathValue("ct"), req)
	if err != nil {
		return nil, err
	}
	s := ca.Store.State()
	v := ca.views.container(s, c)
	v.Notes = pauseNotes(s, func(op *cluster.Operation) bool {
		return op.Kind == cluster.OpSnapshot && op.Container == c.ID
	})
	return v, nil
}

// pauseNotes describes the pause of the last operation that has ended and matches, if it had one.
func pauseNotes(s *state.State, matches func(*cluster.Operation) bool) []string {
	for _, op := range slices.Backward(s.Operations()) {
		if !op.Final() || !matches(op) {
			continue
		}
		if op.PauseMS == 0 {
			return nil
		}
		return []string{op.PauseNote()}
	}
	return nil
}

func (ca *containerAPI) handleClone(r *http.Request, req api.CloneRequest) (any, error) {
	c, err := ca.Containers.Clone(r.Context(), r.PathValue("ct"), req)
	if err != nil {
		return nil, err
	}
	s := ca.Store.State()
	v := ca.views.container(s, c)
	v.Notes = pauseNotes(s, func(op *cluster.Operation) bool {
		return op.Kind == cluster.OpClone && op.Task.Clone == c.ID
	})
	if original := s.FindIn(rpc.CallerOf(r.Context()).Project,
		r.PathValue("ct")); original != nil && original.HighlyAvailable() {
		v.Notes = append(v.Notes,
			fmt.Sprintf("the clone is not highly available; run 'vzcluster set %s --ha' to give it a standby", c.Key()))
	}
	return v, nil
}

func (ca *containerAPI) handleClones(r *http.Request, req api.ClonesRequest) (any, error) {
	made, notes, err := ca.Clones.Make(r.Context(), r.PathValue("ct"), req)
	if err != nil {
		return nil, err
	}
	return newClones(ca.Store.State(), made, notes), nil
}

func newClones(s *state.State, made []*cluster.Container, notes []string) []api.Created {
	return api.ConvertAll(made, func(c *cluster.Container) api.Created {
		created := newCreated(s, c)
		created.Notes = append(created.Notes, notes...)
		return created
	})
}

func (ca *containerAPI) handleSwitch(r *http.Request, req api.SwitchRequest) (any, error) {
	c, notes, err := ca.Containers.Switch(r.Context(), r.PathValue("ct"), r.PathValue("name"), req)
	if err != nil {
		return nil, err
	}
	reply := ca.views.container(ca.Store.State(), c)
	reply.Notes = append(reply.Notes, notes...)
	return reply, nil
}

func (ca *containerAPI) handleSnapshotDelete(r *http.Request) (any, error) {
	return ca.reply(ca.Containers.DeleteSnapshot(r.Context(), r.PathValue("ct"), r.PathValue("name")))
}

// handleContainerSettings lists the settings with the defaults of the selected project.
func (ca *containerAPI) handleContainerSettings(r *http.Request) (any, error) {
	usual := setting.Defaults()
	own := setting.Defaults()
	own.Limits = ca.Store.State().RulesOf(rpc.CallerOf(r.Context()).Project).NewLimits(usual.Limits)
	all := api.ConvertAll(setting.All(), api.NewSetting)
	defaults := setting.FormatLimits(usual.Changes(&own))
	for i, s := range all {
		all[i].Default = cmp.Or(defaults[s.Key], s.Default)
	}
	return all, nil
}

func (ca *containerAPI) handleSettingTexts(r *http.Request) (any, error) {
	c, err := ca.Store.Find(r.Context(), r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	seen, err := rpc.PolicyOf(r.Context()).FilterResponse(api.NewContainer(c), nil) // text cannot be filtered
	if err != nil {
		return nil, err
	}
	return api.NewSettingTexts(new(seen.(api.Container).Spec)), nil
}

func (ca *containerAPI) handleSet(r *http.Request, req api.SetRequest) (any, error) {
	c, notes, err := ca.Containers.Set(r.Context(), r.PathValue("ct"), setting.Patch(req))
	if err != nil {
		return nil, err
	}
	v := ca.views.container(ca.Store.State(), c)
	v.Notes = notes
	return v, nil
}

func (ca *containerAPI) handleMigrate(r *http.Request, req api.MigrateRequest) (any, error) {
	if req.CheckOnly {
		return ca.Migrations.Check(r.Context(), r.PathValue("ct"), req)
	}
	op, err := ca.Migrations.Migrate(r.Context(), r.PathValue("ct"), req)
	if err != nil {
		return nil, err
	}
	return *op, nil
}

func (ca *containerAPI) handleContainers(r *http.Request) (any, error) {
	return ca.views.observed(r.Context(), ca.views.containers(r)), nil
}

// handleList lists container summaries. It keeps full containers only for those with an operation, because allocating a
// thousand would dominate the request's time.
func (ca *containerAPI) handleList(r *http.Request) (any, error) {
	s := ca.Store.State()
	list := make([]api.ContainerSummary, 0, s.Count())
	migrating := []api.Container{}
	for _, c := range seenContainers(r, s) {
		switch v := ca.views.container(s, c); {
		case c.InTrash():
		case c.Operation != "":
			migrating = append(migrating, v)
		default:
			list = append(list, v.Summary())
		}
	}
	for _, c := range ca.views.withProgress(r.Context(), migrating) {
		list = append(list, c.Summary())
	}
	slices.SortFunc(list, func(a, b api.ContainerSummary) int { return a.ID - b.ID })
	return list, nil
}

func (ca *containerAPI) handleContainer(r *http.Request) (any, error) {
	c, err := ca.Store.Find(r.Context(), r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	v := ca.views.observed(r.Context(), []api.Container{ca.views.container(ca.Store.State(), c)})[0]
	if rpc.Flag(r, "dropped") && v.State == cluster.Running {
		stats := ca.statsOf(r.Context(), c)
		v.Dropped = stats.Dropped
		v.RelaxedUnits = stats.RelaxedUnits
	}
	if c.SleepAfter > 0 && v.State == cluster.Running {
		ctx, cancel := context.WithTimeout(r.Context(), statsWait)
		defer cancel()
		_ = ca.Peers.Call(ctx, c.Host, api.RoutePeerAwake.With(c.ID), nil, &v.Awake) // the rest is worth showing
	}
	return v, nil
}

// chooseProject sets the project of a request for new containers, in its stored form, and adds the project's defaults.
func chooseProject(r *http.Request, s *state.State, req *api.CreateRequest) (err error) {
	req.Project, req.Name, err = rpc.CallerOf(r.Context()).NewName(req.Project, req.Name)
	*req = req.WithDefaults(s.RulesOf(req.Project))
	if p := s.Project(req.Project); p != nil && err == nil { // before placement, which would blame the capacity
		err = p.AdmitLimits(nil, &cluster.Container{Spec: req.Spec})
	}
	return err
}

func (ca *containerAPI) handlePlace(r *http.Request, req api.CreateRequest) (any, error) {
	if err := chooseProject(r, ca.Store.State(), &req); err != nil {
		return nil, err
	}
	return ca.Placement.Explain(req)
}

// handleCreate places and commits a container. With req.Start, it waits until the container runs or fails, at most for
// rpc.DefaultWait. The returned state tells which.
func (ca *containerAPI) handleCreate(r *http.Request, req api.CreateRequest) (any, error) {
	if err := containers.CheckHasFiles(req.Template); err != nil {
		return nil, err
	}
	return ca.create(r, req)
}

// handleImport creates a container that waits for its files.
func (ca *containerAPI) handleImport(r *http.Request, req api.CreateRequest) (any, error) {
	unsupported := req.Start || req.HighlyAvailable() || req.WaitForCapacity
	if !cluster.IsImported(req.Template) || unsupported {
		return nil, api.Errorf(api.CodeUsage, "",
			"an import needs the template %s, %s or %s, and cannot start, have a standby or wait for capacity",
			cluster.ImportedSystemd, cluster.ImportedSysV, cluster.ImportedOther)
	}
	if t := cluster.ImportedTemplate(req.Template); ca.Store.State().Template(t.Name) == nil {
		if _, err := ca.Store.Commit(r.Context(), state.PutTemplate{Template: t}); err != nil {
			return nil, err
		}
	}
	return ca.create(r, req)
}

func (ca *containerAPI) create(r *http.Request, req api.CreateRequest) (any, error) {
	if req.Count > 1 {
		return nil, api.Errorf(api.CodeUsage, "use "+string(api.RouteCreateMany),
			"this route creates one container, but count is %d", req.Count)
	}
	if err := chooseProject(r, ca.Store.State(), &req); err != nil {
		return nil, err
	}
	created, err := ca.place(r.Context(), req.WaitForCapacity, req)
	if err != nil {
		return nil, err
	}
	c := created[0].Container
	if req.Start && !c.Waiting() {
		ctx, cancel := context.WithTimeout(r.Context(), rpc.DefaultWait)
		defer cancel()
		if now, err := ca.Containers.Wait(ctx, c.ID,
			containers.Reached(cluster.WantRunning)); now != nil && r.Context().Err() == nil {
			c = now
		} else if err != nil && r.Context().Err() != nil {
			return nil, err
		}
	}
	v := ca.views.container(ca.Store.State(), c)
	v.Notes = append(dhcpNotes(c), containers.Notes(ca.Store.State(), nil, c)...)
	return v, nil
}

// place is placement.Service.Create, after the unused volumes of the containers have moved to their hosts.
func (ca *containerAPI) place(ctx context.Context, waits bool, all ...api.CreateRequest) ([]state.Created, error) {
	err := ca.Containers.BringVolumes(ctx, func(s *state.State) (err error) {
		for _, req := range all {
			req.Password = "" // hashing it takes time
			if err == nil && len(req.Mounts) > 0 {
				s, err = ca.Placement.Simulate(s, req)
			}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return ca.Placement.Create(rpc.IdempotencyKey(ctx), waits, all...)
}

// handleCreateMany places containers as one batch. It does not wait for them to start.
func (ca *containerAPI) handleCreateMany(r *http.Request, req api.CreateManyRequest) (any, error) {
	for i := range req.Containers {
		if err := cmp.Or(containers.CheckHasFiles(req.Containers[i].Template),
			chooseProject(r, ca.Store.State(), &req.Containers[i])); err != nil {
			return nil, err
		}
	}
	created, err := ca.place(r.Context(), req.WaitForCapacity, req.Containers...)
	if err != nil {
		return nil, err
	}
	reply := make([]api.Created, len(created))
	for i, item := range created {
		reply[i] = newCreated(ca.Store.State(), item.Container)
	}
	return reply, nil
}

func newCreated(s *state.State, c *cluster.Container) api.Created {
	v := api.Created{
		ID: c.ID, Name: c.Name, Project: cluster.ProjectName(c.Project), Host: c.Host, State: c.State,
		Addresses: c.Addresses, Why: cmp.Or(c.Placement, c.Detail),
		Ports: c.Ports, PublishedAt: containers.PublishedAt(s, c),
	}
	v.Notes = containers.Notes(s, nil, c)
	return v
}

// handleScript sets or removes an action script. Its route is api.RootOnly.
func (ca *containerAPI) handleScript(r *http.Request, s cluster.Script) (any, error) {
	c, err := ca.Store.Find(r.Context(), r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	now, err := store.CommitAs[*cluster.Container](r.Context(), ca.Store,
		state.SetContainer{ID: c.ID, Scripts: cluster.Scripts{r.PathValue("when"): s}})
	if err != nil {
		return nil, err
	}
	return ca.views.container(ca.Store.State(), now), nil
}

func (ca *containerAPI) handleTrash(r *http.Request) (any, error) {
	s := ca.Store.State()
	out := []api.Container{}
	for _, c := range seenContainers(r, s) {
		if c.InTrash() {
			out = append(out, ca.views.container(s, c))
		}
	}
	return out, nil
}

// handleRestore restores a container from the trash.
func (ca *containerAPI) handleRestore(r *http.Request, req api.RestoreRequest) (any, error) {
	c, err := ca.findTrashed(r, r.PathValue("ct"))
	if err != nil {
		return nil, err
	}
	restore := state.RestoreContainer{ID: c.ID, Name: req.Name, Replaced: c.Replaced}
	if err := rpc.PolicyOf(r.Context()).CheckRequest(&restore); err != nil {
		return nil, err
	}
	if err := ca.Containers.BringVolumesFor(r.Context(), restore); err != nil {
		return nil, err
	}
	now, err := store.CommitAs[*cluster.Container](r.Context(), ca.Store, restore)
	if err != nil {
		return nil, err
	}
	v := ca.views.container(ca.Store.State(), now)
	switch {
	case now.HA.Ready: // it has kept its standby
	case now.HighlyAvailable():
		v.Notes = append(v.Notes,
			"the container gets a new standby, and cannot fail over until the first sync has finished")
	case c.HighlyAvailable():
		v.Notes = append(v.Notes,
			fmt.Sprintf("the container can no longer be highly available; 'vzcluster set %s --ha' gives the reason",
				now.Key()))
	}
	for _, p := range containers.Difference(c.Ports, now.Ports) {
		v.Notes = append(v.Notes, fmt.Sprintf("port %s is now forwarded to another container", p.Ref()))
	}
	return v, nil
}

// findTrashed returns the most recently destroyed container in the trash with the given CTID or name.
func (ca *containerAPI) findTrashed(r *http.Request, nameOrID string) (*cluster.Container, error) {
	var found *cluster.Container
	project, name := cluster.SplitName(nameOrID, rpc.CallerOf(r.Context()).Project)
	for _, c := range seenContainers(r, ca.Store.State()) {
		if !c.InTrash() {
			continue
		}
		named := c.Project == project && c.Name == name
		matches := named || fmt.Sprint(c.ID) == nameOrID
		newest := found == nil || c.TrashedAfter(found)
		if matches && newest {
			found = c
		}
	}
	if found == nil {
		return nil, api.Errorf(api.CodeNotFound, "see 'vzcluster trash ls'", "container %q not found in the trash",
			nameOrID)
	}
	return found, nil
}
