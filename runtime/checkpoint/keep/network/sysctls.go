package network

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/naming"
	"github.com/vzcluster/vzcluster/runtime/sys/osthread"
)

// openSysctls returns a file whose name is the path of sys/net in a private procfs mount. That directory shows the
// network namespace of the calling thread.
//
// In the host's /proc, every namespace leaves dentries with the same names, and each lookup scans them all. That takes
// milliseconds with a thousand containers.
func openSysctls() (*os.File, error) {
	fs, err := unix.Fsopen("proc", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("cannot open procfs: %w", err)
	}
	defer unix.Close(fs)
	if err := unix.FsconfigCreate(fs); err != nil {
		return nil, fmt.Errorf("cannot create a procfs instance: %w", err)
	}
	proc, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC,
		unix.MOUNT_ATTR_NOSUID|unix.MOUNT_ATTR_NODEV|unix.MOUNT_ATTR_NOEXEC)
	if err != nil {
		return nil, fmt.Errorf("cannot mount procfs: %w", err)
	}
	return os.NewFile(uintptr(proc), fmt.Sprintf("/proc/self/fd/%d/sys/net", proc)), nil
}

// defaultSysctls returns the sysctls of an unchanged namespace with one IPv4 NIC. There are hundreds, so ReadSysctls
// opens them by name and keeps only those that differ.
var defaultSysctls = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	_ = osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		nic := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: naming.Inside(runtime.NIC{})}, PeerName: "peer"}
		if err := netlink.LinkAdd(nic); err != nil {
			return err
		}
		if err := Tune(nic.Name, nil); err != nil {
			return err
		}
		sysctls, err := openSysctls()
		if err != nil {
			return err
		}
		defer sysctls.Close()
		return fs.WalkDir(os.DirFS(sysctls.Name()), ".", func(name string, d fs.DirEntry, err error) error {
			if err != nil {
				return fs.SkipDir
			}
			ignored := d.Name() == "neigh" || d.Name() == nic.PeerName // Tune owns the neighbour settings
			if d.IsDir() && ignored {
				return fs.SkipDir
			}
			if info, err := d.Info(); err != nil || d.IsDir() || info.Mode()&0o600 != 0o600 {
				return nil
			}
			b, err := os.ReadFile(filepath.Join(sysctls.Name(), name))
			if path.Base(name) == "forwarding" {
				b = nil // setting it for "all" changes it, so always save it
			}
			if err == nil {
				all[name] = string(b)
			}
			return nil
		})
	})
	return all
})

// ReadSysctls returns the changed sysctls of the current network namespace and its NICs, and all sysctls of interfaces
// that the container created.
func ReadSysctls(nics []runtime.NIC) (map[string]string, error) {
	all, err := readInterfaces()
	if err != nil {
		return nil, err
	}
	set := map[string]string{}
	sysctls, err := openSysctls()
	if err != nil {
		return set, nil
	}
	defer sysctls.Close()
	dir, err := unix.Open(sysctls.Name(), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return set, nil
	}
	defer unix.Close(dir)
	buf := make([]byte, 4096)
	check := func(name, defaultValue string) {
		fd, err := unix.Openat(dir, name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return
		}
		defer unix.Close(fd)
		if n, err := unix.Read(fd, buf); err == nil && string(buf[:n]) != defaultValue {
			set[name] = string(bytes.Clone(buf[:n]))
		}
	}
	nicDir := "/" + naming.Inside(runtime.NIC{}) + "/"
	for name, defaultValue := range defaultSysctls() {
		before, after, perInterface := strings.Cut(name, nicDir)
		if !perInterface {
			check(name, defaultValue)
			continue
		}
		for _, i := range all {
			if i.createdInside() {
				check(before+"/"+i.Name+"/"+after, "")
			}
		}
		for _, nic := range nics {
			if after == "disable_ipv6" && runtime.HasIPv6(nic.Addresses) {
				defaultValue = "0\n"
			}
			check(before+"/"+naming.Inside(nic)+"/"+after, defaultValue)
		}
	}
	return set, nil
}

// writeSysctls restores sysctls after the NICs have been configured. It ignores rejected writes, because some sysctls
// belong to the host.
func writeSysctls(set map[string]string, configure func() error) error {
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
	perInterface := func(name string) bool {
		return strings.Contains(name, "/conf/") && !strings.Contains(name, "/conf/all/") &&
			!strings.Contains(name, "/conf/default/")
	}
	// Global settings come first, because they change those of each interface and, for IPv6, its addresses.
	for _, interfacePass := range []bool{false, true} {
		for _, name := range slices.Sorted(maps.Keys(set)) {
			if perInterface(name) == interfacePass {
				_ = root.WriteFile(name, []byte(set[name]), 0)
			}
		}
		if _, all := set["ipv6/conf/all/disable_ipv6"]; all && !interfacePass {
			if err := configure(); err != nil {
				return err
			}
		}
	}
	return nil
}

// Tune sets the sysctls of the current network namespace.
//
// MPTCP is disabled because Go servers use it when they can and CRIU cannot dump it.
//
// Neighbour resolution retries every 50 ms, with the default total duration. Restored sockets probe their peers while
// the port is still closed, so the first request is lost. With the default interval they would stall for most of a
// second after the port opens.
func Tune(name string, addrs []netip.Prefix) error {
	v6 := "1"
	if runtime.HasIPv6(addrs) {
		v6 = "0"
	}
	sysctls, err := openSysctls()
	if err != nil {
		return err
	}
	defer sysctls.Close()
	for _, s := range []struct{ key, value string }{
		{"mptcp/enabled", "0"},
		{"ipv6/conf/" + name + "/disable_ipv6", v6},
		{"ipv6/conf/" + name + "/accept_dad", "0"},
		{"ipv4/conf/all/accept_redirects", "0"}, // a redirect may be wrong after a migration
		{"ipv4/conf/" + name + "/accept_redirects", "0"},
		{"ipv6/conf/" + name + "/accept_redirects", "0"},
		{"ipv4/neigh/" + name + "/retrans_time_ms", "50"},
		{"ipv4/neigh/" + name + "/mcast_solicit", "60"},
		{"ipv4/neigh/" + name + "/ucast_solicit", "20"},
		{"ipv6/neigh/" + name + "/retrans_time_ms", "50"},
		{"ipv6/neigh/" + name + "/mcast_solicit", "60"},
		{"ipv6/neigh/" + name + "/ucast_solicit", "20"},
	} {
		err := os.WriteFile(filepath.Join(sysctls.Name(), s.key), []byte(s.value), 0)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the kernel may lack the feature
			return fmt.Errorf("cannot set net/%s: %w", s.key, err)
		}
	}
	return nil
}
