package converge

import (
	"os"
	"slices"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/desired"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/network/host/object"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/rtnl"
)

// removeLeftovers deletes the interfaces of the networks that the cluster no longer has. That is no repair, and a
// failure harms no container.
func (h *Host) removeLeftovers() {
	links, _ := os.ReadDir(linkDir) // the next call tries again
	for _, link := range links {
		s, isOurs := naming.SegmentOf(link.Name())
		if !isOurs || !h.Inputs().IsLeftover(s) {
			continue
		}
		if err := h.removeSegment(s); err != nil {
			h.log.Warn("failed to delete the interfaces of a removed network", "interface", link.Name(), "error", err)
		}
	}
}

// removeSegment deletes only the interfaces that have our mark. It keeps a bridge that has other ports.
func (h *Host) removeSegment(s runtime.Segment) error {
	unlock, free := h.locks.TryLock(lockKey(desired.ID{Kind: desired.Segment, Segment: s}))
	if !free { // a request needs it
		return nil
	}
	defer unlock()
	bridge := naming.Bridge(s, "")
	port := naming.Uplink(s, "")
	if s.Routed {
		port = naming.RouterPort
	}
	inUse := slices.ContainsFunc(portsOf(bridge), func(name string) bool { return name != port })
	if inUse || !h.Inputs().IsLeftover(s) {
		return nil
	}

	view, err := rtnl.Open()
	if err != nil {
		return err
	}
	defer view.Close()
	unwanted := []object.Link{{Name: port, Role: object.Removed}, {Name: bridge, Role: object.Removed}}
	return drift.Apply(view.CompareLinks(unwanted, object.DeleteOwn, nil))
}
