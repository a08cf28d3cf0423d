package rootfs

import (
	"bytes"
	"errors"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// ownSettings starts the podman settings that vzcluster may replace or delete.
const ownSettings = "# Written by vzcluster for the nesting feature. Delete this line to keep your own changes.\n"

const (
	podmanStorage = "/var/lib/containers/storage"

	storageFile     = "etc/containers/storage.conf"
	storageSettings = ownSettings + `# The root is an overlay, which cannot hold another. With a volume on /var/lib/containers, podman can use overlays.
[storage]
driver = "vfs"
graphroot = "` + podmanStorage + `"
runroot = "/run/containers/storage"
`

	cgroupsFile     = "etc/containers/containers.conf.d/00-vzcluster.conf"
	cgroupsSettings = ownSettings + `# The host has cgroup v1, whose controllers cannot be delegated safely. The limits of this container apply.
[containers]
cgroups = "disabled"

# podman build ignores that setting.
[engine]
env = ["BUILDAH_ISOLATION=chroot"]
`
)

// hostHasCgroupV2 reports whether all controllers are in the unified hierarchy.
func hostHasCgroupV2() bool {
	_, err := os.Stat("/sys/fs/cgroup/cgroup.controllers")
	return err == nil
}

// podman writes the settings that podman needs in a container with nesting, even if it is installed later.
func (p personalizer) podman(cgroupV2 bool) error {
	hasVolume := slices.ContainsFunc(p.spec.Mounts, func(m runtime.DirMount) bool { return strings.HasPrefix(podmanStorage+"/", m.Path+"/") })
	usesOverlay := p.hasLayers("overlay") && !p.hasLayers("vfs") // another driver would hide its images and containers
	return errors.Join(
		p.ownFile(storageFile, storageSettings, p.spec.Nesting && !hasVolume && !usesOverlay),
		p.ownFile(cgroupsFile, cgroupsSettings, p.spec.Nesting && !cgroupV2))
}

// hasLayers reports whether podman has stored layers with a driver. The driver's directories prove nothing, because a
// podman that fails creates them too.
func (p personalizer) hasLayers(driver string) bool {
	_, err := p.Stat(podmanStorage[1:] + "/" + driver + "-layers/layers.json")
	return err == nil
}

// ownFile writes or deletes a file, unless it exists and does not start with ownSettings.
func (p personalizer) ownFile(name, content string, wanted bool) error {
	old, err := p.read(name)
	switch ours := err == nil && bytes.HasPrefix(old, []byte(ownSettings)); {
	case ours && !wanted:
		return p.Remove(name)
	case wanted && (ours || errors.Is(err, os.ErrNotExist)):
		if err := p.directory(path.Dir(path.Dir(name))); err != nil {
			return err
		}
		return p.write(name, []byte(content), 0o644)
	}
	return nil
}
