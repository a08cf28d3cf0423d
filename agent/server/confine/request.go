package confine

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Bounds for the users of a project.
const (
	maxPIDs     = 16384 // process IDs are shared with the host, and no quota covers them
	maxCPUUnits = 1024  // the normal weight
	maxIOWeight = 100   // the normal weight
)

// CheckRequest implements rpc.Policy.
func (p *policy) CheckRequest(body any) error {
	switch req := body.(type) {
	case *api.CreateRequest:
		return p.checkCreate(*req)
	case *api.CreateManyRequest:
		for _, one := range req.Containers {
			if err := p.checkCreate(one); err != nil {
				return err
			}
		}
	case *api.SetRequest:
		return p.checkSet(*req)
	case *api.CloneRequest:
		if err := p.checkClone(*req); err != nil {
			return err
		}
	case *api.VolumeRequest:
		if p.caller.Confined && req.Size == 0 && req.Source == "" {
			return p.deny("create a volume without a size limit (--size)")
		}
	case *api.VolumeResizeRequest:
		if p.caller.Confined && req.Size == 0 && req.Delta == 0 {
			return p.deny("remove the size limit of a volume")
		}
	case *api.SnapshotRequest:
		if err := p.checkSize("description", len(req.Text), 0, maxText); err != nil {
			return err
		}
	case *api.ReinstallRequest:
		if err := p.checkSize("list of paths to keep", len(strings.Join(req.Keep, " ")), 0, maxText); err != nil {
			return err
		}
	case *state.BeginRestore:
		return p.checkRestore(req)
	case *state.RestoreContainer:
		return p.checkReplaced(req)
	case *cluster.Manifest: // its files are read
		return p.checkEnter(req.Container)
	case *state.PutTemplate:
		return p.checkTemplate(*req)
	case *api.HostStateRequest:
		if req.State != cluster.HostActive && req.State != cluster.HostCordoned {
			return p.deny("do more to a host than cordon or activate it")
		}
	}
	return p.checkFields(body, reflect.Zero(reflect.TypeOf(body)).Interface())
}

func (p *policy) checkCreate(req api.CreateRequest) error {
	if req.Limits == (cluster.Limits{}) { // an empty body, which the handler refuses
		req.Limits = api.DefaultLimits()
	}
	project, _, err := p.caller.NewName(req.Project, req.Name)
	if err != nil {
		return err
	}
	return cmp.Or(
		p.checkMounts(project, req.Mounts), p.checkFeatures(nil, req.Features), p.checkPorts(req.Publish),
		p.checkNetworks(project, append([]cluster.NIC{{Network: req.Network}}, req.NICs...)),
		p.checkRecord(&cluster.Container{}, req.Text, req.Labels, len(req.Publish)),
		p.checkFields(req, api.CreateRequest{}), p.checkLimits(api.DefaultLimits(), req.Limits),
	)
}

// checkSet admits a restricted setting that keeps its current value, because 'vzcluster apply' may repeat it.
func (p *policy) checkSet(req api.SetRequest) error {
	c, err := p.container()
	if err != nil {
		return err
	}
	if req, err = req.WithSizes(c); err != nil {
		return err
	}
	if len(req.MountAdd)+len(req.MountDel) > 0 { // a volume could replace its programs, and a removed mount stays until the restart
		if err := cmp.Or(p.checkMounts(c.Project, req.MountAdd), p.checkEnter(c)); err != nil {
			return err
		}
	}
	// A command or a variable runs code. Admitting an unchanged variable would confirm a guess of its hidden value.
	if len(req.Env) > 0 || !c.Application.With(req.ApplicationChange).Equal(c.Application) {
		if err := p.checkEnter(c); err != nil {
			return err
		}
	}
	if rules := req.RulesOver(c.Rules); rules != nil {
		if err := p.checkFields(*rules, c.Rules); err != nil {
			return err
		}
	}
	req.Rules = nil
	limits := req.LimitsOver(c.Limits)
	current := api.SetRequest{BootOrder: &c.BootOrder, Disabled: &c.Disabled, HA: new(c.HA.Enabled()), RPOMS: &c.HA.RPOMS, MaxLagMS: &c.HA.MaxLagMS}
	added := slices.DeleteFunc(slices.Clone(req.Publish), func(port cluster.PublishedPort) bool { return slices.Contains(c.Ports, port) })
	return cmp.Or(
		p.checkFeatures(c.Features, c.Features.With(req.Features)), p.checkPorts(added), p.checkNetworks(c.Project, req.NICAdd),
		p.checkRecord(c, *cmp.Or(req.Text, &c.Text), req.Labels, len(c.Ports)+len(added)-len(req.Unpublish)),
		p.checkFields(req, current), p.checkFields(limits, c.Limits), p.checkLimits(c.Limits, limits),
	)
}

// checkClone refuses a clone that would inherit a setting that the caller could not give a new container.
func (p *policy) checkClone(req api.CloneRequest) error {
	c, err := p.container()
	if err != nil {
		return err
	}
	if err := cmp.Or(p.checkEnter(c), p.checkMounts(c.Project, req.MountAdd), p.checkRecord(c, c.Text, req.Labels, 0)); err != nil {
		return err
	}
	inherited := api.CreateRequest{Limits: c.Limits, Rules: c.Rules, Disabled: c.Disabled}
	err = cmp.Or(
		p.checkFeatures(nil, c.Features), p.checkFields(inherited, api.CreateRequest{}), p.checkLimits(api.DefaultLimits(), c.Limits),
		p.checkNetworks(c.Project, []cluster.NIC{{Network: cluster.ExactNetwork(c.Network)}}),
	)
	if e, ok := err.(*api.Error); ok {
		e.Message = fmt.Sprintf("cannot clone %s with its settings: %s", c.Ref(), e.Message)
	}
	return err
}

// checkMounts admits only volumes whose data the cluster manages. The handler refuses an unknown volume.
func (p *policy) checkMounts(project string, mounts []cluster.Mount) error {
	for _, m := range mounts {
		if m.Volume == "" {
			return p.deny("mount a directory of a host")
		}
		s := p.state()
		v := s.VolumeOf(&cluster.Container{Project: project}, m)
		if v == nil {
			continue
		}
		if !v.Managed() {
			return p.deny("mount volume " + v.Name + ", which is a directory of a host")
		}
		for _, c := range s.Containers() { // the volume may hold its programs, and even a reader sees its files
			if reachesHost(c) && slices.ContainsFunc(c.Mounts, func(o cluster.Mount) bool { return s.VolumeOf(c, o) == v }) {
				return p.deny("mount volume " + v.Name + " of " + c.Ref() + ", which has a directory or device of its host")
			}
		}
	}
	return nil
}

// checkNetworks keeps a project's user out of the VLANs and bridges of other projects, because they lead to machines
// that the isolation between projects does not protect. The handler refuses an unknown network.
func (p *policy) checkNetworks(project string, nics []cluster.NIC) error {
	for _, nic := range nics {
		n := p.state().NetworkFor(project, nic.Network)
		if p.caller.Confined && n != nil && n.Project != project && (n.Kind == cluster.NetworkVLAN || n.Kind == cluster.NetworkBridge) {
			return p.deny(fmt.Sprintf("attach a container to the %s network %s of another project", n.Kind, n.Name))
		}
	}
	return nil
}

// checkFeatures checks a change of features. A device cannot be removed either, because it stays until the restart.
func (p *policy) checkFeatures(old, now cluster.Features) error {
	for _, name := range slices.Concat(old, now) {
		switch had := slices.Contains(old, name); {
		case had && slices.Contains(now, name):
		case isDevice(name):
			return p.deny("add or remove a device of a host")
		case !had && p.caller.Confined:
			return p.deny("enable the feature " + name)
		}
	}
	return nil
}

func (p *policy) checkPorts(ports []cluster.PublishedPort) error {
	for _, port := range ports {
		if !p.caller.Confined {
			break
		}
		if project := p.state().Project(p.caller.Project); project == nil || !project.Ports.Contains(int(port.Host)) {
			return p.deny(fmt.Sprintf("publish port %d of the hosts, which is not among the project's ports ('vzcluster project show')", port.Host))
		}
	}
	return nil
}

// checkLimits refuses a change by a project's user that removes a limit, or raises one that no quota covers.
func (p *policy) checkLimits(old, now cluster.Limits) error {
	if !p.caller.Confined {
		return nil
	}
	const quota = 1 << 62
	for _, l := range []struct {
		name           string
		old, now, most int64
	}{
		{"CPU", old.MilliCPU, now.MilliCPU, quota},
		{"disk", old.Disk, now.Disk, quota},
		{"process", old.PIDs, now.PIDs, max(old.PIDs, maxPIDs)},
		{"read rate", old.ReadRate, now.ReadRate, cmp.Or(old.ReadRate, quota)},
		{"write rate", old.WriteRate, now.WriteRate, cmp.Or(old.WriteRate, quota)},
		{"read IOPS", old.ReadIOPS, now.ReadIOPS, cmp.Or(old.ReadIOPS, quota)},
		{"write IOPS", old.WriteIOPS, now.WriteIOPS, cmp.Or(old.WriteIOPS, quota)},
		{"inbound bandwidth", int64(old.NetIn), int64(now.NetIn), cmp.Or(int64(old.NetIn), quota)},
		{"outbound bandwidth", int64(old.NetOut), int64(now.NetOut), cmp.Or(int64(old.NetOut), quota)},
	} {
		switch {
		case l.now == l.old:
		case l.now == 0:
			return p.deny("have a container without a " + l.name + " limit")
		case l.now > l.most:
			return p.deny(fmt.Sprintf("raise the %s limit above %d", l.name, l.most))
		}
	}
	switch {
	case now.CPUUnits > max(old.CPUUnits, maxCPUUnits):
		return p.deny(fmt.Sprintf("raise the CPU weight above %d", maxCPUUnits))
	case now.IOWeight > max(old.IOWeight, maxIOWeight):
		return p.deny(fmt.Sprintf("raise the I/O weight above %d", maxIOWeight))
	}
	return nil
}
