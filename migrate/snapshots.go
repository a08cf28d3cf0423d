package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/migrate/transfer"
	"github.com/vzcluster/vzcluster/runtime"
)

// Pool is what a target's host may be able to do besides: copy a layer at once. Then snapshots come after the layer, the newest first, each as its
// difference to the one before, which is applied to a copy of that. What they have in common crosses the wire once and takes room once.
type Pool interface {
	Keeper
	Storage() runtime.StorageTraits
	Branch(from, to string) error
}

// snapshotMsg names the snapshot whose files follow.
type snapshotMsg struct {
	Name string `json:"name"`
}

// pool is the target's host if it is one, else nil.
func (a *arrival) pool() Pool {
	if p, ok := a.Host.(Pool); ok && p.Storage().Instant {
		return p
	}
	return nil
}

// layerOf is where a snapshot's layer lies among what a container keeps.
func layerOf(snapshot string) string {
	return filepath.Join(runtime.SnapshotsDir, snapshot, runtime.SavedLayer)
}

// snapshotsIn names those in such a folder, the newest first. What cannot be read is left to be sent with the rest.
func snapshotsIn(saved string) []string {
	made := map[string]time.Time{}
	entries, _ := os.ReadDir(filepath.Join(saved, runtime.SnapshotsDir))
	for _, e := range entries {
		_, missing := os.Lstat(filepath.Join(saved, layerOf(e.Name()), runtime.LayerFiles))
		if info, err := e.Info(); errors.Join(err, missing, cluster.CheckName("snapshot", e.Name())) == nil {
			made[e.Name()] = info.ModTime()
		}
	}
	return slices.SortedFunc(maps.Keys(made), func(a, b string) int { return made[b].Compare(made[a]) })
}

// sendSnapshots sends those that sendSaved has left out, when the target has a whole pass over the layer.
func (m *move) sendSnapshots(ctx context.Context) error {
	layer, err := m.Host.Layer(m.spec.ID)
	if err != nil {
		return err
	}
	base := transfer.Base{Dir: layer, Sent: m.common.done}
	for _, name := range m.snapshots {
		m.shown.stage(0, "copying snapshot %s", name)
		if err := m.s.send(msgSnapshot, snapshotMsg{name}); err != nil {
			return err
		}
		w, files := bulkWriter{m.s}, filepath.Join(m.Host.(Keeper).Saved(m.spec.ID), layerOf(name), runtime.LayerFiles)
		sent, _, err := transfer.SendDifference(ctx, w, files, base)
		if err != nil {
			return fmt.Errorf("send snapshot %s of container %d: %w", name, m.spec.ID, err)
		}
		if err := w.Close(); err != nil {
			return err
		}
		if err := m.s.expect(msgPassDone, nil, m.op.To); err != nil {
			return err
		}
		base = transfer.Base{Dir: files, Sent: sent}
	}
	return nil
}

// snapshot receives one.
func (a *arrival) snapshot(ctx context.Context, body []byte) error {
	var msg snapshotMsg
	if json.Unmarshal(body, &msg) != nil || cluster.CheckName("snapshot", msg.Name) != nil || a.pool() == nil || a.passes == 0 {
		return fmt.Errorf("host %s sent a snapshot out of turn, or one without a name", a.peer)
	}
	files, err := a.branch(msg.Name)
	if err == nil {
		err = a.folder(ctx, files)
	}
	if err != nil {
		return fmt.Errorf("receive snapshot %s of container %d: %w", msg.Name, a.spec.ID, err)
	}
	return nil
}

// branch makes a snapshot's layer a copy of what came before it, and returns the folder of its files.
func (a *arrival) branch(name string) (string, error) {
	layer, err := a.Host.Layer(a.spec.ID)
	if err != nil {
		return "", err
	}
	to := filepath.Join(a.pool().Saved(a.spec.ID), layerOf(name))
	var folder fs.FileInfo
	for _, dir := range []string{filepath.Dir(filepath.Dir(to)), filepath.Dir(to)} { // the peer has made them: they may be links
		if folder, err = os.Lstat(dir); err != nil || !folder.IsDir() {
			return "", errors.New("its folder has not come")
		}
	}
	if err := a.pool().Branch(cmp.Or(a.branched, filepath.Dir(layer)), to); err != nil {
		return "", err
	}
	a.branched = to
	return filepath.Join(to, runtime.LayerFiles), os.Chtimes(filepath.Dir(to), time.Time{}, folder.ModTime()) // its age
}
