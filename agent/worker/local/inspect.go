package local

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/cluster"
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
	if err := cmp.Or(seekTail(f, r.URL.Query().Get("tail")), seekOffset(f, offset)); err != nil {
		rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
		return
	}
	for {
		st, statusErr := ca.Inspector.Status(id) // before the copy, so that the final output is not missed
		if err := copyLog(w, f); err != nil {
			return
		}
		if !follow || statusErr != nil || !st.Running {
			at, _ := f.Seek(0, io.SeekCurrent) // copyLog has just set it
			offset = strconv.FormatInt(at, 10)
			moved()
			return
		}
		_ = out.Flush()
		if wait.Sleep(r.Context(), logPoll) != nil {
			return
		}
	}
}

// seekOffset moves to a byte of a boot log. It does nothing if offset is empty.
func seekOffset(f *os.File, offset string) error {
	if offset == "" {
		return nil
	}
	at, err := strconv.ParseUint(offset, 10, 63)
	if err == nil {
		_, err = f.Seek(int64(at), io.SeekStart)
	}
	if err != nil {
		return api.Errorf(api.CodeUsage, "use a number of bytes", "invalid offset %q", offset)
	}
	return nil
}

// seekTail moves to the start of the last lines of a boot log. It does nothing if lines is empty.
func seekTail(f *os.File, lines string) error {
	if lines == "" {
		return nil
	}
	n, err := strconv.Atoi(lines)
	if err != nil || n < 0 {
		return api.Errorf(api.CodeUsage, "use a number of lines", "invalid tail %q", lines)
	}
	st, err := f.Stat()
	if err != nil {
		return err
	}
	from := max(st.Size()-runtime.MaxBootLog, 0)
	text, err := io.ReadAll(io.NewSectionReader(f, from, st.Size()-from))
	if err != nil {
		return err
	}
	start := len(text)
	for ; n > 0 && start > 0; n-- {
		start = bytes.LastIndexByte(text[:start-1], '\n') + 1
	}
	_, err = f.Seek(from+int64(start), io.SeekStart)
	return err
}

// copyLog copies a boot log from its offset to its current end, but at most the last runtime.MaxBootLog bytes.
func copyLog(w io.Writer, f *os.File) error {
	st, err := f.Stat()
	if err != nil {
		return err
	}
	from, err := f.Seek(0, io.SeekCurrent)
	if err != nil {
		return err
	}
	if from > st.Size() { // the container has truncated it
		from = 0
	}
	buf := make([]byte, 32<<10)
	for end := st.Size(); err == nil; {
		from = max(from, st.Size()-runtime.MaxBootLog)
		if from >= end {
			_, err = f.Seek(from, io.SeekStart)
			break
		}
		var n int
		if n, err = f.ReadAt(buf[:min(int64(len(buf)), end-from)], from); err == io.EOF {
			end = from + int64(n)
		} else if err != nil {
			break
		}
		if _, err = w.Write(buf[:n]); err == nil {
			from += int64(n)
			st, err = f.Stat() // the log may have been trimmed while a slow client was reading
		}
	}
	return err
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
		images = filepath.Join(worker.SnapshotDir(ca.Snapshots, id, req.Snapshot),
			worker.SnapshotMemory)
		action = "switch"
		discard = "use --discard-memory to boot from the snapshot's disk"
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
	return struct{}{}, err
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

// handleHostname sets a container's hostname. The request carries the name because the local state may lag.
func (ca *ContainerAPI) handleHostname(r *http.Request, req peer.HostnameRequest) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	c, err := ca.Store.Owned(r.Context(), id)
	if err != nil {
		return nil, err
	}
	ctx, done, err := ca.Locks.Share(r.Context(), c, lock.Root, "a change of the hostname")
	if err != nil {
		return nil, err
	}
	defer done()
	spec, err := ca.Spec(c)
	if err != nil {
		return nil, err
	}
	spec.Hostname = req.Hostname
	return nil, ca.Updater.SetHostname(ctx, spec)
}

func newProcess(p runtime.ProcessInfo) api.Process {
	return api.Process{
		PID: p.PID, Inside: p.Inside, State: p.State, CPU: api.Duration(p.CPU), RAM: p.RAM, Threads: p.Threads,
		Command: p.Command,
	}
}
