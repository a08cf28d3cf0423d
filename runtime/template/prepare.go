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

// idle is the shell script that runs as PID 1 in a template without an init. It only waits.
const idle = "trap 'exit 0' TERM; while :; do sleep 3600 & wait $!; done"

// preparer modifies a freshly unpacked tree and records each change. It cannot write outside the tree.
type preparer struct {
	*os.Root
	info     *Info
	imported bool // the tree is the root of one container, not a template
}

// prepare adapts a tree for containers, and chooses its init. The result depends only on the archive, so every host
// gets the same template from it. A change of the result needs a new versionMark; prefer a change at each boot, in
// package guest.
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

	for _, step := range []func() error{p.mountPoints, p.devices, p.identity, p.gettys} {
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

// gettyEntry matches a line of /etc/inittab that runs a getty.
func gettyEntry() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[^#:\n]*:[^:\n]*:respawn:.*getty\b.*$`)
}

// gettys disables the gettys in /etc/inittab.
func (p preparer) gettys() error {
	old, err := p.readText("etc/inittab")
	if err != nil {
		return nil // missing, or not a small regular file
	}
	content := gettyEntry().ReplaceAll(old, []byte("#$0"))
	if bytes.Equal(content, old) {
		return nil
	}
	p.record("Entries in /etc/inittab were disabled: a container has no terminals of its own.")
	return p.put("etc/inittab", string(content))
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
	for _, name := range append([]string{"var/lib/systemd/random-seed"}, machineState()...) {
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
