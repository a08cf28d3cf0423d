package ploop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"syscall"

	"github.com/vzcluster/vzcluster/runtime/disk/loop"
)

func checkMayMount() error {
	if os.Geteuid() != 0 {
		return errors.New("only root can mount a ploop image; run the command with sudo")
	}
	return nil
}

// mount checks and mounts the file system in a temporary file.
func (d *Disk) mount(ctx context.Context, volume *os.File, repair bool) error {
	// Without the check, the kernel would skip a damaged part of a directory and report no error.
	problem, err := fsck(ctx, volume, "-p", "-E", "journal_only")
	if err == nil && problem == "" {
		problem, err = fsck(ctx, volume, "-f", "-n")
	}
	if err != nil {
		return err
	}
	if problem != "" {
		if !repair {
			return fmt.Errorf("the file system is damaged (e2fsck: %q); %s", problem, useRepair)
		}
		if left, err := fsck(ctx, volume, "-f", "-y"); err != nil || left != "" {
			return cmp.Or(err, fmt.Errorf("the file system cannot be repaired (e2fsck: %q); %s", left, copyAgain))
		}
		note := fmt.Sprintf("the file system was repaired (e2fsck: %q); look for files in /lost+found", problem)
		d.Repairs = append(d.Repairs, note+", and check that none are missing")
	}
	device, err := loop.Attach(fmt.Sprintf("/proc/self/fd/%d", volume.Fd()), loop.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer device.Close()
	// The superblock may ask for a panic on errors, and may name a device of this machine as its journal.
	d.root, err = loop.OpenRoot(device, "ro,noload,errors=remount-ro")
	return err
}

// finding matches a line of e2fsck other than its version and the titles of its passes.
var finding = regexp.MustCompile(`(?m)^(?:e2fsck \d.*\n|Pass \d.*\n|\n)*(.*)`)

// fsck runs e2fsck on a file. If errors remain in the file system, it returns the first one.
func fsck(ctx context.Context, volume *os.File, args ...string) (problem string, err error) {
	const corrected = 1 | 2 // bits of the exit status
	var output firstBytes
	cmd := exec.CommandContext(ctx, "e2fsck", append(args, "/proc/self/fd/3")...)
	cmd.ExtraFiles = []*os.File{volume}
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.Stdout = &output
	cmd.Stderr = &output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	switch err := cmd.Run(); {
	case cmd.ProcessState == nil:
		return "", fmt.Errorf("failed to run e2fsck; install the package e2fsprogs: %w", err)
	case !cmd.ProcessState.Exited():
		return "", fmt.Errorf("e2fsck has failed: %w", err)
	case cmd.ProcessState.ExitCode()&^corrected == 0:
		return "", nil
	}
	return cmp.Or(string(finding.FindSubmatch(output)[1]), cmd.ProcessState.String()), nil
}

// firstBytes is a writer that keeps only the start of its input.
type firstBytes []byte

func (b *firstBytes) Write(p []byte) (int, error) {
	const limit = 1024
	*b = append(*b, p[:min(len(p), limit-len(*b))]...)
	return len(p), nil
}
