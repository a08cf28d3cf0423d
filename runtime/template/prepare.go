//go:build linux

package template

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
)

// sandbox is a systemd drop-in for all services. Each of these options gives a service its own namespace or mounts,
// which CRIU cannot dump or whose inotify watches it cannot restore.
const sandbox = `# Written by vzcluster: disables options that prevent live migration. The container itself is the sandbox.
[Service]
PrivateTmp=no
PrivateDevices=no
PrivateNetwork=no
PrivateIPC=no
PrivateUsers=no
PrivateMounts=no
ProtectHostname=no
ProtectSystem=no
ProtectHome=no
ProtectClock=no
ProtectControlGroups=no
ProtectKernelTunables=no
ProtectKernelModules=no
ProtectKernelLogs=no
ProtectProc=default
ProcSubset=all
ReadWritePaths=
ReadOnlyPaths=
InaccessiblePaths=
ExecPaths=
NoExecPaths=
Environment=PHP_INI_SCAN_DIR=/` + phpDir + `:
`

// Since 8.4, PHP maps a JIT buffer even when the JIT is off, which is the default, and CRIU cannot dump a process that
// starts with one. PHP reads phpDir before its own configuration directory.
const (
	phpDir = "etc/vzcluster/php"
	php    = `; Written by vzcluster: PHP processes with a JIT buffer cannot be migrated live.
opcache.jit_buffer_size=0
`
)

const journald = `# Written by vzcluster: the journal is kept in memory and migrates with the container.
[Journal]
Storage=volatile
RuntimeMaxUse=16M
ReadKMsg=no
Audit=no
`

const accounting = `# Written by vzcluster: with memory accounting, systemd watches memory.events of every unit. On cgroup v2, CRIU restores
# watches before it enables controllers, when that file does not exist yet.
[Manager]
DefaultMemoryAccounting=no
`

// idle is the shell script that runs as PID 1 in a template without an init. It only waits.
const idle = "trap 'exit 0' TERM; while :; do sleep 3600 & wait $!; done"

// ping allows ICMP sockets, which Debian 13's ping uses instead of a capability. The kernel rejects the range that
// distributions set, because it exceeds the group IDs of a container.
const ping = `# Written by vzcluster: all users may use ping.
net.ipv4.ping_group_range = 0 65535
`

// masked lists the units to mask, with the reason. Groups with always are masked even if they are not installed,
// because systemd generates some of them.
var masked = []struct {
	why    string
	always bool
	units  []string
}{
	{"their mounts cannot be dumped or are not allowed in a container", true, []string{
		"dev-hugepages.mount", "dev-mqueue.mount", "sys-kernel-debug.mount", "sys-kernel-tracing.mount",
		"sys-kernel-config.mount", "sys-fs-fuse-connections.mount", "proc-sys-fs-binfmt_misc.automount",
		"proc-sys-fs-binfmt_misc.mount", "tmp.mount", "run-lock.mount",
	}},
	{"a container has no terminals of its own", true, []string{
		"console-getty.service", "container-getty@.service", "getty@.service", "getty@tty1.service",
		"serial-getty@.service", "autovt@.service", "getty-static.service",
	}},
	{"the host manages devices, modules, disks and clocks", false, []string{
		"systemd-udevd.service", "systemd-udevd-control.socket", "systemd-udevd-kernel.socket",
		"systemd-udevd-varlink.socket", "systemd-udev-trigger.service", "systemd-udev-settle.service",
		"systemd-udev-load-credentials.service", "systemd-modules-load.service", "kmod-static-nodes.service",
		"modprobe@.service",
		"systemd-tmpfiles-setup-dev.service", "systemd-tmpfiles-setup-dev-early.service", "systemd-binfmt.service",
		"systemd-remount-fs.service", "systemd-fsck-root.service", "systemd-journald-audit.socket",
		"systemd-pstore.service",
		"systemd-hwdb-update.service", "systemd-random-seed.service", "systemd-rfkill.socket",
		"systemd-machine-id-commit.service",
		"systemd-firstboot.service", "systemd-timesyncd.service", "hwclock.service", "fstrim.timer",
		"e2scrub_all.timer", "e2scrub_reap.service",
	}},
}

// preparer modifies a freshly unpacked tree and records each change. It cannot write outside the tree.
type preparer struct {
	*os.Root
	info     *Info
	imported bool // the tree is the root of one container, not a template
}

// prepare adapts a tree for containers that migrate, and chooses its init. The result depends only on the tree, so
// every host gets the same template from the same archive.
func prepare(tree string, info *Info, init []string) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	return preparer{Root: root, info: info}.run(init)
}

func (p preparer) run(init []string) error {
	if err := p.config(); err != nil {
		return err
	}
	if err := p.init(init); err != nil {
		return err
	}

	installed := p.exists("usr/bin/cloud-init") || p.exists("usr/local/bin/cloud-init")
	enabled := p.exists("etc/cloud/cloud.cfg") && !p.exists("etc/cloud/cloud-init.disabled")
	p.info.CloudInit = installed && enabled && p.exists("sbin/init")

	steps := []func() error{p.mountPoints, p.devices, p.identity, p.gettys}
	if p.info.Systemd {
		steps = append(steps, p.services, p.units, p.localtime, p.journal, p.accounting, p.ping)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return fmt.Errorf("failed to prepare the root file system: %w", err)
		}
	}
	return nil
}

func (p preparer) record(format string, a ...any) {
	p.info.Prepared = append(p.info.Prepared, fmt.Sprintf(format, a...))
}

// exists reports whether name exists. It does not follow a symlink.
func (p preparer) exists(name string) bool {
	_, err := p.Lstat(name)
	return err == nil
}

// init chooses PID 1.
func (p preparer) init(given []string) error {
	target, _ := p.Readlink("sbin/init") // systemd may be installed alongside another init
	p.info.Systemd = path.Base(target) == "systemd"
	switch {
	case len(given) > 0:
		p.info.Init = given
		p.info.Image.Entrypoint = nil
		p.info.Image.Command = nil
		linksToSystemd := p.info.Systemd && given[0] == "/sbin/init"
		p.info.Systemd = linksToSystemd || path.Base(given[0]) == "systemd"
	case p.exists("sbin/init"):
		p.info.Init = []string{"/sbin/init"}
	case len(p.info.Image.Entrypoint)+len(p.info.Image.Command) > 0: // its command may be an init, or only a shell
		p.info.Init = []string{"/bin/sh", "-c", idle}
		if args := slices.Concat(p.info.Image.Entrypoint, p.info.Image.Command); path.Base(args[0]) == "systemd" ||
			args[0] == "/usr/sbin/init" {
			p.info.Init = args
			p.info.Systemd = true
		}
	case p.exists("bin/sh"), p.exists(configFile):
		p.info.Init = []string{"/bin/sh", "-c", idle}
		p.record("There is no /sbin/init, so PID 1 is an idle shell unless the container has a command.")
	default:
		return errors.New("the archive has neither /sbin/init nor /bin/sh; check that it is a root file system")
	}
	return nil
}

// oldInit reports whether PID 1 is sysvinit or Upstart. With systemd and busybox, /sbin/init is a symlink.
func (p preparer) oldInit() bool {
	file, err := p.Lstat("sbin/init")
	return err == nil && file.Mode().IsRegular() && p.info.Init[0] == "/sbin/init"
}

// gettys disables the gettys in /etc/inittab.
func (p preparer) gettys() error {
	old, err := p.readText("etc/inittab")
	if err != nil {
		return nil // missing, or not a small regular file
	}
	content := regexp.MustCompile(`(?m)^[^#:\n]*:[^:\n]*:respawn:.*getty\b.*$`).ReplaceAll(old, []byte("#$0"))
	if bytes.Equal(content, old) {
		return nil
	}
	p.record("Entries in /etc/inittab were disabled: a container has no terminals of its own.")
	return p.put("etc/inittab", string(content))
}

// ping lets all users run ping.
func (p preparer) ping() error {
	const name = "etc/sysctl.d/60-vzcluster.conf"
	p.record("/%s lets all users run ping.", name)
	return p.put(name, ping)
}

// readText reads a small regular file.
func (p preparer) readText(name string) ([]byte, error) { return readRegular(p.Root, name, 1<<20) }

// readRegular reads a regular file of at most limit bytes. It checks the type first, because a FIFO would block.
func readRegular(root *os.Root, name string, limit int64) ([]byte, error) {
	st, err := root.Stat(name)
	if err != nil {
		return nil, err
	}
	if !st.Mode().IsRegular() || st.Size() > limit {
		return nil, fmt.Errorf("/%s is not a regular file or is too large: %w", name, fs.ErrInvalid)
	}
	return root.ReadFile(name)
}

// mountPoints creates the directories that are used as mount points.
func (p preparer) mountPoints() error {
	for _, dir := range []struct {
		name string
		mode os.FileMode
	}{{"dev", 0o755}, {"etc", 0o755}, {"proc", 0o555}, {"run", 0o755}, {"sys", 0o555}, {"tmp", 0o777 | os.ModeSticky}} {
		if info, err := p.Lstat(dir.name); err == nil {
			if !info.IsDir() {
				return fmt.Errorf("/%s is not a directory", dir.name)
			}
			continue
		}
		if err := p.mkdir(dir.name, dir.mode); err != nil {
			return err
		}
		p.record("/%s was created.", dir.name)
	}
	return nil
}

// device is a character device in /dev.
type device struct {
	name         string
	major, minor uint32
}

// devices creates a static /dev, because a container cannot create device nodes. Old inits get two more nodes: ptmx,
// because they mount /dev/pts again with a ptmx that only root can open, and console (as /dev/null), because Upstart
// starts no job without it.
func (p preparer) devices() error {
	if p.imported {
		return nil // its template has them
	}
	dev, err := p.Open("dev")
	if err != nil {
		return err
	}
	defer dev.Close()
	at := int(dev.Fd())
	nodes := []device{
		{"null", 1, 3}, {"zero", 1, 5}, {"full", 1, 7}, {"random", 1, 8}, {"urandom", 1, 9}, {"tty", 5, 0},
	}
	links := [][2]string{
		{"/proc/self/fd", "fd"},
		{"/proc/self/fd/0", "stdin"},
		{"/proc/self/fd/1", "stdout"},
		{"/proc/self/fd/2", "stderr"},
	}
	if p.oldInit() {
		nodes = append(nodes, device{"console", 1, 3}, device{"ptmx", 5, 2})
	} else {
		links = append(links, [2]string{"pts/ptmx", "ptmx"})
	}
	for _, d := range nodes {
		err := unix.Mknodat(at, d.name, unix.S_IFCHR, int(unix.Mkdev(d.major, d.minor)))
		if err == nil {
			err = unix.Fchmodat(at, d.name, 0o666, 0)
		}
		if err != nil {
			return fmt.Errorf("failed to create /dev/%s: %w", d.name, err)
		}
	}
	for _, l := range links {
		if err := p.Symlink(l[0], "dev/"+l[1]); err != nil {
			return err
		}
	}
	for _, d := range []struct {
		name string
		mode os.FileMode
	}{{"pts", 0o755}, {"shm", 0o777 | os.ModeSticky}, {"mqueue", 0o777 | os.ModeSticky}} {
		if err := p.mkdir("dev/"+d.name, d.mode); err != nil {
			return err
		}
	}
	p.record("/dev contains only the standard devices.")
	return nil
}

// identity removes the IDs and keys that containers must not share. Each container gets its own at its first start.
func (p preparer) identity() error {
	if p.imported {
		return nil
	}
	if p.exists("etc/machine-id") || p.info.Systemd {
		if err := p.put("etc/machine-id", ""); err != nil {
			return err
		}
		p.record("/etc/machine-id was emptied: each container gets its own at its first start.")
	}
	if info, err := p.Lstat("var/lib/dbus/machine-id"); err == nil && info.Mode().IsRegular() {
		if err := p.link("/etc/machine-id", "var/lib/dbus/machine-id"); err != nil {
			return err
		}
		p.record("/var/lib/dbus/machine-id became a link to /etc/machine-id.")
	}
	for _, name := range []string{
		"var/lib/systemd/random-seed", "var/lib/systemd/credential.secret",
		// With user data.
		"var/lib/cloud/data", "var/lib/cloud/instance", "var/lib/cloud/instances", "var/lib/cloud/seed",
	} {
		if !p.exists(name) {
			continue
		}
		if err := p.RemoveAll(name); err != nil {
			return err
		}
		p.record("/%s was removed.", name)
	}
	gone := 0
	for e, err := range rootdir.Entries(p.Root, "etc/ssh") {
		if err != nil {
			break // no ssh server, no keys
		}
		if strings.HasPrefix(e.Name(), "ssh_host_") {
			if err := p.RemoveAll("etc/ssh/" + e.Name()); err != nil {
				return err
			}
			gone++
		}
	}
	if gone > 0 {
		p.record("The ssh host keys were removed: each container gets its own at its first start.")
	}
	return nil
}

// services disables the sandboxing of systemd services.
func (p preparer) services() error {
	const name = "etc/systemd/system/service.d/zz-vzcluster.conf"
	if err := p.put(name, sandbox); err != nil {
		return err
	}
	p.record("/%s disables per-service namespaces (PrivateTmp, ProtectSystem and others): CRIU cannot dump them.", name)
	if err := p.put(phpDir+"/jit.ini", php); err != nil {
		return err
	}
	p.record("/%s/jit.ini disables PHP's JIT buffer: CRIU cannot dump it.", phpDir)
	return nil
}

// units masks the units that cannot work in a container or cannot be migrated.
func (p preparer) units() error {
	for _, group := range masked {
		var done []string
		for _, unit := range group.units {
			hasUnit := func(dir string) bool { return p.exists(dir + "/systemd/system/" + unit) }
			if !group.always && !slices.ContainsFunc([]string{"usr/lib", "lib", "etc"}, hasUnit) {
				continue
			}
			if err := p.link("/dev/null", "etc/systemd/system/"+unit); err != nil {
				return err
			}
			done = append(done, unit)
		}
		if len(done) > 0 {
			p.record("Masked, because %s: %s.", group.why, strings.Join(done, ", "))
		}
	}
	return nil
}

// localtime replaces the /etc/localtime symlink with a file. systemd watches the link itself, and such a watch cannot
// always be restored.
func (p preparer) localtime() error {
	target, err := p.Readlink("etc/localtime")
	if err != nil {
		return nil // a regular file, or missing
	}
	if !path.IsAbs(target) {
		target = path.Join("/etc", target)
	}
	// A zone may be a link to another zone: os.Root follows it as long as it stays inside.
	zone, err := p.readText(strings.TrimPrefix(path.Clean(target), "/"))
	if err != nil {
		if err := p.clear("etc/localtime"); err != nil {
			return err
		}
		p.record("/etc/localtime was a dangling link and was removed: the time zone is UTC.")
		return nil
	}
	if err := p.put("etc/localtime", string(zone)); err != nil {
		return err
	}
	p.record("/etc/localtime became a file (it was a link to %s): a watch on the link cannot be restored.", target)
	return nil
}

// journal keeps the journal small and in memory.
func (p preparer) journal() error {
	const name = "etc/systemd/journald.conf.d/vzcluster.conf"
	if err := p.put(name, journald); err != nil {
		return err
	}
	p.record("/%s keeps the journal in memory, 16 MiB at most.", name)
	return nil
}

// accounting stops the system and user instances of systemd from creating watches that cannot be restored.
func (p preparer) accounting() error {
	for _, manager := range []string{"system", "user"} {
		if err := p.put("etc/systemd/"+manager+".conf.d/vzcluster.conf", accounting); err != nil {
			return err
		}
	}
	p.record("DefaultMemoryAccounting is off: on cgroup v2 systemd's watches of memory.events cannot be restored.")
	return nil
}

// put replaces name with a file owned by root.
func (p preparer) put(name, content string) error {
	if err := p.clear(name); err != nil {
		return err
	}
	if err := p.WriteFile(name, []byte(content), 0o644); err != nil {
		return err
	}
	if err := p.Chmod(name, 0o644); err != nil {
		return err
	}
	return p.Chtimes(name, epoch(), epoch())
}

// link replaces name with a symlink.
func (p preparer) link(target, name string) error {
	if err := p.clear(name); err != nil {
		return err
	}
	return p.Symlink(target, name)
}

func (p preparer) clear(name string) error {
	if err := p.mkdirAll(path.Dir(name)); err != nil {
		return err
	}
	if err := p.saveOriginal(name); err != nil {
		return err
	}
	return p.RemoveAll(name)
}

// mkdirAll creates a directory and its missing parents.
func (p preparer) mkdirAll(name string) error {
	if _, err := p.Stat(name); err == nil {
		return nil
	}
	if err := p.mkdirAll(path.Dir(name)); err != nil {
		return err
	}
	return p.mkdir(name, 0o755)
}

// mkdir creates a directory with exactly this mode, regardless of the umask.
func (p preparer) mkdir(name string, mode os.FileMode) error {
	if err := p.Mkdir(name, 0o755); err != nil {
		return err
	}
	return p.Chmod(name, mode)
}
