package network

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// openSysctls returns the folder, by its name, where the kernel shows the settings of the network namespace of who looks. It is in a
// /proc of its own: in the host's each namespace leaves entries of the same names, and the kernel looks through all of them for
// every new one, which takes milliseconds with a thousand containers.
func openSysctls() (*os.File, error) {
	fs, err := unix.Fsopen("proc", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("cannot open a /proc: %w", err)
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return nil, fmt.Errorf("cannot make a /proc: %w", err)
	}
	proc, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOEXEC)
	if err != nil {
		return nil, fmt.Errorf("cannot mount a /proc: %w", err)
	}
	return os.NewFile(uintptr(proc), fmt.Sprintf("/proc/self/fd/%d/sys/net", proc)), nil
}

// usual are the settings of a network that a container with one card of IPv4 has set nothing in. There are hundreds: so they are
// looked up by name, and only those that differ are kept.
var usual = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	_ = runtime.OnThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		card := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: insideName(runtime.NIC{})}, PeerName: "peer"}
		if err := errors.Join(netlink.LinkAdd(card), tune(card.Name, nil)); err != nil {
			return err
		}
		sysctls, err := openSysctls()
		if err != nil {
			return err
		}
		defer sysctls.Close()
		return fs.WalkDir(os.DirFS(sysctls.Name()), ".", func(name string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() && (d.Name() == "neigh" || d.Name() == card.PeerName) { // the neighbours' are ours
				return fs.SkipDir
			}
			if info, err := d.Info(); err != nil || d.IsDir() || info.Mode()&0o600 != 0o600 {
				return nil
			}
			b, err := os.ReadFile(filepath.Join(sysctls.Name(), name))
			if path.Base(name) == "forwarding" {
				b = nil // what is set for all cards changes it: it is always kept
			}
			if err == nil {
				all[name] = string(b)
			}
			return nil
		})
	})
	return all
})

// readSysctls returns what was set for the network that it runs in and for these cards, and all settings of interfaces that were made inside.
func readSysctls(nics []runtime.NIC, all []iface) map[string]string {
	set := map[string]string{}
	sysctls, err := openSysctls()
	if err != nil {
		return set
	}
	defer sysctls.Close()
	dir, err := unix.Open(sysctls.Name(), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return set
	}
	defer unix.Close(dir)
	buf := make([]byte, 4096)
	look := func(name, usual string) {
		fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return
		}
		defer unix.Close(fd)
		if n, err := unix.Read(fd, buf); err == nil && string(buf[:n]) != usual {
			set[name] = string(bytes.Clone(buf[:n]))
		}
	}
	card := "/" + insideName(runtime.NIC{}) + "/"
	for name, usual := range usual() {
		before, after, ofCard := strings.Cut(name, card)
		if !ofCard {
			look(name, usual)
			continue
		}
		for _, i := range all {
			if i.made() {
				look(before+"/"+i.Name+"/"+after, "")
			}
		}
		for _, nic := range nics {
			if after == "disable_ipv6" && hasV6(nic.Addresses) {
				usual = "0\n"
			}
			look(before+"/"+insideName(nic)+"/"+after, usual)
		}
	}
	return set
}

// writeSysctls sets what was set elsewhere, for these cards, which have been configured. Some are the host's: the kernel refuses them.
func writeSysctls(set map[string]string, nics []runtime.NIC) error {
	if len(set) == 0 {
		return nil
	}
	sysctls, err := openSysctls()
	if err != nil {
		return err
	}
	defer sysctls.Close()
	root, err := os.OpenRoot(sysctls.Name())
	if err != nil {
		return err
	}
	defer root.Close()
	ofCard := func(name string) bool {
		return strings.Contains(name, "/conf/") && !strings.Contains(name, "/conf/all/") && !strings.Contains(name, "/conf/default/")
	}
	// What is for all cards changes that of each, and with IPv6 its addresses: it comes first.
	for _, cards := range []bool{false, true} {
		for _, name := range slices.Sorted(maps.Keys(set)) {
			if ofCard(name) == cards {
				_ = root.WriteFile(name, []byte(set[name]), 0)
			}
		}
		if _, all := set["ipv6/conf/all/disable_ipv6"]; all && !cards {
			if err := configure(nics); err != nil {
				return err
			}
		}
	}
	return nil
}
