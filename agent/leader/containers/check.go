package containers

import (
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
)

// CheckNextStart asks the hosts of the given containers whether they could start them after a command. It returns nil
// for a command that the state refuses, so that the commit reports why.
func CheckNextStart(
	ctx context.Context, peers *peer.Client, s *state.State, command state.Command, affected ...*cluster.Container,
) error {
	after, _, err := s.Apply(command)
	if err != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	for _, old := range affected {
		if now := after.Container(old.ID); now != nil && !old.Waiting() {
			if err := askHost(ctx, peers, old, now); err != nil {
				return err
			}
		}
	}
	return nil
}

func askHost(ctx context.Context, peers *peer.Client, old, now *cluster.Container) error {
	change := deferredChange(old, now)
	if change.Limits == nil && change.LiveDisk == nil && len(change.Mounts)+len(change.Devices) == 0 {
		return nil
	}
	var err error = rpc.ErrHostDown(old.Host)
	if !peers.Down(ctx, old.Host) {
		err = peers.Call(ctx, old.Host, api.RoutePeerCheckChange.With(old.ID), change, nil)
	}
	if err == nil && change.Limits != nil && now.Limits.RAM < old.Limits.RAM { // it may have saved memory
		err = peers.Call(ctx, old.Host, api.RoutePeerRestorable.With(old.ID),
			peer.RestorableRequest{RAM: now.Limits.RAM, NewLimit: true}, nil)
	}
	switch {
	case err == nil, api.CodeOf(err) == api.CodeRefused:
		return err
	case needsHost(old, now, change):
		return fmt.Errorf("cannot check the new settings of %s on its host: %w", old.Ref(), err)
	}
	return nil
}

// deferredChange returns the settings that the host can check before it applies them.
func deferredChange(old, now *cluster.Container) runtime.Change {
	change := runtime.Change{
		Mounts:  Difference(spec.Mounts(now), spec.Mounts(old)),
		Devices: Difference(now.Features.Devices(), old.Features.Devices()),
	}
	was := spec.Limits(old)
	is := spec.Limits(now)
	if is != was && old.State != cluster.Running {
		is.KeepDisk = is.Disk == was.Disk
		change.Limits = &is
	} else if is.Disk != was.Disk {
		change.LiveDisk = &is.Disk
	}
	return change
}

// needsHost reports whether a change must not be accepted unchecked, because a start cannot go on without it. A disk
// that cannot be resized keeps its size.
func needsHost(old, now *cluster.Container, change runtime.Change) bool {
	for _, m := range change.Mounts {
		if !m.IsLocalVolume() {
			return true
		}
	}
	if len(change.Devices) > 0 {
		return true
	}
	if change.Limits == nil {
		return false
	}

	was := old.Limits
	is := now.Limits
	switch {
	case is.CPUMask != was.CPUMask && change.Limits.CPUMask != "",
		is.NUMANodes != was.NUMANodes && is.NUMANodes != "",
		is.IOWeight != was.IOWeight && is.IOWeight != 0:
		return true
	}
	hasSavedMemory := old.State == cluster.Suspended || old.State == cluster.Sleeping || old.FailedWithMemory()
	return is.RAM < was.RAM && hasSavedMemory
}
