package vm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// Machine is a virtual machine that runs one host.
type Machine struct {
	Name, Address string

	dir          string
	index        int
	ahead        time.Duration // offset of its wall clock
	cpu          CPU
	accelerator  Accelerator
	qemu         *exec.Cmd
	exited       chan struct{} // closed when QEMU has exited
	ssh          *exec.Cmd     // the master connection, which carries all commands and the agent's socket
	disconnected chan struct{} // closed when ssh has exited
}

// kernelArgs includes norandmaps, because QEMU translates a library again for each address at which it is loaded. A
// test that needs random addresses sets kernel.randomize_va_space.
const kernelArgs = "console=ttyS0 quiet no_timer_check norandmaps systemd.show_status=1"

// CPU describes the processor of a machine. The zero value is the default.
type CPU struct {
	Model      string // as in QEMU's -cpu option
	KernelArgs string // added to the kernel's command line
	// CountsInstructions makes each instruction of an emulated CPU take one nanosecond on the machine's clock. That
	// clock then falls behind while the machine is busy, so the time limits of its programs hold as on a real CPU.
	CountsInstructions bool
}

// boot starts QEMU. It does not wait until the machine is reachable.
func (m *Machine) boot(image Image, payload string, memory int64, l *lan) error {
	tap := "tap" + strconv.Itoa(m.index)
	if err := l.tap(tap); err != nil {
		return fmt.Errorf("failed to create the network interface of %s: %w", m.Name, err)
	}
	mac := fmt.Sprintf("02:78:00:00:00:%02x", m.index)
	args := []string{
		// Use one CPU. The kernel has crashed when it patched its own code while another emulated CPU ran it, and few
		// hosts have cores to spare.
		"-name", m.Name, "-accel", string(m.accelerator), "-cpu", cmp.Or(m.cpu.Model, m.accelerator.cpuModel()),
		"-smp", "1", "-m", strconv.FormatInt(memory>>20, 10),
		"-display", "none", "-nodefaults", "-serial", "file:" + m.Console(), "-monitor", "none",
		"-qmp", "unix:" + m.qmpSocket() + ",server=on,wait=off",
		"-rtc", "base=" + time.Now().Add(m.ahead).UTC().Format("2006-01-02T15:04:05"),
		"-kernel", image.Kernel, "-initrd", image.Initrd,
		"-append", fmt.Sprintf("%s lab.name=%s lab.address=%s lab.gateway=%s %s",
			kernelArgs, m.Name, m.Address, Gateway, m.cpu.KernelArgs),
		"-drive", "if=virtio,format=raw,snapshot=on,file=" + image.Root,
		"-drive", "if=virtio,format=raw,readonly=on,file=" + payload,
		"-netdev", "tap,id=lan,script=no,downscript=no,ifname=" + tap, "-device",
		"virtio-net-pci,netdev=lan,mac=" + mac,
		"-device", "virtio-rng-pci",
	}
	if m.cpu.CountsInstructions && m.accelerator == Emulation {
		args = append(args, "-icount", "shift=0")
	}
	log, err := os.Create(filepath.Join(m.dir, "qemu.log"))
	if err != nil {
		return err
	}
	defer log.Close()
	m.qemu = exec.Command("qemu-system-x86_64", args...)
	m.qemu.Stdout = log
	m.qemu.Stderr = log
	m.qemu.Env = append(os.Environ(), "TMPDIR="+m.dir) // QEMU keeps the machine's disk writes there
	if err := l.start(m.qemu); err != nil {
		return fmt.Errorf("failed to start %s: %w", m.Name, err)
	}
	m.exited = make(chan struct{})
	go func() { defer close(m.exited); _ = m.qemu.Wait() }()
	return nil
}

// Console returns the path of the machine's console log.
func (m *Machine) Console() string { return filepath.Join(m.dir, "console.log") }

// Socket returns the local path of the agent's forwarded socket.
func (m *Machine) Socket() string { return filepath.Join(m.dir, "agent.sock") }

// Shell returns a command line that opens a shell on the machine.
func (m *Machine) Shell() string { return "ssh -F none -S " + m.controlSocket() + " root@" + m.Name }

func (m *Machine) controlSocket() string { return filepath.Join(m.dir, "ssh") }

// connect retries until it has an SSH connection to the machine.
func (m *Machine) connect(ctx context.Context, dir string, l *lan) error {
	for {
		for _, name := range []string{m.controlSocket(), m.Socket()} {
			_ = os.Remove(name) // left from the previous boot
		}
		ssh := exec.Command("ssh", "-F", "none", "-N", "-M", "-S", m.controlSocket(), "-i", filepath.Join(dir, "key"),
			"-o", "UserKnownHostsFile="+filepath.Join(dir, "known_hosts"), "-o", "BatchMode=yes", "-o",
			"ConnectTimeout=20",
			"-o", "ServerAliveInterval=20", "-o", "ServerAliveCountMax=6", "-o", "KexAlgorithms=curve25519-sha256",
			"-o", "ExitOnForwardFailure=yes", "-L", m.Socket()+":/run/vzcluster/agent.sock", "root@"+m.Address)
		errs, err := os.Create(filepath.Join(m.dir, "ssh.log"))
		if err != nil {
			return err
		}
		ssh.Stderr = errs
		err = l.start(ssh)
		errs.Close()
		if err != nil {
			return fmt.Errorf("failed to connect to %s: %w", m.Name, err)
		}
		sshExited := make(chan struct{})
		go func() { defer close(sshExited); _ = ssh.Wait() }()
		if m.waitConnected(ctx, sshExited) {
			m.ssh = ssh
			m.disconnected = sshExited
			return nil
		}
		_ = ssh.Process.Kill()
		<-sshExited
		if err := m.sleep(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}

// waitConnected waits until the SSH connection is established or has failed, and reports which.
func (m *Machine) waitConnected(ctx context.Context, sshExited chan struct{}) bool {
	for {
		if _, err := os.Stat(m.Socket()); err == nil { // ssh creates it last
			return true
		}
		select {
		case <-sshExited:
			return false
		case <-ctx.Done():
			return false
		case <-m.exited:
			return false
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// sleep waits for d. It returns an error if QEMU exits or ctx is done first.
func (m *Machine) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return fmt.Errorf("%s did not come up: %w\n%s", m.Name, ctx.Err(), m.logTails())
	case <-m.exited:
		return fmt.Errorf("QEMU of %s exited: %s", m.Name, m.logTails())
	case <-time.After(d):
		return nil
	}
}

func (m *Machine) logTails() string {
	var tails []string
	for _, name := range []string{m.Console(), filepath.Join(m.dir, "qemu.log"), filepath.Join(m.dir, "ssh.log")} {
		if b, err := os.ReadFile(name); err == nil {
			tails = append(tails, string(tail(b)))
		}
	}
	return strings.Join(tails, "\n")
}

// Command returns the program and the arguments that run a shell script as root on the machine.
func (m *Machine) Command(script string) []string {
	return []string{"ssh", "-F", "none", "-S", m.controlSocket(), "-o", "BatchMode=yes", "root@" + m.Address, script}
}

// Run runs a shell script as root on the machine and returns its standard output. An error includes its standard error.
func (m *Machine) Run(ctx context.Context, script string, stdin io.Reader) (string, error) {
	command := m.Command(script)
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	var out, errs strings.Builder
	cmd.Stdin = stdin
	cmd.Stdout = &out
	cmd.Stderr = &errs
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%q on %s: %w: %s", script, m.Name, err, errs.String())
	}
	return out.String(), nil
}

// Reboot reboots the machine cleanly and waits until its agent responds.
func (m *Machine) Reboot(ctx context.Context, l *Lab) error {
	// The connection may close before the command returns.
	if _, err := m.Run(ctx, "systemctl reboot", nil); err != nil && ctx.Err() != nil {
		return err
	}
	select {
	case <-m.disconnected:
	case <-ctx.Done():
		return fmt.Errorf("%s did not shut down: %w\n%s", m.Name, ctx.Err(), m.logTails())
	}
	return m.Reconnect(ctx, l)
}

// Reconnect waits until the agent responds again after CutPower.
func (m *Machine) Reconnect(ctx context.Context, l *Lab) error {
	if err := m.connect(ctx, l.dir, l.lan); err != nil {
		return err
	}
	return m.waitReady(ctx)
}

// kill kills ssh and QEMU.
func (m *Machine) kill() error {
	var errs []error
	for _, cmd := range []*exec.Cmd{m.ssh, m.qemu} {
		if cmd != nil && cmd.Process != nil {
			if err := cmd.Process.Kill(); err != nil && !errors.Is(err, os.ErrProcessDone) {
				errs = append(errs, err)
			}
		}
	}
	if m.exited != nil {
		<-m.exited
	}
	return errors.Join(errs...)
}
