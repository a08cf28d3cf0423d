package hotplug

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/budget"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

func refuse(format string, args ...any) error {
	return runtime.UnsupportedError(fmt.Sprintf(format, args...))
}

// name describes a process as the container sees it.
func name(pid int) string { return fmt.Sprintf("%q (PID %s)", proc.Name(pid), proc.Guest(pid)) }

// within reports whether a path is a directory or lies below it.
func within(path, dir string) bool {
	return strings.HasPrefix(path+"/", strings.TrimSuffix(dir, "/")+"/")
}

// subtree is a directory of a file system, with everything below it.
type subtree struct {
	major, minor int
	root         string // in the file system
}

// has reports whether a mount shows a part of the subtree.
func (s subtree) has(m proc.Mount) bool {
	return m.Major == s.major && m.Minor == s.minor && within(m.Root, s.root)
}

// source returns what the host has mounted for f.
func (g Guest) source(f runtime.DirMount) (s subtree, mounted bool) {
	root, _ := filepath.EvalSymlinks(g.Root) // as in the table of mounts; without it, nothing is mounted
	found, _ := mountinfo.GetMounts(mountinfo.SingleEntryFilter(runtime.MountPoint(root, f)))
	if len(found) == 0 {
		return s, false
	}
	return subtree{found[0].Major, found[0].Minor, found[0].Root}, true
}

// namespace is a mount namespace of the container.
type namespace struct {
	link    string // as in /proc/PID/ns
	pid     int    // of the member whose mounts were read
	mounts  []proc.Mount
	members []int
	// nested says that it has another root than init, so that its paths mean other files.
	nested bool
}

// namespaces returns the mount namespaces that have processes. That of init is first.
func (g Guest) namespaces() (all []*namespace, _ error) {
	pids, err := g.Processes()
	if err != nil {
		return nil, err
	}
	limit := budget.New()
	byLink := map[string]*namespace{}
	pids = slices.DeleteFunc(pids, func(pid int) bool { return pid == g.Init })
	for _, pid := range append([]int{g.Init}, pids...) {
		link := proc.Link(pid, "ns/mnt")
		if byLink[link] == nil {
			mounts, _ := proc.MountsWithin(limit, pid) // it may have exited
			byLink[link] = &namespace{link: link, pid: pid, mounts: mounts}
			all = append(all, byLink[link])
		}
		byLink[link].members = append(byLink[link].members, pid)
	}
	for _, ns := range all {
		top := ns.subtreeAt("/") // a process in a chroot may see none
		ns.nested = top != subtree{} && top != all[0].subtreeAt("/")
	}
	return all, limit.Err()
}

// mountAt returns the mount that holds a path without symbolic links. Its Info is nil if there is none.
func (ns *namespace) mountAt(dir string) (top proc.Mount) {
	for _, m := range ns.mounts {
		isDeeper := top.Info == nil || len(m.Mountpoint) >= len(top.Mountpoint)
		if within(dir, m.Mountpoint) && isDeeper {
			top = m
		}
	}
	return top
}

// subtreeAt returns what the namespace shows at such a path.
func (ns *namespace) subtreeAt(dir string) subtree {
	m := ns.mountAt(dir)
	if m.Info == nil {
		return subtree{}
	}
	return subtree{m.Major, m.Minor, path.Join(m.Root, strings.TrimPrefix(dir, m.Mountpoint))}
}

// receivers returns the IDs of the mounts to which a new mount on parent propagates, and that of parent.
func receivers(all []*namespace, parent proc.Mount) map[int]bool {
	members := map[string][]proc.Mount{} // the peers and slaves of each peer group
	for _, ns := range all {
		for _, m := range ns.mounts {
			for tag := range strings.FieldsSeq(m.Optional) {
				_, group, _ := strings.Cut(tag, ":")
				members[group] = append(members[group], m)
			}
		}
	}
	found := map[int]bool{}
	for queue := []proc.Mount{parent}; len(queue) > 0; queue = queue[1:] {
		found[queue[0].ID] = true
		for tag := range strings.FieldsSeq(queue[0].Optional) {
			if group, shares := strings.CutPrefix(tag, "shared:"); shares {
				queue = append(queue, members[group]...)
				delete(members, group)
			}
		}
	}
	return found
}

// checkViews checks each place at which a namespace shows the directory that init has at dir. Nothing there may be in
// use, and the place must get the new mount if it can be written.
func checkViews(all []*namespace, dir string) error {
	covered := all[0].subtreeAt(dir)
	if covered == (subtree{}) {
		return runtime.ErrNotRunning
	}
	receives := receivers(all, all[0].mountAt(dir))
	limit := budget.New()
	for _, ns := range all {
		for _, m := range ns.mounts {
			if err := limit.Spend("the mounts", 0); err != nil {
				return err
			}
			encloses := m.Major == covered.major && m.Minor == covered.minor && within(covered.root, m.Root)
			place := path.Join(m.Mountpoint, strings.TrimPrefix(covered.root, m.Root))
			if !encloses || ns.mountAt(place).ID != m.ID {
				continue
			}
			if !receives[m.ID] && strings.HasPrefix(m.Options, "rw") {
				return refuse("%s would go on writing to the hidden files at %q, because its mounts are private; "+
					"stop that process first", name(ns.pid), place)
			}
			err := checkUsers(ns.members, dir, func(_, target string) bool { return within(target, place) })
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// CheckCoverable returns a runtime.UnsupportedError if a mount on a path would hide files that are in use. Their users
// would go on writing there, and lose those writes at their next start.
func (g Guest) CheckCoverable(dir string) error {
	all, err := g.namespaces()
	if err != nil {
		return err
	}
	const remedy = "choose another path, or stop the container first"
	if proc.ServedAmong(all[0].mounts).Covers(dir) {
		return refuse("%s lies in a FUSE file system; %s", dir, remedy)
	}
	covered := all[0].subtreeAt(dir)
	top := all[0].subtreeAt("/")
	isOnRoot := covered != subtree{} && covered.major == top.major && covered.minor == top.minor
	if isOnRoot && covered.root != path.Join(top.root, dir) { // a new volume would take other files
		return refuse("%s lies in a bind mount of the container, which would hide the new mount after a restart; "+
			"use the path %q", dir, covered.root)
	}
	for _, ns := range all {
		for _, m := range ns.mounts {
			if ns == all[0] && within(m.Mountpoint, dir) {
				return refuse("the container already has a mount on %q; %s", m.Mountpoint, remedy)
			}
			if covered.has(m) {
				return errBound(dir, ns, m)
			}
		}
	}
	if outer := all[0].mountAt(dir); outer.Info != nil && !isOnRoot && !g.mountsAtBoot(outer.Mountpoint) {
		return refuse("%s lies in the container's own mount on %q, which would hide the new mount after a restart; "+
			"choose another path", dir, outer.Mountpoint)
	}
	if err := checkUnused(all, dir); err != nil { // it also finds a process in a chroot
		return err
	}
	return checkViews(all, dir)
}

// mountsAtBoot reports whether the host mounts something on a path before the init of the container runs.
func (g Guest) mountsAtBoot(dir string) bool {
	isThere := func(f runtime.DirMount) bool { return f.Path == dir }
	return slices.Contains(g.BootMounts, dir) || slices.ContainsFunc(g.Mounts, isThere)
}

func errBound(dir string, ns *namespace, m proc.Mount) error {
	return refuse("%s is in use: the mount namespace of %s has it on %q; unmount it there, or stop that process",
		dir, name(ns.pid), m.Mountpoint)
}

// checkNoOtherCopy refuses a mount that the container has bound to another path, or given to a nested container.
func (g Guest) checkNoOtherCopy(all []*namespace, f runtime.DirMount, source subtree) error {
	var others []subtree // they may show the same files
	for _, o := range g.Mounts {
		if s, mounted := g.source(o); mounted && o.Path != f.Path {
			others = append(others, s)
		}
	}
	for _, ns := range all {
		for _, m := range ns.mounts {
			isAtPath := m.Mountpoint == f.Path && !ns.nested
			isOfOther := slices.ContainsFunc(others, func(s subtree) bool { return s.has(m) })
			isCover := mayBeCover(m) && m.Root != source.root
			if source.has(m) && !isAtPath && !isOfOther && !isCover {
				return errBound(f.Path, ns, m)
			}
		}
	}
	return nil
}

// mayBeCover reports whether a mount is like those with which the agent covers parts of /proc and /sys.
func mayBeCover(m proc.Mount) bool {
	isOverKernel := within(m.Mountpoint, "/proc") || within(m.Mountpoint, "/sys")
	isInMemory := slices.Contains([]string{"tmpfs", "cgroup", "cgroup2"}, m.FSType)
	return isOverKernel && isInMemory && strings.HasPrefix(m.Options, "ro")
}

// CheckUnused returns a runtime.UnsupportedError that names the users of a mount.
func (g Guest) CheckUnused(f runtime.DirMount) error {
	source, mounted := g.source(f)
	all, err := g.namespaces()
	if err != nil || !mounted {
		return err
	}
	if slices.ContainsFunc(all[0].mounts, source.has) { // otherwise the path leads to other files
		if err := checkUnused(all, f.Path); err != nil {
			return err
		}
	}
	if err := g.checkNoOtherCopy(all, f, source); err != nil {
		return err
	}
	return checkNoHiddenCopy(all, f.Path, source)
}

// checkNoHiddenCopy refuses the copies of a mount that no table of mounts shows: those in a mount namespace without
// processes, and those that were unmounted lazily.
func checkNoHiddenCopy(all []*namespace, dir string, source subtree) error {
	ofHost, err := proc.Mounts(os.Getpid())
	if err != nil {
		return err
	}
	visible := map[uint64]bool{}
	for _, m := range ofHost {
		visible[uint64(m.ID)] = true
	}
	var pids []int
	for _, ns := range all {
		pids = append(pids, ns.members...)
		for _, m := range ns.mounts {
			visible[uint64(m.ID)] = true
			isNamespace := m.FSType == "nsfs" && strings.HasPrefix(m.Root, "mnt:")
			if isNamespace && !slices.ContainsFunc(all, func(o *namespace) bool { return o.link == m.Root }) {
				return refuse("the persistent mount namespace %q may hold %s; unmount that first", m.Mountpoint, dir)
			}
		}
	}
	return checkUsers(pids, dir, func(link, _ string) bool {
		var st unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, link, unix.AT_STATX_DONT_SYNC, unix.STATX_MNT_ID, &st) // it asks no server
		isOnSource := int(st.Dev_major) == source.major && int(st.Dev_minor) == source.minor
		return err == nil && isOnSource && !visible[st.Mnt_id]
	})
}

func checkUnused(all []*namespace, dir string) error {
	var pids []int
	for _, ns := range all {
		if !ns.nested {
			pids = append(pids, ns.members...)
		}
	}
	return checkUsers(pids, dir, func(_, target string) bool { return within(target, dir) })
}

// fileTest gets a link in /proc to a file that a process uses, and the target of that link.
type fileTest func(link, target string) bool

// maxNames bounds the processes in a message.
const maxNames = 8

func checkUsers(pids []int, dir string, matches fileTest) error {
	var users []string
	limit := budget.New()
	for _, pid := range pids {
		if err := limit.Spend("the open files", 0); err != nil {
			return err
		}
		if uses(pid, matches) {
			users = append(users, name(pid))
		}
	}
	if len(users) == 0 {
		return nil
	}
	if more := len(users) - maxNames; more > 0 {
		users = append(users[:maxNames], fmt.Sprintf("and %d more", more))
	}
	return refuse("%s is in use by %s; stop those processes first", dir, strings.Join(users, ", "))
}

var errFound = errors.New("found")

// uses reports whether the directories, the open files or the mappings of a process include a file that matches.
func uses(pid int, matches fileTest) bool {
	for _, link := range []string{"cwd", "root"} {
		if matches(proc.Path(pid, link), proc.Link(pid, link)) {
			return true
		}
	}
	for m := range proc.Mappings(pid) {
		if path.IsAbs(m.Name) && matches(proc.Path(pid, fmt.Sprintf("map_files/%x-%x", m.Start, m.End)), m.Name) {
			return true
		}
	}
	err := proc.EachDescriptor(pid, func(d proc.Descriptor) error {
		isBoundThere := d.IsSocket() && isBoundTo(pid, d.FD, matches)
		if isBoundThere || matches(proc.Path(pid, fmt.Sprint("fd/", d.FD)), d.Target) {
			return errFound
		}
		return nil
	})
	return errors.Is(err, errFound)
}

// isBoundTo reports whether a socket of a process is a Unix socket whose file matches.
func isBoundTo(pid, number int, matches fileTest) bool {
	const openUnixFile = unix.SIOCPROTOPRIVATE // SIOCUNIXFILE; it has other meanings in other domains
	socket, err := proc.Dup(pid, number)
	if err != nil {
		return false
	}
	defer unix.Close(socket)
	if domain, _ := unix.GetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_DOMAIN); domain != unix.AF_UNIX {
		return false
	}
	file, err := unix.IoctlRetInt(socket, openUnixFile)
	if err != nil {
		return false
	}
	defer unix.Close(file)
	link := fmt.Sprint("/proc/self/fd/", file)
	target, err := os.Readlink(link)
	return err == nil && matches(link, target)
}

// releaseTimeout is how long the file system of a volume may outlast its last known mount. Each new mount namespace on
// the host has a copy of that mount for a moment.
const releaseTimeout = 5 * time.Second

// WatchVolumes returns a function to call after the container and the host have unmounted some mounts. It returns a
// runtime.UnsupportedError if one of the volumes among them is held in a way that CheckUnused cannot see.
func (g Guest) WatchVolumes(mounts []runtime.DirMount) func(context.Context) error {
	volumes := map[string]subtree{}
	for _, f := range mounts {
		if s, mounted := g.source(f); mounted && f.IsLocalVolume() {
			volumes[f.Path] = s
		}
	}
	return func(ctx context.Context) error {
		for dir, s := range volumes {
			if err := awaitRelease(ctx, dir, s); err != nil {
				return err
			}
		}
		return nil
	}
}

func awaitRelease(ctx context.Context, dir string, volume subtree) error {
	ofHost, err := proc.Mounts(os.Getpid())
	if err != nil || slices.ContainsFunc(ofHost, volume.has) { // it has another mount
		return err
	}
	for deadline := time.Now().Add(releaseTimeout); volume.isMounted(); {
		if time.Now().After(deadline) {
			return refuse("%s is still held, perhaps by a descriptor in a Unix socket; "+
				"stop the container first", dir)
		}
		if err := wait.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// isMounted reports whether the kernel still has the ext4 file system of a volume.
func (s subtree) isMounted() bool {
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", s.major, s.minor))
	if err == nil {
		_, err = os.Stat("/sys/fs/ext4/" + path.Base(device))
	}
	return err == nil
}
