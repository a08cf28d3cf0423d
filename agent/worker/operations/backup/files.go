package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/disk/entry"
	restic "github.com/vzcluster/vzcluster/runtime/files/restic"
	"github.com/vzcluster/vzcluster/runtime/files/restic/tree"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/rootfs/access"
	"github.com/vzcluster/vzcluster/runtime/rootfs/nested"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Files writes a file or directory to w as a tar archive, as the container saw it: from its layer, its template or a
// volume. It follows a symbolic link in the last element only if the path ends in a slash. It omits sockets and
// devices. It writes nothing if the path does not exist, and needs as much temporary space as the files take; see
// allowance.
func (rs *Repositories) Files(ctx context.Context, t *cluster.BackupTarget, id, name string, w io.Writer) error {
	if !path.IsAbs(name) || strings.ContainsRune(name, 0) {
		return cluster.Refuse(cluster.ErrInvalid, "%q is not an absolute path, such as /etc/hosts", name)
	}
	from := stored{rs, t, id}
	m, err := from.manifest(ctx)
	if err != nil {
		return err
	}
	release, err := rs.downloads.take(ctx, m.Backup.Project, transferWait)
	if err != nil {
		return err
	}
	defer release()
	x := excerpt{from: from, manifest: m}
	if _, err = from.template(ctx, m); err == nil {
		x.template, err = rs.Runtime.TemplateRoot(x.manifest.Template.Digest)
	}
	if err != nil {
		return err
	}
	// The symbolic links on the way decide which files are needed, and are known only once they are restored.
	x.places = []string{path.Clean(name)}
	for _, m := range x.manifest.Container.Mounts {
		x.places = append(x.places, path.Clean("/"+m.Path))
	}
	const rounds = 12
	for range rounds {
		if done, err := x.try(ctx, name, w); done || err != nil {
			return err
		}
	}
	return cluster.Refuse(cluster.ErrInvalid,
		"%s leads through too many symbolic links; give the path that they lead to", name)
}

// maxDownloads is the number of calls of Files that a host runs at a time.
const maxDownloads = 2

// allowance returns the bytes that one call of Files may take of a file system. Together they leave a reserve, because
// the cluster's state and the containers are there too.
func allowance(free, total int64) int64 { return (free - min(total/10, 2<<30)) / maxDownloads }

// slots admits maxDownloads users at a time, and one of each project.
type slots struct {
	mu       sync.Mutex
	projects []string // of the users
}

func (s *slots) take(ctx context.Context, project string, patience time.Duration) (release func(), err error) {
	for deadline := time.Now().Add(patience); !s.tryToTake(project); {
		if time.Now().After(deadline) {
			return nil, cluster.Refuse(cluster.ErrConflict,
				"other restores of single files are in progress; try again when they have finished")
		}
		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
			return nil, err
		}
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.projects = slices.DeleteFunc(s.projects, func(p string) bool { return p == project })
	}, nil
}

func (s *slots) tryToTake(project string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	free := len(s.projects) < maxDownloads && !slices.Contains(s.projects, project)
	if free {
		s.projects = append(s.projects, project)
	}
	return free
}

// excerpt is the part of a backup that shows one path of its container.
type excerpt struct {
	from     stored
	manifest *manifest
	template string
	places   []string // the path and then each mount point, with the links resolved that are known so far
	passed   []string // earlier values of places, which lead through those links
}

// try restores the excerpt and writes the archive, unless it finds a new symbolic link.
func (x *excerpt) try(ctx context.Context, name string, w io.Writer) (done bool, err error) {
	dir, err := x.from.newWorkDir()
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, x.from.removeWorkDir(dir)) }()
	root := filepath.Join(dir, "root")
	files := tree.Tree{Dir: filepath.Join(dir, "tree"), Template: x.template, Policy: &tarfile.Policy{}}
	var host unix.Statfs_t
	if err := unix.Statfs(dir, &host); err != nil {
		return false, os.NewSyscallError("statfs", err)
	}
	limit := allowance(int64(host.Bavail)*host.Bsize, int64(host.Blocks)*host.Bsize)
	tooLarge := cluster.Refuse(cluster.ErrNoFit,
		"%s needs more temporary space than the host can spare; "+
			"restore smaller parts, or the whole container with --name", name)
	if limit < runtime.MinDisk {
		return false, tooLarge
	}
	image := entry.Temporary(dir, "tree")
	if err := x.from.mountNew(image, files.Dir, runtime.LocalPool, runtime.Space{}, limit); err != nil {
		return false, err
	}
	if err := x.restore(ctx, files); err != nil {
		if st := new(unix.Statfs_t); unix.Statfs(files.Dir, st) == nil && int64(st.Bavail)*st.Bsize < 4<<20 {
			return false, tooLarge
		}
		return false, err
	}
	places, err := x.mount(files, root, name)
	if err != nil {
		return false, err
	}
	if !slices.Equal(places, x.places) {
		x.passed = append(x.passed, x.places...)
		x.places = places
		return false, nil
	}
	return true, x.pack(ctx, root, name, w)
}

// diskOf returns the directory in the tree that has the files of a mount, or "" if the backup does not hold them.
func (x *excerpt) diskOf(m cluster.Mount) string {
	for _, d := range x.manifest.Disks[1:] {
		if d.Volume == m.Volume {
			return path.Join(d.Dir, tree.Data)
		}
	}
	return ""
}

// showsCovered reports whether the container would see the files that a mount covers, because its volume is new.
func (x *excerpt) showsCovered(m cluster.Mount) bool {
	return slices.ContainsFunc(x.manifest.Disks, func(d disk) bool { return d.Volume == m.Volume && d.isNewVolume() })
}

// within reports whether name is dir or below it, and returns the rest.
func within(name, dir string) (rest string, ok bool) {
	return strings.CutPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/")
}

// selection returns the files below the path, and the entries on the way to it and to the mount points.
func (x *excerpt) selection() (s restic.Selection) {
	add := func(top, mountPoint string) {
		if rest, ok := within(x.places[0], mountPoint); ok {
			s.Trees = append(s.Trees, path.Join(top, rest))
		} else if _, ok := within(mountPoint, x.places[0]); ok {
			s.Trees = append(s.Trees, top)
		}
		for _, place := range slices.Concat(x.places, x.passed) {
			if rest, ok := within(place, mountPoint); ok {
				for at := path.Join(top, rest); len(at) >= len(top); at = path.Dir(at) {
					s.Nodes = append(s.Nodes, at)
				}
			}
		}
	}
	add(tree.Upper, "/")
	for _, d := range nested.Dirs() {
		add(d.In(tree.Nested), d.Path())
	}
	for i, m := range x.manifest.Container.Mounts {
		if top := x.diskOf(m); top != "" {
			add(top, x.places[1+i])
		}
	}
	s.Trees = append(s.Trees, tree.Details)
	return s
}

// restore writes the selection into an empty tree.
func (x *excerpt) restore(ctx context.Context, files tree.Tree) error {
	r := x.from.repository(x.from.target)
	parts := x.selection()
	if err := r.Restore(ctx, x.from.id, files.Dir, parts, nil); err != nil {
		return x.from.failedOn(x.from.target, err)
	}
	selected := func(name string) bool {
		return slices.ContainsFunc(parts.Trees, func(top string) bool { _, ok := within(name, top); return ok })
	}
	linked, err := files.LinkTargets(selected)
	if err == nil && len(linked) > 0 {
		err = x.from.failedOn(x.from.target, r.Restore(ctx, x.from.id, files.Dir, restic.Selection{Nodes: linked}, nil))
	}
	for _, d := range x.manifest.Disks {
		files.Disks = append(files.Disks, d.Dir)
		top := path.Join(d.Dir, tree.Data)
		if d.Volume == "" {
			top = tree.Upper
		}
		err = errors.Join(err, os.MkdirAll(filepath.Join(files.Dir, top), 0o755))
	}
	if err != nil {
		return err
	}
	return files.Repair(ctx, func(name string) bool { return selected(name) || slices.Contains(linked, name) })
}

// mount assembles the container's view on root, and returns where the path and the mount points lead in it.
func (x *excerpt) mount(files tree.Tree, root, name string) (places []string, err error) {
	work := filepath.Join(files.Dir, tree.Layer, "work")
	if err := os.Mkdir(root, 0o700); err != nil {
		return nil, err
	}
	if err := os.Mkdir(work, 0o700); err != nil {
		return nil, err
	}
	escape := strings.NewReplacer(`\`, `\\`, `:`, `\:`, `,`, `\,`).Replace
	options := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s,index=off,redirect_dir=on,metacopy=off",
		escape(files.Template), escape(filepath.Join(files.Dir, tree.Upper)), escape(work))
	if err := unix.Mount("overlay", root, "overlay", unix.MS_NODEV, options); err != nil {
		return nil, os.NewSyscallError("mount", err)
	}
	if err := tree.Confine(root); err != nil {
		return nil, err
	}
	if err := nested.Attach(filepath.Join(files.Dir, tree.Nested), root, 0); err != nil {
		return nil, err
	}
	view, err := access.Open(root, 0)
	if err != nil {
		return nil, err
	}
	defer view.Close()
	mounts := x.manifest.Container.Mounts
	places = make([]string, 1+len(mounts))
	order := make([]int, len(mounts))
	for i := range order {
		order[i] = i
	}
	// outer ones first
	slices.SortStableFunc(order, func(a, b int) int { return len(mounts[a].Path) - len(mounts[b].Path) })
	for _, i := range order {
		places[1+i] = view.Resolve(mounts[i].Path)
		top := x.diskOf(mounts[i])
		at := filepath.Join(root, places[1+i])
		if top == "" {
			continue
		}
		if err := os.MkdirAll(at, 0o755); err != nil {
			return nil, err
		}
		if x.showsCovered(mounts[i]) {
			continue
		}
		if err := unix.Mount(filepath.Join(files.Dir, top), at, "", unix.MS_BIND, ""); err != nil {
			return nil, os.NewSyscallError("mount", err)
		}
	}
	places[0] = view.Resolve(name)
	if !strings.HasSuffix(name, "/") {
		places[0] = path.Join(view.Resolve(path.Dir(name)), path.Base(name))
	}
	return places, nil
}

func (x *excerpt) pack(ctx context.Context, root, name string, w io.Writer) error {
	for i, m := range x.manifest.Container.Mounts {
		if _, ok := within(x.places[0], x.places[1+i]); ok && x.diskOf(m) == "" {
			return cluster.Refuse(cluster.ErrNotFound,
				"backup %s does not hold %s, because %s is a directory of a host", x.from.id, name, m.Path)
		}
	}
	at := filepath.Join(root, x.places[0])
	if _, err := os.Lstat(at); errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENOTDIR) ||
		errors.Is(err, unix.ELOOP) {
		return cluster.Refuse(cluster.ErrNotFound, "backup %s has no file %s", x.from.id, name)
	}
	p := tree.Packer{To: tarfile.NewWriter(w), Alone: true}
	dir, top := filepath.Split(at)
	if at == root {
		dir = root
		top = "."
	}
	if err := p.Pack(ctx, dir, top); err != nil {
		return err
	}
	return p.To.Close()
}
