package runc

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/vzcluster/vzcluster/runtime"
)

// applicationUser is the annotation that names the user of an application. A system container does not have it. The
// name is resolved only when a process starts, so that a change of /etc/passwd cannot make a migration fail.
const applicationUser = "vzcluster.user"

const defaultPath = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

// setInit completes a specification with the command, environment and directory of PID 1.
func setInit(spec *specs.Spec, s runtime.Spec, unified bool) {
	// Debian 13's ping and many images need ICMP sockets. The kernel rejects the range of groups that distributions set
	// for them, because it exceeds the IDs of a container.
	if s.Systemd || s.Application != nil {
		spec.Linux.Sysctl = map[string]string{"net.ipv4.ping_group_range": fmt.Sprintf("0 %d", runtime.UIDs-1)}
	}

	p := spec.Process
	if s.Application == nil {
		p.Args = initArgs(s, unified)
		p.Cwd = "/"
		p.Env = mergeEnv([]string{"container=vzcluster", defaultPath, "TERM=linux"}, s.Env)
		return
	}
	p.Args = s.Init
	p.Cwd = cmp.Or(s.Application.Dir, "/")
	p.Env = mergeEnv([]string{"container=vzcluster", defaultPath, "HOSTNAME=" + s.Hostname}, s.Env)
	spec.Annotations = map[string]string{applicationUser: cmp.Or(s.Application.User, "0")}
	// Images rely on this default of Docker: any user may listen on port 80.
	spec.Linux.Sysctl["net.ipv4.ip_unprivileged_port_start"] = "0"
}

// processFor returns the process of a specification as it runs for a user, who is resolved in root. An empty name
// selects the application's user, or else root.
func processFor(spec *specs.Spec, root, name string) (p specs.Process, home string, err error) {
	own, isApplication := spec.Annotations[applicationUser]
	u := user{home: "/root"}
	name = cmp.Or(name, own)
	if name != "" {
		if u, err = lookupUser(root, name, isApplication); err != nil {
			return p, "", err
		}
	}
	if max(u.uid, u.gid) >= runtime.UIDs {
		return p, "", fmt.Errorf("the user %s has the ID %d:%d, but a container has only IDs up to %d", name, u.uid,
			u.gid, runtime.UIDs-1)
	}
	homeMayBeMissing := isApplication && u.home != ""
	if !homeMayBeMissing && !isDir(root, u.home) {
		u.home = "/"
	}
	p = *spec.Process
	p.User = specs.User{UID: uint32(u.uid), GID: uint32(u.gid)}
	for _, g := range u.groups {
		if gid := atoi(g); gid < runtime.UIDs {
			p.User.AdditionalGids = append(p.User.AdditionalGids, uint32(gid))
		}
	}
	// Otherwise a setgid program could drop the group.
	if isApplication && !slices.Contains(p.User.AdditionalGids, p.User.GID) {
		p.User.AdditionalGids = append(p.User.AdditionalGids, p.User.GID)
	}
	p.Env = mergeEnv([]string{"HOME=" + u.home}, p.Env)
	return p, u.home, nil
}

// execProcess returns the process for a command in the container that has the specification and the root.
func execProcess(spec *specs.Spec, root string, o runtime.ExecOptions) (specs.Process, error) {
	p, home, err := processFor(spec, root, o.User)
	if err != nil {
		return p, err
	}
	if _, isApplication := spec.Annotations[applicationUser]; !isApplication {
		p.Cwd = home
	} else if !isDir(root, p.Cwd) {
		p.Cwd = "/"
	}
	p.Args = o.Args
	p.Cwd = cmp.Or(o.Dir, p.Cwd)
	p.Env = mergeEnv(p.Env, o.Env)
	return p, nil
}

// mergeEnv returns the NAME=VALUE pairs of base and over. Those of over replace those with the same name.
func mergeEnv(base, over []string) []string {
	replaced := map[string]bool{}
	for _, pair := range over {
		name, _, _ := strings.Cut(pair, "=")
		replaced[name] = true
	}
	return append(slices.DeleteFunc(slices.Clone(base), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return replaced[name]
	}), over...)
}
