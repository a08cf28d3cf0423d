package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	restic "github.com/vzcluster/vzcluster/runtime/files/restic"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
)

// source is a backup that is being read, from a repository or from a file. Its methods are called in this order.
type source interface {
	// manifest returns the manifest, which it has checked.
	manifest(ctx context.Context) (*manifest, error)
	// template makes sure that this host has the template. If it had to import that, it returns what the import
	// changed.
	template(ctx context.Context, m *manifest) (prepared []string, err error)
	// extract writes the details and those disks that the tree has.
	extract(ctx context.Context, to tree.Tree, progress restic.Progress) error
	// inflates reports whether extract fills some holes of files, and so needs more space than they took.
	inflates() bool
}

// stored is a backup in a repository.
type stored struct {
	*Repositories
	target *cluster.BackupTarget
	id     string
}

func (s stored) manifest(ctx context.Context) (*manifest, error) {
	m, err := s.Repositories.manifest(ctx, s.target, s.id)
	if err != nil {
		return nil, err
	}
	return m, m.check()
}

func (s stored) template(ctx context.Context, m *manifest) ([]string, error) {
	if s.Templates.Has(m.Template.Digest) {
		return nil, nil
	}
	in, out := io.Pipe()
	dumped := make(chan struct{})
	go func() {
		defer close(dumped)
		out.CloseWithError(s.failedOn(s.target, s.repository(s.target).Dump(ctx, s.id, templateFile, out)))
	}()
	info, err := s.Templates.Fetch(ctx, m.Template.Digest, in)
	in.Close()
	<-dumped
	return info.Prepared, err
}

func (s stored) extract(ctx context.Context, to tree.Tree, progress restic.Progress) error {
	parts := restic.Selection{Trees: append([]string{tree.Details}, to.Disks...)}
	return s.failedOn(s.target, s.repository(s.target).Restore(ctx, s.id, to.Dir, parts, progress))
}

func (stored) inflates() bool { return true }

// newDisk is a disk image that a restore fills.
type newDisk struct {
	disk
	pool  string // the storage pool
	image string // while it is incomplete
	final string // of a volume
	limit runtime.Space
}

// bytesPerInode is the space for which a disk without a limit of files has one inode.
const bytesPerInode = 8192

// initialSize returns the size of the image while it is filled. Restored files can take more space than the original
// ones until their holes are repaired, and a disk that was full has none to spare.
func (d newDisk) initialSize() runtime.Space {
	const spare = 4 << 20
	size := d.limit
	need := d.Bytes
	if size.Files == 0 {
		need = max(need, d.Files*bytesPerInode)
	}
	if size.Bytes > 0 {
		size.Bytes = max(size.Bytes, need+need/32+spare)
	}
	return size
}

// restore fills the layer of a container that has no data, and its volumes. These map the name of a volume in the
// backup to the source of a new one; other volumes are skipped. After an error the container still has no layer. What
// the restore drops is noted in p.
func (rs *Repositories) restore(
	ctx context.Context, from source, spec runtime.Spec, volumes map[string]string, p *progress,
) (err error) {
	m, err := from.manifest(ctx)
	if err != nil {
		return err
	}
	if m.Template.Digest != spec.Template {
		return errors.New("the backup is not the one that the restore was started with")
	}
	p.begin("template")
	prepared, err := from.template(ctx, m)
	if err != nil {
		return err
	}
	for _, change := range newChanges(m.Template, prepared) {
		p.note("its template was changed: " + change)
	}
	disks, err := rs.planDisks(m, spec, volumes)
	if err != nil {
		return err
	}
	for i, d := range disks {
		if !from.inflates() && d.limit.Bytes > 0 { // the manifest must not raise the limit for an uploaded file
			disks[i].Bytes = min(d.Bytes, d.limit.Bytes)
			disks[i].Files = min(d.Files, d.limit.Bytes/bytesPerInode)
		}
	}
	defer func() {
		for _, d := range disks {
			err = errors.Join(err, rs.Runtime.Images.Remove(d.image))
		}
	}()
	if err := rs.fill(ctx, from, m, disks, p); err != nil {
		return err
	}
	for _, d := range disks {
		if d.initialSize() != d.limit {
			// The limit holds anyway, and the first start tries again.
			_ = rs.Runtime.Images.Resize(d.image, d.limit, false)
		}
	}
	for _, d := range disks[1:] {
		if err == nil {
			err = rs.Runtime.Images.Rename(d.image, d.final)
		}
	}
	if err != nil {
		return err
	}
	return rs.Runtime.Layers.ExchangeLayer(spec)
}

// newChanges returns those changes to a template that its first import has not reported. The template of an imported
// container has none that matter, because the container's own files cover it.
func newChanges(t *cluster.Template, prepared []string) []string {
	if cluster.ImportedArchive(t.Digest) != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(prepared), func(c string) bool { return slices.Contains(t.Prepared, c) })
}

// planDisks returns the disks to fill, the layer first.
func (rs *Repositories) planDisks(m *manifest, spec runtime.Spec, volumes map[string]string) ([]newDisk, error) {
	layer, err := rs.Runtime.Layers.NextImage(spec.ID)
	if err != nil {
		return nil, err
	}
	disks := []newDisk{{disk: m.Disks[0], image: layer, pool: spec.Storage, limit: spec.Limits.Disk}}
	for _, d := range m.Disks[1:] {
		for _, mount := range spec.Mounts {
			if mount.Source == volumes[d.Volume] {
				final := rs.Runtime.Disks.ImagePaths(spec.ID, []string{mount.Source})[1]
				disks = append(disks, newDisk{
					disk: d, image: final + ".restoring", final: final, pool: mount.Storage,
					limit: runtime.Space{Bytes: mount.Size},
				})
				break
			}
		}
	}
	if len(disks) != 1+len(volumes) {
		return nil, errDamagedManifest
	}
	return disks, nil
}

// fill creates the images, writes the files into them, and unmounts them.
func (rs *Repositories) fill(ctx context.Context, from source, m *manifest, disks []newDisk, p *progress) (err error) {
	files := tree.Tree{Policy: &tarfile.Policy{}, Uploaded: !from.inflates()}
	if files.Template, err = rs.Runtime.TemplateRoot(m.Template.Digest); err != nil {
		return err
	}
	if err := rs.checkSpace(disks); err != nil {
		return err
	}
	if files.Dir, err = rs.newWorkDir(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rs.removeWorkDir(files.Dir)) }()
	// What a backup writes outside of its disks ends up in this file system.
	if err := unix.Mount("tmpfs", files.Dir, "tmpfs", 0,
		fmt.Sprint("mode=700,nr_inodes=1k,size=", tree.MaxStoredDetails)); err != nil {
		return os.NewSyscallError("mount", err)
	}
	if err := tree.Confine(files.Dir); err != nil {
		return err
	}
	var total int64
	for _, d := range disks {
		if err := rs.mountNew(d.image, filepath.Join(files.Dir, d.Dir), d.pool, d.initialSize(), 0); err != nil {
			return err
		}
		files.Disks = append(files.Disks, d.Dir)
		total = total + d.Bytes
	}
	report := p.begin("files")
	report(0, total)
	if err = from.extract(ctx, files, report); err == nil {
		p.begin("finish")
		err = files.Repair(ctx, nil)
		p.note(files.Policy.Notes()...)
	}
	for _, d := range disks {
		err = d.check(filepath.Join(files.Dir, d.Dir), err)
	}
	return err
}

// checkSpace refuses disks whose files would fill a storage pool. Their images reserve nothing while they are filled.
func (rs *Repositories) checkSpace(disks []newDisk) error {
	need := map[string]int64{}
	for _, d := range disks {
		name := cluster.StorageName(d.pool)
		need[name] += d.Bytes
		free, err := rs.Runtime.Images.In(name).Available(filepath.Dir(d.image))
		if err != nil {
			return err
		}
		if need[name] > free {
			return runtime.UnsupportedError(fmt.Sprintf("storage pool %s is too full: no space is left on the disk of "+
				"this host: the files need %s and %s is available; free some space, or choose another --storage",
				name, cluster.Bytes(need[name]), cluster.Bytes(free)))
		}
	}
	return nil
}

// mountNew creates an empty image and mounts it for untrusted files. The limit is in bytes and reserves no space; 0:
// none.
func (rs *Repositories) mountNew(image, at, pool string, size runtime.Space, limit int64) error {
	images := rs.Runtime.Images.In(pool)
	err := os.MkdirAll(filepath.Dir(image), 0o700)
	if err == nil {
		err = os.MkdirAll(at, 0o700)
	}
	if err == nil {
		err = images.Remove(image)
	}
	if err == nil {
		err = images.Create(image, size)
	}
	if err == nil {
		err = images.Mount(image, at, 0, runtime.Space{Bytes: limit})
	}
	if err != nil {
		return err
	}
	return tree.Confine(at)
}

// check writes a filled disk to its image and checks its limit. Given an earlier error, it looks for the cause instead.
func (d newDisk) check(mountPoint string, failed error) error {
	root, err := os.Open(mountPoint)
	if err != nil {
		return errors.Join(failed, err)
	}
	defer root.Close()
	if failed == nil {
		failed = os.NewSyscallError("syncfs", unix.Syncfs(int(root.Fd())))
	}
	var inside, host unix.Statfs_t
	if err := unix.Fstatfs(int(root.Fd()), &inside); err != nil {
		return errors.Join(failed, err)
	}
	if err := unix.Statfs(d.image, &host); err != nil {
		return errors.Join(failed, err)
	}
	const little = 4 << 20
	used := int64(inside.Blocks-inside.Bfree) * inside.Bsize
	name := "the container's disk"
	if d.Volume != "" {
		name = "volume " + d.Volume
	}
	overLimit := d.limit.Bytes > 0 && used > d.limit.Bytes+d.limit.Bytes/32+little
	imageFull := int64(inside.Bavail)*inside.Bsize < little || inside.Ffree == 0
	switch {
	case failed != nil && int64(host.Bavail)*host.Bsize < little: // the image then reports an I/O error
		return fmt.Errorf("failed to write %s: %w", name, unix.ENOSPC)
	case failed == nil && overLimit, runtime.IsDiskFull(failed) && imageFull:
		return fmt.Errorf("the files in the backup exceed the limit of %s", name)
	}
	return failed
}
