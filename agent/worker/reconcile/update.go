package reconcile

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/spec"
	"github.com/vzcluster/vzcluster/agent/worker/applied"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// handleSync waits until this host has applied the requested change, or has no processes to apply it to. The next start
// or wake then applies it.
func (rc *Reconciler) handleSync(r *http.Request, req peer.SyncRequest) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	if _, err := rc.Store.Owned(r.Context(), id); err != nil {
		latest, unknown := rc.Store.Read(r.Context(), id)
		if unknown == nil && latest.Host != rc.Host { // its new host applies its record
			return nil, nil
		}
		return nil, err
	}
	for {
		changed := rc.Applied.Changed()
		committed := rc.Store.Changed()
		a := rc.Applied.Get(id).State
		hasLimits := req.Limits == nil || a.Limits == *req.Limits
		hasNetwork := req.Network == "" || a.Network == req.Network && a.Hosts == req.Network
		hasDNS := req.DNS == nil || a.DNS == *req.DNS
		hasHostname := req.Hostname == "" || a.Hostname == req.Hostname
		hasVolumes := req.Volumes == "" || a.Volumes == req.Volumes
		hasSettings := hasLimits && hasNetwork && hasDNS && hasHostname && hasVolumes
		if a.Epoch >= req.Epoch && hasSettings {
			return nil, refusalOf(a, req)
		}
		if isOvertaken(rc.Host, rc.Store.State().Container(id), a, req) {
			return nil, nil
		}
		select {
		case <-changed:
		case <-committed:
		case <-r.Context().Done():
			return nil, r.Context().Err()
		}
	}
}

// refusalOf returns why a setting that a request waits for is not in effect. The leader undoes the change for the code
// api.CodeRefused.
func refusalOf(a applied.State, req peer.SyncRequest) error {
	const undone = "nothing was changed"
	switch {
	case a.LimitsError != "" && req.Limits != nil:
		return api.Errorf(api.CodeRefused, undone, "%s", a.LimitsError)
	case a.NetworkError != "" && req.Network != "":
		return api.Errorf(api.CodeRefused, undone, "%s", a.NetworkError)
	case a.DNSError != "" && req.DNS != nil:
		return api.Errorf(api.CodeRefused, undone, "%s", a.DNSError)
	case a.HostnameError != "" && req.Hostname != "":
		return api.Errorf(api.CodeFailed, "", "%s", a.HostnameError)
	case a.VolumesError != "" && req.Volumes != "":
		return api.Errorf(api.CodeFailed, "", "%s", a.VolumesError)
	}
	return nil
}

func (rc *Reconciler) recordUpdate(id int, a applied.State) error {
	a.Updated = uptime()
	return rc.Applied.Record(id, a)
}

// reportPending does not wait long for a leader, because the container may need a restart meanwhile.
func reportPending(ctx context.Context, rc *Reconciler, c *cluster.Container, a applied.State) error {
	if rc.Store.State().Level() < state.LiveChangesLevel { // a report cannot raise the level
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	report := state.ReportPending{ID: c.ID, Host: rc.Host, Generation: c.Generation, Pending: a.Pending()}
	_, err := rc.Store.Commit(ctx, report)
	return err
}

// updateVolumes applies changed sizes of volumes. It records a failure for handleSync.
func (rc *Reconciler) updateVolumes(c *cluster.Container, a applied.State) error {
	var problems applied.Disks
	for _, m := range spec.Mounts(c) {
		if err := rc.Updater.ResizeVolume(m); err != nil {
			problems.Add(c, runtime.DiskError{Volume: m.Source, Err: err})
		}
	}
	a.Volumes = spec.VolumesFingerprint(c)
	a.VolumesError = problems.Problems
	return rc.recordUpdate(c.ID, a)
}

// isOvertaken reports whether a host will not apply a change to running processes. The record c may be nil.
func isOvertaken(host string, c *cluster.Container, a applied.State, req peer.SyncRequest) bool {
	if c == nil || c.Host != host {
		return true
	}
	if c.Epoch >= req.Epoch && c.Desired != cluster.WantRunning {
		return true
	}
	hasNoProcesses := a.Asleep != nil || a.Failed != ""
	return a.Epoch >= req.Epoch && hasNoProcesses
}

// updateLimits applies changed limits. It records a failure for handleSync.
func (rc *Reconciler) updateLimits(c *cluster.Container, a applied.State) error {
	limits := spec.Limits(c)
	// A resize that the start could not carry out must not block other changes.
	limits.KeepDisk = a.Limits != cluster.Limits{} && a.Limits.Disk == c.Limits.Disk && a.Limits.Files == c.Limits.Files
	a.Limits = c.Limits
	a.Guarantee = c.Rules.Guarantee
	a.LimitsError = ""
	if err := rc.Guard.Check(c, ownership.Layer); err != nil { // the update would create an empty layer
		a.LimitsError = err.Error()
	} else if err := rc.Updater.Update(c.ID, limits); err != nil {
		a.LimitsError = explainRefusal(c, err)
		rc.Log.Warn("failed to update the limits of a container", "container", c.ID, "error", err)
	}
	return rc.recordUpdate(c.ID, a)
}

// explainRefusal translates the error of a limit update into a message for the user.
func explainRefusal(c *cluster.Container, err error) string {
	if errors.Is(err, unix.EBUSY) { // returned by the memory limit files
		return fmt.Sprintf("%s uses more than %s now", c.Name, cluster.Bytes(c.Limits.RAM))
	}
	if why := runtime.UnsupportedError(""); errors.As(err, &why) {
		return runtime.Explain(why, c.Host)
	}
	return "the kernel rejected the limits: " + err.Error()
}

// updateNetwork applies changed NICs. It records a failure for handleSync.
func (rc *Reconciler) updateNetwork(s *state.State, c *cluster.Container, a applied.State) error {
	nics, err := spec.NICs(s, c)
	if err != nil {
		return err
	}
	nics = spec.WithRates(nics, spec.Limits(c).Net)
	a.Network = spec.Fingerprint(nics)
	a.NetworkError = ""
	if err := rc.Updater.Connect(c.ID, nics); err != nil {
		a.NetworkError = "the kernel rejected the network settings: " + err.Error()
		rc.Log.Warn("failed to update the network of a container", "container", c.ID, "error", err)
	}
	return rc.recordUpdate(c.ID, a)
}

// unknownDNS is the fingerprint of a resumed container, which keeps the resolver settings that it was suspended with.
const unknownDNS = "?"

// migratedDNS is the fingerprint of a container that a live migration has brought. It may ask its old host first, and
// each lookup would wait for a timeout while that host is off.
const migratedDNS = ">"

// updateResolver rewrites /etc/resolv.conf of a running container. It records a failure for handleSync.
func (rc *Reconciler) updateResolver(ctx context.Context, c *cluster.Container, a applied.State) error {
	want, err := rc.Spec(c)
	if err != nil {
		return err
	}
	edits := runtime.Edits{ResolvConf: want.ResolvConf(), DNSSetting: want.DNSSetting}
	a.DNS = spec.ResolverFingerprint(c)
	if a.DNSError, err = rc.editFile(ctx, want, "/etc/resolv.conf", edits); err != nil {
		return err
	}
	return rc.recordUpdate(c.ID, a)
}

// updateHosts lets the hostname of a running container resolve to its present addresses.
func (rc *Reconciler) updateHosts(ctx context.Context, c *cluster.Container, a applied.State) error {
	want, err := rc.Spec(c)
	if err != nil {
		return err
	}
	a.Hosts = a.Network
	if a.HostsError, err = rc.editFile(ctx, want, "/etc/hosts", want.HostnameEdits()); err != nil {
		return err
	}
	return rc.recordUpdate(c.ID, a)
}

// editFile returns why it could not edit a file of a running container, or "". It fails only with ctx.
func (rc *Reconciler) editFile(ctx context.Context, s runtime.Spec, name string, edits runtime.Edits) (string, error) {
	_, err := stall.Run(&rc.stalls, s.ID, stall.Timeout, func() (any, error) {
		return nil, rc.RootFS.WithRootFS(ctx, s, func(root runtime.Inside) error { return root.Edit(edits) })
	})
	if err == nil || ctx.Err() != nil {
		return "", ctx.Err()
	}
	rc.Log.Warn("failed to update a file of a container", "container", s.ID, "file", name, "error", err)
	return fmt.Sprintf("failed to write %s in the container: %v", name, err), nil
}

// updateHostname applies a changed hostname. It records a failure for handleSync.
func (rc *Reconciler) updateHostname(ctx context.Context, c *cluster.Container, a applied.State) error {
	want, err := rc.Spec(c)
	if err != nil {
		return err
	}
	if savedHostname(c, a) != c.Hostname {
		_, err = stall.Run(&rc.stalls, c.ID, stall.Timeout, func() (any, error) {
			return nil, rc.Updater.SetHostname(ctx, want)
		})
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	a.Hostname = c.Hostname
	a.HostnameError = ""
	if err != nil {
		a.HostnameError = err.Error()
		rc.Log.Warn("failed to change the hostname of a running container", "container", c.ID, "error", err)
	}
	return rc.recordUpdate(c.ID, a)
}
