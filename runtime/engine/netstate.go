package engine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// These files in a checkpoint hold the container's runtime.NetworkState.
const (
	settingsImage = "vz-sysctls.img"
	firewallImage = "vz-firewall.img"
	layoutImage   = "vz-network.img"
	maxImageFile  = 64 << 20 // bytes
)

// saveSysctls adds the container's network sysctls to a checkpoint, unless that was done before the freeze.
func (c *Checkpointer) saveSysctls(s runtime.Spec, pid int, images string) error {
	file := filepath.Join(images, settingsImage)
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	own, err := c.network.Settings(pid, s.NICs)
	if err != nil {
		return err
	}
	return os.WriteFile(file, own, 0o600)
}

func (c *Checkpointer) saveNetworkState(s runtime.Spec, pid int, images string) error {
	if err := c.saveSysctls(s, pid, images); err != nil {
		return err
	}
	own, err := c.network.SaveState(s.ID, pid, s.NICs)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(images, layoutImage), own.Layout, 0o600),
		os.WriteFile(filepath.Join(images, firewallImage), own.Firewall, 0o600),
	)
}

// restoreNetwork plugs in a container before its processes are restored and applies its saved network state. Unless
// whole is set, it skips what the kernel refuses.
func (r *restorer) restoreNetwork(s runtime.Spec, pid int, images string, whole bool) (err error) {
	if err := r.network.Plug(s.ID, pid, s.NICs, true); err != nil {
		return err
	}
	var own runtime.NetworkState
	for name, to := range map[string]*[]byte{settingsImage: &own.Settings, layoutImage: &own.Layout} {
		// missing means unknown
		if *to, err = readImageFile(images, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return r.network.RestoreState(s.ID, pid, s.NICs, own, whole)
}

// restoreFirewall applies the saved firewall of a container and the connections that it tracks.
func (r *restorer) restoreFirewall(s runtime.Spec, pid int, images string, whole bool) error {
	saved, err := readImageFile(images, firewallImage)
	if err != nil {
		return err
	}
	return r.network.RestoreFirewall(s.ID, pid, saved, whole)
}

func readImageFile(images, name string) ([]byte, error) {
	st, err := os.Stat(filepath.Join(images, name))
	if err != nil {
		return nil, err
	}
	if st.Size() > maxImageFile {
		return nil, fmt.Errorf("%s is too large", name)
	}
	return os.ReadFile(filepath.Join(images, name))
}
