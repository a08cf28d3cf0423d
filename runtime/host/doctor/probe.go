package doctor

import (
	"bufio"
	"context"
	"errors"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/sys/proc"
)

// programTimeout limits how long each probed program may run.
const programTimeout = 10 * time.Second

// Probe inspects this host. Without root it skips the checks that need root.
func Probe(ctx context.Context, c Config) Facts {
	f := Facts{
		Root: os.Geteuid() == 0, Caps: effectiveCaps(), Release: kernelRelease(), Features: features(c),
		CRIU: probeProgram(ctx, c.CRIU, "--version"), Runc: probeProgram(ctx, c.Runc, "--version"),
		Restic: probeProgram(ctx, c.Restic, "version"),
		Cgroup: cgroupMode("/sys/fs/cgroup"), RunFS: fileSystem("/run"), Sysctls: map[string]int64{},
		UnsearchableDir: unsearchableDir(filepath.Join(c.DataDir, "containers")), Bridge: link(c.Bridge),
		Uplink: link(c.Uplink), LAN: defaultRoute(),
	}
	if f.Root && f.CRIU.Path != "" && f.CRIU.Error == "" {
		f.Check = criuCheck(ctx, f.CRIU.Path)
		if c.HasExtension != nil {
			f.MissingExtensions = slices.DeleteFunc(criuExtensionNames(), c.HasExtension)
		}
	}
	for _, p := range optionalPrograms() {
		if _, err := exec.LookPath(p.name); err != nil {
			f.Missing = append(f.Missing, p.name)
		}
	}
	for _, p := range c.Storage.Programs {
		if _, err := exec.LookPath(p); err != nil {
			f.Missing = append(f.Missing, p)
		}
	}
	for _, l := range append(limits(), limit{key: forwarding}, limit{key: postCopy}) {
		if n, ok := sysctl(l.key); ok {
			f.Sysctls[l.key] = n
		}
	}
	if c.Tunnel != nil && f.Root {
		f.WireGuard = probeWireGuard(c.Tunnel)
	}
	c.Storage.probe(&f)
	if c.Inspect != nil && f.Root {
		if err := c.Inspect(); err != nil {
			f.InspectError = err.Error()
		}
	}
	_, err := user.LookupGroup(c.Group)
	f.Group = err == nil
	return f
}

func kernelRelease() string {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return "unknown"
	}
	return unix.ByteSliceToString(u.Release[:])
}

func effectiveCaps() uint64 {
	status, _ := proc.ReadFields("/proc/self/status")
	caps, _ := strconv.ParseUint(status.Word("CapEff"), 16, 64)
	return caps
}

// probeProgram finds a program in PATH and reads its version from the first line of output that contains one.
func probeProgram(ctx context.Context, program, flag string) Program {
	path, err := exec.LookPath(program)
	if err != nil {
		return Program{}
	}
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, flag).CombinedOutput()
	if err != nil {
		return Program{Path: path, Error: firstLine(string(out), err)}
	}
	for line := range strings.Lines(string(out)) {
		if _, ok := parseVersion(line); ok {
			_, v, found := strings.Cut(strings.TrimSpace(line), "ersion")
			if !found {
				v = line
			}
			return Program{Path: path, Version: strings.Trim(v, ": \n")}
		}
	}
	return Program{Path: path, Version: "(unknown version)"}
}

func firstLine(out string, err error) string {
	for line := range strings.Lines(out) {
		if line = strings.TrimSpace(line); line != "" {
			return line
		}
	}
	return err.Error()
}

// criuCheck returns the errors of `criu check`, or "" if it passes.
func criuCheck(ctx context.Context, path string) string {
	ctx, cancel := context.WithTimeout(ctx, programTimeout)
	defer cancel()
	out, err := exec.CommandContext(ctx, path, "check").CombinedOutput()
	if err == nil {
		return ""
	}
	var messages []string
	for line := range strings.Lines(string(out)) {
		if text, ok := strings.CutPrefix(line, "Error "); ok {
			if _, after, found := strings.Cut(text, "): "); found {
				text = after
			}
			messages = append(messages, strings.TrimSpace(text))
		}
	}
	if len(messages) == 0 {
		return firstLine(string(out), err)
	}
	return strings.Join(messages, "; ")
}

// ignoresSoftLimit sets a soft limit on an empty v1 memory cgroup and reads it back. Recent kernels still have the file
// but ignore the value.
func ignoresSoftLimit(hierarchy string) bool {
	dir, err := os.MkdirTemp(hierarchy, "vzdoctor-")
	if err != nil {
		return false
	}
	defer os.RemoveAll(dir)
	const limit = "1048576\n"
	file := filepath.Join(dir, "memory.soft_limit_in_bytes")
	err = os.WriteFile(file, []byte(limit), 0o600)
	kept, _ := os.ReadFile(file)
	return err == nil && string(kept) != limit
}

// cgroupMode reports how cgroups are mounted below top and which required controllers are missing.
func cgroupMode(top string) Cgroup {
	has := func(name ...string) bool {
		_, err := os.Stat(filepath.Join(append([]string{top}, name...)...))
		return err == nil
	}
	if raw, err := os.ReadFile(filepath.Join(top, "cgroup.controllers")); err == nil {
		have := strings.Fields(string(raw))
		c := Cgroup{Mode: "v2"}
		for _, need := range []string{"cpu", "memory", "pids"} {
			if !slices.Contains(have, need) {
				c.Missing = append(c.Missing, need)
			}
		}
		return c
	}
	c := Cgroup{NoSoft: ignoresSoftLimit(filepath.Join(top, "memory"))}
	for _, need := range []string{"freezer", "memory", "cpu", "cpuacct", "pids", "systemd"} {
		if has(need, "cgroup.procs") {
			c.Mode = "v1"
		} else {
			c.Missing = append(c.Missing, need)
		}
	}
	if c.Mode == "v1" && has("unified", "cgroup.procs") {
		c.Mode = "hybrid"
	}
	return c
}

func sysctl(key string) (int64, bool) {
	raw, err := os.ReadFile("/proc/sys/" + strings.ReplaceAll(key, ".", "/"))
	if err != nil {
		return 0, false
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(raw)), 10, 64)
	return n, err == nil
}

func fileSystem(dir string) string {
	var st unix.Statfs_t
	if unix.Statfs(dir, &st) != nil {
		return "absent"
	}
	if st.Type == unix.TMPFS_MAGIC {
		return "tmpfs"
	}
	return "on disk"
}

// unsearchableDir returns the outermost of dir and its ancestors that other users cannot search, or "". It skips
// directories that do not exist, because the agent creates them.
func unsearchableDir(dir string) string {
	found := ""
	for ; dir != "/" && dir != "."; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.Mode().Perm()&0o001 == 0 {
			found = dir
		}
	}
	return found
}

// link describes an interface. It returns the zero Link if the interface does not exist.
func link(name string) Link {
	dir := filepath.Join("/sys/class/net", name)
	if _, err := os.Stat(dir); name == "" || err != nil {
		return Link{}
	}
	l := Link{Kind: "device"}
	raw, _ := os.ReadFile(filepath.Join(dir, "uevent"))
	for line := range strings.Lines(string(raw)) {
		if kind, ok := strings.CutPrefix(line, "DEVTYPE="); ok {
			l.Kind = strings.TrimSpace(kind)
		}
	}
	if master, err := os.Readlink(filepath.Join(dir, "master")); err == nil {
		l.Master = filepath.Base(master)
	}
	ports, _ := os.ReadDir(filepath.Join(dir, "brif"))
	for _, p := range ports {
		if !isContainerPort(p.Name()) {
			l.Ports++
		}
	}
	return l
}

// isContainerPort reports whether a bridge port belongs to a container, like vz101.
func isContainerPort(port string) bool {
	digits, ok := strings.CutPrefix(port, "vz")
	_, err := strconv.Atoi(digits)
	return ok && err == nil
}

func defaultRoute() string {
	f, err := os.Open("/proc/net/route")
	if err != nil {
		return ""
	}
	defer f.Close()
	for s := bufio.NewScanner(f); s.Scan(); {
		if fields := strings.Fields(s.Text()); len(fields) > 1 && fields[1] == "00000000" {
			return fields[0]
		}
	}
	return ""
}

// reason describes why a feature test failed. It returns "" for a nil error.
func reason(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.EOPNOTSUPP), errors.Is(err, unix.ENODEV),
		errors.Is(err, unix.EAFNOSUPPORT):
		return "not supported by this kernel (" + err.Error() + ")"
	}
	return err.Error()
}
