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

// rawPort is the port of the first bare process.
const rawPort = 7100

// startProcesses starts the load program with 16 MiB several times, outside any container.
func startProcesses(_ context.Context, o step) error {
	for fd := 3; fd < 256; fd++ { // CRIU refuses inherited descriptors from another mount namespace
		unix.CloseOnExec(fd)
	}
	for i := range o.Count {
		dir := filepath.Join(rawDir, strconv.Itoa(i))
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		cmd := exec.Command(o.Program, "serve", strconv.Itoa(rawPort+i), "16") // it outlives this program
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

// startRaw starts count bare processes on the leader's host. The step "raw" dumps and restores width of them at a time.
func (b *bench) startRaw(ctx context.Context, count, width int) (*baseline, error) {
	raw := &baseline{b, b.leader, step{Program: b.ours.loadProgram, Count: count, Width: width}}
	_, err := raw.do(ctx, "raw-start")
	for i := 0; i < count && err == nil; i++ {
		err = b.ours.waitForLoad(ctx, b.rawAddress(i))
	}
	return raw, err
}

func (b *bench) rawAddress(i int) string { return fmt.Sprint(b.lab.Address(b.leader), ":", rawPort+i) }
