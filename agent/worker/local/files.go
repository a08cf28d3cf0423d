// Package local serves the requests that only the host itself can answer: files, logs, mounts, processes and disk usage
// of its containers, and its power and maintenance hooks. Package server forwards user requests here.
//
// The one rule for callers: the placeholder {id} is the CTID of a container on this host, not a name.
package local

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/ownership"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/agent/worker/lock"
	"github.com/vzcluster/vzcluster/agent/worker/templates"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// ContainerAPI serves the requests about the containers of this host.
type ContainerAPI struct {
	Checkpointer worker.Checkpointer
	DiskStats    worker.DiskStats
	Execer       worker.Execer
	Images       runtime.Storage
	Inspector    worker.Inspector
	Layers       runtime.Layers
	RootFS       worker.RootFS
	Snapshots    worker.Snapshots
	Suspender    worker.Suspender
	Updater      worker.Updater
	Volumes      worker.Volumes

	Host      string
	Store     *store.Store
	Guard     *ownership.Guard
	Templates *templates.Cache
	Locks     *lock.Table
	Spec      worker.SpecFunc
	Log       *slog.Logger
	DataDir   string // of the agent
	// CachedLayers lists the cached copies of containers that have left.
	CachedLayers func() []api.CachedLayer
}

// Handlers returns the handlers of the routes that ca serves.
func (ca *ContainerAPI) Handlers() rpc.Handlers {
	return rpc.Handlers{
		api.RoutePeerFiles:       ca.handleFilesGet,
		api.RoutePeerFilesPut:    ca.handleFilesPut,
		api.RoutePeerRootPut:     ca.handleRootPut,
		api.RoutePeerCustomize:   rpc.JSON(ca.handleCustomize),
		api.RoutePeerMount:       rpc.JSON(ca.handleMount),
		api.RoutePeerUnmount:     rpc.JSON(ca.handleUnmount),
		api.RoutePeerLogs:        ca.handleLogs,
		api.RoutePeerProcesses:   rpc.JSON(ca.handleProcesses),
		api.RouteProcessOwner:    rpc.JSON(ca.handleProcessOwner),
		api.RoutePeerDisk:        rpc.JSON(ca.handleDisk),
		api.RoutePeerResolve:     rpc.WithBody(ca.handleResolve),
		api.RoutePeerCheckChange: rpc.WithBody(ca.handleCheckChange),
		api.RoutePeerRestorable:  rpc.WithBody(ca.handleRestorable),
	}
}

// handleFilesGet sends a file or directory as a tar archive. An error after the headers is sent in a trailer.
func (ca *ContainerAPI) handleFilesGet(w http.ResponseWriter, r *http.Request) {
	started := false
	err := ca.withPath(w, r, false, func(root runtime.Inside, name string, admit func(string) error) error {
		if err := admit(name); err != nil {
			return err
		}
		if err := root.Find(name); err != nil {
			return err
		}
		w.Header().Set("Content-Type", "application/x-tar")
		w.Header().Set("Trailer", api.TrailerError)
		started = true
		return root.Pack(name, w)
	})
	switch {
	case err != nil && started:
		w.Header().Set(api.TrailerError, api.OneLine(rpc.FilterError(r.Context(), err).Error()))
	case err != nil:
		rpc.Respond(w, nil, rpc.FilterError(r.Context(), err))
	}
}

// handleFilesPut unpacks a tar archive in a container of this host.
func (ca *ContainerAPI) handleFilesPut(w http.ResponseWriter, r *http.Request) {
	var reply api.FilesReply
	options := runtime.UnpackOptions{
		Rename: rpc.Flag(r, "rename"), AsRoot: rpc.Flag(r, "root"),
		Dropped: func(note string) { reply.Notes = append(reply.Notes, note) },
	}
	err := ca.withPath(w, r, true, func(root runtime.Inside, name string, admit func(string) error) error {
		options.Admit = admit
		if err := root.Unpack(name, r.Body, options); errors.Is(err, fs.ErrNotExist) {
			return cmp.Or(admit(name), err) // a mount may have that directory
		} else if err != nil {
			return err
		}
		_, err := io.Copy(io.Discard, r.Body) // drain the data after the archive
		return err
	})
	rpc.Respond(w, reply, rpc.FilterError(r.Context(), err))
}

// copyGrace is how long an interrupted transfer may continue, so that a short one ends whole.
const copyGrace = 500 * time.Millisecond

// withPath calls do with the container's root and the requested path. It interrupts the transfer if the reconciler
// revokes the root lock. Do must pass each path that it copies to admit.
func (ca *ContainerAPI) withPath(
	w http.ResponseWriter, r *http.Request, write bool,
	do func(root runtime.Inside, name string, admit func(path string) error) error,
) error {
	id, err := rpc.CTID(r)
	if err != nil {
		return err
	}
	name := r.URL.Query().Get("path")
	if !path.IsAbs(name) {
		return api.Errorf(api.CodeUsage, "for example /etc/hosts", "%q is not an absolute path", name)
	}
	c, err := ca.Store.Owned(r.Context(), id)
	if err != nil {
		return err
	}
	setDeadline := http.NewResponseController(w).SetWriteDeadline
	if write { // the client must still get the answer
		setDeadline = rpc.Interruptible(w, r).SetReadDeadline
	}
	err = ca.withRoot(r.Context(), c, write, func(ctx context.Context, root runtime.Inside) error {
		interrupt := func() { _ = setDeadline(time.Now().Add(copyGrace)) }
		defer context.AfterFunc(ctx, interrupt)()
		err := do(root, name, func(path string) error { return ca.checkMounts(c, root, path) })
		if err != nil && ctx.Err() != nil {
			return api.Errorf(api.CodeConflict, "copy it again",
				"the copy was interrupted because %s was started, stopped or migrated", c.Ref())
		}
		return err
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = api.Errorf(api.CodeNotFound, "", "%s: %v", c.Ref(), err)
	}
	return err
}

// handleResolve responds with the paths without their symbolic links.
func (ca *ContainerAPI) handleResolve(r *http.Request, paths []string) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	c, err := ca.Store.Owned(r.Context(), id)
	if err != nil {
		return nil, err
	}
	err = ca.withRoot(r.Context(), c, false, func(_ context.Context, root runtime.Inside) error {
		for i, name := range paths {
			paths[i] = root.Resolve(name)
		}
		return nil
	})
	return paths, err
}

// checkMounts refuses a path in or above a mount point unless c runs, because its root has no mounts otherwise.
func (ca *ContainerAPI) checkMounts(c *cluster.Container, root runtime.Inside, name string) error {
	if len(c.Mounts) == 0 {
		return nil
	}
	if st, err := ca.Inspector.Status(c.ID); err != nil || st.Running {
		return err
	}
	asDir := func(name string) string { return strings.TrimSuffix(root.Resolve(name), "/") + "/" }
	copied := asDir(name)
	for _, m := range c.Mounts {
		if point := asDir(m.Path); strings.HasPrefix(copied, point) || strings.HasPrefix(point, copied) {
			return api.Errorf(api.CodeConflict,
				"start it with 'vzcluster start "+c.Key()+"', or use a path that is neither in nor above "+m.Path,
				"cannot copy from or to %s: %s is mounted only while %s runs", name, m.Path, c.Ref())
		}
	}
	return nil
}

// withRoot calls do with the root file system of c while it holds the root lock.
func (ca *ContainerAPI) withRoot(
	ctx context.Context, c *cluster.Container, write bool, do func(ctx context.Context, root runtime.Inside) error,
) error {
	if err := ca.checkImported(ctx, c, "access the files of"); err != nil {
		return err
	}
	ctx, done, err := ca.Locks.Share(ctx, c, lock.Root, "a copy of files")
	if err != nil {
		return err
	}
	isRunning := func() bool {
		st, err := ca.Inspector.Status(c.ID)
		return err == nil && st.Running
	}
	defer unlockIfStalled(ctx, done, isRunning)()
	if err := ca.Guard.Prepare(ctx, c, ownership.Everything); err != nil {
		return rpc.Explain(ca.Host, err)
	}
	suspension, err := ca.Suspender.Suspension(c.ID)
	if err != nil {
		return err
	}
	if write && suspension != "" {
		return api.Errorf(api.CodeConflict, "resume it first with 'vzcluster resume "+c.Key()+"'",
			"cannot change files of %s while it is suspended", c.Ref())
	}
	if err := ca.Templates.Ensure(ctx, c.Digest); err != nil {
		return err
	}
	spec, err := ca.Spec(c)
	if err != nil {
		return err
	}
	var failedAt string
	err = ca.RootFS.WithRootFS(ctx, spec, func(root runtime.Inside) error {
		if write {
			if err := ca.Guard.Confirm(ctx, c); err != nil {
				return err
			}
		}
		err := do(ctx, root)
		if file := (*fs.PathError)(nil); errors.As(err, &file) && path.IsAbs(file.Path) {
			failedAt = root.Resolve(file.Path)
		}
		return err
	})
	if runtime.IsDiskFull(err) && failedAt != "" && hasFreeSpace(ca.DataDir) {
		err = blameDisk(c, failedAt, err)
	}
	return rpc.Explain(ca.Host, err)
}

// unlockIfStalled unlocks for a holder that has not reacted to the end of ctx within stall.Timeout. A running container
// can block the holder until it is stopped, and the stop needs the lock. The holder calls the result instead of unlock.
func unlockIfStalled(ctx context.Context, unlock func(), isRunning func() bool) func() {
	unlock = sync.OnceFunc(unlock)
	finished := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		select {
		case <-finished:
		case <-time.After(stall.Timeout):
			if isRunning() {
				unlock()
			}
		}
	})
	return func() {
		stop()
		close(finished)
		unlock()
	}
}

// hasFreeSpace reports whether the file system of a directory is not full.
func hasFreeSpace(dir string) bool {
	const little = 4 << 20
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && int64(st.Bavail)*st.Bsize >= little
}

// blameDisk names the disk of c that had no space for a file. The disk may have free space again, because the
// incomplete file was deleted.
func blameDisk(c *cluster.Container, file string, full error) error {
	var on cluster.Mount
	for _, m := range c.Mounts {
		if len(m.Path) > len(on.Path) && strings.HasPrefix(file+"/", strings.TrimSuffix(m.Path, "/")+"/") {
			on = m
		}
	}
	switch {
	case on.Volume != "" && on.Size > 0:
		return api.Errorf(api.CodeFailed,
			"enlarge it with 'vzcluster volume resize "+cluster.Qualify(c.Project, on.Volume)+
				" SIZE', or delete files in it",
			"volume %s has no space for %s", on.Volume, file)
	case strings.HasPrefix(on.Source, "/"):
		return api.Errorf(api.CodeFailed, "delete files in it",
			"the host's directory that is mounted on %s has no space for %s", on.Path, file)
	case on.Path == "" && c.Limits.Disk > 0 && !errors.Is(full, runtime.ErrContainerInodes):
		return errors.Join(runtime.ErrContainerDiskFull, full)
	}
	return full
}

// handleCustomize changes files inside a container of this host, running or not.
func (ca *ContainerAPI) handleCustomize(r *http.Request) (any, error) {
	id, err := rpc.CTID(r)
	if err != nil {
		return nil, err
	}
	var req api.CustomizeRequest
	if err := rpc.ReadJSON(r, &req); err != nil {
		return nil, err
	}
	if err := checkCustomize(req); err != nil {
		return nil, err
	}
	login, err := req.Login()
	if err != nil {
		return nil, err
	}
	c, err := ca.Store.Owned(r.Context(), id)
	if err != nil {
		return nil, err
	}
	edits := runtime.Edits{
		Passwords: withRootEntry(req.Passwords, login.Hash), TimeZone: req.TimeZone, Check: req.Check,
		Keys:      withRootEntry(req.Keys, strings.TrimSpace(req.Keys["root"]+"\n"+login.Keys)),
		RootLogin: runtime.RootLogin(c.RootLogin), // otherwise the first boot would undo a new password
	}
	return nil, ca.withRoot(r.Context(), c, true,
		func(_ context.Context, root runtime.Inside) error { return root.Edit(edits) })
}

// withRootEntry sets the entry of root in a map by user, unless value is empty.
func withRootEntry(byUser map[string]string, value string) map[string]string {
	if value == "" {
		return byUser
	}
	all := map[string]string{}
	maps.Copy(all, byUser)
	all["root"] = value
	return all
}

// checkCustomize validates password hashes, which must not inject fields or lines, and SSH keys. Errors omit the hash.
func checkCustomize(r api.CustomizeRequest) error {
	hash := regexp.MustCompile(`^\$[0-9a-z]+\$[./0-9A-Za-z$=,]+$`)
	for _, user := range slices.Sorted(maps.Keys(r.Passwords)) {
		if !hash.MatchString(r.Passwords[user]) {
			return api.Errorf(api.CodeUsage, "see crypt(5)", "invalid password hash for user %q", user)
		}
	}
	for _, user := range slices.Sorted(maps.Keys(r.Keys)) {
		rest := []byte(r.Keys[user])
		n := 0
		for {
			_, _, _, next, err := ssh.ParseAuthorizedKey(rest)
			if err != nil {
				break
			}
			rest = next
			n = n + 1
		}
		if n == 0 {
			return api.Errorf(api.CodeUsage, "use a public key such as ~/.ssh/id_ed25519.pub",
				"no valid SSH public key for user %q", user)
		}
	}
	return nil
}
