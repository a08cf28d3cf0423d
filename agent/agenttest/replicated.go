package agenttest

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/standby"
)

// Replicated is a container with a volume and a ready standby.
type Replicated struct {
	T              *testing.T
	ID             int
	Owner, Standby *Host
}

// Replicate is RunWithData for a container with high availability. It waits until the standby is ready.
func (h *Host) Replicate(name string, rpo time.Duration) Replicated {
	h.T.Helper()
	r := Replicated{T: h.T, ID: h.RunWithData(name).ID, Owner: h}
	ms := rpo.Milliseconds()
	_, err := h.Cluster.Leader().Node().Store.Commit(h.T.Context(),
		state.SetContainer{ID: r.ID, Values: cluster.Values{"rpo": cluster.Millis(ms)}})
	Must(h.T, err)
	r.WaitFor("the standby is ready", func(c *cluster.Container) bool { return c.HA.Ready })
	r.Standby = h.Cluster.Host(r.Record().HA.Standby)
	return r
}

// NewPair returns a container on host2 whose standby is never replaced. It is on host1, the only voter.
func NewPair(t *testing.T) Replicated {
	l := &Cluster{T: t, Lease: 3 * time.Second}
	l.Grow(2)
	r := l.Hosts[1].Replicate("web", time.Second)
	r.Sync("old")
	return r
}

// Record returns the container's record in the replica of the owner, whose agent must run.
func (r Replicated) Record() *cluster.Container { return r.Owner.Node().Store.State().Container(r.ID) }

// WaitFor waits until Record satisfies cond.
func (r Replicated) WaitFor(what string, cond func(*cluster.Container) bool) {
	r.T.Helper()
	Eventually(r.T, what, func() error {
		if c := r.Record(); c == nil || !cond(c) {
			return fmt.Errorf("got %+v", c)
		}
		return nil
	})
}

// Copy returns the standby copy.
func (r Replicated) Copy() standby.Copy {
	dir := filepath.Join(r.Standby.Config.ContainersDir(), runtime.Standbys, fmt.Sprint(r.ID))
	return standby.Copy{Dir: dir, Disks: Files{}}
}

// Images returns the paths that the layer and the volume have while a host owns the container.
func (r Replicated) Images(h *Host) []string {
	return h.Engine.ImagePaths(r.ID, r.Record().ReplicatedVolumes())
}

// Copies returns the paths of the layer and the volume in the standby copy.
func (r Replicated) Copies() []string {
	return []string{r.Copy().Image(""), r.Copy().Image(r.Record().ReplicatedVolumes()[0])}
}

// Write puts a text at the start of each of the owner's images.
func (r Replicated) Write(text string) {
	r.T.Helper()
	r.WriteImages(r.Images(r.Owner), text)
}

// WriteImages puts a text at the start of each image.
func (r Replicated) WriteImages(images []string, text string) {
	r.T.Helper()
	for _, image := range images {
		f, err := os.OpenFile(image, os.O_WRONLY, 0)
		Must(r.T, err)
		_, err = f.WriteString(text + "\x00")
		Must(r.T, errors.Join(err, f.Close()))
	}
}

// WantText waits until each image starts with a text.
func (r Replicated) WantText(images []string, text string) {
	r.T.Helper()
	Eventually(r.T, "the images contain "+text, func() error {
		for _, image := range images {
			if b, err := os.ReadFile(image); err != nil || !bytes.HasPrefix(b, []byte(text+"\x00")) {
				return errors.Join(err, fmt.Errorf("%s starts with %.20q", image, b))
			}
		}
		return nil
	})
}

// WantNoCopy waits until the standby copy's directory is gone.
func (r Replicated) WantNoCopy() {
	r.T.Helper()
	Eventually(r.T, "the copy is deleted", func() error {
		if _, err := os.Stat(r.Copy().Dir); !errors.Is(err, fs.ErrNotExist) {
			return errors.New("it exists")
		}
		return nil
	})
}

// Sync writes a text on the owner, and syncs it to the standby.
func (r Replicated) Sync(text string) {
	r.T.Helper()
	r.Write(text)
	Must(r.T, r.Owner.Node().Syncer.SyncNow(r.T.Context(), r.ID))
	r.WantText(r.Copies(), text)
}

// Jam makes the writes to the standby copy fail until the returned function is called.
func (r Replicated) Jam() (undo func()) {
	names := []string{filepath.Join(r.Copy().Dir, "journal.part"), filepath.Join(r.Copy().Dir, "probe")}
	for _, name := range names {
		Eventually(r.T, "no sync is being received",
			func() error { return os.MkdirAll(filepath.Join(name, "jam"), 0o700) })
	}
	return func() { Must(r.T, errors.Join(os.RemoveAll(names[0]), os.RemoveAll(names[1]))) }
}

// Paused reports whether the owner has frozen the container.
func (r Replicated) Paused() bool {
	status, _ := r.Owner.Engine.Status(r.ID)
	return status.Paused
}

// WaitForTakeover waits until the container runs on its standby, and returns it with the hosts exchanged.
func (r Replicated) WaitForTakeover() Replicated {
	r.T.Helper()
	WaitUntil(r.T, "it runs on the standby", func() bool { return r.Standby.Engine.Runs(r.ID) })
	if r.Owner.Engine.Sends(r.ID) {
		r.T.Errorf("container %d runs on %s while its fence on %s is open", r.ID, r.Standby.Config.Name,
			r.Owner.Config.Name)
	}
	r.Owner, r.Standby = r.Standby, r.Owner
	r.WaitFor("it is reported as running",
		func(c *cluster.Container) bool { return c.State == cluster.Running && c.Host == r.Owner.Config.Name })
	return r
}
