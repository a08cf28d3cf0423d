package engine_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// threaded has threads that may use all CPUs, and one that has a single CPU and a seccomp filter of its own.
const threaded = `#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <sched.h>
#include <sys/prctl.h>
#include <unistd.h>
static void *idle(void *unused) { for (;;) pause(); }
int main(void) {
	pthread_t t;
	cpu_set_t one = {0};
	struct sock_filter allow = BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW);
	for (int i = 0; i < 3; i++) pthread_create(&t, NULL, idle, NULL);
	CPU_SET(sched_getcpu(), &one);
	if (sched_setaffinity(0, sizeof one, &one)) return 1;
	if (prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &(struct sock_fprog){1, &allow})) return 1;
	prctl(PR_SET_NAME, "ready");
	idle(NULL);
}`

// The extension "quick" pins threads for a moment, and stores equal cgroups and seccomp filters once. Every thread must
// have what it had before, after a dump and after a restore.
func TestThreadsKeepTheirCPUsCgroupsAndLimits(t *testing.T) {
	h, s := newHost(t)
	testenv.NeedPrograms(t, "gcc")
	ctx := t.Context()
	s.Limits.MilliCPU = 0
	must(t, h.Lifecycle.Start(ctx, s))
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	program := filepath.Join(root, "bin/threaded")
	gcc := exec.CommandContext(ctx, "gcc", "-static", "-pthread", "-o", program, "-x", "c", "-")
	gcc.Stdin = strings.NewReader(threaded)
	if out, err := gcc.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	start := func(commands string) { h.run(commands + " </dev/null >/dev/null 2>&1 &") }
	start("ulimit -n 300; ulimit -S -n 70; ulimit -S -c 7; setsid threaded")
	h.eventually("the threads exist", func() bool { return h.run("pidof ready || true") != "" })
	dump := func(name string) (images string) {
		images = filepath.Join(h.dir, name)
		must(t, os.Mkdir(images, 0o755))
		must(t, h.Checkpointer.Freeze(ctx, s.ID))
		before := h.threads()
		must(t, errorOf(h.Migration.Checkpoint(s, root, images, nil, nil)))
		must(t, h.Migration.WaitForCRIU(ctx, images))
		if diff := cmp.Diff(before, h.threads()); diff != "" {
			t.Errorf("the dump has changed threads (-before +after):\n%s", diff)
		}
		return images
	}
	few := dump("few")
	must(t, h.Checkpointer.Thaw(ctx, s))
	start("for i in $(seq 20); do setsid sleep 999 & done")
	h.eventually("the processes exist", func() bool { return len(strings.Fields(h.run("pidof sleep || true"))) >= 20 })
	many := dump("many")
	for _, name := range []string{"cgroup.img", "seccomp.img"} {
		small, err := os.Stat(filepath.Join(few, name))
		must(t, err)
		large, err := os.Stat(filepath.Join(many, name))
		must(t, err)
		if large.Size() > small.Size()*3/2 {
			t.Errorf("20 equal processes have enlarged %s from %d to %d bytes", name, small.Size(), large.Size())
		}
	}
	before := h.threads()
	must(t, h.Lifecycle.Kill(ctx, s.ID))
	must(t, h.Migration.PrepareRestore(ctx, s, many))
	must(t, errorOf(h.Migration.Restore(ctx, s, many)))
	if diff := cmp.Diff(before, h.threads()); diff != "" {
		t.Errorf("the restore has changed threads (-before +after):\n%s", diff)
	}
	must(t, h.Lifecycle.Kill(ctx, s.ID))
}

// threads describes each thread of the frozen container, by its ID there.
func (h *host) threads() map[string]string {
	h.Helper()
	id := regexp.MustCompile(`(?m)^NSpid:.*\t(\d+)$`)
	kept := regexp.MustCompile(`(?m)^(Name|Cpus_allowed_list|Seccomp_filters):.*$`)
	pids, err := h.Migration.PIDs(101)
	must(h.T, err)
	all := map[string]string{}
	for _, pid := range pids {
		dirs, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", pid))
		must(h.T, err)
		for _, dir := range dirs {
			read := func(name string) string {
				b, err := os.ReadFile(filepath.Join(dir, name))
				must(h.T, err)
				return string(b)
			}
			status := read("status")
			tid := id.FindStringSubmatch(status)[1]
			all[tid] = fmt.Sprintln(kept.FindAllString(status, -1), read("cgroup"), read("limits"))
		}
	}
	return all
}
