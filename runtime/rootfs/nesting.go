package rootfs

import (
	"bytes"
	"errors"
	"os"
	"path"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
)

// ownSettings starts the podman settings that vzcluster may replace or delete.
const ownSettings = "# Written by vzcluster for the nesting feature. Delete this line to keep your own changes.\n"

const (
	engineFile = "etc/containers/containers.conf.d/00-vzcluster.conf"
	noCgroups  = `# The host has cgroup v1, whose controllers cannot be delegated safely. The limits of this container apply.
[containers]
cgroups = "disabled"

`
	chrootBuilds = `# The default isolation of podman build needs cgroup v2 and /dev/net/tun. The host lacks at least one of them.
[engine]
env = ["BUILDAH_ISOLATION=chroot"]
`
)

// nestingHost describes what a host offers to nested containers.
type nestingHost struct {
	cgroupV2 bool // all controllers are in the unified hierarchy
	tun      bool // it has runtime.TUNDevice
}

func probeNestingHost() nestingHost {
	_, cgroupErr := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	_, tunErr := hostpath.FindDevice(runtime.TUNDevice)
	return nestingHost{cgroupV2: cgroupErr == nil, tun: tunErr == nil}
}

// devices returns the device files that a container gets. Nesting adds TUN, because podman connects build steps and
// rootless containers through slirp4netns or pasta. runc's default cgroup rules already allow that device.
func (h nestingHost) devices(s runtime.Spec) []string {
	if s.Nesting && h.tun && !slices.Contains(s.Devices, runtime.TUNDevice) {
		return append(slices.Clone(s.Devices), runtime.TUNDevice)
	}
	return s.Devices
}

// engineSettings returns the content of engineFile, or "" if podman's defaults work.
func (h nestingHost) engineSettings() string {
	switch {
	case !h.cgroupV2:
		return ownSettings + noCgroups + chrootBuilds
	case !h.tun:
		return ownSettings + chrootBuilds
	}
	return ""
}

// podman writes the settings that podman needs in a container with nesting, even if it is installed later.
func (p personalizer) podman(host nestingHost) error {
	engine := host.engineSettings()
	return p.ownFile(engineFile, engine, p.spec.Nesting && engine != "")
}

// ownFile writes or deletes a file, unless it exists and does not start with ownSettings.
func (p personalizer) ownFile(name, content string, wanted bool) error {
	old, err := p.read(name)
	ours := err == nil && bytes.HasPrefix(old, []byte(ownSettings))
	mayWrite := ours || errors.Is(err, os.ErrNotExist)
	switch {
	case ours && !wanted:
		return p.Remove(name)
	case wanted && mayWrite:
		if err := p.directory(path.Dir(path.Dir(name))); err != nil {
			return err
		}
		return p.write(name, []byte(content), 0o644)
	}
	return nil
}
