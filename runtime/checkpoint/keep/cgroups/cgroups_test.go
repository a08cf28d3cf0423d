package cgroups

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

var must = testenv.Must

// host creates a directory that imitates a cgroup v2 hierarchy with one container.
func host(t *testing.T) runtime.Checkpoint {
	t.Helper()
	top := t.TempDir()
	ct := runtime.Checkpoint{Cgroup: "/vz/101", Freezer: filepath.Join(top, "vz/101")}
	if err := os.MkdirAll(ct.Freezer, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(top, "cgroup.controllers"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	return ct
}

// restored creates the cgroups and sets their limits, in the same two steps as a restore.
func restored(ct runtime.Checkpoint, images string) error {
	_, limit, err := Restore(ct, images)
	if err != nil {
		return err
	}
	return limit()
}

// The container's own cgroup accepts no process once it enables controllers for its children.
func TestLimitsAreSetAfterInitHasMoved(t *testing.T) {
	testenv.NeedRoot(t)
	from, to, images := host(t), host(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(from.Freezer, controllersFile), []byte("pids"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := Save(from, images); err != nil {
		t.Fatal(err)
	}
	_, limit, err := Restore(to, images)
	if got, _ := readSetting(to.Freezer, controllersFile); err != nil || got != "" {
		t.Errorf("it hands %q down at once, %v", got, err)
	}
	if err := limit(); err != nil {
		t.Fatal(err)
	}
	if got, _ := readSetting(to.Freezer, controllersFile); got != "+pids" {
		t.Errorf("then it hands %q down", got)
	}
}

func TestEmptyCgroupsAreRestored(t *testing.T) {
	testenv.NeedRoot(t)
	from, to, images := host(t), host(t), t.TempDir()
	want := []string{"init.scope", "system.slice/a.service/sub", "user.slice"}
	for _, name := range want {
		if err := os.MkdirAll(filepath.Join(from.Freezer, name), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(to.Freezer, "user.slice"), 0o755); err != nil { // there already: no harm
		t.Fatal(err)
	}
	pressure := filepath.Join(to.Freezer, "user.slice/memory.pressure") // as the kernel makes it
	if err := os.WriteFile(pressure, nil, 0o644); err != nil {
		t.Fatal(err)
	}
	to.UID = 1 << 20
	if err := Save(from, images); err != nil {
		t.Fatal(err)
	}
	if err := restored(to, images); err != nil {
		t.Fatal(err)
	}
	for _, name := range want {
		if st, err := os.Stat(filepath.Join(to.Freezer, name)); err != nil || !st.IsDir() {
			t.Errorf("%s was not made: %v", name, err)
		}
	}
	var st unix.Stat_t
	if err := unix.Stat(pressure, &st); err != nil || st.Uid != to.UID {
		t.Errorf("systemd inside cannot open %s, it belongs to %d: %v", pressure, st.Uid, err)
	}
}

func TestSubCgroupLimitsAreRestored(t *testing.T) {
	testenv.NeedRoot(t)
	from, to, images := host(t), host(t), t.TempDir()
	unit := filepath.Join(from.Freezer, "system.slice/a.service")
	if err := os.MkdirAll(unit, 0o755); err != nil {
		t.Fatal(err)
	}
	for file, v := range map[string]string{
		"memory.max": "33554432\n", "pids.max": "20\n", "cpu.max": "max 100000\n",
		"../cgroup.subtree_control": "memory pids\n",
	} {
		if err := os.WriteFile(filepath.Join(unit, file), []byte(v), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := Save(from, images); err != nil {
		t.Fatal(err)
	}
	if err := restored(to, images); err != nil {
		t.Fatal(err)
	}
	// These fake files exist only after a write. A real cgroup has all of them, with default values.
	for file, want := range map[string]string{
		"a.service/memory.max": "33554432", "a.service/pids.max": "20", "a.service/cpu.max": "",
		"cgroup.subtree_control": "+memory +pids",
	} {
		if got, _ := readSetting(filepath.Join(to.Freezer, "system.slice"), file); got != want {
			t.Errorf("%s is %q, want %q", file, got, want)
		}
	}
}

func TestForeignCgroupsAreRefused(t *testing.T) {
	many := make([]subCgroup, maxSubCgroups+2)
	for i := range many {
		many[i].Name = fmt.Sprint(i)
	}
	for name, list := range map[string]any{
		"above": []subCgroup{{Name: "../102"}}, "absolute": []subCgroup{{Name: "/tmp/x"}},
		"hidden":         []subCgroup{{Name: "a/../../b"}},
		"through a link": []subCgroup{{Name: "link/x"}}, "many": many, "no list": "text",
		"no limit":   []subCgroup{{Name: "a", Limits: map[string]string{"cgroup.freeze": "0"}}},
		"elsewhere":  []subCgroup{{Name: "a", Limits: map[string]string{"../../x": "0"}}},
		"of the top": []subCgroup{{Name: ".", Limits: map[string]string{"memory.max": "max"}}},
	} {
		t.Run(name, func(t *testing.T) {
			ct, images, elsewhere := host(t), t.TempDir(), t.TempDir()
			if err := os.Symlink(elsewhere, filepath.Join(ct.Freezer, "link")); err != nil {
				t.Fatal(err)
			}
			b, err := json.Marshal(list)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(subCgroupsImage.Path(images), b, 0o600); err != nil {
				t.Fatal(err)
			}
			if restored(ct, images) == nil {
				t.Error("it was taken")
			}
			for _, dir := range []string{elsewhere, filepath.Dir(ct.Freezer)} {
				if now, _ := os.ReadDir(dir); len(now) > 1 {
					t.Errorf("something was made in %s: %v", dir, now)
				}
			}
		})
	}
}

func TestDelegatedCgroupsKeepTheirOwners(t *testing.T) {
	testenv.NeedRoot(t)
	const base, user, unit = 1 << 20, 1<<20 + 1500, "user.slice/user@1500.service"
	v1 := func(t *testing.T) runtime.Checkpoint {
		top := t.TempDir()
		must(t, os.MkdirAll(filepath.Join(top, "systemd/vz/101"), 0o755))
		return runtime.Checkpoint{Cgroup: "/vz/101", Freezer: filepath.Join(top, "freezer/vz/101")}
	}
	for hierarchy, newHost := range map[string]func(*testing.T) runtime.Checkpoint{"": host, "systemd": v1} {
		from, to, images := newHost(t), newHost(t), t.TempDir()
		to.UID = base
		source, target := filepath.Join(managedCgroups(from)[hierarchy],
			unit), filepath.Join(managedCgroups(to)[hierarchy], unit)
		before := map[string]int{".": user, "cgroup.procs": user, "memory.max": base, "foreign": 1000}
		for _, dir := range []string{source, target} { // the kernel would make the files
			must(t, os.MkdirAll(dir, 0o755))
			for _, name := range []string{"cgroup.procs", "memory.max", "foreign"} {
				must(t, os.WriteFile(filepath.Join(dir, name), nil, 0o644))
			}
		}
		for name, id := range before {
			must(t, os.Chown(filepath.Join(source, name), id, id))
		}
		must(t, os.Chmod(source, 0o750))
		hasXattrs := unix.Setxattr(source, "user.delegate", []byte("1"), 0) == nil
		must(t, Save(from, images))
		must(t, restored(to, images))
		before["foreign"] = base
		for name, id := range before {
			var st unix.Stat_t
			must(t, unix.Stat(filepath.Join(target, name), &st))
			if int(st.Uid) != id || int(st.Gid) != id || name == "." && st.Mode&0o777 != 0o750 {
				t.Errorf("hierarchy %q: %s has owner %d:%d and mode %o, want owner %d", hierarchy, name, st.Uid, st.Gid,
					st.Mode, id)
			}
		}
		if _, err := unix.Getxattr(target, "user.delegate", nil); hasXattrs && err != nil {
			t.Errorf("hierarchy %q: the attribute user.delegate is lost: %v", hierarchy, err)
		}
	}
}

func TestInnerMemoryLimitsAreReported(t *testing.T) {
	testenv.NeedRoot(t)
	for file, want := range map[string]bool{
		"memory.max": true, "memory.high": true, "pids.max": false, "memory.low": false,
	} {
		images := t.TempDir()
		list := []subCgroup{{Name: "."}, {Name: "db.service", Limits: map[string]string{file: "4096"}}}
		must(t, subCgroupsImage.Write(images, list))
		if got, _, err := Restore(host(t), images); err != nil || got != want {
			t.Errorf("%s: %v, %v", file, got, err)
		}
	}
}

func TestLongPathsAreRefusedWithTheReason(t *testing.T) {
	for _, path := range []string{
		strings.Repeat("a/", runtime.MaxCgroupDepth+1), strings.Repeat(strings.Repeat("a", 200)+"/", 11),
	} {
		from := host(t)
		if err := os.MkdirAll(filepath.Join(from.Freezer, path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := Save(from, t.TempDir()); err == nil || !strings.Contains(err.Error(), "is longer than") {
			t.Errorf("a path of %d bytes: %v", len(path), err)
		}
	}
}
