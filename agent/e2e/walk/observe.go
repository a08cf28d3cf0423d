package walk

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
	"github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Times for settle.
const (
	restLimit        = 150 * time.Second // until the cluster must have come to rest; an import waits 120 s for its file
	failedLimit      = 15 * time.Second  // likewise, if only failed containers remain
	restAfterFault   = 2 * time.Second   // for which it must stay so, because hosts report a fault with a delay
	restAfterLeaving = time.Second       // likewise, because an interrupted request may still be committed
)

// observer reads the cluster through its API, and the guests through the network.
type observer struct {
	lab    *lab.Lab
	client *client.Client
	logs   map[string]int // bytes of each host's log that were audited

	// The last observation.
	leader     string
	hosts      []api.Host
	projects   []api.Project
	containers []api.Container // including the trash
}

func newObserver(l *lab.Lab) (*observer, error) {
	c, err := l.Client("host1")
	return &observer{lab: l, client: c, logs: map[string]int{}}, err
}

func (o *observer) close() { o.client.Close() }

// unrest is something that is still in progress.
type unrest struct {
	container string // empty: none
	text      string
	failed    bool
}

// settle waits until nothing has been in progress for the time rest, and returns what it then sees. After restLimit, it
// returns what still is.
func (o *observer) settle(ctx context.Context, rest time.Duration) (model.World, []unrest, error) {
	began := time.Now()
	restingSince := began
	for {
		busy, err := o.readStatus(ctx)
		if err != nil || len(busy) > 0 {
			restingSince = time.Now()
		}
		onlyFailed := len(busy) > 0 && !slices.ContainsFunc(busy, func(u unrest) bool { return !u.failed })
		waited := time.Since(began)
		late := waited > restLimit || onlyFailed && waited > failedLimit
		rests := len(busy) == 0 && time.Since(restingSince) >= rest

		if err == nil && (rests || late) {
			var seen model.World
			if seen, err = o.readWorld(ctx); err == nil {
				return seen, busy, nil
			}
		}
		if late || ctx.Err() != nil {
			return nil, nil, fmt.Errorf("cannot read the cluster: %w", cmp.Or(err, ctx.Err()))
		}
		time.Sleep(min(50*time.Millisecond+waited/10, 500*time.Millisecond))
	}
}

// readStatus reads the hosts and the containers, and returns what is in progress.
func (o *observer) readStatus(ctx context.Context) (busy []unrest, err error) {
	status, err := o.client.Status(ctx)
	if err != nil {
		return nil, err
	}
	trash, err := o.client.Trash(ctx)
	if err != nil {
		return nil, err
	}
	o.leader = status.Leader
	o.hosts = status.Hosts
	o.containers = slices.Concat(status.Containers, trash)

	if !status.Quorum || status.Stale {
		busy = append(busy, unrest{text: "there is no quorum"})
	}
	for _, h := range status.Hosts {
		if !h.Healthy {
			busy = append(busy, unrest{text: h.Name + " is not healthy: " + h.Unhealthy})
		}
	}
	for _, op := range status.Operations {
		if op.Status != cluster.OpProposed {
			busy = append(busy, unrest{text: fmt.Sprintf("the %s %s is %s", op.Kind, op.ID, op.Status)})
		}
	}

	ids := map[int]bool{}
	for _, c := range o.containers {
		text := unrestOf(c)
		if ids[c.ID] {
			text = "has just moved to the trash"
		}
		ids[c.ID] = true
		if text != "" {
			busy = append(busy, unrest{strconv.Itoa(c.ID), c.Ref() + " " + text, c.State == cluster.Failed})
		}
	}

	// A container that left the trash between the two requests is in neither list.
	again, err := o.client.List(ctx)
	if len(again) != len(status.Containers) {
		busy = append(busy, unrest{text: "the number of containers changes"})
	}
	return busy, err
}

// resumePlans continues the plans that pause after a fault until ctx ends, as their messages ask a person to do.
func (o *observer) resumePlans(ctx context.Context) {
	for wait.Sleep(ctx, 3*time.Second) == nil {
		operations, _ := o.client.Operations(ctx) // the fault may last
		for _, op := range operations {
			if op.Status == cluster.OpPaused {
				_, _ = o.client.ActOnPlan(ctx, op.ID, "resume")
			}
		}
	}
}

func unrestOf(c api.Container) string {
	switch {
	case c.Operation != "":
		return "has the operation " + c.Operation
	case c.HA.Failover != cluster.Failover{}:
		return "has a pending failover"
	case c.State == cluster.Stopped && c.Desired == cluster.WantSuspended: // the model knows whether it may have exited
		return ""
	case stateOf(string(c.State)) != stateOf(string(c.Desired)):
		return fmt.Sprintf("is %s, and should be %s: %s", c.State, c.Desired, c.Detail)
	case c.Trashed.IsZero() && c.Expires.HasPassed(time.Now().Add(time.Minute)):
		return "has expired"
	case c.Trashed.IsZero() && slices.ContainsFunc(c.Snapshots, isTemporary):
		return "has the temporary snapshot of a clone"
	}
	return ""
}

// isTemporary reports whether the leader deletes a snapshot by itself. It does so within a second after the last
// operation of the container, unless that is in the trash.
func isTemporary(s api.Snapshot) bool { return strings.HasPrefix(s.Name, "clone-") }

func stateOf(state string) string {
	if state == string(cluster.Running) || state == string(cluster.Sleeping) {
		return model.Up
	}
	return state
}

// anyFailedSince reports whether the cluster has recorded an operation that began after a time and did not succeed.
func (o *observer) anyFailedSince(ctx context.Context, since time.Time) (bool, error) {
	operations, err := o.client.Operations(ctx)
	return slices.ContainsFunc(operations, func(op api.Operation) bool {
		return op.Started.After(since) && (op.Status == cluster.OpFailed || op.Status == cluster.OpAborted)
	}), err
}

// readWorld converts the last status, and reads all other objects.
func (o *observer) readWorld(ctx context.Context) (model.World, error) {
	seen := model.World{}
	for _, c := range o.containers {
		id := strconv.Itoa(c.ID)
		seen.Put(model.Container, id, containerFacts(c))
		for _, s := range slices.DeleteFunc(slices.Clone(c.Snapshots), isTemporary) {
			seen.Put(model.Snapshot, id+"/"+s.Name, model.Facts{commands.HasMemory: yesNo(s.Memory)})
		}
	}
	for _, h := range o.hosts {
		rest := asText(h.UserLabels, h.Reserve, h.MaxContainers, h.Watts)
		seen.Put(model.Host, h.Name, model.Facts{model.State: string(h.State), commands.Rest: rest})
	}
	for _, read := range []func(context.Context, model.World) error{
		o.readProjects, o.readVolumes, o.readTemplates, o.readPools, o.readNetworks, o.readSettings, o.readOrphans,
		o.readPlans,
	} {
		if err := read(ctx, seen); err != nil {
			return nil, err
		}
	}
	return seen, nil
}

func containerFacts(c api.Container) model.Facts {
	facts := model.Facts{
		"project": c.Project, model.Owner: c.Host, model.Digest: c.Digest, model.State: stateOf(string(c.State)),
		model.Trashed: yesNo(!c.Trashed.IsZero()), model.Asleep: yesNo(c.State == cluster.Sleeping),
		model.Restarts: strconv.Itoa(c.Restarted), model.Failovers: fmt.Sprint(c.HA.Attempts),
		model.Shared: yesNo(c.HA.Shared), commands.StandbyReady: yesNo(c.HA.Ready),
		commands.Sleeping: yesNo(c.State == cluster.Sleeping), "scripts": "",
	}
	for _, s := range setting.All() {
		if !s.Edit {
			facts[s.Flag()] = normalized(strings.Join(s.Words(&c.Spec), " "))
		}
	}
	facts["storage"] = cmp.Or(c.Storage, cluster.LocalStorage)
	for _, event := range slices.Sorted(maps.Keys(c.Scripts)) {
		facts["scripts"] += fmt.Sprintf("[%s] ", event)
	}

	// The names of volumes change in a restore, so the model has their sources.
	delete(facts, "volume")
	for _, path := range model.Paths() {
		facts[model.Mount+path] = ""
	}
	for _, m := range c.Mounts {
		if m.Path == commands.DirectoryPath {
			continue // the fact "bind" has it
		}
		facts[model.Mount+m.Path] = m.Source
		if m.ReadOnly {
			facts[model.Mount+m.Path] += model.ReadOnly
		}
	}
	return facts
}

// normalized gives all durations one form.
func normalized(value string) string {
	if d, err := time.ParseDuration(value); err == nil && strings.HasSuffix(value, "s") {
		return d.String()
	}
	return value
}

func yesNo(yes bool) string {
	if yes {
		return model.Yes
	}
	return model.No
}

func asText(values ...any) string {
	text, _ := json.Marshal(values) // the types of the API always encode
	return string(text)
}

func mebibytes(bytes int64) string {
	if bytes == 0 {
		return "0"
	}
	return fmt.Sprintf("%dM", bytes>>20)
}

func (o *observer) readProjects(ctx context.Context, seen model.World) (err error) {
	free := func(quota, used int64, shift int) string {
		if quota == 0 {
			return strconv.Itoa(math.MaxInt32)
		}
		return fmt.Sprint((quota - used) >> shift)
	}
	o.projects, err = o.client.Projects(ctx)
	for _, p := range o.projects {
		var granted []string
		for _, grant := range p.Networks {
			granted = append(granted, grant.Network)
		}
		seen.Put(model.Project, p.Name, model.Facts{
			"containers": fmt.Sprint(p.Containers), "ram": mebibytes(p.RAM), "disk": mebibytes(p.Disk),
			model.Suspended: yesNo(p.Suspension != nil),
			commands.Rest: asText(p.MilliCPU, p.Addresses, p.Ports, p.Nesting, p.Firewall, p.Defaults, p.Maxima,
				granted, p.Storage, p.AllowedStorage, p.StorageQuotas),
			commands.Restricted:     yesNo(len(p.Maxima)+len(p.AllowedStorage)+len(p.StorageQuotas) > 0),
			commands.FreeContainers: free(p.Containers, p.Usage.Containers, 0),
			commands.FreeRAM:        free(p.RAM, p.Usage.RAM, 20),
			commands.FreeDisk:       free(p.Disk, p.Usage.Disk, 20),
		})
	}
	return err
}

func (o *observer) readVolumes(ctx context.Context, seen model.World) error {
	volumes, err := o.client.Volumes(ctx)
	for _, v := range volumes {
		seen.Put(model.Volume, v.Source, model.Facts{
			"project": v.Project, "name": v.Name, "size": mebibytes(v.Size),
			"storage": cmp.Or(v.Storage, cluster.LocalStorage), commands.VolumeHost: v.Host,
		})
	}
	return err
}

func (o *observer) readTemplates(ctx context.Context, seen model.World) error {
	templates, err := o.client.Templates(ctx)
	for _, t := range templates {
		seen.Put(model.Template, t.Project+"/"+t.Name, model.Facts{"project": t.Project, model.Digest: t.Digest})
	}
	return err
}

func (o *observer) readPools(ctx context.Context, seen model.World) error {
	pools, err := o.client.StoragePools(ctx)
	for _, p := range pools {
		var hosts []string
		for _, h := range p.Hosts {
			hosts = append(hosts, h.Host)
		}
		seen.Put(model.Pool, p.Name, model.Facts{"hosts": strings.Join(hosts, " ")})
	}
	return err
}

func (o *observer) readNetworks(ctx context.Context, seen model.World) error {
	networks, err := o.client.Networks(ctx)
	for _, n := range networks {
		seen.Put(model.Network, n.Name, model.Facts{commands.Rest: asText(n.Kind, n.Pools)})
	}
	return err
}

func (o *observer) readSettings(ctx context.Context, seen model.World) error {
	settings, err := o.client.Settings(ctx)
	seen.Put(model.Cluster, "", model.Facts{commands.Rest: asText(settings)})
	return err
}

func (o *observer) readOrphans(ctx context.Context, seen model.World) error {
	list, err := o.client.Orphans(ctx)
	for _, orphan := range list.Orphans {
		seen.Put(model.Orphan, orphan.ID, model.Facts{
			"reason":     orphan.Name + " on " + orphan.Host + ": " + orphan.Reason,
			fromFailover: yesNo(!orphan.FailedOver.IsZero()),
		})
	}
	return err
}

// fromFailover is model.Yes for an orphan that is the old copy of a container that failed over.
const fromFailover = "from a failover"

func (o *observer) readPlans(ctx context.Context, seen model.World) error {
	operations, err := o.client.Operations(ctx)
	for _, op := range operations {
		if op.Status == cluster.OpProposed {
			seen.Put(model.Plan, op.ID, model.Facts{})
		}
	}
	return err
}
