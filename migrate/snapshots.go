package migrate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime"
)

// sendSnapshots sends the container's snapshots and suspended memory, if it has any.
func (m *outgoing) sendSnapshots(ctx context.Context) error {
	if m.Host.Snapshots == nil {
		return nil
	}
	dir := m.Host.Snapshots.SavedDir(m.spec.ID)
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("failed to find the snapshots of container %d: %w", m.spec.ID, err)
	}
	skip := clonedImages(m.shared)
	for _, name := range m.keptSnapshots {
		skip = append(skip, filepath.Join(runtime.SnapshotsDir, name))
	}
	if m.needsBase {
		m.progress.stage(m.need.Disk-m.need.Saved, "copying the layer")
		if _, err := m.pass(ctx, false); err != nil {
			return err
		}
	}
	m.progress.stage(0, "copying snapshots and memory")
	if err := m.s.Send(msgSnapshots, struct{}{}); err != nil {
		return err
	}
	w := m.s.BulkWriter()
	if err := m.disks.SendTree(ctx, w, dir, skip...); err != nil {
		return fmt.Errorf("failed to send the snapshots and memory of container %d: %w", m.spec.ID, err)
	}
	if err := w.Close(); err != nil {
		return err
	}
	return m.s.Expect(msgPassDone, nil, m.op.To)
}

// receiveSnapshots receives what sendSnapshots sends.
func (a *incoming) receiveSnapshots(ctx context.Context) error {
	if a.Host.Snapshots == nil {
		return errors.New("this host cannot store snapshots")
	}
	if a.disks == nil || a.copied { // the disks may be mounted
		return fmt.Errorf("host %s sent unexpected message %d", a.peer, msgSnapshots)
	}
	dir, err := a.Host.Snapshots.CreateSavedDir(a.spec.ID)
	if err != nil {
		return err
	}
	in := a.s.BulkReader()
	if err = a.disks.ReceiveTree(ctx, in, dir); err == nil {
		err = in.Drain()
	}
	if err != nil {
		return fmt.Errorf("failed to receive the snapshots and memory of container %d: %w", a.spec.ID, err)
	}
	if err := a.Host.announce(ctx, a.op); err != nil {
		return err
	}
	return a.s.Send(msgPassDone, struct{}{})
}
