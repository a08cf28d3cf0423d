package converge

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/wireguard"
)

// checkEncryption never takes the encryption from containers, because the routes may be stale.
func (c *comparison) checkEncryption() error {
	s := c.want.Segment
	plainOverlay := c.want.Kind == desired.Segment && s.VNI != 0 && !s.Encrypted
	if !plainOverlay || c.want.Conflict != nil {
		return c.want.Conflict
	}
	vxlan, err := c.view.Link(naming.Uplink(s, ""))
	if vxlan != nil && c.encryptsUnknown(vxlan) {
		return fmt.Errorf("containers still use VXLAN ID %d with encryption", s.VNI)
	}
	return err
}

// encryptsUnknown reports whether an interface encrypts for containers whose NICs the inputs lack.
func (c *comparison) encryptsUnknown(vxlan *rtnl.Link) bool {
	if !vxlan.Encrypted {
		return false
	}
	return slices.ContainsFunc(portsOf(vxlan.Master), func(port string) bool {
		id, isContainer := naming.ContainerOf(port)
		known := c.in.Containers[id] != nil && !c.in.Containers[id].Unknown
		return isContainer && !known
	})
}

func (c *comparison) tunnel() ([]drift.Difference, error) {
	want := c.want.Tunnel
	if want == nil {
		return nil, nil
	}
	if want.MTU != 0 {
		return c.Tunnel.Compare(want.MTU, want.Peers)
	}
	if !c.Tunnel.Exists() {
		return nil, nil
	}

	links, err := c.view.Links()
	if err != nil || slices.ContainsFunc(links, c.encryptsUnknown) {
		return nil, err
	}
	var carried []object.Link
	for _, l := range links {
		if l.Encrypted && strings.HasPrefix(l.Name, naming.VXLANPrefix) {
			carried = append(carried, object.Link{Name: l.Name, Role: object.Removed})
		}
	}
	all, err := c.view.CompareLinks(carried, object.Disconnect, nil)
	return append(all, drift.Difference{Object: wireguard.Object, Problem: drift.Unwanted, Apply: c.Tunnel.Remove}), err
}
