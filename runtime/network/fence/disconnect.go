package fence

import (
	"errors"
	"fmt"
	"os"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Disconnect cuts off a container that has a lease, without the help of a filter. It makes the present and future ports
// dormant. A bridge keeps such a port disabled, also when it joins again, and the container sees no loss of carrier.
// Disconnect is idempotent, and outlives the agent.
func (f *Fence) Disconnect(id int) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.disconnected.Store(id, true)
	return f.setPorts(id, true)
}

// Reconnect undoes Disconnect. It fails unless the fence is in force.
func (f *Fence) Reconnect(id int) error {
	if !f.Disconnected(id) {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if t := f.table.Load(); t != nil && t.leases[id] != nil {
		if err := f.protect(t, t.leases[id], true); err != nil {
			return err
		}
	}
	return f.connect(id)
}

// Disconnected reports whether the host must neither announce the addresses of a container nor answer for them.
func (f *Fence) Disconnected(id int) bool {
	if !f.searched.Load() {
		_ = f.with(func(*table) error { return nil }) // Compare reports the error
	}
	_, found := f.disconnected.Load(id)
	return found
}

// Activate ends the dormant state of an interface, unless it belongs to a disconnected container.
func (f *Fence) Activate(name string) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if _, err := f.open(); err != nil { // it finds the containers that an earlier agent has disconnected
		return err
	}
	link, err := netlink.LinkByName(name)
	if err != nil {
		return ignoreGone(err)
	}
	if id, ok := containerOf(link); ok && f.Disconnected(id) {
		return nil
	}
	return setDormant(link, false)
}

// connect needs mu.
func (f *Fence) connect(id int) error {
	err := f.setPorts(id, false)
	if err == nil {
		f.disconnected.Delete(id)
	}
	return err
}

func (f *Fence) setPorts(id int, dormant bool) error {
	ports, err := f.host.Ports(id)
	for _, port := range ports {
		if inspectDormant(port, dormant).problem != "" {
			err = errors.Join(err, setDormant(port, dormant))
		}
	}
	return err
}

// isDormant reads the link mode, which decides the state that a port takes when it gets carrier.
func isDormant(port netlink.Link) bool {
	mode, _ := os.ReadFile("/sys/class/net/" + port.Attrs().Name + "/link_mode") // the port may be gone
	return string(mode) == "1\n"
}

func inspectDormant(port netlink.Link, want bool) finding {
	found := finding{object: "interface " + port.Attrs().Name}
	state := port.Attrs().OperState
	if want {
		forwards := state == netlink.OperUp || state == netlink.OperUnknown
		if forwards || !isDormant(port) {
			found.problem = "is connected although its container is fenced"
		}
	} else if state == netlink.OperDormant || isDormant(port) {
		found.problem = "is dormant"
	}
	return found
}

// setDormant is `ip link set PORT mode dormant state dormant` or its opposite, which the netlink library lacks.
func setDormant(port netlink.Link, dormant bool) error {
	mode := uint8(0)
	state := uint8(netlink.OperUp)
	if dormant {
		mode = 1
		state = netlink.OperDormant
	}
	request := nl.NewNetlinkRequest(unix.RTM_SETLINK, unix.NLM_F_ACK)
	header := nl.NewIfInfomsg(unix.AF_UNSPEC)
	header.Index = int32(port.Attrs().Index)
	request.AddData(header)
	request.AddData(nl.NewRtAttr(unix.IFLA_LINKMODE, nl.Uint8Attr(mode)))
	request.AddData(nl.NewRtAttr(unix.IFLA_OPERSTATE, nl.Uint8Attr(state)))
	if _, err := request.Execute(unix.NETLINK_ROUTE, 0); ignoreGone(err) != nil {
		return fmt.Errorf("failed to set the state of %s to %s: %w", port.Attrs().Name, netlink.LinkOperState(state),
			err)
	}
	return nil
}
