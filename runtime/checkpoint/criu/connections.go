package criu

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// connections orders the parts of a restore that affect TCP connections. While something is in flight, the container
// must not send until all its sockets and then its firewall exist.
type connections struct {
	saved  *tcp.Restore
	locked bool
}

func (c *connections) load(images string) (err error) {
	c.saved, err = tcp.Load(images)
	return err
}

// begin must be called before CRIU restores sockets. With always, it locks even if the checkpoint is idle.
func (c *connections) begin(pid int, always bool) error {
	if c.locked = always || !c.saved.Idle(); !c.locked {
		return nil
	}
	return c.saved.Lock(pid)
}

// finish must be called when CRIU has restored the sockets. It calls apply, which completes them, and firewall.
func (c *connections) finish(apply, firewall func() error) error {
	if !c.locked {
		filtered := wait.Async(firewall)
		return errors.Join(apply(), filtered())
	}
	for _, step := range []func() error{apply, c.saved.Recreate, firewall, c.saved.Unlock} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

func (c *connections) close() { c.saved.Close() }

// dropConntrackImages removes CRIU's copy of the conntrack entries, which it would restore without their NAT. The
// container's firewall has its own.
func dropConntrackImages(images string) error {
	// netns-ct and netns-exp, which holds the same entries
	found, err := fs.Glob(os.DirFS(images), "netns-[ce][tx]*.img")
	for _, name := range found {
		err = errors.Join(err, os.Remove(filepath.Join(images, name)))
	}
	return err
}
