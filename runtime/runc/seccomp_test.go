package runc

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/profiles/seccomp"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/vzcluster/vzcluster/runtime"
)

// allowed are the system calls that a container may make.
func allowed(t *testing.T, nesting bool) []string {
	t.Helper()
	spec := makeSpec(t, runtime.Spec{
		Nesting: nesting, ID: 101, Hostname: "ct", UIDBase: 1 << 20, Init: []string{"/sbin/init"},
	}, false)
	var names []string
	for _, rule := range spec.Linux.Seccomp.Syscalls {
		if rule.Action == specs.ActAllow {
			names = append(names, rule.Names...)
		}
	}
	return names
}

// The list is no weaker than Docker's: testdata has the names of the calls that Docker's default profile may allow.
func TestSystemCallsAreNoMoreThanDockers(t *testing.T) {
	b, err := os.ReadFile(filepath.Join("testdata", "docker-allowed.txt"))
	if err != nil {
		t.Fatal(err)
	}
	docker := strings.Fields(string(b))
	names := allowed(t, false)
	if len(names) < 300 || len(docker) < 300 {
		t.Fatalf("%d calls are allowed, Docker allows %d: that cannot be", len(names), len(docker))
	}
	for _, name := range names {
		if !slices.Contains(docker, name) {
			t.Errorf("%s is allowed, which Docker does not allow", name)
		}
	}
	for _, name := range []string{
		"keyctl", "add_key", "request_key", "kexec_load", "kexec_file_load", "init_module", "finit_module",
		"delete_module", "io_uring_setup", "userfaultfd", "swapon",
	} {
		if slices.Contains(names, name) {
			t.Errorf("%s is allowed", name)
		}
	}
}

// TestSystemContainersNeedFewMoreCalls compares with what Docker allows a container with the capabilities that it gives
// by default. A system container has more, for systemd inside.
func TestSystemContainersNeedFewMoreCalls(t *testing.T) {
	var docker []string
	bounding := []string{
		"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
		"CAP_NET_BIND_SERVICE",
		"CAP_NET_RAW", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
	}
	process := &specs.Process{Capabilities: &specs.LinuxCapabilities{Bounding: bounding}}
	profile, err := seccomp.GetDefaultProfile(&specs.Spec{Process: process})
	if err != nil {
		t.Fatal(err)
	}
	for _, rule := range profile.Syscalls {
		if rule.Action == specs.ActAllow {
			docker = append(docker, rule.Names...)
		}
	}
	var more []string
	for _, name := range allowed(t, false) {
		if !slices.Contains(docker, name) && !slices.Contains(more, name) {
			more = append(more, name)
		}
	}
	slices.Sort(more)
	// docs/internals/security.md explains why.
	want := strings.Fields(`clone3 setns unshare
		fsconfig fsmount fsopen fspick mount mount_setattr move_mount open_tree umount umount2
		reboot setdomainname sethostname vhangup
		kcmp pidfd_getfd process_madvise
		get_mempolicy mbind set_mempolicy set_mempolicy_home_node
		lsm_get_self_attr lsm_list_modules lsm_set_self_attr`)
	slices.Sort(want)
	if diff := cmp.Diff(want, more); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

// Nesting allows only the calls that it needs.
func TestNestingAllowsOnlyKeyringsAndPivotRoot(t *testing.T) {
	var more []string
	without := allowed(t, false)
	for _, name := range allowed(t, true) {
		if !slices.Contains(without, name) {
			more = append(more, name)
		}
	}
	if !slices.Equal(more, []string{"add_key", "keyctl", "pivot_root", "request_key"}) {
		t.Errorf("with nesting %v are allowed too", more)
	}
}

func TestDevices(t *testing.T) {
	if spec := makeSpec(t, runtime.Spec{ID: 101}, false); spec.Linux.Resources != nil {
		t.Errorf("without devices it has %+v", spec.Linux.Resources)
	}
	spec := makeSpec(t, runtime.Spec{ID: 101, Devices: []string{"/dev/null"}}, false)
	if d := spec.Linux.Resources.Devices; len(d) != 1 || !d[0].Allow || d[0].Type != "c" || *d[0].Major != 1 ||
		*d[0].Minor != 3 {
		t.Errorf("it may use %+v", d)
	}
	var unable runtime.UnsupportedError
	if _, err := New(Config{}).spec(runtime.Spec{Devices: []string{"/dev/none-such"}}, "/r", "/c"); !errors.As(err,
		&unable) {
		t.Errorf("a device that is not there: %v", err)
	}
}

// The files that show a container its own limits are bound only if the host has them. A checkpoint knows the mounts
// either way.
func TestProcFSMounts(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "proc"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "proc/meminfo"), nil, 0o644); err != nil {
		t.Fatal(err)
	}
	r := New(Config{Bundles: "/ct", ProcFS: ProcFS{Dir: dir, Files: []string{"/proc/meminfo", "/proc/stat"}}})
	ms := r.procMounts(runtime.Spec{})
	if len(ms) != 1 || ms[0].Destination != "/proc/meminfo" || !slices.Contains(ms[0].Options, "ro") {
		t.Errorf("it has %+v", ms)
	}
	want := []runtime.Bind{
		{Path: "/proc/meminfo", Source: filepath.Join(dir, "proc/meminfo")}, {Path: "/proc/stat", Source: "/proc/stat"},
	}
	if got := r.procBinds(runtime.Spec{}); !slices.Equal(got, want) {
		t.Errorf("a checkpoint knows %+v, want %+v", got, want)
	}
}
