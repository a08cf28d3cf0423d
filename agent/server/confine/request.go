package confine

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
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
	case *api.DryRunRequest:
		if len(req.Assume) <= api.MaxAssumed { // otherwise the handler refuses the request
			req.Assume = slices.DeleteFunc(req.Assume, func(s api.DryRunStep) bool { return p.checkStep(s) != nil })
		}
		return p.checkStep(req.Check)
	case *api.SetRequest:
		return p.checkSet(setting.Patch(*req))
	case *api.CloneRequest:
		if err := p.checkClone(*req); err != nil {
			return err
		}
	case *api.ClonesRequest:
		if err := p.checkClone(req.Clone); err != nil {
			return err
		}
	case *api.TemplateCreateRequest:
		key, _ := p.caller.Key("template", req.Name) // the handler reports the error
		if p.caller.Confined && p.caller.Role != cluster.RoleAdmin && p.state().Template(key) != nil {
			return p.deny("replace template " + req.Name)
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
	case *api.SwitchRequest:
		if err := p.checkSize("list of volumes", len(strings.Join(req.SkipVolumes, " ")), 0, maxText); err != nil {
			return err
		}
	case *api.ReinstallRequest:
		if err := cmp.Or(p.checkSize("list of paths to keep", len(strings.Join(req.Keep, " ")), 0, maxText),
			p.checkReinstall(req.Template)); err != nil {
			return err
		}
	case *api.ActionRequest:
		if !p.caller.Role.Includes(cluster.RoleOperator) {
			req.Keep = true
			if req.Force && !p.caller.Confined { // that would abort the migrations of operators
				return p.deny("use --force")
			}
		}
		if p.caller.Confined && time.Duration(req.Grace) > maxGrace {
			return p.deny("give a container more than " + maxGrace.String() + " to stop")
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

// checkStep applies the checks of the real requests to a step of a dry run.
func (p *policy) checkStep(step api.DryRunStep) error {
	if step.Container != nil {
		if err := p.checkCreate(*step.Container); err != nil {
			return err
		}
		step.Container = nil
	}
	if step.Volume != nil {
		if err := p.CheckRequest(step.Volume); err != nil {
			return err
		}
	}
	return p.checkFields(step, api.DryRunStep{})
}

func (p *policy) checkCreate(req api.CreateRequest) error {
	spec := req.Spec
	req.Spec = cluster.Spec{}
	if spec.Limits == (cluster.Limits{}) { // an empty body, which the handler refuses
		spec.Limits = setting.Defaults().Limits
	}
	project, _, err := p.caller.NewName(req.Project, spec.Name)
	if err != nil {
		return err
	}
	return cmp.Or(
		p.checkMounts(project, spec.Mounts), p.checkFeatures(nil, spec.Features), p.checkPorts(spec.Ports),
		p.checkOwnTemplate(spec.Template),
		p.checkRecord(&cluster.Container{}, spec.Text, spec.Labels, spec.Ports),
		p.checkFields(req, api.CreateRequest{}), p.checkSpec(setting.Defaults(), spec),
	)
}

func (p *policy) checkSet(patch setting.Patch) error {
	c, err := p.container()
	if err != nil {
		return err
	}
	next, err := patch.Apply(c.Spec)
	if err != nil {
		return err
	}
	// A volume could replace its programs, and a removed mount stays until the restart.
	if len(patch.Mounts()) > 0 || patch["unbind"] != nil {
		if err := cmp.Or(p.checkMounts(c.Project, patch.Mounts()), p.checkEnter(c)); err != nil {
			return err
		}
	}
	// A command or a variable runs code. Admitting an unchanged variable would confirm a guess of its hidden value.
	if patch["env"] != nil || patch["unset_env"] != nil || !next.Application.Equal(c.Application) {
		if err := p.checkEnter(c); err != nil {
			return err
		}
	}
	for _, s := range setting.All() {
		if value := patch[s.Key]; s.Edit && value != nil {
			if err := p.checkSetting(s, nil, value); err != nil {
				return err
			}
		}
		// checkSpec admits a repeated value. Writing it back could undo an administrator's concurrent change.
		if s.Access.Scope == setting.AdminScope {
			delete(patch, s.Key)
		}
	}
	added := slices.DeleteFunc(slices.Clone(next.Ports),
		func(port cluster.PublishedPort) bool { return slices.Contains(c.Ports, port) })
	kept := slices.DeleteFunc(slices.Clone(c.Ports), func(port cluster.PublishedPort) bool {
		return slices.ContainsFunc(setting.Get[[]cluster.PublishedPort](patch, "unpublish"), port.RemovedBy)
	})
	more := slices.DeleteFunc(slices.Clone(setting.Get[[]cluster.PublishedPort](patch, "publish")),
		func(port cluster.PublishedPort) bool { return slices.Contains(kept, port) })
	ports := slices.Concat(kept, more)
	return cmp.Or(
		p.checkFeatures(c.Features, next.Features), p.checkPorts(added),
		p.checkRecord(c, next.Text, setting.Get[map[string]string](patch, "labels"), ports), p.checkSpec(c.Spec, next),
	)
}

// checkClone refuses a clone that would inherit a setting that the caller could not give a new container.
func (p *policy) checkClone(req api.CloneRequest) error {
	c, err := p.container()
	if err != nil {
		return err
	}
	if err := cmp.Or(p.checkEnter(c), p.checkMounts(c.Project, req.Mounts()),
		p.checkRecord(c, c.Text, req.Labels, nil), p.checkPorts(req.Ports),
		p.checkPortCount(nil, req.Ports)); err != nil {
		return err
	}
	for _, m := range req.Inherited(c) {
		if p.caller.Confined && c.CloneCopies(m) && m.Size == 0 {
			return p.deny("copy volume " + m.Volume + ", which has no size limit; leave it out with --unbind " + m.Path)
		}
	}
	inherited := setting.ForClone(c.WithoutMACs())
	err = cmp.Or(p.checkFeatures(nil, c.Features), p.checkSpec(setting.Defaults(), inherited))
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
		for c := range s.With(state.HasMounts) { // the volume may hold its programs, and a reader sees its files
			switch {
			case !slices.ContainsFunc(c.Mounts, func(o cluster.Mount) bool { return s.VolumeOf(c, o) == v }):
			case reachesHost(c):
				return p.deny("mount volume " + v.Name + " of " + c.Ref() +
					", which has a directory or device of its host")
			case c.Disabled && p.caller.Confined:
				return p.deny("mount volume " + v.Name + " of " + c.Ref() + ", which is disabled")
			}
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
		case had || !p.caller.Confined:
		case name == cluster.FeatureFullSandboxes: // it grants nothing
		case name != cluster.FeatureNesting:
			return p.deny("enable the feature " + name)
		default:
			if project := p.state().Project(p.caller.Project); project == nil || !project.Nesting {
				return p.deny("enable the feature nesting, unless the project allows it ('vzcluster project set " +
					cluster.ProjectName(p.caller.Project) + " --nesting')")
			}
		}
	}
	return nil
}

// checkPorts admits only the ports that were granted to the project. The state chooses automatic ones among those.
func (p *policy) checkPorts(ports []cluster.PublishedPort) error {
	if !p.caller.Confined {
		return nil
	}
	var granted cluster.HostPorts
	if project := p.state().Project(p.caller.Project); project != nil {
		granted = project.Ports
	}
	for _, port := range ports {
		if port.Auto && granted == "" {
			return p.deny("publish a port of the hosts, because the project has none ('vzcluster project show')")
		}
		inside := granted.Contains(int(port.Host)) && granted.Contains(port.LastHost())
		if !port.Auto && !inside {
			return p.deny(fmt.Sprintf(
				"publish port %s of the hosts, which is not among the project's ports ('vzcluster project show')",
				port.HostSide()))
		}
	}
	return nil
}
