package ceph

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/disk/pool"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// recorder stands in for rbd and ceph. A command that is meant to run beside another one fails unless that begins.
const recorder = `#!/bin/sh
shift 2
echo "$*" >>"$CALLS"
beside() { timeout 20 sh -c 'until grep -q "^$0" "$CALLS"; do sleep 0.01; done' "$1" || exit 1; }
case "$*" in
"lock ls"*) beside status; echo "$LOCKS" ;;
status*) beside "lock ls"; echo "{\"watchers\": $WATCHERS}" ;;
"lock rm"*) exit "$LOCK_RM" ;;
"snap create"*) beside "image-meta list" ;;
"image-meta list"*) beside "snap create"; echo '{"vzcluster.depth": "3"}' ;;
"image-meta set"*) touch "$CALLS.set" ;;
"device map"*) [ -e "$CALLS.set" ] && echo none ;;
ls*) echo "$IMAGES" ;;
esac
`

const (
	lockOfA = `[{"id": "auto 1", "locker": "client.1", "address": "a"}]`
	watchA  = `[{"address": "a"}]`
)

// recordedPool returns a pool whose programs only answer, and a function that returns their arguments since its last
// call.
func recordedPool(t *testing.T, locks, watchers string) (*Pool, func() []string) {
	p := New(pool.Definition{Name: "test", Source: "rbd", Shared: true}).(*Pool)
	dir := t.TempDir()
	calls := filepath.Join(dir, "calls")
	for _, program := range []string{"rbd", "ceph"} {
		testenv.Must(t, os.WriteFile(filepath.Join(dir, program), []byte(recorder), 0o755))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	t.Setenv("CALLS", calls)
	t.Setenv("LOCKS", locks)
	t.Setenv("WATCHERS", watchers)
	t.Setenv("LOCK_RM", "0")
	t.Setenv("IMAGES", `["`+p.prefix+markerID+`", "`+p.prefix+`old"]`)
	return p, func() []string {
		text, err := os.ReadFile(calls)
		testenv.Must(t, err, os.Remove(calls))
		return strings.Split(strings.TrimSpace(string(text)), "\n")
	}
}

// wantSteps checks that the calls are those of some steps. The calls of one step may have any order.
func wantSteps(t *testing.T, calls []string, steps ...[]string) {
	t.Helper()
	if len(calls) != len(slices.Concat(steps...)) {
		t.Fatalf("the calls are %q, want %q", calls, steps)
	}
	rest := calls
	for _, step := range steps {
		for _, want := range step {
			if !slices.ContainsFunc(rest[:len(step)], func(call string) bool { return strings.HasPrefix(call, want) }) {
				t.Fatalf("the calls are %q, want %q", calls, steps)
			}
		}
		rest = rest[len(step):]
	}
}

// wantMapping checks the result of a clone, whose last step fails because the recorder has no devices.
func wantMapping(t *testing.T, err error) {
	t.Helper()
	if err == nil || !strings.HasSuffix(err.Error(), "which is no block device") {
		t.Fatalf("the clone has ended with %v", err)
	}
}

func TestTakeoverRunsEightProgramsInSixSteps(t *testing.T) {
	p, calls := recordedPool(t, lockOfA, watchA)
	testenv.Must(t, p.Fence(t.Context(), "old"))
	wantMapping(t, p.Clone(t.Context(), "old", "new"))
	wantSteps(t, calls(),
		[]string{"lock ls", "status"},
		[]string{"lock rm --rbd-blocklist-on-break-lock true --rbd-blocklist-expire-seconds " + blockSeconds},
		[]string{"snap create --no-progress --rbd-blocklist-expire-seconds " + blockSeconds, "image-meta list"},
		[]string{"clone"},
		[]string{"image-meta set " + p.image("new") + " " + depthKey + " 4"},
		[]string{"device map"})

	testenv.Must(t, p.Shorten(t.Context()), p.Shorten(t.Context()))
	wantSteps(t, calls(), []string{"snap rm"}, []string{"ls", "ls"})
}

func TestHandOverRunsSixProgramsInFourSteps(t *testing.T) {
	p, calls := recordedPool(t, lockOfA, watchA)
	wantMapping(t, p.HandOver(t.Context(), "old", "new"))
	wantSteps(t, calls(),
		[]string{"snap create", "image-meta list"},
		[]string{"clone"},
		[]string{"image-meta set", "device map", "snap rm"}) // the removal runs beside the last two steps
}

func TestFenceBlocksEveryClient(t *testing.T) {
	const gone = "2" // ENOENT
	for name, c := range map[string]struct{ locks, watchers, lockRM, want string }{
		"a watcher without the lock":        {"[]", watchA, "0", "a"},
		"a watcher beside the lock's owner": {lockOfA, `[{"address": "a"}, {"address": "b"}]`, "0", "b"},
		"an owner that gives up the lock":   {lockOfA, "[]", gone, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			p, calls := recordedPool(t, c.locks, c.watchers)
			t.Setenv("LOCK_RM", c.lockRM)
			testenv.Must(t, p.Fence(t.Context(), "old"))
			added := slices.DeleteFunc(calls(), func(call string) bool { return !strings.HasPrefix(call, "osd") })
			wantSteps(t, added, []string{"osd blocklist add " + c.want + " " + blockSeconds})
		})
	}
}

func TestFenceFailsIfTheLockStays(t *testing.T) {
	p, _ := recordedPool(t, lockOfA, watchA)
	t.Setenv("LOCK_RM", "13") // EACCES
	if err := p.Fence(t.Context(), "old"); err == nil {
		t.Error("it has succeeded")
	}
}
