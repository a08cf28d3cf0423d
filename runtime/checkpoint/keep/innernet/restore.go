package innernet

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sync/errgroup"

	keepnet "github.com/vzcluster/vzcluster/runtime/checkpoint/keep/network"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/tcp"
)

// Restore fills the namespaces that CRIU creates. Call Take, Configure, Connect and Unlock in this order, and Close in
// any case.
type Restore struct {
	images string
	all    []*restored
}

type restored struct {
	namespace   // without a file until Take
	member      int
	connections *tcp.Restore
}

// name is that of CRIU's external resource, and of the notification with which it passes the namespace.
func (n *restored) name() string { return fmt.Sprintf("network[%d]", n.member) }

// Load reads the list of namespaces from the checkpoint in the directory images.
func Load(images string) (*Restore, error) {
	members, err := listImage.Read(images)
	r := &Restore{images: images}
	for _, member := range members {
		r.all = append(r.all, &restored{member: member})
	}
	return r, err
}

// External returns the external resources that ask CRIU for the namespaces.
func (r *Restore) External() (names []string) {
	for _, n := range r.all {
		names = append(names, n.name())
	}
	return names
}

// Take keeps the namespace that has come with a notification of CRIU. It ignores other notifications.
func (r *Restore) Take(notification string, passed []int) (err error) {
	for _, n := range r.all {
		if n.name() == notification && len(passed) == 1 && n.File == nil {
			n.File, err = os.Open(fmt.Sprint("/proc/self/fd/", passed[0]))
		}
	}
	return err
}

// atOnce is the number of namespaces that are restored at a time. Most steps wait for grace periods of the kernel.
const atOnce = 4

func (r *Restore) each(do func(*restored) error) error {
	var group errgroup.Group
	group.SetLimit(atOnce)
	for _, n := range r.all {
		group.Go(func() error {
			if err := do(n); err != nil {
				return fmt.Errorf("failed to restore the network namespace of process %d: %w", n.member, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// Configure restores the interfaces, and keeps the namespaces from sending TCP segments. The first namespace, which
// is that of process init, must have its layout.
func (r *Restore) Configure(init int) error {
	if len(r.all) == 0 {
		return nil
	}
	first, err := open(init)
	if err != nil {
		return err
	}
	defer first.Close()
	if err := r.each(func(n *restored) error { return n.configure(first, r.images) }); err != nil {
		return err
	}
	return first.run(keepnet.NoticeCarriers)
}

func (n *restored) configure(first namespace, images string) error {
	if n.File == nil {
		return errors.New("criu has not created it")
	}
	c, err := configurationImage(n.member).Read(images)
	if err != nil {
		return err
	}
	if err := first.run(func() error { return c.Layout.MoveNICs(n.File) }); err != nil {
		return err
	}
	if err := n.run(func() error { return c.Layout.Write(first.pid, c.Sysctls) }); err != nil {
		return err
	}
	if n.connections, err = tcp.Load(images, n.member); err != nil {
		return err
	}
	return n.connections.Lock(fmt.Sprint("/proc/self/fd/", n.Fd()))
}

// Connect restores the connections without a descriptor, and then the firewalls. All sockets must exist.
func (r *Restore) Connect(init int) error {
	return r.each(func(n *restored) error {
		if err := n.connections.Recreate(); err != nil {
			return err
		}
		return n.run(func() error {
			_, err := firewallImage(n.member, init).Read(r.images)
			return err
		})
	})
}

// Unlock lets the namespaces send. The first namespace must have its firewall.
func (r *Restore) Unlock() error {
	return r.each(func(n *restored) error { return n.connections.Unlock() })
}

// Close releases what the other steps have left. R may be nil.
func (r *Restore) Close() {
	if r == nil {
		return
	}
	for _, n := range r.all {
		n.connections.Close()
		n.Close()
	}
}
