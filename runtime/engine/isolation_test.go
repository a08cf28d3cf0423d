package engine_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/cgroup"
	"github.com/vzcluster/vzcluster/runtime/runc"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// isolationProbe prints what confines a command. pivot_root fails with EPERM only if the filter or a missing capability
// denies it.
const isolationProbe = `grep -E '^(Uid|Gid|Groups|Cap|Seccomp|NoNewPrivs|Speculation|Cpus_allowed_list|Umask)' /proc/self/status
cat /proc/self/cgroup /proc/self/limits /proc/self/oom_score_adj; ls /proc/self/fd
[ $(id -u) != 0 ] || for ns in /proc/1/ns/*; do [ $(readlink $ns) = $(readlink /proc/self/ns/${ns##*/}) ] || echo outside $ns; done
pivot_root /none /none 2>&1; true`

// watchRunc makes the host start runc through a script. The returned function reports whether the last runc started
// under a seccomp filter.
func (h *host) watchRunc() (inherited func() bool) {
	script, status := filepath.Join(h.dir, "runc"), filepath.Join(h.dir, "runc.status")
	text := fmt.Sprintf("#!/bin/sh\ncat /proc/self/status >%s\nexec %srunc \"$@\"\n", status, bin)
	must(h.T, testenv.WriteProgram(script, []byte(text)))
	tree, err := cgroup.OpenTree("")
	must(h.T, err)
	h.cfg.OCI = runc.New(runc.Config{Binary: script, State: "/run/vzengine", Bundles: h.cfg.Dir, Unified: tree.V2()})
	h.rewire()
	return func() bool { return hasFilter(status) }
}

func hasFilter(statusFile string) bool {
	b, _ := os.ReadFile(statusFile) // a thread may have exited
	return bytes.Contains(b, []byte("\nSeccomp:\t2"))
}

// A command that inherits the saved seccomp filter is confined like one for which runc compiles it. That also holds
// after a restore, after a change of the profile, and if the saved filter is damaged.
func TestInheritedFilterIsolatesAsRuncDoes(t *testing.T) {
	h, s := newHost(t)
	if hasFilter("/proc/self/status") {
		t.Skip("a process with a seccomp filter cannot read that of another")
	}
	ctx := t.Context()
	inherited := h.watchRunc()
	probe := func(user string) string {
		var out bytes.Buffer
		o := runtime.ExecOptions{Args: []string{"sh", "-c", isolationProbe}, User: user, Stdout: &out, Stderr: &out}
		if code, err := h.Execer.Exec(ctx, 101, o); code != 0 || err != nil {
			t.Fatalf("exit code %d, %v: %s", code, err, &out)
		}
		return out.String()
	}
	compare := func(when, user string) string {
		t.Helper()
		compiled := probe(user)
		if inherited() {
			t.Fatalf("%s: the first command inherited a filter", when)
		}
		h.eventually("inheriting the filter "+when, func() bool { // saving it times out on a very busy machine
			if diff := cmp.Diff(compiled, probe(user)); diff != "" {
				t.Fatalf("%s (-compiled +inherited):\n%s", when, diff)
			}
			return inherited()
		})
		denied := strings.Contains(compiled, "Operation not permitted")
		if denied == (s.Nesting && user == "") || !strings.Contains(compiled, "Seccomp_filters:\t1\n") ||
			strings.Contains(compiled, "outside") {
			t.Fatalf("%s a command has:\n%s", when, compiled)
		}
		return compiled
	}

	s.Nesting = true
	must(t, h.Lifecycle.Start(ctx, s))
	compare("with nesting", "")
	must(t, h.Lifecycle.Kill(ctx, 101))
	s.Nesting = false
	must(t, h.Lifecycle.Start(ctx, s))
	booted := compare("after nesting was turned off", "")

	must(t, h.Suspender.Suspend(ctx, s))
	must(t, h.Lifecycle.Start(ctx, s))
	if diff := cmp.Diff(booted, compare("after a restore", "")); diff != "" {
		t.Errorf("(-booted +restored):\n%s", diff)
	}

	saved, _ := filepath.Glob("/run/vzengine/101/*.bpf")
	if len(saved) != 1 {
		t.Fatalf("the saved filters are %q", saved)
	}
	for _, size := range []int{0, 3, 8} { // the kernel rejects the last, which returns no action
		must(t, os.Truncate(saved[0], int64(size)))
		compare(fmt.Sprintf("with a filter of %d bytes", size), "1000")
	}

	h.eventually("no thread of the agent having a filter", func() bool {
		threads, _ := filepath.Glob("/proc/self/task/*/status")
		return !slices.ContainsFunc(threads, hasFilter)
	})
}
