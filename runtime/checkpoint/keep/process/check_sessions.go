package process

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// A process gets its session only from the process that forks it, or from setsid. So a restore must find an order of
// forks that ends in the saved tree. processTree repeats the search of CRIU's extension "orphans".

// treeNode is a process, a zombie, or the stand-in for a session leader that has exited. Its IDs are the container's.
type treeNode struct {
	pid, session, group int // 0 if they are outside of the container
	parent              *treeNode
	inner               innerIDs // zero unless it is in a nested PID namespace
	zombie              bool

	bornIn int  // the session that it must have before its setsid; 0 if any will do
	orphan bool // a helper in its session must fork it
	reaper bool // it must adopt orphans
}

// innerIDs are those of a nested PID namespace. A session or a group that was created outside has 0.
type innerIDs struct{ pid, session, group int }

// processTree holds the nodes by their process IDs.
type processTree map[int]*treeNode

// treeProblem says why a restore cannot rebuild a node.
type treeProblem struct {
	node *treeNode
	what string
}

// checkSessions finds a process whose session or process group a restore cannot rebuild.
func (c *checker) checkSessions() error {
	tree, tasks := c.readTree()
	if problem := tree.findProblem(); problem != nil {
		c.transient(tasks[problem.node], problem.what)
	}
	return nil
}

// readTree also returns the task of each node. For a zombie, that is its parent.
func (in *inventory) readTree() (processTree, map[*treeNode]*task) {
	tree := processTree{}
	tasks := map[*treeNode]*task{}
	depth := len(in.init().status.Words("NSpid"))
	add := func(status proc.Fields, t *task) *treeNode {
		id := func(key string, depth int) (n int) {
			if ids := status.Words(key); len(ids) >= depth && depth > 0 {
				n, _ = strconv.Atoi(ids[depth-1])
			}
			return n
		}
		n := &treeNode{pid: id("NSpid", depth), session: id("NSsid", depth), group: id("NSpgid", depth)}
		n.inner = innerIDs{id("NSpid", depth+1), id("NSsid", depth+1), id("NSpgid", depth+1)}
		n.reaper = n.inner.pid == 1
		n.zombie = status.Word("State") == "Z"
		tree[n.pid] = n
		tasks[n] = t
		return n
	}

	// A process whose parent is outside is no part of a checkpoint. Init adopts its children when it ends.
	nodes := map[int]*treeNode{} // by the pid in our namespace
	for _, t := range in.tasks {
		if t == in.init() || in.byPID[t.status.Int("PPid")] != nil {
			nodes[t.pid] = add(t.status, t)
		}
	}
	root := nodes[in.init().pid]
	for pid, n := range nodes {
		t := in.byPID[pid]
		if n.parent = nodes[t.status.Int("PPid")]; n.parent == nil && n != root {
			n.parent = root
		}
		for _, child := range proc.AllChildren(pid) {
			if in.byPID[child] != nil {
				continue
			}
			if status := proc.Status(child); status.Word("State") == "Z" {
				add(status, t).parent = n
			}
		}
	}
	return tree, tasks
}

// findProblem returns nil if a restore can rebuild the tree. It changes the tree into the one that CRIU forks.
func (t processTree) findProblem() *treeProblem {
	var nodes []*treeNode
	for _, pid := range slices.Sorted(maps.Keys(t)) {
		nodes = append(nodes, t[pid])
	}
	if !slices.ContainsFunc(nodes, func(n *treeNode) bool { return n.pid == 1 && n.session == 1 }) {
		return nil // these are not the processes of a container
	}
	for _, n := range nodes {
		if n.session == 0 || n.group == 0 {
			return &treeProblem{n, "its session or process group was created outside of the container"}
		}
		if leader := t[n.group]; leader != nil && leader.group != n.group {
			return &treeProblem{n, fmt.Sprintf("the leader of its process group %d has left that group", n.group)}
		}
		if what := n.nestedProblem(); what != "" {
			return &treeProblem{n, what}
		}
	}

	aliens := slices.DeleteFunc(slices.Clone(nodes), func(n *treeNode) bool { return !n.inAlienSession() })
	t.addLeaders(aliens)
	for _, n := range aliens {
		leader := t[n.session]
		isStandInOutside := leader.group == 0 && leader.joins()
		if isStandInOutside || !n.traceSession(leader) {
			return sessionProblem(n)
		}
	}
	for _, n := range nodes {
		if n.orphan && !t.attachOrphan(n) {
			return sessionProblem(n)
		}
	}
	return nil
}

// joins reports whether a process has entered an existing nested PID namespace from outside, as for "docker exec".
func (n *treeNode) joins() bool { return n.inner.pid > 1 && n.parent.inner.pid == 0 }

// nestedProblem returns what CRIU's extension "nested" cannot rebuild of a node, or "".
func (n *treeNode) nestedProblem() string {
	switch {
	case n.inner.pid == 0:
		return ""
	case n.zombie && n.parent.inner.pid == 0:
		return "it has not waited for a child in a nested pid namespace"
	case n.inner.group == 0 && n.group != n.session: // the process could not name that group
		return "its process group was created outside of its pid namespace"
	case n.joins() && n.inAlienSession():
		return sessionProblem(n).what
	}
	return ""
}

func sessionProblem(n *treeNode) *treeProblem {
	const what = "a restore cannot put process %d both into session %d and below its parent %d"
	return &treeProblem{n, fmt.Sprintf(what, n.pid, n.session, n.parent.pid)}
}

func (n *treeNode) inAlienSession() bool {
	return n.parent != nil && n.session != n.pid && n.session != n.parent.session
}

// contains reports whether other is the node or one of its descendants.
func (n *treeNode) contains(other *treeNode) bool {
	for other != nil && other != n {
		other = other.parent
	}
	return other != nil
}

// addLeaders puts a stand-in for each missing session leader below the nearest process that contains the session.
func (t processTree) addLeaders(aliens []*treeNode) {
	added := processTree{}
	for _, n := range aliens {
		if t[n.session] != nil {
			continue
		}
		if added[n.session] == nil {
			added[n.session] = &treeNode{pid: n.session, session: n.session, parent: n.parent}
			added[n.session].inner.pid = n.inner.session
		}
		for leader := added[n.session]; !leader.parent.contains(n); {
			leader.parent = leader.parent.parent
		}
	}
	for _, leader := range added {
		for leader.inner.pid == 0 && leader.parent.inner.pid != 0 {
			leader.parent = leader.parent.parent
		}
	}
	maps.Copy(t, added)
}

// traceSession records how the node gets its session: as an orphan, or from a parent that calls setsid afterwards.
func (n *treeNode) traceSession(leader *treeNode) bool {
	for ; n.parent != nil && n.parent.session != leader.pid; n = n.parent {
		parent := n.parent
		adoptsFromExec := parent.inner.pid == 1 && leader.inner.pid != 0
		if adoptsFromExec || parent.contains(leader) {
			n.orphan = true
			parent.reaper = true
			return true
		}
		bornElsewhere := parent.bornIn != 0 && parent.bornIn != leader.pid
		if parent.session != parent.pid || bornElsewhere {
			return false
		}
		parent.bornIn = leader.pid
	}
	return n.parent != nil
}

// attachOrphan moves an orphan below the leader of its session, if the kernel would return it to its parent from there.
func (t processTree) attachOrphan(n *treeNode) bool {
	leader := t[cmp.Or(n.bornIn, n.session)]
	reaper := leader
	for reaper.parent != nil && !reaper.reaper && !reaper.joins() {
		reaper = reaper.parent
	}
	if !reaper.reaper && reaper.joins() && n.parent.inner.pid == 1 { // orphans stay in their PID namespace
		reaper = n.parent
	}
	if n.contains(leader) || reaper != n.parent {
		return false
	}
	n.parent = leader
	return true
}
