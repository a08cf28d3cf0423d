// Package sysinfo makes sysinfo(2) report a container's memory instead of the host's. sysconf(_SC_PHYS_PAGES) uses that
// call, and Java and .NET size their heaps by it. A BPF program corrects the result when the call returns. It reads the
// container's memory cgroup, so it has no state that a resize or a migration would have to update. Only
// cgroup v2 needs it: there, each service has a cgroup without a limit, and many runtimes read no other.
//
// The one rule for callers: a kernel in lockdown refuses the program, and containers must also run without it.
package sysinfo

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/bpffs"
)

// version is part of the name of the pinned program. Raise it with each change, so that an upgrade replaces it.
const version = 1

// Attach corrects sysinfo(2) in each cgroup below parent, a directory of cgroup v2. It mounts a BPF file
// system on pins, and the correction lasts until that is unmounted. It is idempotent. The first call leaves the
// kernel's BTF in the cache of package btf.
func Attach(parent, pins string) error {
	var st unix.Stat_t
	if err := unix.Stat(parent, &st); err != nil {
		return fmt.Errorf("failed to find the cgroup %s: %w", parent, err)
	}
	if err := bpffs.Mount(pins); err != nil {
		return err
	}
	pin := filepath.Join(pins, fmt.Sprintf("sysinfo-%d-%d", version, st.Ino))
	if _, err := os.Stat(pin); err == nil {
		return nil
	}

	outdated := pinned(pins)
	spec, err := programSpec(st.Ino)
	if err == nil {
		err = attach(spec, pin)
	}
	if err != nil {
		return fmt.Errorf("failed to attach a BPF program to sysinfo(2): %w", err)
	}
	for _, name := range outdated {
		err = errors.Join(err, os.Remove(name))
	}
	return err
}

// Attached reports whether Attach has succeeded with this directory.
func Attached(pins string) bool { return len(pinned(pins)) > 0 }

func pinned(pins string) []string {
	names, _ := filepath.Glob(filepath.Join(pins, "sysinfo-*")) // the pattern is valid
	return names
}

func attach(spec *ebpf.ProgramSpec, pin string) error {
	program, err := ebpf.NewProgram(spec)
	if err != nil {
		return err
	}
	defer program.Close()
	attached, err := link.AttachTracing(link.TracingOptions{Program: program, AttachType: spec.AttachType})
	if err != nil {
		return err
	}
	defer attached.Close()
	return attached.Pin(pin)
}
