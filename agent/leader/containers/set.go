package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// needProcesses lists the settings that only a container that is awake can take, or refuse.
var needProcesses = []string{"hostname", "bind", "volume", "unbind", "feature", "pids", "nic_del"}

// Set changes a container's settings and returns notes for the user. For a running container it waits until the host
// has applied them, and rolls back if the host rejects them.
func (cc *Controller) Set(
	ctx context.Context, ct string, patch setting.Patch,
) (now *cluster.Container, notes []string, err error) {
	old, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, nil, err
	}
	if patch[setting.DeltaKey] != nil || slices.ContainsFunc(setting.In(cluster.Limits{}),
		func(s *setting.Setting) bool { return patch[s.Key] != nil }) {
		// A delta needs the last value, and the host confirms all limits.
		unlock, err := cc.locks.LockContext(ctx, old.ID)
		if err != nil {
			return nil, nil, err
		}
		defer unlock()
		old = cmp.Or(cc.Store.State().Container(old.ID), old) // the commit refuses one that is gone
	}
	if old.State == cluster.Sleeping &&
		slices.ContainsFunc(needProcesses, func(key string) bool { return patch[key] != nil }) {
		if old, err = wake(ctx, cc, old, "a change of its settings"); err != nil {
			return nil, nil, err
		}
	}
	set, err := newSet(old, patch)
	if err != nil {
		return nil, nil, err
	}
	changesMounts := len(set.MountAdd)+len(set.MountDel) > 0
	if changesMounts && cc.Store.State().NeedsMountTasks(old) {
		m := mountChange{Controller: cc, old: old, set: set, onlyUnbinds: len(patch) == 1 && len(set.MountDel) > 0}
		now, notes, err = m.run(ctx)
	} else {
		now, notes, err = cc.change(ctx, old, set)
	}
	if err != nil {
		return nil, nil, err
	}
	return now, slices.Concat(notes, cc.applyRemaining(ctx, old, now), Notes(cc.Store.State(), old, now)), nil
}

// change commits and applies a change that needs no task.
func (cc *Controller) change(
	ctx context.Context, old *cluster.Container, set state.SetContainer,
) (now *cluster.Container, notes []string, err error) {
	notes = cc.resolveMountPoints(ctx, old, set)
	if err := cc.prepareSet(ctx, old, &set); err != nil {
		return nil, nil, err
	}
	if now, err = store.CommitAs[*cluster.Container](ctx, cc.Store, set); err != nil {
		return nil, nil, err
	}
	mayRun := now.State == cluster.Running || now.State == cluster.Starting
	if mayRun && !slices.Equal(now.Mounts, old.Mounts) {
		notes = append(notes, "the change of mounts needs a restart")
	}
	now, err = cc.applySet(ctx, old, now)
	return now, notes, err
}

// prepareSet refuses a change that the host could not apply. It brings new volumes there, and chooses a standby.
func (cc *Controller) prepareSet(ctx context.Context, old *cluster.Container, set *state.SetContainer) error {
	next, err := old.With(set.Values)
	if err != nil {
		return err
	}
	if err := checkSnapshotsAllow(old, old.Features.With(set.Features)); err != nil {
		return err
	}
	hadNesting := slices.Contains(old.Features, cluster.FeatureNesting)
	hasNesting := slices.Contains(old.Features.With(set.Features), cluster.FeatureNesting)
	if hadNesting != hasNesting && old.FailedWithMemory() { // the commit refuses it for a suspended container
		return errNotResumed(old)
	}
	if err := cc.checkLimits(ctx, old, next.Limits); err != nil {
		return err
	}
	if len(set.MountAdd) > 0 {
		if err := cc.BringVolumesFor(ctx, *set); err != nil {
			return err
		}
	}
	if next.HighlyAvailable() || old.HighlyAvailable() {
		if err := cc.Standbys.Prepare(ctx, old, set); err != nil {
			return err
		}
	}
	if next.Limits != old.Limits || len(set.MountAdd)+len(set.Features) > 0 {
		return CheckNextStart(ctx, cc.Peers, cc.Store.State(), *set, old)
	}
	return nil
}

// checkSnapshotsAllow refuses features that a switch to a snapshot would undo unnoticed. Only a boot applies them, and
// the processes of a snapshot continue without one.
func checkSnapshotsAllow(c *cluster.Container, features cluster.Features) error {
	i := slices.IndexFunc(c.Snapshots, func(s cluster.Snapshot) bool { return s.Memory })
	if i < 0 || !features.NeedRestart(c.Features) {
		return nil
	}
	name := c.Snapshots[i].Name
	return api.Errorf(api.CodeConflict, fmt.Sprintf("delete it with 'vzcluster snapshot delete %s %s'", c.Key(), name),
		"the features of %s cannot be changed: the memory in its snapshot %q depends on them", c.Ref(), name)
}

// applySet waits until the host has applied a committed change, and rolls back if the host rejects it. It does so even
// if the client has left.
func (cc *Controller) applySet(ctx context.Context, old, now *cluster.Container) (*cluster.Container, error) {
	if now.State != cluster.Running {
		return now, nil
	}
	ctx, cancel := cc.Store.Outlast(ctx)
	defer cancel()
	if now.Limits != old.Limits {
		if err := cc.applyLimits(ctx, old, now); err != nil {
			return nil, err
		}
	}
	now = cc.Store.WaitDHCP(ctx, now) // the host may never apply the interfaces as they are without the lease
	if err := cc.applyNetwork(ctx, old, now); err != nil {
		return nil, err
	}
	return now, cc.applyResolver(ctx, old, now)
}

// newSet returns the command that applies a patch to old.
func newSet(old *cluster.Container, p setting.Patch) (state.SetContainer, error) {
	words := func(key string) []string { return setting.Get[[]string](p, key) }
	set := state.SetContainer{
		ID: old.ID, Labels: setting.Get[map[string]string](p, "labels"),
		Env: setting.Get[map[string]string](p, "env"), EnvDel: words("unset_env"),
		IPAdd: words("ip_add"), IPDel: words("ip_del"),
		NICAdd: setting.Get[[]cluster.NIC](p, "nic"), NICDel: words("nic_del"),
		Publish:   setting.Get[[]cluster.PublishedPort](p, "publish"),
		Unpublish: setting.Get[[]cluster.PublishedPort](p, "unpublish"),
		MountAdd:  p.Mounts(), MountDel: words("unbind"),
	}
	if ip, ok := p["ip"].(string); ok {
		set.IP = &ip
	}
	if mac, ok := p["mac"].(string); ok {
		set.MAC = &mac
	}
	set.Features, _ = setting.ParseFeatures(words("feature")) // Values checks them
	var err error
	set.Values, err = p.Values(&old.Spec)
	return set, err
}

// checkLimits refuses new limits that the container's files or its host do not allow.
func (cc *Controller) checkLimits(ctx context.Context, old *cluster.Container, limits cluster.Limits) error {
	if err := placement.CheckDiskSize("--disk", limits.Disk); err != nil && limits.Disk != old.Disk {
		return err
	}
	if err := cc.checkDiskShrink(ctx, old, limits.Disk); err != nil || limits.MilliCPU <= old.MilliCPU {
		return err
	}
	return placement.CheckCores(cc.Store.State(), old.Host, int64(limits.MilliCPU))
}

// applyLimits waits until the host enforces the new limits. If the host rejects them, it rolls back the whole change.
func (cc *Controller) applyLimits(ctx context.Context, old, c *cluster.Container) error {
	errDeferred := api.Errorf(api.CodeTimeout, "", "the change is recorded and takes effect when %s is back", c.Host)
	wait, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	if cc.Peers.Down(wait, c.Host) {
		return errDeferred
	}
	err := cc.Peers.Call(wait, c.Host, api.RoutePeerSync.With(c.ID),
		peer.SyncRequest{Epoch: c.Epoch, Limits: &c.Limits}, nil)
	if err == nil && c.Limits.RAM < old.Limits.RAM { // it may have fallen asleep with more memory meanwhile
		err = cc.Peers.Call(wait, c.Host, api.RoutePeerRestorable.With(c.ID),
			peer.RestorableRequest{RAM: c.Limits.RAM, NewLimit: true}, nil)
		if api.CodeOf(err) != api.CodeRefused {
			return nil
		}
	}
	switch {
	case err == nil:
		return nil
	case api.CodeOf(err) == api.CodeRefused:
		return errors.Join(err, cc.rollback(ctx, old, c))
	case errors.As(err, new(*api.Error)), wait.Err() != nil:
		return err
	}
	cc.Log.Warn("lost contact with the host while changing container limits", "container", c.ID, "host", c.Host,
		"error", err)
	return errDeferred
}

// applyNetwork waits until the host has applied the new NICs, and rolls back if the host rejects them.
func (cc *Controller) applyNetwork(ctx context.Context, old, now *cluster.Container) error {
	was, err := spec.NetworkFingerprint(cc.Store.State(), old)
	if err != nil {
		return err
	}
	want, err := spec.NetworkFingerprint(cc.Store.State(), now)
	if err != nil || want == was {
		return err
	}
	return cc.syncHost(ctx, old, now, peer.SyncRequest{Epoch: now.Epoch, Network: want})
}

// applyResolver waits until the host has written the container's resolv.conf, and rolls back if that fails.
func (cc *Controller) applyResolver(ctx context.Context, old, now *cluster.Container) error {
	want := spec.ResolverFingerprint(now)
	if want == spec.ResolverFingerprint(old) {
		return nil
	}
	return cc.syncHost(ctx, old, now, peer.SyncRequest{Epoch: now.Epoch, DNS: &want})
}

// syncHost waits until the host has applied a change, and rolls the change back if the host refuses it.
func (cc *Controller) syncHost(ctx context.Context, old, now *cluster.Container, req peer.SyncRequest) error {
	wait, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	if cc.Peers.Down(wait, now.Host) {
		return rpc.ErrHostDown(now.Host)
	}
	wait, supersede := context.WithCancelCause(wait)
	defer supersede(nil)
	go func() {
		if cc.Store.WaitFor(wait, func(s *state.State) bool { return isSuperseded(s, now.ID, req) }) == nil {
			supersede(errSuperseded)
		}
	}()
	err := cc.Peers.Call(wait, now.Host, api.RoutePeerSync.With(now.ID), req, nil)
	if api.CodeOf(err) == api.CodeRefused {
		return errors.Join(err, cc.rollback(ctx, old, now))
	}
	if err == nil || !errors.Is(context.Cause(wait), errSuperseded) {
		return err
	}
	s := cc.Store.State()
	latest := s.Container(now.ID)
	if req.Network == "" || latest == nil {
		return nil
	}
	// The later change may be one of another field, so the host can still refuse this one.
	if req.Network, err = spec.NetworkFingerprint(s, latest); err != nil {
		return err
	}
	return cc.syncHost(ctx, old, now, req)
}

var errSuperseded = errors.New("a later request has changed the same setting")

// isSuperseded reports whether a container no longer has the values that a request waits for. Its host may then never
// apply them.
func isSuperseded(s *state.State, id int, req peer.SyncRequest) bool {
	c := s.Container(id)
	switch {
	case c == nil:
		return true
	case req.Hostname != "":
		return req.Hostname != c.Hostname
	case req.Volumes != "":
		return req.Volumes != spec.VolumesFingerprint(c)
	case req.DNS != nil:
		return *req.DNS != spec.ResolverFingerprint(c)
	}
	network, err := spec.NetworkFingerprint(s, c)
	return err == nil && network != req.Network
}

// applyRemaining applies a new hostname and returns notes for the user, such as which changes need a restart.
func (cc *Controller) applyRemaining(ctx context.Context, old, now *cluster.Container) (notes []string) {
	local := func(m cluster.Mount) bool { return !m.Shared }
	if now.Rules.Pinned != "" && slices.ContainsFunc(old.Mounts, local) && !slices.ContainsFunc(now.Mounts, local) {
		notes = append(notes,
			fmt.Sprintf("the container no longer mounts a volume or directory of %s but stays pinned there; "+
				"run 'vzcluster set %s --pin none' to allow migration", now.Rules.Pinned, now.Key()))
	}
	lostReadiness := old.HA.Ready && !now.HA.Ready && now.HighlyAvailable()
	if lostReadiness && !slices.Equal(now.Mounts, old.Mounts) {
		notes = append(notes, "the container cannot fail over until its standby is ready again")
	}
	runs := now.State == cluster.Running
	hasSavedMemory := now.State == cluster.Sleeping || now.State == cluster.Suspended
	if !runs && !hasSavedMemory && now.State != cluster.Starting {
		return notes
	}
	if fault := now.DHCPFault(); runs && fault != "" {
		notes = append(notes, fault)
	}
	if hasSavedMemory && now.Limits.Disk != old.Limits.Disk {
		notes = append(notes, "the disk gets its size when the container continues; if that fails, it needs a restart")
	}
	if now.Hostname != old.Hostname && hasSavedMemory { // only the host that has saved it knows the former one
		notes = append(notes, fmt.Sprintf("the hostname %s may need a restart", now.Hostname))
	}
	if now.Hostname != old.Hostname && runs {
		if err := cc.syncHost(ctx, old, now, peer.SyncRequest{Epoch: now.Epoch, Hostname: now.Hostname}); err != nil {
			notes = append(notes, fmt.Sprintf("the hostname %s needs a restart: %v", now.Hostname, err))
		}
	}
	if now.Features.NeedRestart(old.Features) {
		notes = append(notes, "the change of features needs a restart")
	}
	if !now.Application.Equal(old.Application) {
		notes = append(notes, "the change of the command or its environment needs a restart")
	}
	return notes
}

// rollback undoes a change that the host rejected in part.
func (cc *Controller) rollback(ctx context.Context, old, now *cluster.Container) error {
	undo := mountChange{Controller: cc, old: now, set: inverse(old, now), hasBegun: true}
	undo.set.Rollback = true
	left := undo.unmount(ctx)
	if left != nil { // the processes may use a new mount by now
		undo.set.MountAdd = nil
		delete(undo.set.Values, "pin") // the mounts may require it
	}
	_, err := undo.commit(ctx)
	return errors.Join(left, err)
}

// inverse returns the command that changes now back to old. It omits equal fields to preserve concurrent changes.
func inverse(old, now *cluster.Container) state.SetContainer {
	set := state.SetContainer{
		ID: old.ID, Values: now.Changes(&old.Spec), Labels: map[string]string{}, Features: map[string]bool{},
		MountAdd: Difference(old.Mounts, now.Mounts), Publish: Difference(old.Ports, now.Ports),
		Unpublish: Difference(now.Ports, old.Ports),
	}
	for _, key := range state.EditedKeys() {
		delete(set.Values, key)
	}
	set.Env, set.EnvDel = cluster.EnvChanges(now.Env, old.Env)
	for _, gone := range Difference(now.Mounts, old.Mounts) {
		set.MountDel = append(set.MountDel, gone.Path)
	}
	for name := range now.Labels {
		set.Labels[name] = ""
	}
	maps.Copy(set.Labels, old.Labels)
	maps.DeleteFunc(set.Labels, func(name, was string) bool { return was == now.Labels[name] })
	for _, f := range Difference(now.Features, old.Features) {
		set.Features[f] = false
	}
	for _, f := range Difference(old.Features, now.Features) {
		set.Features[f] = true
	}
	orNone := func(addresses []string) []string {
		if len(addresses) == 0 {
			return []string{"none"}
		}
		return addresses
	}
	if was := old.AllNICs()[0].AddressRequest(); !slices.Equal(was, now.AllNICs()[0].AddressRequest()) {
		set.IP = new(strings.Join(orNone(was), ","))
	}
	if old.MAC != now.MAC {
		set.MAC = &old.MAC
	}
	if reflect.DeepEqual(old.NICs, now.NICs) {
		return set
	}
	for _, n := range now.NICs {
		set.NICDel = append(set.NICDel, n.Name)
	}
	for _, n := range old.NICs {
		n.Network = cluster.ExactNetwork(n.Network)
		n.Addresses = orNone(n.AddressRequest())
		n.DHCP = false
		set.NICAdd = append(set.NICAdd, n)
	}
	return set
}

// Difference returns the elements of the first slice that are not in the second.
func Difference[T comparable](all, exclude []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return slices.Contains(exclude, v) })
}

// Notes returns what the user should know about the settings of a changed container. old is nil for a new one.
func Notes(s *state.State, old, now *cluster.Container) []string {
	return append(standbys.Notes(s, old, now), spec.ClientNotes(s, old, now)...)
}

// PublishedAt returns the address that clients should use for the published ports of c, or "".
func PublishedAt(s *state.State, c *cluster.Container) string { return spec.PublishedAt(s, c) }
