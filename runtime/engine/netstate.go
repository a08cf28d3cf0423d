package engine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// maxImageFile is the usual limit of a file that the engine adds to a checkpoint, in bytes.
const maxImageFile = 64 << 20

// These files in a checkpoint hold the container's runtime.NetworkState.
var (
	settingsImage = checkpoint.File[[]byte]{
		Name:     "vz-sysctls.img",
		Limit:    maxImageFile,
		Encoding: checkpoint.Bytes(),
	}
	layoutImage = checkpoint.File[[]byte]{
		Name:     "vz-network.img",
		Limit:    maxImageFile,
		Encoding: checkpoint.Bytes(),
	}
)

// firewallImage is the name of the file with the container's own firewall, which is streamed.
const firewallImage = "vz-firewall.img"

// saveSysctls adds the container's network sysctls to a checkpoint, unless that was done before the freeze.
func (c *Checkpointer) saveSysctls(pid int, images string) error {
	if saved, err := settingsImage.Exists(images); saved || err != nil {
		return err
	}
	own, err := c.network.Settings(pid)
	if err != nil {
		return err
	}
	return settingsImage.Write(images, own)
}

func (c *Checkpointer) saveNetworkState(s runtime.Spec, pid int, images string) error {
	if err := c.saveSysctls(pid, images); err != nil {
		return err
	}
	firewall, err := os.OpenFile(filepath.Join(images, firewallImage), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(c.network.SaveFirewall(pid, firewall), firewall.Close()); err != nil {
		return err
	}
	own, err := c.network.SaveState(s.ID, pid, s.NICs)
	if err != nil {
		return err
	}
	return layoutImage.Write(images, own.Layout)
}

// restoreNetwork plugs in a container before its processes are restored and applies its saved network state. Unless
// whole is set, it skips what the kernel refuses.
func (r *restorer) restoreNetwork(s runtime.Spec, pid int, images string, whole bool) error {
	if err := r.network.Plug(s.ID, pid, s.NICs, true); err != nil {
		return err
	}
	own, err := readNetworkState(images)
	if err != nil {
		return err
	}
	return r.network.RestoreState(s.ID, pid, s.NICs, own, whole)
}

// readNetworkState omits the firewall, which a restore applies later.
func readNetworkState(images string) (own runtime.NetworkState, err error) {
	if own.Settings, err = settingsImage.Read(images); err != nil {
		return own, err
	}
	own.Layout, err = layoutImage.Read(images)
	return own, err
}

// restoreFirewall applies the saved firewall of a container and the connections that it tracks.
func restoreFirewall(network runtime.NetworkTransfer, id, pid int, images string, whole bool) error {
	saved, err := os.Open(filepath.Join(images, firewallImage))
	if err != nil {
		return fmt.Errorf("the checkpoint has no %s: %w", firewallImage, err)
	}
	defer saved.Close()
	return network.RestoreFirewall(id, pid, saved, whole)
}
