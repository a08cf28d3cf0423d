package process

import (
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/innernet"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/mounts"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/namespaces"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/overlays"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/runtimes"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// Most obstacles in this file are transient, because a container engine causes them while it starts or stops a nested
// container.

// passing adds a transient obstacle with a remedy for the case that it lasts.
func (c *checker) passing(t *task, what, remedy string) {
	c.add(Obstacle{PID: t.pid, Obstacle: runtime.Obstacle{What: what, Remedy: remedy}, transient: true})
}

// depth returns the number of PID namespaces between a process and the container's own.
func (in *inventory) depth(t *task) int { return t.levels - in.init().levels }

// nestedInits returns the first process of each nested PID namespace.
func (in *inventory) nestedInits() (inits []*task) {
	for _, t := range in.tasks {
		if t.inner != 1 && t.status.InnerPID() == 1 {
			inits = append(inits, t)
		}
	}
	return inits
}

// checkRuntimes finds the nested containers that their runtime would no longer control.
func (c *checker) checkRuntimes() error {
	for _, t := range c.tasks {
		if runtimes.IsRuntime(t.status.Text("Name")) {
			c.transient(t, "it starts, stops or builds a nested container")
		}
		if c.depth(t) > 1 {
			c.lasting(t, "it runs in a pid namespace inside a nested container", offline)
		}
	}
	c.checkProcFiles()
	inits := slices.DeleteFunc(c.nestedInits(), c.needsNoRuntime)
	if len(inits) == 0 && c.overlayFiles == nil {
		return nil
	}
	records, err := runtimes.Guest{Init: c.init().pid, PIDs: c.PIDs, Root: c.UIDBase}.Find()
	if err != nil {
		c.lasting(c.init(), err.Error(), offline)
		return nil
	}
	for _, t := range inits {
		if !slices.ContainsFunc(records, func(r runtimes.Record) bool { return r.PID == t.inner }) {
			c.passing(t, "it runs in a nested container of a runtime whose state vzcluster does not know", offline)
		}
	}
	for _, r := range records {
		c.checkEnterable(r.PID)
		if strings.HasPrefix(r.Path, "containerd/runc/k8s.io/") {
			c.lasting(c.init(), "the container runs pods of Kubernetes", "migrate it with --offline")
		}
	}
	return nil
}

// checkEnterable takes the ID of the first process of a nested container, whose namespaces the runtime opens for each
// exec. If a process is not dumpable, that needs privileges in the user namespace of its last execve, which after a
// restore is the host's.
func (c *checker) checkEnterable(id int) {
	i := slices.IndexFunc(c.tasks, func(t *task) bool { return t.inner == id })
	if i < 0 || c.info == nil {
		return
	}
	t := c.tasks[i]
	v := c.info.View()
	isDumpable := v.IsDumpable(c.info.Task(v, t.pid))
	if !isDumpable && v.Err == nil && !runtimes.IsRuntime(t.status.Text("Name")) {
		c.passing(t, "it has changed its user or is not dumpable, so its engine could no longer enter it",
			"run that nested container with --user or --init, or migrate the container with --offline")
	}
}

// needsNoRuntime reports whether the parent of a nested init knows it without its start time.
func (c *checker) needsNoRuntime(t *task) bool {
	parent := c.byPID[t.status.Int("PPid")]
	if parent == nil {
		return false
	}
	switch parent.status.Text("Name") {
	case "unshare", "bwrap":
		return true
	case "systemd": // with PrivatePIDs. It also adopts the containers of runtimes, but holds no pidfd of those.
		isWatched := slices.ContainsFunc(parent.descriptors, func(d proc.Descriptor) bool {
			return d.IsPidfd() && proc.FDInfoHead(parent.pid, d.FD).Int("Pid") == t.pid
		})
		return isWatched && strings.Contains(proc.Read(t.pid, "cgroup"), ".service\n")
	}
	return false
}

var processDirectory = regexp.MustCompile(`^/proc/\d+`)

// checkProcFiles finds a file of a nested process that has exited. CRIU would stand in for it in the wrong namespace.
func (c *checker) checkProcFiles() {
	nested := slices.DeleteFunc(slices.Clone(c.tasks), func(t *task) bool { return c.depth(t) != 1 })
	exists := map[[2]string]bool{}
	for _, t := range nested {
		for _, id := range t.status.Words("NSpid")[1:] {
			exists[[2]string{t.namespace("pid"), "/proc/" + id}] = true
		}
	}
	for _, t := range nested {
		for _, d := range t.descriptors {
			dir := processDirectory.FindString(d.Target)
			if dir != "" && !exists[[2]string{t.namespace("pid"), dir}] {
				c.lost(t, "it has %s of a process that has exited open", d.Target)
			}
		}
	}
}

// checkCgroupNamespaces finds a namespace that no process could create again.
func (c *checker) checkCgroupNamespaces() error {
	init, _ := c.firstThread(c.init())
	members := map[uint64][]int{}
	for _, t := range c.tasks {
		if first, alive := c.firstThread(t); alive && first.Namespaces.Cgroup != init.Namespaces.Cgroup {
			members[first.Namespaces.Cgroup] = append(members[first.Namespaces.Cgroup], t.pid)
		}
	}
	for _, pids := range members {
		if !namespaces.AnyAtCgroupRoot(pids) {
			c.lost(c.byPID[pids[0]], "it has a cgroup namespace without a process in its root")
		}
	}
	return nil
}

// checkNetworks finds what package innernet cannot keep.
func (c *checker) checkNetworks() error {
	if c.UIDBase == 0 { // without a user namespace the network is the host's
		return nil
	}
	set, err := innernet.Open(c.init().pid, c.PIDs)
	if err != nil {
		return err
	}
	defer set.Close()
	find := set.Lost
	if c.frozen { // the dump does the rest beside CRIU
		find = set.Unpaired
	}
	pid, what, err := find()
	if t := c.byPID[pid]; what != "" && t != nil {
		c.passing(t, what, "remove that, or migrate the container with --offline")
	}
	return err
}

func linksOf(kind string, members []*task) (links []string) {
	for _, t := range members {
		links = append(links, t.namespace(kind))
	}
	return links
}

// checkMounts finds the mounts that cannot be restored, or would show another file afterwards.
func (c *checker) checkMounts() error {
	if c.UIDBase == 0 { // without a user namespace the mounts are the host's
		return nil
	}
	const remedy = "unmount it, or remove it from BindPaths, ReadOnlyPaths and similar options of its unit; " +
		"otherwise " + offline
	survey := mounts.Survey{
		PIDNamespaces: linksOf("pid", append([]*task{c.init()}, c.nestedInits()...)),
		Networks:      linksOf("net", c.members("net")),
	}
	for _, t := range c.members("mnt") {
		all, err := proc.Mounts(t.pid)
		if err != nil {
			return err
		}
		if t == c.init() {
			survey.OfInit = all
			c.findOverlays(all)
		}
		if c.overlayFiles != nil {
			c.overlayFiles.AddMounts(all)
		}
		if what := mounts.Lost(all); what != "" {
			c.lasting(t, what, remedy)
		}
		if what := survey.Add(all); what != "" {
			c.passing(t, what, "unmount it, or migrate the container with --offline")
		}
	}
	return nil
}

func (c *checker) findOverlays(ofInit []proc.Mount) {
	found, err := overlays.Find(ofInit)
	if err != nil {
		c.passing(c.init(), err.Error(), "unmount it, or migrate the container with --offline")
	}
	if len(found) > 0 {
		c.overlayFiles = overlays.NewFiles(found)
	}
}

// checkOverlayFiles must follow checkMounts.
func (c *checker) checkOverlayFiles() error {
	if c.overlayFiles == nil {
		return nil
	}
	layouts, err := c.layouts()
	for _, t := range c.tasks {
		if o := c.overlayFiles.Check(t.pid, t.descriptors, layouts[t.pid]); o.What != "" {
			c.passing(t, o.What, o.Remedy+", or migrate the container with --offline")
		}
	}
	return err
}

// initOfChildren returns the init of the PID namespace in which a process starts its children, or nil if it has none.
func (in *inventory) initOfChildren(t *task) *task {
	if in.inits == nil {
		in.inits = map[string]*task{}
		for _, init := range in.nestedInits() {
			in.inits[init.namespace("pid")] = init
		}
	}
	return in.inits[t.namespace("pid_for_children")]
}

// startChildrenBeside lets a restored process start its children in the PID namespace of another, as unshare(1) does.
func (r *remote) startChildrenBeside(init int) error {
	if err := r.become(credentials{}); err != nil {
		return err
	}
	fd, err := r.Call(unix.SYS_PIDFD_OPEN, uintptr(init), 0)
	if err != nil {
		return err
	}
	if _, err := r.Call(unix.SYS_SETNS, fd, unix.CLONE_NEWPID); err != nil {
		return err
	}
	return r.close(fd)
}
