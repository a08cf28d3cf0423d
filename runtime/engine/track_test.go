package engine_test

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/e2e/shadowtest"
	"github.com/vzcluster/vzcluster/migrate/memory"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/checkpoint/keep/waits"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// tracerArg makes the test program act as the helper of a waits.Tracer.
const tracerArg = "tracer"

// watchedConn is the page server's connection to CRIU.
type watchedConn struct {
	io.ReadWriter
	received int
	atEnd    func() // runs after the last pass, while CRIU still holds the processes
}

func (c *watchedConn) Read(p []byte) (int, error) {
	n, err := c.ReadWriter.Read(p)
	c.received += n
	return n, err
}

func (c *watchedConn) Write(p []byte) (int, error) {
	if len(p) == 4 { // the final status
		c.atEnd()
	}
	return c.ReadWriter.Write(p)
}

// A dump that omits memory must leave the target with the content of every page, and must list as many pages as a dump
// that omits nothing.
func TestOmittedMemory(t *testing.T) {
	h, s := newHost(t)
	ctx := t.Context()
	s.Limits.RAM = 1 << 30
	must(t, h.Lifecycle.Start(ctx, s))
	program, err := os.ReadFile(shadowtest.Build(t))
	must(t, err)
	root, err := h.Lifecycle.Root(ctx, s)
	must(t, err)
	must(t, testenv.WriteProgram(filepath.Join(root, "bin/shadow"), program))
	// In an rseq area, the kernel would record the CPU on which each dump runs its code. The processes that already
	// have one stay on one CPU, and the workload gets none.
	pids, err := h.Migration.PIDs(s.ID)
	must(t, err)
	for _, pid := range pids {
		pinToOneCPU(pid)
	}
	h.run("export GLIBC_TUNABLES=glibc.pthread.rseq=0; " + shadowtest.Start)
	repeats := 1
	if testenv.Long() {
		repeats = 20
	}
	for range repeats {
		compareDumps(t, h, s, root)
	}
	h.run(shadowtest.Check)
	must(t, h.Lifecycle.Kill(ctx, s.ID))
}

// pinToOneCPU ignores errors, because the process may have exited.
func pinToOneCPU(pid int) {
	var allowed, one unix.CPUSet
	if unix.SchedGetaffinity(pid, &allowed) != nil {
		return
	}
	for cpu := 0; one.Count() == 0; cpu++ {
		if allowed.IsSet(cpu) {
			one.Set(cpu)
		}
	}
	_ = unix.SchedSetaffinity(pid, &one)
}

func compareDumps(t *testing.T, h *host, s runtime.Spec, root string) {
	ctx := t.Context()
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	send := memory.NewSender()
	read := memory.NewReader(waits.Tracer{Helper: []string{"/proc/self/exe", tracerArg}, Log: log})
	defer read.Close()
	for range 3 {
		pids, err := h.Migration.PIDs(s.ID)
		must(t, err)
		send.Begin(io.Discard, false)
		must(t, read.Round(ctx, pids, func(space memory.Space, page uint64, data []byte) error {
			return send.Pages(space, page, data, 0)
		}))
		t.Logf("round: %+v", send.Stats())
	}
	must(t, h.Checkpointer.Freeze(ctx, s.ID))
	pids, err := h.Migration.PIDs(s.ID)
	must(t, err)
	compare := func(space memory.Space, first uint64, data []byte) error {
		sent := send.Stats().Sent
		err := send.Pages(space, first, data, 0)
		if sent = send.Stats().Sent - sent; sent > 0 {
			t.Errorf("the target lacks %d pages of space %#x, from page %#x on", sent, space, first)
		}
		return err
	}
	dump := func(read *memory.Reader) (pages, fromCRIU int) {
		conn := &watchedConn{atEnd: func() {
			pages = send.Stats().Pages
			send.Begin(io.Discard, false)
			if err := memory.NewReader(nil).Round(ctx, pids, compare); err != nil {
				t.Error(err)
			}
		}}
		serve := func(criu io.ReadWriter) error { conn.ReadWriter = criu; return read.Serve(conn, send) }
		images := t.TempDir()
		send.Begin(io.Discard, true)
		must(t, errorOf(h.Migration.Checkpoint(s, root, images, &runtime.Pages{Serve: serve}, func() {})))
		must(t, h.Migration.WaitForCRIU(ctx, images))
		return pages, conn.received
	}
	omitting, few := dump(read)
	if whole, many := dump(memory.NewReader(nil)); omitting != whole || few > many/2 {
		t.Errorf("the dumps list %d and %d pages, and CRIU sent %d and %d bytes", omitting, whole, few, many)
	}
	must(t, h.Checkpointer.Thaw(ctx, s))
}
