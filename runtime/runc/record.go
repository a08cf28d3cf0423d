package runc

import (
	"fmt"

	"github.com/opencontainers/cgroups"
	devices "github.com/opencontainers/cgroups/devices/config"
	"github.com/opencontainers/runc/libcontainer/configs"
	"github.com/opencontainers/runc/libcontainer/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"
)

// configOf translates a specification to the parts of runc's configuration that a running container needs. runc's own
// translation needs cgo. TestPreparedAsRuncDoes compares the two.
func (r *Runc) configOf(spec *specs.Spec, bundle string) (*configs.Config, error) {
	ids := make([]configs.IDMap, len(spec.Linux.UIDMappings))
	for i, m := range spec.Linux.UIDMappings {
		ids[i] = configs.IDMap{ContainerID: int64(m.ContainerID), HostID: int64(m.HostID), Size: int64(m.Size)}
	}
	caps := spec.Process.Capabilities
	c := &configs.Config{
		Version: spec.Version, Rootfs: spec.Root.Path, Hostname: spec.Hostname, Labels: []string{"bundle=" + bundle},
		UIDMappings: ids, GIDMappings: ids, MaskPaths: spec.Linux.MaskedPaths,
		Capabilities: &configs.Capabilities{
			Bounding: caps.Bounding, Effective: caps.Effective, Permitted: caps.Permitted,
		},
		Cgroups: &cgroups.Cgroup{
			Path: spec.Linux.CgroupsPath, Resources: &cgroups.Resources{Devices: deviceRules(spec.Linux.Resources)},
		},
	}
	if r.cfg.Unified { // the container manages its own part
		owner := int(ids[0].HostID)
		c.Cgroups.OwnerUID = &owner
	}
	for _, n := range spec.Linux.Namespaces {
		c.Namespaces = append(c.Namespaces, configs.Namespace{Type: namespaces[n.Type]})
	}
	var err error
	if c.Seccomp, err = seccompConfig(spec.Linux.Seccomp); err != nil {
		return nil, fmt.Errorf("failed to translate the seccomp profile: %w", err)
	}
	return c, nil
}

// namespaces maps OCI namespace types to runc's.
var namespaces = map[specs.LinuxNamespaceType]configs.NamespaceType{
	specs.CgroupNamespace: configs.NEWCGROUP, specs.IPCNamespace: configs.NEWIPC, specs.MountNamespace: configs.NEWNS,
	specs.NetworkNamespace: configs.NEWNET, specs.PIDNamespace: configs.NEWPID, specs.TimeNamespace: configs.NEWTIME,
	specs.UserNamespace: configs.NEWUSER, specs.UTSNamespace: configs.NEWUTS,
}

// deviceRules returns the rules for the granted devices and for those that runc allows by default.
func deviceRules(given *specs.LinuxResources) (all []*devices.Rule) {
	allow := func(kind devices.Type, major, minor int64, access string) {
		all = append(all, &devices.Rule{
			Type: kind, Major: major, Minor: minor, Permissions: devices.Permissions(access), Allow: true,
		})
	}
	if given != nil {
		for _, d := range given.Devices {
			allow(devices.Type(d.Type[0]), *d.Major, *d.Minor, d.Access)
		}
	}
	allow(devices.CharDevice, devices.Wildcard, devices.Wildcard, "m") // mknod does not grant access
	allow(devices.BlockDevice, devices.Wildcard, devices.Wildcard, "m")
	for _, memory := range []int64{3, 8, 7} { // null, random, full
		allow(devices.CharDevice, 1, memory, "rwm")
	}
	allow(devices.CharDevice, 5, 0, "rwm")                  // tty
	allow(devices.CharDevice, 1, 5, "rwm")                  // zero
	allow(devices.CharDevice, 1, 9, "rwm")                  // urandom
	allow(devices.CharDevice, 136, devices.Wildcard, "rwm") // terminals
	allow(devices.CharDevice, 5, 2, "rwm")                  // ptmx
	allow(devices.CharDevice, 10, 200, "rwm")               // tun
	return all
}

// seccompConfig translates a seccomp profile that has only numeric arguments.
func seccompConfig(p *specs.LinuxSeccomp) (*configs.Seccomp, error) {
	action, err := seccomp.ConvertStringToAction(string(p.DefaultAction))
	if err != nil {
		return nil, err
	}
	f := &configs.Seccomp{
		DefaultAction: action, DefaultErrnoRet: p.DefaultErrnoRet,
		Flags: []specs.LinuxSeccompFlag{specs.LinuxSeccompFlagSpecAllow}, // runc's default
	}
	for _, a := range p.Architectures {
		name, err := seccomp.ConvertStringToArch(string(a))
		if err != nil {
			return nil, err
		}
		f.Architectures = append(f.Architectures, name)
	}
	for _, group := range p.Syscalls {
		action, err := seccomp.ConvertStringToAction(string(group.Action))
		if err != nil {
			return nil, err
		}
		args := []*configs.Arg{}
		for _, a := range group.Args {
			op, err := seccomp.ConvertStringToOperator(string(a.Op))
			if err != nil {
				return nil, err
			}
			args = append(args, &configs.Arg{Index: a.Index, Value: a.Value, ValueTwo: a.ValueTwo, Op: op})
		}
		for _, name := range group.Names {
			f.Syscalls = append(f.Syscalls,
				&configs.Syscall{Name: name, Action: action, ErrnoRet: group.ErrnoRet, Args: args})
		}
	}
	return f, nil
}
