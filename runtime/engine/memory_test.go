package engine_test

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/waits"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// TestMemory copies a container's memory as a migration does: two rounds while it runs, the rest from CRIU's dump, and
// a restore from the store and its stage. Each process must find its memory unchanged.
func TestMemory(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	must(t, h.Lifecycle.Start(ctx, s))
	// The big variable never changes, the small one does, in a loop and in a child with pages of its own and common
	// ones.
	h.run(`cat > /root/hold <<'END'
x=$(head -c 6000000 /dev/urandom | base64)
echo "$x" | md5sum > /root/before.$1
i=0
while :; do
	i=$((i+1)); y=$y$i; [ ${#y} -lt 60000 ] || y=
	if [ -e /root/ask.$1 ]; then rm /root/ask.$1; echo "$x" | md5sum > /root/after.new; mv /root/after.new /root/after.$1; fi
	echo $i > /root/n.new.$1; mv /root/n.new.$1 /root/n.$1
	usleep 2000
done
END
for i in 1 2; do setsid sh /root/hold $i </dev/null >/dev/null 2>&1 & done`)
	file := func(name string) string {
		b, _ := os.ReadFile(filepath.Join(h.layer(), "root", name))
		return string(b)
	}
	h.eventually("both hold their memory", func() bool { return file("n.1") != "" && file("n.2") != "" })

	h.moveMemory(s, func() {})
	for _, i := range []string{"1", "2"} {
		h.run("touch /root/ask." + i)
		h.eventually("process "+i+" answers", func() bool { return file("after."+i) != "" })
		if before, after := strings.Fields(file("before."+i)), strings.Fields(file("after."+i)); before[0] != after[0] {
			t.Errorf("the memory of process %s was %s and is %s", i, before[0], after[0])
		}
		n := file("n." + i)
		h.eventually("process "+i+" resumes", func() bool { return file("n."+i) != n })
	}
	must(t, h.Lifecycle.Stop(ctx, 101, 20*time.Second))
}

// sharedProgram fills anonymous shared memory. For each line on its input it checks all pages, changes one and removes
// one, and then writes the number of the line.
const sharedProgram = `#include <stdio.h>
#include <sys/mman.h>
enum { PAGES = 5000 };
int main(void) {
	static long want[PAGES];
	long (*page)[512] = mmap(0, PAGES * 4096, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	for (int i = 0; i < PAGES; i++) page[i][7] = want[i] = i + 1;
	for (int line = 1; getchar() != EOF; line++) {
		for (int i = 0; i < PAGES; i++) if (page[i][7] != want[i]) return 1;
		page[line][7] = want[line] = -1;
		madvise(page[line * 600], 4096, MADV_REMOVE), want[line * 600] = 0;
		dprintf(1, "%d", line);
	}
}`

// TestSharedMemoryIsTakenFromTheStage moves anonymous shared memory twice, because the first restore turns it into a
// memfd. A staged memfd is older than the restore.
func TestSharedMemoryIsTakenFromTheStage(t *testing.T) {
	h, s := newHost(t)
	testenv.NeedPrograms(t, "gcc")
	must(t, h.Lifecycle.Start(t.Context(), s))
	program := filepath.Join(t.TempDir(), "shared")
	gcc := exec.CommandContext(t.Context(), "gcc", "-static", "-o", program, "-x", "c", "-")
	gcc.Stdin = strings.NewReader(sharedProgram)
	must(t, gcc.Run())
	code, err := os.ReadFile(program)
	must(t, err)
	root, err := h.Lifecycle.Root(t.Context(), s)
	must(t, err)
	must(t, testenv.WriteProgram(filepath.Join(root, "bin/shared"), code))
	h.run("cd /root; mkfifo in; GLIBC_TUNABLES=glibc.pthread.rseq=0 setsid shared 0<>in >out 2>&1 &")
	answers := ""
	ask := func() {
		answers += strconv.Itoa(len(answers) + 1)
		h.run("echo 1<>/root/in")
		h.eventually("the shared memory is intact", func() bool {
			b, _ := os.ReadFile(filepath.Join(h.layer(), "root", "out"))
			return string(b) == answers
		})
	}
	h.eventually("the program starts", func() bool { return !sharedMemoryBirth(h).IsZero() })
	ask()
	for range 2 {
		began, hasStage := h.moveMemory(s, ask)
		if !hasStage && kernelMovesPages(t) {
			t.Error("CRIU has no stage, although the kernel supports it")
		}
		ask()
		if birth := sharedMemoryBirth(h); birth.IsZero() || hasStage && birth.After(began) {
			t.Errorf("the shared memory was created %v after the restore began", birth.Sub(began))
		}
	}
}

// kernelMovesPages reports whether the kernel has UFFDIO_MOVE, which came with Linux 6.8, and the page size of a stage.
func kernelMovesPages(t *testing.T) bool {
	release, err := os.ReadFile("/proc/sys/kernel/osrelease")
	must(t, err)
	var major, minor int
	_, err = fmt.Sscanf(string(release), "%d.%d", &major, &minor)
	must(t, err)
	return 100*major+minor >= 608 && os.Getpagesize() == 4096
}

// sharedMemoryBirth returns when the container's anonymous shared memory was created, or zero if it has none.
func sharedMemoryBirth(h *host) time.Time {
	pids, err := h.Migration.PIDs(101)
	must(h.T, err)
	for _, pid := range pids {
		links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/map_files/*", pid))
		for _, link := range links {
			if name, _ := os.Readlink(link); strings.Contains(name, "/dev/zero") {
				var st unix.Statx_t
				must(h.T, unix.Statx(unix.AT_FDCWD, link, 0, unix.STATX_BTIME, &st))
				return time.Unix(st.Btime.Sec, int64(st.Btime.Nsec))
			}
		}
	}
	return time.Time{}
}

// moveMemory dumps and restores the container through a store and its stage. It returns when the restore began, and
// whether this kernel can stage memory.
func (h *host) moveMemory(s runtime.Spec, afterRounds func()) (began time.Time, hasStage bool) {
	t, ctx := h.T, h.Context()
	images, err := os.MkdirTemp(h.dir, "images")
	must(t, err)
	must(t, os.Chmod(images, 0o755))
	send, read := memory.NewSender(),
		memory.NewReader(waits.Tracer{Helper: []string{"/proc/self/exe", tracerArg}, Log: slog.Default()})
	defer read.Close()
	var passes [3]bytes.Buffer // this host can be the target only once the source is gone
	var first int64
	for i := range 2 {
		pids, err := h.Migration.PIDs(101)
		must(t, err)
		send.Begin(&passes[i], false)
		must(t, read.Round(ctx, pids, func(space memory.Space, page uint64, data []byte) error {
			return send.Pages(space, page, data, 0)
		}))
		first = max(first, send.Stats().Bytes)
	}
	afterRounds()

	// The restored memory must match the dump, not the earlier rounds.
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	must(t, h.Migration.PrepareCheckpoint(s.ID, images))
	must(t, h.Checkpointer.Freeze(ctx, 101))
	send.Begin(&passes[2], true)
	err = errorOf(h.Migration.Checkpoint(s, root, images,
		&runtime.Pages{Serve: func(conn io.ReadWriter) error { return read.Serve(conn, send) }}, func() {}))
	must(t, err)
	if purge := send.Stats().Bytes; first < 16e6 || purge > first/8 {
		t.Errorf("%d bytes in the first round, %d in the dump", first, purge)
	}

	must(t, h.Lifecycle.Kill(ctx, 101))
	must(t, h.Migration.PrepareRestore(ctx, s, images))
	stage, err := h.Migration.Stage(s, images)
	if stage == nil {
		t.Fatalf("criu has no stage; run `make setup`: %v", err)
	}
	defer stage.Close()
	store, err := memory.Open(images, func(int64) error { return nil })
	must(t, err)
	defer store.Close()
	store.StageIn(stage)
	for i := range passes {
		must(t, store.Receive(&passes[i], i == 2))
	}
	if staged, err := store.Staged(); err != nil || stage.Size() > 0 && staged < 8<<20 {
		t.Errorf("%d bytes are staged: %v", staged, err)
	}
	began = time.Now()
	must(t, errorOf(h.Migration.Restore(ctx, s, images)))
	t.Logf("restored in %v", time.Since(began))
	must(t, h.Migration.Resume(ctx, s, func() {}))
	return began, stage.Size() > 0
}
