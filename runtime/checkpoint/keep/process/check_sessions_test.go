package process

import (
	"strings"
	"testing"
)

func TestTreesThatARestoreCannotBuild(t *testing.T) {
	type row struct{ pid, parent, session, group int }
	for name, c := range map[string]struct {
		rows []row // besides init; parents come first
		want string
	}{
		"orphans of init and of a subreaper": {rows: []row{{2, 1, 2, 2}, {4, 2, 3, 3}, {6, 1, 5, 5}}},
		"an orphan of a shell that runs":     {rows: []row{{2, 1, 2, 2}, {3, 2, 2, 2}, {4, 3, 4, 4}, {6, 2, 4, 5}}},
		"children from before two setsids":   {rows: []row{{3, 1, 3, 3}, {4, 3, 2, 2}, {5, 1, 5, 5}, {6, 5, 2, 2}}},
		"a process from outside":             {[]row{{2, 1, 0, 0}}, "outside of the container"},
		"a leader in another group":          {[]row{{2, 1, 1, 1}, {3, 2, 1, 2}}, "group 2 has left"},
		"two sessions below two siblings": {
			[]row{{2, 1, 2, 2}, {3, 1, 3, 3}, {4, 2, 8, 8}, {5, 2, 9, 9}, {6, 3, 8, 8}, {7, 3, 9, 9}},
			"process 5 both into session 9 and below its parent 2",
		},
		"an orphan that has passed a subreaper": {
			[]row{{2, 1, 2, 2}, {3, 2, 3, 3}, {4, 1, 3, 3}, {6, 2, 5, 5}}, "process 4 both into session 3",
		},
		"a parent that never was in the session": {
			[]row{{2, 1, 1, 1}, {3, 1, 3, 3}, {4, 2, 3, 3}}, "process 4 both into session 3",
		},
	} {
		tree := processTree{1: {pid: 1, session: 1, group: 1}}
		for _, r := range c.rows {
			tree[r.pid] = &treeNode{pid: r.pid, parent: tree[r.parent], session: r.session, group: r.group}
		}
		got := ""
		if problem := tree.findProblem(); problem != nil {
			got = problem.what
		}
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
