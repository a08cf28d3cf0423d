package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// rawDir holds the PID files and images of the bare processes. It is in memory, which is the best case for CRIU.
const rawDir = "/dev/shm/vzbench-raw"

// startRaw starts bare processes outside any container. "%d" in an argument is replaced by the process's index.
func startRaw(_ context.Context, o step) error {
	for fd := 3; fd < 256; fd++ { // CRIU refuses inherited descriptors from another mount namespace
		unix.CloseOnExec(fd)
	}
	for i := range o.Count {
		dir := filepath.Join(rawDir, strconv.Itoa(i))
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		args := make([]string, len(o.Args))
		for n, a := range o.Args {
			args[n] = strings.ReplaceAll(a, "%d", strconv.Itoa(i))
		}
		cmd := exec.Command(args[0], args[1:]...) // it outlives this program
		cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if err := cmd.Start(); err != nil {
			return fmt.Errorf("failed to start a bare process: %w", err)
		}
		if err := os.WriteFile(dir+".pid", []byte(strconv.Itoa(cmd.Process.Pid)), 0o600); err != nil {
			return errors.Join(err, cmd.Process.Kill())
		}
	}
	return nil
}

// dumpRestoreRaw dumps and immediately restores each bare process with plain CRIU, Width at a time.
func dumpRestoreRaw(ctx context.Context, o step) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(o.Width)
	for i := range o.Count {
		g.Go(func() error {
			dir := filepath.Join(rawDir, strconv.Itoa(i))
			pid, err := os.ReadFile(dir + ".pid")
			if err != nil {
				return err
			}
			if err := os.RemoveAll(dir); err != nil {
				return err
			}
			if err := os.MkdirAll(dir, 0o700); err != nil {
				return err
			}
			dump := []string{
				"dump", "-t", string(pid), "-D", dir, "-o", "dump.log", "--tcp-established", "--network-lock", "skip",
			}
			if out, err := exec.CommandContext(ctx, "criu", dump...).CombinedOutput(); err != nil {
				return criuError(fmt.Errorf("failed to dump a bare process: %w: %s", err, out),
					filepath.Join(dir, "dump.log"))
			}
			return restoreRaw(ctx, dir, string(pid))
		})
	}
	return g.Wait()
}

// restoreRaw restores a bare process as soon as its PID is free. The PID is taken until init has reaped the process,
// and on a busy machine CRIU has found it taken even after /proc had stopped showing it.
func restoreRaw(ctx context.Context, dir, pid string) error {
	restore := []string{"restore", "-d", "-D", dir, "-o", "restore.log", "--tcp-established", "--network-lock", "skip"}
	for attempts := 0; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		if _, err := os.Stat("/proc/" + pid); err == nil {
			continue
		}
		out, err := exec.CommandContext(ctx, "criu", restore...).CombinedOutput()
		if err == nil {
			return nil
		}
		err = criuError(fmt.Errorf("failed to restore a bare process: %w: %s", err, out),
			filepath.Join(dir, "restore.log"))
		if attempts++; attempts == 10 || !strings.Contains(err.Error(), "Can't fork for "+pid) {
			return err
		}
	}
	return ctx.Err()
}

// hostLoad is the path of the load program on a host.
const hostLoad = "/run/vzbench-load"

// rawBaseline is a set of bare processes on a host.
type rawBaseline struct {
	b    *bench
	host string
	step step
}

// rawBaseline starts count bare processes on a host. width of them are dumped and restored concurrently.
func (b *bench) rawBaseline(ctx context.Context, host string, args []string, count, width int) (*rawBaseline, error) {
	r := &rawBaseline{b, host, step{Args: args, Count: count, Width: width}}
	program, err := b.buildProgram(ctx, "load")
	if err != nil {
		return r, err
	}
	if err := b.copyProgram(ctx, host, program, hostLoad); err != nil {
		return r, err
	}
	if _, err := r.do(ctx, "raw-start"); err != nil {
		return r, err
	}
	for i := range count {
		if err := b.waitForLoad(ctx,
			b.lab.Address(host)+":"+strings.ReplaceAll(args[2], "%d", strconv.Itoa(i))); err != nil {
			return r, err
		}
	}
	return r, nil
}

func (r *rawBaseline) do(ctx context.Context, verb string) (stepResult, error) {
	o := r.step
	o.Verb = verb
	return r.b.runStep(ctx, r.host, o)
}

// dumpRestore dumps and restores all processes, and returns the time in ms.
func (r *rawBaseline) dumpRestore(ctx context.Context) (float64, error) {
	d, err := r.do(ctx, "raw")
	return d.ms(), err
}
