package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/worker/disks/diskview"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	restic "github.com/vzcluster/vzcluster/runtime/files/restic"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
)

// captured is the tree of a backup that is not stored yet. It no longer depends on its container.
type captured struct {
	from      *Repositories
	dir       string
	manifest  manifest
	view      *diskview.View
	inventory tree.Inventory
	parent    string // the ID of the container's previous backup on the target, if any
}

func (c *captured) close() error {
	err := unmountBelow(c.dir)
	if c.view != nil {
		err = errors.Join(err, c.view.Close())
	}
	return errors.Join(err, c.from.removeWorkDir(c.dir))
}

// findParent returns the ID of the newest backup of the same container, or "".
func (rs *Repositories) findParent(ctx context.Context, t *cluster.BackupTarget, of cluster.Backup) (string, error) {
	all, err := rs.List(ctx, t)
	for _, b := range slices.Backward(all) {
		if b.Cluster == of.Cluster && b.Container == of.Container && b.Created.Equal(of.Created) {
			if _, damaged := rs.damaged.Load(b.ID); damaged {
				break
			}
			return b.ID, nil
		}
	}
	return "", err
}

// knownFiles returns the files of a backup. They only make the next one cheaper, so an error yields none.
func (rs *Repositories) knownFiles(ctx context.Context, t *cluster.BackupTarget, id string) diskview.Files {
	known := diskview.Files{}
	if id == "" || rs.repository(t).Files(ctx, id, func(f restic.File) { known.Add(diskview.File(f)) }) != nil {
		return nil
	}
	return known
}

// parentWait limits each question to a target while the container is locked.
const parentWait = 2 * time.Minute

var errTooSlow = errors.New("it did not respond in time; check its storage, and repeat the backup")

// withDeadline returns the results of do, or errTooSlow. It does not wait for do after the limit, because a process
// that is blocked on a network file system may not end.
func withDeadline[T any](
	ctx context.Context, limit time.Duration, do func(context.Context) (T, error),
) (none T, _ error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = do(ctx)
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-time.After(limit):
		return none, errTooSlow
	}
}

// capture takes the disks of a container, which may run. The target is nil for a backup file.
func (rs *Repositories) capture(
	ctx context.Context, t *cluster.BackupTarget, m *cluster.Manifest, spec runtime.Spec,
) (_ *captured, err error) {
	c := &captured{from: rs, manifest: manifest{Manifest: *m, Disks: []disk{{Dir: tree.Layer}}}}
	var known diskview.Files
	if t != nil {
		c.parent, err = withDeadline(ctx, parentWait,
			func(ctx context.Context) (string, error) { return rs.findParent(ctx, t, m.Backup) })
		if errors.Is(err, errTooSlow) {
			err = rs.failedOn(t, err)
		}
		if err != nil {
			return nil, err
		}
		// Without the known files, the capture only takes longer.
		known, _ = withDeadline(ctx, parentWait,
			func(ctx context.Context) (diskview.Files, error) { return rs.knownFiles(ctx, t, c.parent), nil })
	}
	if c.dir, err = rs.newWorkDir(); err != nil {
		return nil, err
	}
	request := diskview.Request{Spec: spec, Dir: c.dir, Known: known}
	for _, v := range m.DataVolumes() {
		request.Volumes = append(request.Volumes, v.Source)
		c.manifest.Disks = append(c.manifest.Disks, disk{Volume: v.Name, Dir: path.Join(tree.Volumes, v.Source)})
	}
	capturer := &diskview.Capturer{Disks: rs.Runtime.Disks, Images: rs.Runtime.Images, Freezer: rs.Runtime.Checkpointer}
	if c.view, err = capturer.Take(ctx, request); err == nil {
		err = rs.complete(ctx, c, t != nil)
	}
	if err != nil {
		return nil, errors.Join(err, c.close())
	}
	return c, nil
}

// complete adds the details, the template and the manifest to the disks. Only a repository needs compact files.
func (rs *Repositories) complete(ctx context.Context, c *captured, compact bool) (err error) {
	m := &c.manifest
	files := tree.Tree{Dir: c.dir, Compact: compact}
	if files.Template, err = rs.Runtime.TemplateRoot(m.Container.Digest); err != nil {
		return err
	}
	var volatile []string
	for _, d := range rs.Runtime.Volatile {
		volatile = append(volatile, d.Path)
	}
	for _, d := range m.Disks {
		files.Disks = append(files.Disks, d.Dir)
		if err := tree.Confine(filepath.Join(c.dir, d.Dir)); err != nil { // also makes the copy writable
			return err
		}
	}
	if c.inventory, err = files.Survey(ctx, volatile); err != nil {
		return fmt.Errorf("failed to list the files: %w", err)
	}
	if c.inventory.Compacted {
		m.Version = compactVersion
	}
	for i, d := range m.Disks {
		m.Disks[i].Bytes = c.inventory.Needs[d.Dir].Bytes
		m.Disks[i].Files = c.inventory.Needs[d.Dir].Files
	}
	if size, err := m.write(c.dir); err != nil {
		return err
	} else if size > cluster.MaxManifest { // it could not be restored
		return fmt.Errorf("its settings and scripts take more than %d bytes; shorten them", cluster.MaxManifest)
	}
	c.inventory.Paths = append([]string{manifestFile, templateFile}, c.inventory.Paths...)
	c.inventory.Files += 2
	return rs.mountTemplateArchive(m.Container.Digest, filepath.Join(c.dir, templateFile))
}

// mountTemplateArchive makes the archive of a template appear at a path. Unlike a copy or a hard link, a mount keeps
// its inode number and ctime, so restic does not read it again for the next backup.
func (rs *Repositories) mountTemplateArchive(digest, at string) error {
	archive, _, err := rs.Templates.Archive(digest)
	if err != nil {
		return err
	}
	defer archive.Close()
	f, ok := archive.(*os.File)
	if !ok {
		return fmt.Errorf("the archive of template %s is not a file", digest)
	}
	if err := os.WriteFile(at, nil, 0o600); err != nil {
		return err
	}
	return os.NewSyscallError("mount", unix.Mount(f.Name(), at, "", unix.MS_BIND, ""))
}

// result returns the measurements that do not depend on where the backup goes.
func (c *captured) result() cluster.BackupResult {
	var files int64
	for _, d := range c.manifest.Disks {
		files += d.Files
	}
	return cluster.BackupResult{Bytes: c.inventory.Bytes, Files: files, PauseMS: c.view.Pause.Seconds() * 1000}
}

// upload stores a captured backup on a target, and returns its ID and the bytes that it added.
func (rs *Repositories) upload(
	ctx context.Context, t *cluster.BackupTarget, c *captured, progress restic.Progress,
) (id string, added int64, err error) {
	b := c.manifest.Backup
	in := c.inventory
	b.Bytes = in.Bytes
	b.TemplateBytes = c.manifest.Template.Size
	id, added, err = rs.store(ctx, t, c.manifest.Version, b,
		restic.Source{
			Dir: c.dir, Paths: in.Paths, Emptied: in.Emptied, Omitted: in.Omitted, Files: in.Files, Parent: c.parent,
		}, progress)
	rejected := err != nil && ctx.Err() == nil && !errors.Is(err, restic.ErrUnreachable)
	if rejected && c.parent != "" {
		all, failed := rs.List(ctx, t)
		if failed == nil && !slices.ContainsFunc(all, func(b cluster.Backup) bool { return b.ID == c.parent }) {
			return "", 0, fmt.Errorf("the previous backup %s was deleted from backup target %s while this one relied "+
				"on it; repeat this backup", c.parent, t.Name)
		}
	}
	if err != nil && c.view.Refused() { // restic reads an unchanged file only if the repository has lost its contents
		rs.damaged.Store(c.parent, true)
		err = fmt.Errorf("backup target %s has lost data of the previous backup %s; repeat this backup, "+
			"which then reads all files, and run 'vzcluster backup verify'", t.Name, c.parent)
	}
	return id, added, err
}
