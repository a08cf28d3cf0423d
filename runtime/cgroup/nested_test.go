package cgroup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// nest creates a chain of cgroups with long names, and returns a short path of the last one.
func nest(t *testing.T, top string, depth int) (string, error) {
	t.Helper()
	w := walk{at: -1}
	t.Cleanup(func() { unix.Close(w.at) })
	err := w.move(top, 0)
	name := strings.Repeat("n", 200)
	for err == nil && w.depth < depth {
		if err = unix.Mkdirat(w.at, name, 0o777); err == nil {
			err = w.move(name, 1)
		}
	}
	return "/proc/self/fd/" + strconv.Itoa(w.at), err
}

func TestDeepAndWideCgroupsAreListedAndRemoved(t *testing.T) {
	hierarchies(t, func(t *testing.T, m *Manager) {
		if err := m.Create(ct, runtime.Limits{}, 0); err != nil {
			t.Fatal(err)
		}
		deepest, err := nest(t, m.Freezer(ct), 30)
		const width = 300
		for i := range width {
			err = errors.Join(err, os.Mkdir(filepath.Join(deepest, strconv.Itoa(i)), 0o755))
		}
		if err != nil {
			t.Fatal(err)
		}
		pid := startCat(t, filepath.Join(deepest, "7")).cmd.Process.Pid
		if pids, err := m.PIDs(ct); err != nil || !slices.Equal(pids, []int{pid}) {
			t.Errorf("the processes are %v, %v; want %d", pids, err, pid)
		}
		visited := 0
		w := walk{enter: func(string) error { visited++; return nil }}
		if err := w.run(m.Freezer(ct)); err != nil || visited != 1+30+width {
			t.Errorf("a walk visits %d cgroups, %v", visited, err)
		}
		if err := errors.Join(m.KillAll(t.Context(), ct), m.Remove(ct)); err != nil || m.tree.Exists(m.Path(ct)) {
			t.Errorf("the cgroups are not removed: %v", err)
		}
	})
}

func TestDepthOfCgroupsIsLimited(t *testing.T) {
	const uid = 100000
	m := open(t, DefaultRoot)
	if err := m.Create(ct, runtime.Limits{}, uid); err != nil {
		t.Fatal(err)
	}
	for _, hierarchy := range m.tree.delegable() {
		deepest, err := nest(t, filepath.Join(hierarchy, m.Path(ct)), runtime.MaxCgroupDepth)
		if err != nil || m.LimitNesting(ct) {
			t.Fatalf("%s does not allow the documented depth: %v", hierarchy, err)
		}
		tooDeep := filepath.Join(deepest, "more")
		err = os.Mkdir(tooDeep, 0o777)
		if exists(filepath.Join(deepest, "cgroup.controllers")) {
			if !errors.Is(err, unix.EAGAIN) {
				t.Errorf("%s: the kernel answers %v", hierarchy, err)
			}
			continue
		}

		if err := errors.Join(err, os.Chown(tooDeep, uid, uid), os.Chmod(tooDeep, 0o777)); err != nil {
			t.Fatal(err)
		}
		if !m.LimitNesting(ct) || m.LimitNesting(ct) {
			t.Errorf("%s: the limit is not reported exactly once", hierarchy)
		}
		var st unix.Stat_t
		if err := unix.Stat(tooDeep, &st); err != nil || st.Uid != 0 || st.Mode&0o022 != 0 {
			t.Errorf("%s: the container can still create cgroups: %+v, %v", hierarchy, st, err)
		}
	}
}
