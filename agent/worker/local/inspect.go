package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path/filepath"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/disks/pooledmemory"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/sys/formatversion"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// logPoll is the polling interval of a followed log.
const logPoll = 250 * time.Millisecond

// handleLogs sends the boot log of a container. With ?follow=1 it streams until the container exits or
// migrates; see api.LogOffsetTrailer.
func (ca *ContainerAPI) handleLogs(w http.ResponseWriter, r *http.Request) {
	id, err := rpc.CTID(r)
	if err != nil {
		rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		return
	}
	follow := rpc.Flag(r, "follow")
	offset := r.URL.Query().Get("offset")
	out := http.NewResponseController(w)
	moved := func() bool {
		c := ca.Store.State().Container(id)
		if !follow || c == nil || c.Host == ca.Host {
			return false
		}
		_ = out.Flush() // only a chunked response has trailers
		w.Header().Set(http.TrailerPrefix+api.LogOffsetTrailer, offset)
		return true
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	if offset != "" && moved() { // the forwarding host has not seen the migration yet
		return
	}
	f, err := ca.Execer.Log(id)
	if errors.Is(err, fs.ErrNotExist) {
		return // no output yet
	}
	if err != nil {
		rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		return
	}
	defer f.Close()
	log := &bootLog{file: f, journal: func(at uint64) ([]byte, uint64) { return ca.Execer.InitMessages(id, at) }}
	if err := cmp.Or(log.seekTail(r.URL.Query().Get("tail")), log.seek(offset)); err != nil {
		rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		return
	}
	var text io.Writer = w
	if !rpc.Flag(r, "raw") && !runsApplication(ca.Store.State(), id) {
		filter := &priorityFilter{w: w}
		defer filter.flush()
		text = filter
	}
	for {
		st, statusErr := ca.Inspector.Status(id) // before the copy, so that the final output is not missed
		if err := log.copyTo(text); err != nil {
			return
		}
		if !follow || statusErr != nil || !st.Running {
			offset = log.offset()
			moved()
			return
		}
		_ = out.Flush()
		if wait.Sleep(r.Context(), logPoll) != nil {
			return
		}
	}
}

// runsApplication reports whether the log of a container is the output of an application, and not that of an init.
func runsApplication(s *state.State, id int) bool {
	c := s.Container(id)
	if c == nil {
		return false
	}
	t := s.TemplateOf(c, c.Digest)
	return t != nil && len(c.Application.Over(t.Image).Args()) > 0
}

func (ca *ContainerAPI) handleProcesses(r *http.Request) (any, error) {
	id, err := worker.RunningCTID(r, ca.Inspector, ca.Store.State())
	if err != nil {
		return nil, err
	}
	found, err := ca.Execer.Processes(id)
	if err != nil {
		return nil, err
	}
	out := []api.Process{}
	for _, p := range found {
		out = append(out, newProcess(p))
	}
	return out, nil
}

// handleProcessOwner returns the container that a host PID belongs to.
func (ca *ContainerAPI) handleProcessOwner(r *http.Request) (any, error) {
	pid, err := strconv.Atoi(r.PathValue("pid"))
	if err != nil || pid <= 0 {
		return nil, api.Errorf(api.CodeUsage, "", "invalid PID %q", r.PathValue("pid"))
	}
	id, p, err := ca.Execer.FindProcess(pid)
	if err != nil {
		return nil, err
	}
	if id == 0 {
		return nil, api.Errorf(api.CodeNotFound, "", "process %d does not belong to a container on %s", pid, ca.Host)
	}
	owner := api.ProcessOwner{Container: id, Host: ca.Host, Process: newProcess(p)}
	if c := ca.Store.State().Container(id); c != nil {
		owner.Name = c.Name
	}
	return owner, nil
}

// handleDisk measures the containers of this host, or one of them.
func (ca *ContainerAPI) handleDisk(r *http.Request) (any, error) {
	if r.URL.Query().Has("cached") {
		return ca.CachedLayers(), nil
	}
	out := []api.Disk{}
	for _, c := range ca.Store.State().On(ca.Host) {
		if ct := r.URL.Query().Get("ct"); ct != "" && ct != strconv.Itoa(c.ID) {
			continue
		}
		if r.Context().Err() != nil {
			return nil, r.Context().Err()
		}
		d, err := ca.measureDisk(c)
		if err != nil {
			ca.Log.Warn("failed to measure disk usage", "container", c.ID, "error", err)
			continue
		}
		out = append(out, d)
	}
	return out, nil
}

func (ca *ContainerAPI) measureDisk(c *cluster.Container) (api.Disk, error) {
	d := api.Disk{ID: c.ID, Name: c.Name, Project: cluster.ProjectName(c.Project), Host: ca.Host, Limit: c.Limits.Disk}
	d.Storage = c.Storage
	u, err := ca.DiskStats.DiskUsage(c.ID)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a container that never started has no layer
		return d, err
	}
	d.Layer = u.Bytes
	d.Files = u.Files
	if len(c.Snapshots) > 0 { // together, because they may share blocks
		d.Snapshots = worker.DiskUsageOrZero(worker.SnapshotDir(ca.Snapshots, c.ID, ""))
	}
	d.Memory = worker.DiskUsageOrZero(ca.Checkpointer.MemoryDir(c.ID))
	for _, v := range ca.Store.State().MigratingVolumes(c) {
		size, err := ca.Volumes.VolumeSize(v)
		if err != nil {
			return d, err
		}
		d.Volumes += size
	}
	d.Total = d.Layer + d.Snapshots + d.Memory + d.Volumes
	return d, nil
}

func (ca *ContainerAPI) handleRestorable(r *http.Request, req peer.RestorableRequest) (any, error) {
	id, err := strconv.Atoi(r.PathValue("id"))
	invalidSnapshot := req.Snapshot != "" && !filepath.IsLocal(req.Snapshot)
	if err != nil || invalidSnapshot {
		return nil, api.Errorf(api.CodeUsage, "", "invalid CTID %q or snapshot %q", r.PathValue("id"), req.Snapshot)
	}
	images := ca.Checkpointer.MemoryDir(id)
	action := "resume"
	discard := fmt.Sprintf("discard its memory with 'vzcluster stop --force %d'", id)
	if req.Snapshot != "" {
		var done func()
		images, done, err = pooledmemory.OpenSnapshot(ca.Images, worker.SnapshotDir(ca.Snapshots, id, req.Snapshot))
		if err != nil {
			return nil, err
		}
		defer done()
		action = "switch"
		discard = "use --discard-memory to boot from the snapshot's disk"
	}
	if req.Clone {
		action = "clone"
		discard = "clone it without --memory"
	}
	if err := ca.Checkpointer.CheckRestore(images); errors.Is(err, formatversion.ErrNewer) {
		return nil, api.Errorf(api.CodeRefused, "or "+discard, "cannot %s container %d on %s: %v", action, id, ca.Host,
			err)
	} else if err != nil && !req.NewLimit {
		hint := "migrate the container to a host of the saved class ('vzcluster host ls'), or " + discard
		return nil, api.Errorf(api.CodeRefused, hint, "cannot %s container %d on %s: %v", action, id, ca.Host, err)
	}
	f, err := checkpoint.LoadFootprint(images, req.RAM)
	if what, remedy := f.Problem(false); what != "" {
		return nil, api.Errorf(api.CodeRefused, remedy, "cannot %s container %d: %s", action, id, what)
	}
	if err == nil && req.Snapshot == "" {
		err = ca.checkOpenFiles(r.Context(), id, images)
	}
	if err != nil || req.Snapshot == "" {
		return peer.RestorableReply{}, err
	}
	return checkReuse(id, images, req)
}

// checkReuse refuses the memory of a snapshot for clones if its processes cannot continue there. It warns about those
// that may repeat their random numbers.
func checkReuse(id int, images string, req peer.RestorableRequest) (reply peer.RestorableReply, _ error) {
	origin, err := checkpoint.Origin.Read(images)
	if errors.Is(err, fs.ErrNotExist) && !req.Clone {
		reply.Notes = []string{"an earlier build has saved this memory, so programs may make the same keys and " +
			"tokens after each switch; take a new snapshot"}
		return reply, nil
	}
	if err != nil {
		return reply, api.Errorf(api.CodeRefused, "take a new snapshot", "cannot use the memory of container %d: %v",
			id, err)
	}
	var restarted []string
	if req.Clone {
		if restarted, err = origin.Restarts(req.Restart); err != nil {
			return reply, api.Errorf(api.CodeRefused, "", "cannot clone container %d with its memory: %v", id, err)
		}
	}
	switch warning, service := origin.Warning(restarted); {
	case req.Clone && service != "":
		reply.Notes = []string{warning + "; restart them, for example with --restart " + service}
	case warning != "":
		reply.Notes = []string{warning + "; restart them"}
	}
	reply.KernelNeeds, err = checkpoint.KernelNeeds.Read(images)
	return reply, err
}

// checkOpenFiles refuses to resume processes whose open files have changed while they were suspended.
func (ca *ContainerAPI) checkOpenFiles(ctx context.Context, id int, images string) error {
	c, err := ca.Store.Owned(ctx, id)
	if err != nil || len(c.Mounts) == 0 {
		return err
	}
	ctx, done, err := ca.Locks.Share(ctx, c, lock.Root, "a check of open files")
	if err != nil {
		return err
	}
	defer done()
	spec, err := ca.Spec(c)
	// A mount would create what is missing.
	if err := errors.Join(err, ca.Guard.Check(c, ownership.Everything)); err != nil {
		return err
	}
	err = ca.Checkpointer.CheckOpenFiles(ctx, spec, images)
	unmountErr := ca.RootFS.Unmount(id)
	if errors.As(err, new(runtime.ChangedFilesError)) {
		hint := "discard its memory with 'vzcluster stop --force " + c.Key() + "', and then start it"
		return api.Errorf(api.CodeRefused, hint, "cannot resume %s: %v", c.Ref(), err)
	}
	return errors.Join(err, unmountErr)
}

// handleCheckChange refuses settings that this host could not apply at the container's next start. Other errors say
// nothing about the settings.
func (ca *ContainerAPI) handleCheckChange(r *http.Request, req runtime.Change) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	err = ca.Updater.Check(id, req)
	if errors.As(err, new(runtime.UnsupportedError)) {
		return nil, api.Errorf(api.CodeRefused, "nothing was changed", "%s", runtime.Explain(err, ca.Host))
	}
	return struct{}{}, err
}

func newProcess(p runtime.ProcessInfo) api.Process {
	return api.Process{
		PID: p.PID, Inside: p.Inside, State: p.State, CPU: api.Duration(p.CPU), RAM: p.RAM, Threads: p.Threads,
		Command: p.Command,
	}
}
