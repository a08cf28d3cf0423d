package engine

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
	"github.com/vzcluster/vzcluster/runtime/engine/session"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/stall"
)

// Cloner continues the saved processes of one container in another, which has a copy of its disks.
type Cloner struct {
	cgroups    runtime.Cgroups
	network    runtime.NetworkTransfer
	criu       runtime.CheckpointCloner
	roots      runtime.Roots
	rootFS     *RootFS
	identities *identities
	scanner    *scanner
	suspender  *Suspender
	sessions   *session.Manager

	// restores is a semaphore. It bounds the space of the copied checkpoints, which no quota counts, and keeps many
	// clones from starving each other's CRIU.
	restores chan struct{}
}

// Restore calls fetch, which must put a copy of a checkpoint into the directory images. It adapts that to the clone s,
// restores it, and returns the clone's root. The processes stay frozen, with their ports closed. After an error the
// caller must kill the clone.
func (c *Cloner) Restore(
	ctx context.Context, s runtime.Spec, images string, fetch func() error,
) (root string, err error) {
	if err := c.awaitTurn(ctx); err != nil {
		return "", err
	}
	defer func() { <-c.restores }()
	if err := fetch(); err != nil {
		return "", err
	}
	defer stall.Exempt(ctx)() // CRIU has its own watchdog
	if err := c.suspender.checkpointer.CheckRestore(images); err != nil {
		return "", err
	}
	if root, err = c.rootFS.mount(ctx, s); err != nil {
		return "", err
	}
	if err := c.adapt(s, images); err != nil {
		return "", err
	}
	s.IsClone = true
	if err := c.suspender.RestoreHeld(ctx, s, images); err != nil {
		return "", err
	}
	return root, keepOnlyOrigin(images)
}

func (c *Cloner) awaitTurn(ctx context.Context) error {
	defer stall.Exempt(ctx)()
	select {
	case c.restores <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// keepOnlyOrigin frees the space of a checkpoint that is never restored again.
func keepOnlyOrigin(images string) error {
	entries, err := os.ReadDir(images)
	for _, e := range entries {
		if e.Name() != checkpoint.Origin.Name {
			err = errors.Join(err, os.RemoveAll(filepath.Join(images, e.Name())))
		}
	}
	return err
}

func (c *Cloner) adapt(s runtime.Spec, images string) error {
	origin, err := checkpoint.Origin.Read(images)
	if err != nil {
		return err
	}
	if err := c.replaceIdentity(s, images); err != nil {
		return err
	}
	renaming := origin.RenamingTo(s)
	if err := c.criu.Adapt(images, renaming); err != nil {
		return err
	}
	own, err := readNetworkState(images)
	if err != nil {
		return err
	}
	if own, err = c.network.AdaptState(s.ID, own, renaming); err != nil {
		return err
	}
	return errors.Join(settingsImage.Write(images, own.Settings), layoutImage.Write(images, own.Layout))
}

// replaceIdentity gives a checkpoint the device numbers of the clone's mounted root.
func (c *Cloner) replaceIdentity(s runtime.Spec, images string) error {
	old, err := readIdentity(images)
	if err != nil {
		return err
	}
	own, err := c.identities.read(s)
	if err != nil {
		return err
	}
	if own.Template != old.Template {
		return runtime.UnsupportedError(
			"its processes rely on the inode numbers of its template, which differ on this host",
		)
	}
	return identityImage.Write(images, own)
}

// ownNumbers gives each tmpfs of a clone a device number of its own, as a boot does, instead of the original's.
type ownNumbers struct{ runtime.TmpfsDevices }

func (d ownNumbers) Claim(_ uint32, create func() error) (bool, error) {
	defer d.Lend()()
	return false, create()
}

// Continue follows Restore. It writes the clone's names, and a machine ID and SSH host keys if it has none. It then
// lets the processes run with their ports closed, runs runtime.CloneScript, and restarts the services that
// runtime.Origin.Restarts returns for named. After an error the caller must kill the clone.
func (c *Cloner) Continue(ctx context.Context, s runtime.Spec, images string, named []string) error {
	defer stall.Exempt(ctx)() // each command has its own limit
	origin, err := checkpoint.Origin.Read(images)
	if err != nil {
		return err
	}
	services, err := origin.Restarts(named)
	if err != nil {
		return err
	}
	root, err := c.rootFS.mount(ctx, s)
	if err != nil {
		return err
	}
	if err := c.roots.PersonalizeClone(s, root); err != nil {
		return err
	}
	if len(origin.Databases) > 0 {
		if err := c.killDatabaseUsers(s.ID); err != nil {
			return err
		}
	}
	if len(origin.Tunnels) > 0 {
		if err := c.killTunnels(s.ID); err != nil {
			return err
		}
	}
	if err := c.sessions.HangUpAll(s.ID); err != nil { // their clients belong to the original
		return err
	}
	listeners, err := c.openOwnSSH(s.ID)
	defer func() {
		for _, l := range listeners {
			_ = l.Release()
		}
	}()
	if err != nil {
		return err
	}
	if err := errors.Join(c.cgroups.Thaw(ctx, s.ID), c.cgroups.Update(s.ID, s.Limits)); err != nil {
		return err
	}

	if err := c.runScript(ctx, s); err != nil {
		return err
	}
	for _, l := range listeners {
		_ = l.Signal(unix.SIGHUP) // sshd executes itself again; the script may have ended it
	}
	if len(services) == 0 {
		return nil
	}
	return c.restart(ctx, s.ID, services)
}

// findAliases returns runtime.Origin.Aliases for some services in the root file system dir. An alias is a symbolic link
// among the unit files. What cannot be read has none.
func findAliases(dir string, services []string) map[string]string {
	const maxEntries, maxAliases = 4096, 512
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil
	}
	defer root.Close()
	aliases := map[string]string{}
	read := 0
	for _, units := range []string{"etc/systemd/system", "lib/systemd/system"} {
		for entry, err := range rootdir.Entries(root, units) {
			read++
			if err != nil || read > maxEntries || len(aliases) == maxAliases {
				break
			}
			if entry.Type() != fs.ModeSymlink {
				continue
			}
			target, _ := root.Readlink(filepath.Join(units, entry.Name()))
			if service := filepath.Base(target); slices.Contains(services, service) {
				aliases[entry.Name()] = service
			}
		}
	}
	return aliases
}

// restart restarts services. Its error has their last messages, because the clone does not outlive a failure.
func (c *Cloner) restart(ctx context.Context, id int, services []string) error {
	const script = `systemctl restart -- "$@" 2>/dev/null && exit
		for unit; do
			systemctl -q is-active -- "$unit" || { echo "$unit:"; journalctl -q -o cat -n 3 "_SYSTEMD_UNIT=$unit"; }
		done
		exit 1`
	what := "the restart of " + strings.Join(services, ", ")
	return c.run(ctx, id, what, append([]string{"/bin/sh", "-c", script, "sh"}, services...)...)
}

// killDatabaseUsers ends the frozen processes that have an SQLite database open. Even a shutdown could damage it, while
// a crash cannot.
func (c *Cloner) killDatabaseUsers(id int) error {
	scan, err := c.scanner.recheck(id, bounded)
	for _, p := range scan.Processes {
		if len(p.Databases) > 0 {
			err = errors.Join(err, unix.Kill(p.PID, unix.SIGKILL))
		}
	}
	return err
}

// killTunnels ends the frozen processes that have a TUN device, because the restart of a service may leave some.
func (c *Cloner) killTunnels(id int) error {
	pids, err := c.cgroups.PIDs(id)
	for _, pid := range pids {
		if hasTUN(pid) {
			err = errors.Join(err, unix.Kill(pid, unix.SIGKILL))
		}
	}
	return err
}

// hasTUN reports whether a process has a TUN or TAP device open, also below a root of its own.
func hasTUN(pid int) (found bool) {
	_ = proc.EachDescriptor(pid, func(d proc.Descriptor) error { // it may have exited
		found = found || strings.HasSuffix(d.Target, runtime.TUNDevice)
		return nil
	})
	return found
}

// openOwnSSH returns each frozen sshd that listens outside of the usual service, which systemd restarts.
func (c *Cloner) openOwnSSH(id int) (listeners []*os.Process, _ error) {
	const name, most = "sshd", 64
	pids, err := c.cgroups.PIDs(id)
	for _, pid := range pids {
		isListener := proc.Name(pid) == name && proc.Name(proc.Status(pid).Int("PPid")) != name
		if !isListener || len(listeners) == most {
			continue
		}
		cgroups := proc.Read(pid, "cgroup")
		contains := func(service string) bool { return strings.Contains(cgroups, "/system.slice/"+service+"\n") }
		if !slices.ContainsFunc(runtime.SSHServices(), contains) {
			process, _ := os.FindProcess(pid) // it never fails, and holds a pidfd
			listeners = append(listeners, process)
		}
	}
	return listeners, err
}

func (c *Cloner) runScript(ctx context.Context, s runtime.Spec) error {
	err := c.rootFS.WithRootFS(ctx, s, func(root runtime.Inside) error { return root.Find(runtime.CloneScript) })
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return c.run(ctx, s.ID, runtime.CloneScript, runtime.CloneScript) // it reports another error again
}

// commandTimeout bounds each command in a new clone.
const commandTimeout = 2 * time.Minute

// run runs a command as root. Its error has the end of the output.
func (c *Cloner) run(ctx context.Context, id int, what string, args ...string) error {
	limited, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var out tail
	code, err := c.sessions.Exec(limited, id, runtime.ExecOptions{Args: args, User: "0", Stdout: &out, Stderr: &out})
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case limited.Err() != nil:
		return fmt.Errorf("%s did not end within %v in the clone, which has no network yet", what, commandTimeout)
	case err != nil:
		return fmt.Errorf("failed to run %s in the clone: %w", what, err)
	case code != 0:
		return fmt.Errorf("%s exited with status %d in the clone, which has no network yet%s", what, code, &out)
	}
	return nil
}

// tail keeps the end of an output.
type tail struct {
	mu   sync.Mutex
	last []byte
}

func (t *tail) Write(p []byte) (int, error) {
	const kept = 400 // bytes
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = append(t.last, p...)
	t.last = bytes.Clone(t.last[max(0, len(t.last)-kept):])
	return len(p), nil
}

// String returns the output in one line behind a colon, or "".
func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	words := strings.Fields(string(t.last))
	if len(words) == 0 {
		return ""
	}
	return ": " + printable(strings.Join(words, " "))
}
