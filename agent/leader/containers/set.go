package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/leader/placement"
	"github.com/vzcluster/vzcluster/agent/leader/standbys"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// Set changes a container's settings and returns notes for the user. For a running container it waits until the host
// has applied them, and rolls back if the host rejects them.
func (cc *Controller) Set(ctx context.Context, ct string, req api.SetRequest) (now *cluster.Container, notes []string, err error) {
	old, err := cc.Store.Find(ctx, ct)
	if err != nil {
		return nil, nil, err
	}
	if req.Delta != (api.SizeDeltas{}) || req.Rules != nil || req.LimitsOver(old.Limits) != old.Limits {
		unlock, err := cc.locks.Lock(ctx, strconv.Itoa(old.ID)) // the command replaces all limits and all rules
		if err != nil {
			return nil, nil, err
		}
		defer unlock()
		old = cmp.Or(cc.Store.State().Container(old.ID), old) // the commit refuses one that is gone
	}
	if req, err = req.WithSizes(old); err != nil {
		return nil, nil, err
	}
	set := state.SetContainer{
		ID: old.ID, Name: req.Name, Hostname: req.Hostname, Text: req.Text, OnBoot: req.OnBoot, Restart: req.Restart, BootOrder: req.BootOrder, Disabled: req.Disabled, Labels: req.Labels, Rules: req.RulesOver(old.Rules), IP: req.IP, IPAdd: req.IPAdd, IPDel: req.IPDel, Firewall: req.Firewall,
		NICAdd: req.NICAdd, NICDel: req.NICDel, Publish: req.Publish, Unpublish: req.Unpublish, NameServers: req.NameServers, SearchDomains: req.SearchDomains, Features: req.Features, MountAdd: req.MountAdd, MountDel: req.MountDel,
		Application: req.ApplicationChange,
	}
	limits := req.LimitsOver(old.Limits)
	if err := placement.CheckDiskSize("--disk", limits.Disk); err != nil && req.Disk != nil {
		return nil, nil, err
	}
	if err := cc.checkDiskShrink(ctx, old, limits.Disk); err != nil {
		return nil, nil, err
	}
	if limits != old.Limits {
		set.Limits = &limits
	}
	if limits.MilliCPU > old.Limits.MilliCPU {
		if err := placement.CheckCores(cc.Store.State(), old.Host, limits.MilliCPU); err != nil {
			return nil, nil, err
		}
	}
	rpo, err := api.RPOOver(old.HA.RPOMS, req.HA, req.RPOMS)
	if err != nil {
		return nil, nil, err
	}
	maxLag, err := api.MaxLagOver(old.HA.MaxLagMS, rpo, req.MaxLagMS)
	if err != nil {
		return nil, nil, err
	}
	set.RPOMS, set.MaxLagMS = ifChanged(rpo, old.HA.RPOMS), ifChanged(maxLag, old.HA.MaxLagMS)
	if rpo > 0 || old.HA.Enabled() {
		if err := cc.Standbys.Prepare(ctx, old, &set); err != nil {
			return nil, nil, err
		}
	}
	if set.Limits != nil || len(set.MountAdd)+len(set.Features) > 0 {
		if err := CheckNextStart(ctx, cc.Peers, cc.Store.State(), set, old); err != nil {
			return nil, nil, err
		}
	}
	now, err = store.CommitAs[*cluster.Container](ctx, cc.Store, set)
	if err != nil {
		return nil, nil, err
	}
	if set.Limits != nil && now.State == cluster.Running {
		if err := cc.applyLimits(ctx, old, now); err != nil {
			return nil, nil, err
		}
	}
	if now.State == cluster.Running {
		if err := cc.applyNetwork(ctx, old, now); err != nil {
			return nil, nil, err
		}
		if err := cc.applyResolver(ctx, old, now); err != nil {
			return nil, nil, err
		}
	}
	return now, append(cc.applyRemaining(ctx, old, now), standbys.Notes(cc.Store.State(), old, now)...), nil
}

// applyLimits waits until the host enforces the new limits. If the host rejects them, it rolls back the whole change.
func (cc *Controller) applyLimits(ctx context.Context, old, c *cluster.Container) error {
	errDeferred := api.Errorf(api.CodeTimeout, "", "the change is recorded and takes effect when %s is back", c.Host)
	wait, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	if cc.Peers.Down(wait, c.Host) {
		return errDeferred
	}
	err := cc.Peers.Call(wait, c.Host, api.RoutePeerSync.With(c.ID), peer.SyncRequest{Epoch: c.Epoch, Limits: &c.Limits}, nil)
	switch {
	case err == nil:
		return nil
	case api.CodeOf(err) == api.CodeRefused:
		return errors.Join(err, cc.rollback(ctx, old, c))
	case errors.As(err, new(*api.Error)), wait.Err() != nil:
		return err
	}
	cc.Log.Warn("lost contact with the host while changing container limits", "container", c.ID, "host", c.Host, "error", err)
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
	wait, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	if cc.Peers.Down(wait, now.Host) {
		return rpc.ErrHostDown(now.Host)
	}
	err = cc.Peers.Call(wait, now.Host, api.RoutePeerSync.With(now.ID), peer.SyncRequest{Epoch: now.Epoch, Network: want}, nil)
	if api.CodeOf(err) == api.CodeRefused {
		return errors.Join(err, cc.rollback(ctx, old, now))
	}
	return err
}

// applyResolver waits until the host has written the container's resolv.conf, and rolls back if that fails.
func (cc *Controller) applyResolver(ctx context.Context, old, now *cluster.Container) error {
	want := spec.ResolverFingerprint(now)
	if want == spec.ResolverFingerprint(old) {
		return nil
	}
	wait, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
	defer cancel()
	if cc.Peers.Down(wait, now.Host) {
		return rpc.ErrHostDown(now.Host)
	}
	err := cc.Peers.Call(wait, now.Host, api.RoutePeerSync.With(now.ID), peer.SyncRequest{Epoch: now.Epoch, DNS: &want}, nil)
	if api.CodeOf(err) == api.CodeRefused {
		return errors.Join(err, cc.rollback(ctx, old, now))
	}
	return err
}

// applyRemaining applies a new hostname and returns notes for the user, such as which changes need a restart.
func (cc *Controller) applyRemaining(ctx context.Context, old, now *cluster.Container) (notes []string) {
	local := func(m cluster.Mount) bool { return !m.Shared }
	if now.Rules.Pinned != "" && slices.ContainsFunc(old.Mounts, local) && !slices.ContainsFunc(now.Mounts, local) {
		notes = append(notes, fmt.Sprintf("the container no longer mounts a directory of %s but stays pinned there; run 'vzcluster set %s --pin none' to allow migration", now.Rules.Pinned, now.Key()))
	}
	if now.State != cluster.Running {
		return notes
	}
	if now.Hostname != old.Hostname {
		wait, cancel := context.WithTimeout(ctx, rpc.DefaultWait)
		defer cancel()
		if err := cc.Peers.Call(wait, now.Host, api.RoutePeerHostname.With(now.ID), peer.HostnameRequest{Hostname: now.Hostname}, nil); err != nil {
			cc.Log.Warn("failed to change the hostname of a running container", "container", now.ID, "error", err)
			notes = append(notes, fmt.Sprintf("the hostname %s needs a restart: %v", now.Hostname, err))
		}
	}
	if now.Features.NeedRestart(old.Features) {
		notes = append(notes, "the change of features needs a restart")
	}
	if !now.Application.Equal(old.Application) {
		notes = append(notes, "the change of the command or its environment needs a restart")
	}
	if !slices.Equal(now.Mounts, old.Mounts) {
		notes = append(notes, "the change of mounts needs a restart")
	}
	return notes
}

// rollback undoes a change that the host rejected in part.
func (cc *Controller) rollback(ctx context.Context, old, now *cluster.Container) error {
	set := inverse(old, now)
	set.Rollback = true
	_, err := store.CommitAs[*cluster.Container](ctx, cc.Store, set)
	if err == nil || len(set.MountAdd)+len(set.MountDel) == 0 {
		return err
	}
	set.MountAdd, set.MountDel, set.Rules = nil, nil, nil // a running container cannot lose a writable volume
	_, rest := store.CommitAs[*cluster.Container](ctx, cc.Store, set)
	return errors.Join(err, rest)
}

// inverse returns the command that changes now back to old. It omits equal fields to preserve concurrent changes.
func inverse(old, now *cluster.Container) state.SetContainer {
	set := state.SetContainer{
		ID: old.ID, Name: ifChanged(old.Name, now.Name), Hostname: ifChanged(old.Hostname, now.Hostname), Text: ifChanged(old.Text, now.Text),
		OnBoot: ifChanged(old.OnBoot, now.OnBoot), BootOrder: ifChanged(old.BootOrder, now.BootOrder), Limits: ifChanged(old.Limits, now.Limits),
		Restart: ifChanged(old.Restart, now.Restart), RPOMS: ifChanged(old.HA.RPOMS, now.HA.RPOMS), Labels: map[string]string{}, Features: map[string]bool{},
		MountAdd: Difference(old.Mounts, now.Mounts), Publish: Difference(old.Ports, now.Ports), Unpublish: Difference(now.Ports, old.Ports),
		Application: now.Application.ChangeTo(old.Application), MaxLagMS: ifChanged(old.HA.MaxLagMS, now.HA.MaxLagMS),
	}
	for _, gone := range Difference(now.Mounts, old.Mounts) {
		set.MountDel = append(set.MountDel, gone.Path)
	}
	if !old.Rules.Equal(now.Rules) {
		set.Rules = &old.Rules
	}
	if !slices.Equal(old.NameServers, now.NameServers) {
		set.NameServers = orDefaultDNS(old.NameServers)
	}
	if !slices.Equal(old.SearchDomains, now.SearchDomains) {
		set.SearchDomains = orDefaultDNS(old.SearchDomains)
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
	if !reflect.DeepEqual(old.Firewall, now.Firewall) {
		set.Firewall = cmp.Or(old.Firewall, &cluster.Firewall{})
	}
	orNone := func(addresses []string) []string {
		if len(addresses) == 0 {
			return []string{"none"}
		}
		return addresses
	}
	if ip := strings.Join(orNone(old.Addresses), ","); !slices.Equal(old.Addresses, now.Addresses) {
		set.IP = &ip
	}
	if reflect.DeepEqual(old.NICs, now.NICs) {
		return set
	}
	for _, n := range now.NICs {
		set.NICDel = append(set.NICDel, n.Name)
	}
	for _, n := range old.NICs {
		n.Network, n.Addresses = cluster.ExactNetwork(n.Network), orNone(n.Addresses)
		set.NICAdd = append(set.NICAdd, n)
	}
	return set
}

// ifChanged returns a pointer to the old value if the values differ, and nil otherwise.
func ifChanged[T comparable](was, is T) *T {
	if was == is {
		return nil
	}
	return &was
}

// Difference returns the elements of the first slice that are not in the second.
func Difference[T comparable](all, exclude []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(v T) bool { return slices.Contains(exclude, v) })
}

// orDefaultDNS returns own or, if that is empty, the value that selects the cluster's default.
func orDefaultDNS(own []string) []string {
	if len(own) == 0 {
		return []string{cluster.DefaultDNS}
	}
	return own
}
