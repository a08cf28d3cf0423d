package network

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// exists reports whether a link may exist. Most names do not, and netlink is slow to report that.
func exists(name string) bool {
	_, err := os.Lstat("/sys/class/net/" + name)
	return !errors.Is(err, fs.ErrNotExist)
}

// find returns the named link, or nil if it does not exist.
func find(name string) (netlink.Link, error) {
	if !exists(name) {
		return nil, nil
	}
	l, err := netlink.LinkByName(name)
	if absent(err) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("cannot look up interface %s: %w", name, err)
	}
	return l, nil
}

// waitUp waits until the interface has carrier.
func waitUp(ctx context.Context, name string) error {
	return poll(ctx, fmt.Sprintf("interface %s has no carrier", name), func() bool {
		b, err := os.ReadFile("/sys/class/net/" + name + "/operstate")
		return err == nil && strings.TrimSpace(string(b)) == "up"
	})
}

// waitForwarding waits until a bridge port forwards. That is immediate after waitUp, because spanning tree is off.
func waitForwarding(ctx context.Context, name string) error {
	const forwarding = "3"
	return poll(ctx, fmt.Sprintf("bridge port %s is not forwarding", name), func() bool {
		b, err := os.ReadFile("/sys/class/net/" + name + "/brport/state")
		return err == nil && strings.TrimSpace(string(b)) == forwarding
	})
}

// poll calls done every 200 microseconds until it returns true.
func poll(ctx context.Context, what string, done func() bool) error {
	for !done() {
		if err := wait.Sleep(ctx, 200*time.Microsecond); err != nil {
			return fmt.Errorf("%s: %w", what, err)
		}
	}
	return nil
}

// learn adds a MAC to the bridge's forwarding database.
func learn(port netlink.Link, mac net.HardwareAddr) error {
	err := netlink.NeighSet(&netlink.Neigh{
		LinkIndex: port.Attrs().Index, Family: unix.AF_BRIDGE, State: netlink.NUD_REACHABLE, Flags: netlink.NTF_MASTER,
		HardwareAddr: mac,
	})
	if err != nil {
		return fmt.Errorf("cannot add %s to the bridge's forwarding database: %w", mac, err)
	}
	return nil
}

// absent reports whether err means that an interface does not exist.
func absent(err error) bool {
	var notFound netlink.LinkNotFoundError
	return errors.As(err, &notFound) || errors.Is(err, syscall.ENODEV)
}
