package vm

import (
	"bufio"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// Accelerator is the way in which QEMU runs the instructions of a machine. The value is that of its -accel option.
type Accelerator string

// The accelerators.
const (
	KVM       Accelerator = "kvm"
	Emulation Accelerator = "tcg"
)

func (a Accelerator) String() string {
	if a == KVM {
		return "KVM"
	}
	return "emulation"
}

// cpuModel returns the default for QEMU's -cpu option.
func (a Accelerator) cpuModel() string {
	if a == KVM {
		// With kvmclock, the kernel would take the wall clock from this machine, and ignore Options.Ahead.
		return "host,kvmclock=off"
	}
	// These instructions are fast in hardware but slow in emulation. Without AES, Go's TLS uses ChaCha20. Without ERMS
	// and FSRM, the kernel copies eight bytes at a time instead of one.
	return "max,aes=off,pclmulqdq=off,erms=off,fsrm=off"
}

// probeLimit is ample for a boot with KVM, which takes a second or two. A slower KVM is no better than emulation.
const probeLimit = 10 * time.Second

// chooseAccelerator returns KVM if works reports true. It remembers the answer in the cache until this machine reboots.
func chooseAccelerator(ctx context.Context, cache string, works func(context.Context) bool) Accelerator {
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	file := filepath.Join(cache, "accelerator")
	remembered, _ := os.ReadFile(file)
	for _, a := range []Accelerator{KVM, Emulation} {
		if string(remembered) == string(boot)+string(a) {
			return a
		}
	}

	probe, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	chosen := Emulation
	if works(probe) {
		chosen = KVM
	}
	if ctx.Err() == nil {
		_ = os.WriteFile(file, append(boot, chosen...), 0o644) // without the file, the next lab probes again
	}
	return chosen
}

// boots reports whether the kernel of an image gets as far as running a program. It is not enough that /dev/kvm exists
// and QEMU starts: under some hypervisors, the first instructions of a nested kernel fail.
func (a Accelerator) boots(ctx context.Context, image Image) bool {
	// The kernel panics when the program exits, and QEMU then exits too.
	const args = "console=ttyS0 quiet no_timer_check panic=-1 rdinit=/bin/busybox -- basename /booted"
	qemu := exec.CommandContext(ctx, "qemu-system-x86_64", "-accel", string(a), "-cpu", a.cpuModel(), "-m", "512",
		"-display", "none", "-nodefaults", "-no-reboot", "-serial", "stdio",
		"-kernel", image.Kernel, "-initrd", image.Initrd, "-append", args)
	output, err := qemu.StdoutPipe()
	if err != nil {
		return false
	}
	qemu.Stderr = qemu.Stdout
	if err := qemu.Start(); err != nil {
		return false
	}
	defer func() {
		_ = qemu.Process.Kill()
		_ = qemu.Wait()
	}()
	for lines := bufio.NewScanner(output); lines.Scan(); {
		line := strings.TrimSpace(lines.Text())
		if line == "booted" {
			return true
		}
		if strings.HasPrefix(line, "KVM internal error") || strings.HasPrefix(line, "KVM: entry failed") {
			return false // QEMU pauses the machine, and does not exit
		}
	}
	return false
}
