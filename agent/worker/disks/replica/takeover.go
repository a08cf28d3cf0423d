package replica

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
)

// Heard notes that the owner of a container is up now.
func (k *Keeper) Heard(id int) { k.heard.Store(id, time.Now()) }

// heardAt returns when the owner of a copy was last known to be up. Only the owner causes a new label.
func (k *Keeper) heardAt(id int, st standby.Status) time.Time {
	if at, ok := k.heard.Load(id); ok && at.(time.Time).After(st.LabeledAt) {
		return at.(time.Time)
	}
	return st.LabeledAt
}

// Describe returns what this host knows about its copy of a container. It reports false unless the copy is complete and
// belongs to the container's current standby assignment and disk layout. A takeover must not be committed then.
func (k *Keeper) Describe(c *cluster.Container) (lease.Copy, bool) {
	l, st, err := k.read(c.ID)
	if err != nil || !st.Complete || !l.sameCopy(assignmentOf(c)) {
		return lease.Copy{}, false
	}
	return lease.Copy{
		SyncedAt: st.SyncedAt, HeardAt: k.heardAt(c.ID, st), Version: l.Layer.Version, Final: st.Final != "",
		Recovered: l.Epoch != k.Epoch, Shared: l.Shared, Altered: st.Altered,
	}, true
}

// storageTimeout is how long CheckTakeover waits for a shared storage pool.
const storageTimeout = 5 * time.Second

// CheckTakeover fails if this host could not start a container from its complete copy.
func (k *Keeper) CheckTakeover(c *cluster.Container) error {
	if err := k.copyOf(c.ID).CheckWritable(); runtime.IsDiskFull(err) {
		return fmt.Errorf("the disk of %s is full", k.Host)
	} else if err != nil {
		return fmt.Errorf("%s cannot write to its copy: %w", k.Host, err)
	}
	if k.Store.State().OnSharedStorage(c) {
		ctx, cancel := context.WithTimeout(context.Background(), storageTimeout)
		defer cancel()
		if err := k.Shared.CheckTakeover(ctx, c); err != nil {
			return err
		}
	}
	if !k.Templates.Use(c.Digest) {
		if why := k.Templates.Unavailable(c.Digest); why != "" {
			return errors.New(why)
		}
	}
	for _, m := range c.Mounts {
		if _, err := os.Stat(m.Source); m.Shared && err != nil {
			return fmt.Errorf("%s lacks the shared directory for %s", k.Host, m.Path)
		}
	}
	for _, nic := range c.AllNICs() {
		if n := k.Store.State().Network(nic.Network); n != nil && n.Kind == cluster.NetworkBridge {
			if _, err := net.InterfaceByName(n.Bridge); err != nil {
				return fmt.Errorf("%s lacks the bridge %s of network %s", k.Host, n.Bridge, n.Name)
			}
		}
	}
	return nil
}
