package engine_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/pages"
	"github.com/vzcluster/vzcluster/runtime/disk/blockcopy"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// holdZeros starts a container that runs testdata/zeros.c. The result sends a command, and checks the answer.
func (h *host) holdZeros(s runtime.Spec) (ask func(command, want string)) {
	t := h.T
	testenv.NeedPrograms(t, "gcc")
	program := filepath.Join(t.TempDir(), "zeros")
	if out, err := exec.Command("gcc", "-static", "-o", program, "testdata/zeros.c").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	code, err := os.ReadFile(program)
	must(t, err)
	must(t, h.Lifecycle.Start(t.Context(), s))
	root, err := h.Lifecycle.Root(t.Context(), s)
	must(t, err)
	must(t, testenv.WriteProgram(filepath.Join(root, "bin/zeros"), code))

	answered := 0
	expect := func(want string) {
		t.Helper()
		var lines []string
		h.eventually("the program answers", func() bool {
			b, _ := os.ReadFile(filepath.Join(h.layer(), "root", "out"))
			lines = strings.Split(string(b), "\n")
			return len(lines) > answered+1
		})
		if lines[answered] != want {
			t.Fatalf("the program answers %q, want %q", lines[answered], want)
		}
		answered++
	}
	h.run("cd /root; mkfifo in; GLIBC_TUNABLES=glibc.pthread.rseq=0 setsid zeros 0<>in >out 2>&1 &")
	expect("ready")
	return func(command, want string) {
		t.Helper()
		h.run("echo " + command + " 1<>/root/in")
		expect(want)
	}
}

func TestSuspendLeavesOutZeroPagesAndCompresses(t *testing.T) {
	// Near the limit, the trial restore has the memory too.
	for name, limit := range map[string]int64{"far below the limit": 512 << 20, "near the limit": 92 << 20} {
		t.Run(name, func(t *testing.T) {
			h, s := newHost(t)
			s.Limits.RAM = limit
			ask := h.holdZeros(s)
			ask("z", "cleared")
			must(t, h.Suspender.Suspend(t.Context(), s))
			images := h.Checkpointer.MemoryDir(s.ID)
			if size, err := blockcopy.Occupied(images); err != nil || size > 4<<20 {
				t.Errorf("the saved memory takes %d bytes: %v", size, err)
			}

			// A damaged archive fails the restore, and leaves the container suspended.
			archive, err := os.ReadFile(pages.ArchivePath(images))
			must(t, err)
			must(t, os.WriteFile(pages.ArchivePath(images), archive[1:], 0o600))
			err = h.Lifecycle.Start(t.Context(), s)
			if err == nil || !strings.Contains(err.Error(), "is damaged") || h.suspension() != runtime.Suspended {
				t.Fatalf("the restore returns %v; its memory is %q", err, h.suspension())
			}
			must(t, os.WriteFile(pages.ArchivePath(images), archive, 0o600))

			must(t, h.Lifecycle.Start(t.Context(), s))
			ask("c", "ok")
			must(t, h.Directories.Destroy(t.Context(), s.ID))
			if left := h.leftovers(); len(left) > 0 {
				t.Errorf("it has left %v", left)
			}
		})
	}
}

func TestMigrationLeavesOutZeroPages(t *testing.T) {
	h, s := newHost(t)
	s.Limits.RAM = 512 << 20
	ask := h.holdZeros(s)
	h.moveMemory(s, func() { ask("z", "cleared") })
	ask("c", "ok")
}
