package confine

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/cluster"
)

// FilterResponse implements rpc.Policy. Values may share memory with the state, so it copies what it changes.
func (p *policy) FilterResponse(value any, err error) (any, error) {
	if err != nil {
		return nil, p.filterError(err)
	}
	switch v := value.(type) {
	case api.Container:
		return p.filterContainer(v), nil
	case []api.Container:
		return each(v, p.filterContainer), nil
	case api.Template:
		return p.filterTemplate(v), nil
	case []api.Template:
		return each(v, p.filterTemplate), nil
	case api.Status:
		value = p.filterStatus(v)
	case api.RemovedHost:
		v.Containers = each(v.Containers, p.filterContainer)
		return v, nil
	case api.OrphanList:
		v.Orphans = each(v.Orphans, func(o api.Orphan) api.Orphan {
			if o.Record.Settings != nil {
				o.Record.Settings = new(p.filterContainer(*o.Record.Settings))
			}
			o.Record.Templates = each(o.Record.Templates, p.filterTemplate)
			return o
		})
		return v, nil
	}
	if !p.caller.Confined {
		return value, nil
	}
	switch v := value.(type) {
	case api.Operation:
		if !p.ownsOperation(v) {
			return nil, rpc.NotFound("operation", v.ID, "vzcluster operation ls")
		}
		return p.filterOperation(v), nil
	case []api.Operation:
		return p.filterOperations(v), nil
	case []api.BackupTarget:
		return each(v, func(t api.BackupTarget) api.BackupTarget {
			return api.BackupTarget{Name: t.Name, Created: t.Created, Damaged: t.Damaged}
		}), nil
	case []api.BackupSchedule:
		return each(v, func(s api.BackupSchedule) api.BackupSchedule {
			s.Operation = ""
			if s.Error != "" { // it may name the containers of other projects
				s.Error = "a backup of the last run failed; 'vzcluster show' has the result for each container"
			}
			return s
		}), nil
	case []api.Schedule:
		return each(v, func(s api.Schedule) api.Schedule {
			if s.Error != "" { // as above
				s.Error = "a snapshot of the last run failed; 'vzcluster events' has the failures of your containers"
			}
			return s
		}), nil
	case []api.ContainerSummary:
		return each(v, func(c api.ContainerSummary) api.ContainerSummary {
			c.NetworkFault = filterNetworkFault(c.NetworkFault)
			return c
		}), nil
	case []api.Created:
		return each(v, filterCreated), nil
	case api.Volume:
		v.Notes = each(v.Notes, p.filterText)
		return filterVolume(v), nil
	case []api.Volume:
		return each(v, filterVolume), nil
	case []api.StoragePool:
		v = slices.DeleteFunc(slices.Clone(v), func(o api.StoragePool) bool { return !p.rules().AllowsStorage(o.Name) })
		return each(v, func(o api.StoragePool) api.StoragePool {
			return api.StoragePool{Name: o.Name, Kind: o.Kind, Default: o.Default, Hosts: []api.StorageHost{}}
		}), nil
	case []api.Network:
		return each(v, func(n api.Network) api.Network {
			n.VLAN = 0
			n.Bridge = ""
			n.VNI = 0
			if n.Floating != nil {
				n.Floating = &api.Floating{Addresses: n.Floating.Addresses}
			}
			return n
		}), nil
	case []api.Process:
		return each(v, func(process api.Process) api.Process {
			process.PID = process.Inside
			return process
		}), nil
	}
	return value, nil
}

func each[T any](list []T, filter func(T) T) []T {
	list = slices.Clone(list)
	for i := range list {
		list[i] = filter(list[i])
	}
	return list
}

// NoCapacity replaces the scheduler's explanations, which describe the hosts and their other containers.
const NoCapacity = "the cluster does not have enough free capacity"

// AskForUpgrade replaces the names of the hosts to upgrade.
const AskForUpgrade = "ask an administrator of the cluster to upgrade the hosts"

func (p *policy) filterError(err error) error {
	if !p.caller.Confined {
		return err
	}
	e := *rpc.ToAPI(err)
	if e.Code == api.CodeNoFit {
		return api.Errorf(e.Code, "choose lower limits, or ask an administrator of the cluster", NoCapacity)
	}
	if e.Code == api.CodeUpgradeRequired && !strings.HasSuffix(e.Hint, AskForUpgrade) {
		return api.Errorf(e.Code, AskForUpgrade, "the request needs a newer version of vzcluster")
	}
	e.Message = p.filterText(hidePaths(p.hideTargets(e.Message), p.mountsOf(p.id)))
	e.Hint = p.filterText(e.Hint)
	return &e
}

// mention matches the ways in which messages name a container: by cluster.Container.Ref, and by its CTID alone.
var mention = regexp.MustCompile(`[\w./-]+ \((\d+)\)|container (\d{3,})( in the trash \([^)]*\))?`)

// addressHolder matches a host in the error about a taken address.
var addressHolder = regexp.MustCompile(`taken by host "[^"]*"`)

// filterText removes host paths, the containers of other projects, and the host that has an address, from a message. It
// treats a CTID that does not exist alike, because a message may repeat the caller's input.
func (p *policy) filterText(text string) string {
	text = addressHolder.ReplaceAllString(hidePaths(text, nil), "taken")
	return mention.ReplaceAllStringFunc(text, func(found string) string {
		parts := mention.FindStringSubmatch(found)
		if id, _ := strconv.Atoi(parts[1] + parts[2]); id < cluster.FirstCTID || p.owns(id) ||
			parts[1]+parts[2] == p.ref {
			return found
		}
		return "another container"
	})
}

func (p *policy) owns(id int) bool {
	c := p.state().Container(id)
	return c != nil && p.caller.Sees(c.Project)
}

func (p *policy) filterContainer(c api.Container) api.Container {
	c.Scripts = c.Scripts.Names() // their text may contain secrets of the hosts
	// may not enter it
	if p.caller.Role == cluster.RoleViewer ||
		reachesHost(&cluster.Container{Spec: cluster.Spec{Mounts: c.Mounts, Features: c.Features}}) {
		c.Application = c.WithoutSecrets()
		if c.UserDataDigest != "" {
			c.UserDataDigest = api.HiddenDigest // it would let the user test guesses of a password in the data
		}
	}
	if !p.caller.Confined {
		return c
	}
	c.NetworkFault = filterNetworkFault(c.NetworkFault)
	c.Pending = p.filterText(hidePaths(c.Pending, c.Mounts))
	c.Placement = ""
	c.ReservedDemand = cluster.Demand{} // it would reveal the overcommit ratios
	c.UIDBase = 0
	c.AdoptedFrom = ""
	c.HA.Warning = ""
	c.HA.Error = ""
	c.HA.OldCopy = ""
	c.HA.Failover.Blocked = p.filterText(c.HA.Failover.Blocked)
	if c.Detail = p.filterText(hidePaths(c.Detail, c.Mounts)); c.Waiting() && c.Detail != "" {
		c.Detail = NoCapacity
	}
	c.Notes = each(c.Notes, p.filterText)
	c.Backup.Error = p.filterText(p.hideTargets(c.Backup.Error))
	c.History = each(c.History, func(e cluster.Event) cluster.Event {
		e.Why = ""
		e.Operation = ""
		return e
	})
	c.Mounts = each(c.Mounts, func(m cluster.Mount) cluster.Mount {
		m.Device = 0
		if isHostMount(m) {
			m.Source = hiddenPath
		}
		return m
	})
	return c
}

// HostNetworkFault begins the network fault of a container if its host has the fault. The rest describes that host.
const HostNetworkFault = "the network of its host has a fault"

func filterNetworkFault(text string) string {
	if strings.HasPrefix(text, HostNetworkFault) {
		return HostNetworkFault
	}
	return text
}

// hiddenPath replaces a directory of a host. It is absolute, because clients recognize such directories by that.
const hiddenPath = "/(hidden)"

func filterCreated(c api.Created) api.Created {
	c.Why = ""
	if c.Host == "" {
		c.Why = NoCapacity
	}
	return c
}

func (p *policy) filterTemplate(t api.Template) api.Template {
	if p.caller.Role == cluster.RoleViewer {
		t.Image = t.Image.WithoutSecrets()
	}
	if p.caller.Confined {
		t.Hosts = []string{}
	}
	return t
}

func filterVolume(v api.Volume) api.Volume {
	v.Device = 0
	v.AdoptedFrom = ""
	v.StaleWriter = cluster.StaleWriter{}
	if !v.Managed() {
		v.Source = hiddenPath
	}
	return v
}

func (p *policy) filterStatus(s api.Status) api.Status {
	s.Containers = each(s.Containers, p.filterContainer)
	if !p.caller.Confined {
		return s
	}
	return api.Status{
		Joined: s.Joined, Quorum: s.Quorum, Stale: s.Stale, Version: s.Version, Project: p.caller.Project,
		CAFingerprint: s.CAFingerprint, MixedKernels: s.MixedKernels,
		Hosts: []api.Host{}, Containers: s.Containers, Operations: p.filterOperations(s.Operations),
	}
}

// ownsOperation reports whether an operation concerns only a container of the project. A plan never does, nor does an
// operation on an earlier container with the same CTID.
func (p *policy) ownsOperation(op api.Operation) bool {
	c := p.state().Container(op.Container)
	// A wrong clock can date a container or a project after its operations. The generation needs no clock: that of a
	// container is above all generations of the earlier ones with its CTID.
	ofThisContainer := c != nil && op.Generation == c.Generation
	if op.Backup != nil { // its container may be gone
		project := p.state().Project(p.caller.Project)
		if project == nil || op.Backup.Project != p.caller.Project {
			return false
		}
		ofOwnContainer := ofThisContainer && p.caller.Sees(c.Project)
		return ofOwnContainer || !op.Started.Before(project.Created)
	}
	if op.IsPlan() || c == nil {
		return false
	}
	ofEarlierContainer := op.Final() && !ofThisContainer && op.Started.Before(c.Created)
	return p.caller.Sees(c.Project) && !ofEarlierContainer
}

func (p *policy) filterOperations(ops []api.Operation) []api.Operation {
	return each(slices.DeleteFunc(slices.Clone(ops), func(op api.Operation) bool { return !p.ownsOperation(op) }),
		p.filterOperation)
}

func (p *policy) filterOperation(op api.Operation) api.Operation {
	op.Why = ""
	op.Parent = ""
	op.Relief = false // it says that a host was short
	if op.Backup != nil {
		op = p.filterJob(op)
		op.Error = p.hideTargets(op.Error)
	}
	op.Error = p.filterText(hidePaths(op.Error, p.mountsOf(op.Container)))
	if op.Result != nil {
		op.Result = new(*op.Result)
		op.Result.StartFailure = p.filterText(hidePaths(op.Result.StartFailure, p.mountsOf(op.Container)))
	}
	if op.Kind == cluster.OpMount && op.Error != "" {
		op.Error = "the mount was not added" // the cause may name a directory of the host
	}
	if op.Kind.MovesDisks() && op.Error != "" {
		op.Error = "the migration did not finish" // the cause describes the hosts
	}
	return op
}
