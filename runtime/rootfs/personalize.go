package rootfs

import (
	"bytes"
	"cmp"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/files/rootdir"
	"github.com/vzcluster/vzcluster/runtime/files/tarfile"
	"github.com/vzcluster/vzcluster/runtime/rootfs/guest"
	"github.com/vzcluster/vzcluster/runtime/sys/atomicfile"
	"github.com/vzcluster/vzcluster/runtime/sys/hostpath"
	"github.com/vzcluster/vzcluster/runtime/sys/oomscore"
)

// maxRead bounds the bytes read from a file that the container controls.
const maxRead = 1 << 20

// Personalize implements runtime.Roots. It creates the machine-id and the ssh host keys only if they are missing:
// templates have none, and a migrated container keeps its own.
func (r *Roots) Personalize(spec runtime.Spec, root string) error {
	dir, err := openToPersonalize(spec, root)
	if err != nil {
		return err
	}
	defer dir.Close()
	host := probeNestingHost()
	spec.Devices = host.devices(spec)
	p := personalizer{dir, spec}
	for _, step := range []func() error{
		p.checkTemplate, p.network, p.bootID, p.machineID, p.hostKeys, p.dropbearKeys, p.devices,
	} {
		if err := step(); err != nil {
			return fmt.Errorf("failed to personalize container %d: %w", spec.ID, err)
		}
	}
	if err := p.writeAll(guest.CloudInitFiles(dir.FS(), spec)); err != nil {
		if spec.UserData != "" {
			return fmt.Errorf("failed to write the user data of container %d: %w", spec.ID, err)
		}
		r.log.Warn("failed to configure cloud-init in a container", "container", spec.ID, "error", err)
	}
	// A container with a full disk must start, so that its user can delete files.
	if err := p.writeAll(guest.NetworkFiles(dir.FS(), spec)); err != nil {
		r.log.Warn("failed to configure the network managers of a container", "container", spec.ID, "error", err)
	}
	if err := p.writeAll(guest.UnitFiles(dir.FS(), spec)); err != nil {
		r.log.Warn("failed to configure systemd in a container", "container", spec.ID, "error", err)
	}
	if err := p.writeAll(guest.OOMFiles(spec, oomscore.Service(spec.Limits.RAM))); err != nil {
		r.log.Warn("failed to set the OOM score of the services of a container", "container", spec.ID, "error", err)
	}
	if err := p.podman(host); err != nil {
		r.log.Warn("failed to configure podman in a container", "container", spec.ID, "error", err)
	}
	return nil
}

// PersonalizeClone implements runtime.Roots.
func (*Roots) PersonalizeClone(spec runtime.Spec, root string) error {
	dir, err := openToPersonalize(spec, root)
	if err != nil {
		return err
	}
	defer dir.Close()
	p := personalizer{dir, spec}
	if err := cmp.Or(p.network(), p.machineID(), p.hostKeys(), p.dropbearKeys()); err != nil {
		return fmt.Errorf("failed to personalize container %d: %w", spec.ID, err)
	}
	return nil
}

func openToPersonalize(spec runtime.Spec, root string) (*os.Root, error) {
	if strings.ContainsFunc(spec.Hostname+strings.Join(spec.Search, "")+strings.Join(spec.DNS, ""),
		func(c rune) bool { return c <= ' ' || c == 0x7f }) {
		return nil, fmt.Errorf("container %d: "+
			"the hostname, a name server or a search domain contains a space or a control character", spec.ID)
	}
	dir, err := os.OpenRoot(root)
	if err != nil {
		return nil, fmt.Errorf("failed to personalize container %d: %w", spec.ID, err)
	}
	return dir, nil
}

type personalizer struct {
	*os.Root
	spec runtime.Spec
}

// checkTemplate refuses a root in which an unsupported preparation of the template has turned off systemd's sandboxes.
// The files of a preparation have the time 0, so one that the container's owner has written does not count.
func (p personalizer) checkTemplate() error {
	info, err := p.Lstat("etc/systemd/system/service.d/zz-vzcluster.conf")
	if err != nil || info.ModTime().Unix() != 0 {
		return nil
	}
	return errors.New("an unsupported earlier build of vzcluster has prepared its template; " +
		"build or import the template again, save your files with 'vzcluster cp', and run 'vzcluster reinstall'")
}

// network writes the hostname and resolver files.
func (p personalizer) network() error {
	if target, err := p.Readlink(guest.ResolvConf); err == nil && guest.IsUnservedLink(p.FS(), target) {
		if err := p.Remove(guest.ResolvConf); err != nil {
			return err
		}
	}
	resolver := guest.ResolverFiles(p.read, p.spec.ResolvConf(), p.spec.DNSSetting)
	hostname := guest.HostnameFiles(p.read, p.spec.Hostname, p.spec.FQDN, p.spec.Addresses())
	for _, f := range slices.Concat(resolver, hostname) {
		if err := p.write(f.Name, []byte(f.Content), f.Mode); err != nil && !f.IsOptional() {
			return err
		}
	}
	return nil
}

// bootID writes a random UUID, and with nesting creates the mount point runtime.SpareProc.
func (p personalizer) bootID() error {
	var id [16]byte
	rand.Read(id[:])          // never fails
	id[6] = id[6]&0x0f | 0x40 // the version
	id[8] = id[8]&0x3f | 0x80 // the variant
	text := fmt.Appendf(nil, "%x-%x-%x-%x-%x\n", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	if err := p.write(runtime.BootIDFile, text, 0o444); err != nil || !p.spec.Nesting {
		return err
	}

	parent := path.Dir(runtime.SpareProc)
	if err := p.RemoveAll(parent); err != nil { // it may be a link
		return err
	}
	if err := p.directory(runtime.SpareProc); err != nil {
		return err
	}
	return p.Chmod(parent, 0o700) // a service with ProtectProc must not see other processes there
}

// writeAll writes as many of the files as it can, and returns the first error.
func (p personalizer) writeAll(files []guest.File) (err error) {
	for _, f := range files {
		if f.Mode == 0 {
			err = cmp.Or(err, p.edit(f.Name, []byte(f.Content)))
		} else {
			err = cmp.Or(err, p.write(f.Name, []byte(f.Content), f.Mode))
		}
	}
	return err
}

// edit replaces the content of a file and keeps its owner and mode.
func (p personalizer) edit(name string, content []byte) error {
	info, err := p.Stat(name)
	if err != nil {
		return err
	}
	st := info.Sys().(*syscall.Stat_t)
	return atomicfile.WriteInRootNoSync(p.Root, name, content, info.Mode().Perm(), int(st.Uid), int(st.Gid))
}

// devices creates the device files that the container may use and removes the others.
func (p personalizer) devices() error {
	if err := p.removeStaleDevices("dev"); err != nil && !errors.Is(err, fs.ErrNotExist) &&
		!errors.Is(err, unix.ENOTDIR) {
		return fmt.Errorf("failed to scan for old device files: %w", err)
	}
	for _, file := range p.spec.Devices {
		d, err := hostpath.FindDevice(file)
		if err == nil {
			err = p.device(strings.TrimPrefix(file, "/"), d)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeStaleDevices calls removeStaleDevice for the device files below dir. The container cannot create devices, but
// it can create directories of any name, size and depth, which must not prevent its start.
func (p personalizer) removeStaleDevices(dir string) error {
	const deepest = 8
	for e, err := range rootdir.Entries(p.Root, dir) {
		if err != nil {
			return err
		}
		switch name := dir + "/" + e.Name(); {
		case name == "dev/shm", name == "dev/pts", name == "dev/mqueue":
		case e.IsDir() && strings.Count(name, "/") <= deepest:
			err = p.removeStaleDevices(name)
		case e.Type()&fs.ModeDevice != 0:
			err = p.removeStaleDevice(name, e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// removeStaleDevice removes a device file that is neither granted nor a standard memory or terminal device.
func (p personalizer) removeStaleDevice(name string, e fs.DirEntry) error {
	if slices.Contains(p.spec.Devices, "/"+name) {
		return nil
	}
	info, err := e.Info()
	if err != nil {
		return err
	}
	number := uint64(info.Sys().(*syscall.Stat_t).Rdev)
	if e.Type()&fs.ModeCharDevice != 0 && tarfile.StandardDevice(int64(unix.Major(number)), int64(unix.Minor(number))) {
		return nil
	}
	return p.Remove(name)
}

func (p personalizer) device(name string, d runtime.DeviceNode) error {
	if err := p.directory(path.Dir(name)); err != nil {
		return err
	}
	if err := p.RemoveAll(name); err != nil {
		return err
	}
	dir, err := p.OpenFile(path.Dir(name), os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	mode := uint32(unix.S_IFCHR)
	if d.Block {
		mode = unix.S_IFBLK
	}
	at := int(dir.Fd())
	base := path.Base(name)
	owner := int(p.spec.UIDBase)
	err = unix.Mknodat(at, base, mode|0o600, int(unix.Mkdev(d.Major, d.Minor)))
	if err == nil {
		err = unix.Fchownat(at, base, owner, owner, unix.AT_SYMLINK_NOFOLLOW)
	}
	if err == nil {
		err = unix.Fchmodat(at, base, 0o666, 0) // just created, so not a link
	}
	if err != nil {
		return fmt.Errorf("failed to create /%s: %w", name, err)
	}
	return nil
}

// machineID writes a random machine-id when there is none yet.
func (p personalizer) machineID() error {
	if old, err := p.read("etc/machine-id"); err == nil && len(bytes.TrimSpace(old)) == 32 {
		return nil
	}
	var id [16]byte
	rand.Read(id[:]) // never fails
	return p.write("etc/machine-id", []byte(hex.EncodeToString(id[:])+"\n"), 0o444)
}

// hostKeys creates ssh host keys if an ssh server is installed and has none. The owner may have removed some kinds.
func (p personalizer) hostKeys() error {
	if _, err := p.Stat("usr/sbin/sshd"); err != nil {
		return nil
	}
	if info, err := p.Stat("etc/ssh"); err != nil || !info.IsDir() {
		return nil
	}
	for _, kind := range []string{"ed25519", "ecdsa", "rsa"} {
		if old, err := p.read("etc/ssh/ssh_host_" + kind + "_key"); err == nil && len(old) > 0 {
			return nil
		}
	}

	_, ed, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	ec, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	if err := p.hostKey("etc/ssh/ssh_host_ed25519_key", ed, ed.Public()); err != nil {
		return err
	}
	return p.hostKey("etc/ssh/ssh_host_ecdsa_key", ec, ec.Public())
}

func (p personalizer) hostKey(name string, private, public any) error {
	comment := "root@" + p.spec.Hostname
	block, err := ssh.MarshalPrivateKey(private, comment)
	if err != nil {
		return fmt.Errorf("ssh host key: %w", err)
	}
	key, err := ssh.NewPublicKey(public)
	if err != nil {
		return fmt.Errorf("ssh host key: %w", err)
	}
	line := append(bytes.TrimSpace(ssh.MarshalAuthorizedKey(key)), " "+comment+"\n"...)
	// Write the public key first, because the private key marks the pair as complete.
	if err := p.write(name+".pub", line, 0o644); err != nil {
		return err
	}
	return p.write(name, pem.EncodeToMemory(block), 0o600)
}

// read returns a regular file of at most maxRead bytes.
func (p personalizer) read(name string) ([]byte, error) {
	info, err := p.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() || info.Size() > maxRead {
		return nil, fs.ErrInvalid
	}
	f, err := p.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxRead))
}

// write replaces name with a regular file owned by the container's root. It skips a file that is already correct, so
// that a start does not change the layer.
func (p personalizer) write(name string, content []byte, mode os.FileMode) error {
	if info, err := p.Lstat(name); err == nil && info.Mode() == mode &&
		info.Sys().(*syscall.Stat_t).Uid == p.spec.UIDBase {
		if old, err := p.read(name); err == nil && bytes.Equal(old, content) {
			return nil
		}
	}
	if err := p.directory(path.Dir(name)); err != nil {
		return err
	}
	if info, err := p.Lstat(name); err == nil && info.IsDir() {
		if err := p.RemoveAll(name); err != nil {
			return err
		}
	}
	owner := int(p.spec.UIDBase) // the container's root
	return atomicfile.WriteInRootNoSync(p.Root, name, content, mode, owner, owner)
}

// directory creates a missing directory and its parents, owned by the container's root.
func (p personalizer) directory(name string) error {
	if _, err := p.Stat(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := p.directory(path.Dir(name)); err != nil {
		return err
	}
	if err := p.Mkdir(name, 0o755); err != nil {
		return err
	}
	// The agent's umask must not hide the directory from services that do not run as root.
	if err := p.Chown(name, int(p.spec.UIDBase), int(p.spec.UIDBase)); err != nil {
		return err
	}
	return p.Chmod(name, 0o755)
}
