package wireguard

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

const threadNamespace = "/proc/thread-self/ns/net"

// Exists reports whether an overlay has asked for the tunnel since the host booted or since Remove, even in vain.
func (t *Tunnel) Exists() bool {
	var st unix.Statfs_t
	return unix.Statfs(t.Namespace, &st) == nil && st.Type == unix.NSFS_MAGIC
}

// createNamespace mounts a new network namespace, unless the tunnel has one.
func (t *Tunnel) createNamespace() error {
	if t.Exists() {
		return nil
	}
	if err := os.WriteFile(t.Namespace, nil, 0o600); err != nil {
		return err
	}
	return osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		return unix.Mount(threadNamespace, t.Namespace, "", unix.MS_BIND, "")
	})
}

// inside calls do on a thread in the tunnel's namespace.
func (t *Tunnel) inside(do func() error) error {
	ns, err := os.Open(t.Namespace)
	if err != nil {
		return err
	}
	defer ns.Close()
	return osthread.Run(func() error {
		if err := unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET); err != nil {
			return fmt.Errorf("cannot enter the network namespace %s: %w", t.Namespace, err)
		}
		return do()
	})
}

// Remove deletes the tunnel, but keeps the key. It is idempotent.
func (t *Tunnel) Remove() (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Exists() {
		err = t.inside(func() error { // frees the port now; the kernel deletes a namespace in the background
			if link, err := netlink.LinkByName(device); err == nil {
				return netlink.LinkDel(link)
			}
			return nil
		})
		err = errors.Join(err, unix.Unmount(t.Namespace, unix.MNT_DETACH))
	}
	if err == nil {
		err = os.Remove(t.Namespace)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("cannot remove the WireGuard tunnel: %w", err)
	}
	return nil
}
