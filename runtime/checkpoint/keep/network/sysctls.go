package network

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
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

// Sysctls holds values by their path below /proc/sys/net. As in sysctl.conf, a path that begins with "-" may be missing
// or rejected. Those have the default of their kernel, which another kernel may not know.
type Sysctls map[string]string

const optional = "-"

const mptcpSysctl = "mptcp/enabled"

// sysctlDir is /proc/sys/net of the current network namespace.
type sysctlDir struct {
	mount  *os.File
	fd     int
	buffer []byte
}

func openSysctlDir() (*sysctlDir, error) {
	mount, err := openSysctls()
	if err != nil {
		return nil, err
	}
	fd, err := unix.Open(mount.Name(), unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		mount.Close()
		return nil, fmt.Errorf("cannot open /proc/sys/net: %w", err)
	}
	return &sysctlDir{mount: mount, fd: fd, buffer: make([]byte, 512)}, nil
}

func (d *sysctlDir) close() {
	unix.Close(d.fd)
	d.mount.Close()
}

// open fails for a sysctl that is not a setting, because that is not both readable and writable.
func (d *sysctlDir) open(name string) (int, error) {
	return unix.Openat2(d.fd, name, &unix.OpenHow{Flags: unix.O_RDWR | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH})
}

func (d *sysctlDir) read(name string) (string, error) {
	fd, err := d.open(name)
	if err != nil {
		return "", err
	}
	defer unix.Close(fd)
	for {
		n, err := unix.Pread(fd, d.buffer, 0) // a second read would not continue a long value
		if err != nil {
			return "", err
		}
		if n < len(d.buffer) {
			return string(d.buffer[:n]), nil
		}
		d.buffer = make([]byte, 8*n)
	}
}

// write returns the value that the kernel has made of it, because the kernel rounds times to its ticks.
func (d *sysctlDir) write(name, value string) (string, error) {
	fd, err := d.open(name)
	if err != nil {
		return "", err
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()
	if _, err := file.WriteString(value); err != nil {
		return "", err
	}
	return d.read(name)
}

// readAll returns all settings that have a value.
func (d *sysctlDir) readAll() (map[string]string, error) {
	// The first three show other sysctls in another unit. The last one affects the whole host.
	skipped := []string{"base_reachable_time", "retrans_time", "unres_qlen", "nf_hooks_lwtunnel"}
	all := map[string]string{}
	bound := newBudget()
	err := fs.WalkDir(os.DirFS(d.mount.Name()), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil { // the container has deleted an interface
			return fs.SkipDir
		}
		if entry.IsDir() || slices.Contains(skipped, entry.Name()) {
			return nil
		}
		if value, err := d.read(name); err == nil { // stable_secret has no value until it is set
			all[name] = value
			return bound.Spend("the sysctls of the network interfaces", len(name)+len(value)+perMessage/2)
		}
		return nil
	})
	return all, err
}

func readAllSysctls() (map[string]string, error) {
	dir, err := openSysctlDir()
	if err != nil {
		return nil, err
	}
	defer dir.close()
	return dir.readAll()
}

// defaultSysctls returns the sysctls of a new namespace.
var defaultSysctls = sync.OnceValues(func() (all map[string]string, err error) {
	err = osthread.Run(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		all, err = readAllSysctls()
		return err
	})
	return all, err
})

// LoadDefaults reads the sysctls of a new namespace, so that the first checkpoint or restore need not wait for that.
func LoadDefaults() {
	_, _ = defaultSysctls() // their users report the error
}

// defaultOf returns the value that a sysctl has in a new namespace, or on a new interface there.
func defaultOf(name string, defaults map[string]string) (value string, known bool) {
	table, _, setting := splitSysctl(name)
	for _, model := range []string{name, table + "/default/" + setting, table + "/lo/" + setting} {
		if value, known = defaults[model]; known {
			break
		}
	}
	return value, known
}

// splitSysctl splits a path such as ipv4/conf/eth0/forwarding. The device is "" if the path has another form.
func splitSysctl(name string) (table, device, setting string) {
	parts := strings.Split(name, "/")
	if len(parts) != 4 {
		return "", "", name
	}
	return parts[0] + "/" + parts[1], parts[2], parts[3]
}

// ReadSysctls returns the sysctls of the current network namespace and of its interfaces.
func ReadSysctls() (Sysctls, error) {
	defaults, err := defaultSysctls()
	if err != nil {
		return nil, fmt.Errorf("failed to read the sysctls of a new network namespace: %w", err)
	}
	interfaces, err := readInterfaces()
	if err != nil {
		return nil, err
	}
	all, err := readAllSysctls()
	if err != nil {
		return nil, err
	}
	for _, i := range interfaces {
		mtu := "ipv6/conf/" + i.Name + "/mtu"
		if all[mtu] == fmt.Sprintln(i.MTU) { // it follows the interface, whose MTU may be lower on the target
			delete(all, mtu)
		}
	}

	saved := Sysctls{}
	for name, value := range all {
		initial, known := defaultOf(name, defaults)
		ofLaterModule := !known && !strings.HasSuffix(name, "/stable_secret")
		isOff := name == mptcpSysctl && value == "0\n" // as in a kernel without it
		if value == initial || ofLaterModule || isOff {
			name = optional + name
		}
		saved[name] = value
	}
	return saved, nil
}

// sysctl is a value that a namespace must get.
type sysctl struct {
	name, value string
	required    bool
	rank        int // a write can change the sysctls of the same and of a higher rank
}

// ordered omits the sysctls of other interfaces, which the container has deleted since they were read.
func (s Sysctls) ordered(interfaces []iface) (all []sysctl) {
	ranks := map[string]int{"": 0, "all": 1, "default": 2}
	for _, i := range interfaces {
		ranks[i.Name] = 3
	}
	for key, value := range s {
		name, isOptional := strings.CutPrefix(key, optional)
		_, device, _ := splitSysctl(name)
		if rank, exists := ranks[device]; exists {
			all = append(all, sysctl{name: name, value: value, required: !isOptional, rank: rank})
		}
	}
	slices.SortFunc(all, func(a, b sysctl) int { return cmp.Or(a.rank-b.rank, strings.Compare(a.name, b.name)) })
	return all
}

// write gives the current network namespace these values. It continues after errors.
func (s Sysctls) write(interfaces []iface) error {
	dir, err := openSysctlDir()
	if err != nil {
		return err
	}
	defer dir.close()

	all := s.ordered(interfaces)
	defaults, err := defaultSysctls()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(interfaces, iface.createdInside) {
		written, err := dir.writeDiffering(mayDiffer(all, defaults))
		if err == nil && !slices.ContainsFunc(written, isUnusual) {
			return nil
		}
	}

	// A write can change other values, and a value may be valid only after another write. So each pass compares all
	// values, until one has nothing to write.
	const maxPasses = 8
	for range maxPasses {
		written, err := dir.writeDiffering(all)
		if len(written) == 0 {
			return err
		}
	}
	return errors.New("the network sysctls keep changing each other")
}

// isUnusual is false for the sysctls that systemd and our runtime set in most containers. Writing one of those changes
// at most the same setting of an interface.
func isUnusual(s sysctl) bool {
	_, _, setting := splitSysctl(s.name)
	return !slices.Contains([]string{
		"rp_filter", "accept_source_route", "promote_secondaries",
		"ipv4/ping_group_range", "ipv4/ip_unprivileged_port_start", "unix/max_dgram_qlen",
	}, setting)
}

// mayDiffer selects the sysctls that a new namespace with NICs may have with another value. Reading all of them would
// add several milliseconds to each restore.
func mayDiffer(all []sysctl, defaults map[string]string) []sysctl {
	settings := map[string]bool{"mtu": true}
	for _, tuned := range tunedSysctls("lo", nil) {
		_, _, setting := splitSysctl(tuned.name)
		settings[setting] = true
	}
	for _, s := range all {
		if initial, _ := defaultOf(s.name, defaults); s.value != initial || !isUnusual(s) {
			_, _, setting := splitSysctl(s.name)
			settings[setting] = true
		}
	}
	// A new namespace copies these from the host, which may have changed them since the defaults were read.
	inherited := []string{
		"ipv4/conf/all/", "ipv4/conf/default/", "ipv4/tcp_rmem", "ipv4/tcp_wmem", "ipv4/tcp_congestion_control",
	}
	return slices.DeleteFunc(slices.Clone(all), func(s sysctl) bool {
		_, _, setting := splitSysctl(s.name)
		begins := func(start string) bool { return strings.HasPrefix(s.name, start) }
		return !settings[setting] && !slices.ContainsFunc(inherited, begins)
	})
}

// writeDiffering replaces each value that it writes by the one that the kernel has made of it.
func (d *sysctlDir) writeDiffering(all []sysctl) (written []sysctl, failed error) {
	for i, s := range all {
		if have, err := d.read(s.name); err == nil && have == s.value {
			continue
		}
		accepted, err := d.write(s.name, s.value)
		if err == nil {
			all[i].value = accepted
			written = append(written, s)
		} else if s.required {
			failed = cmp.Or(failed, fmt.Errorf("failed to set the sysctl net/%s: %w", s.name, err))
		}
	}
	return written, failed
}

// Tune sets the sysctls of the current network namespace.
//
// MPTCP is disabled because Go servers use it when they can and CRIU cannot dump it.
//
// Neighbour resolution retries every 50 ms, with the default total duration. Restored sockets probe their peers while
// the port is still closed, so the first request is lost. With the default interval they would stall for most of a
// second after the port opens.
func Tune(name string, addrs []netip.Prefix) error {
	sysctls, err := openSysctls()
	if err != nil {
		return err
	}
	defer sysctls.Close()
	for _, s := range tunedSysctls(name, addrs) {
		err := os.WriteFile(filepath.Join(sysctls.Name(), s.name), []byte(s.value), 0)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // the kernel may lack the feature
			return fmt.Errorf("cannot set net/%s: %w", s.name, err)
		}
	}
	return nil
}

func tunedSysctls(name string, addrs []netip.Prefix) []sysctl {
	v6 := "1"
	if runtime.HasIPv6(addrs) {
		v6 = "0"
	}
	return []sysctl{
		{name: mptcpSysctl, value: "0"},
		{name: "ipv6/conf/" + name + "/disable_ipv6", value: v6},
		{name: "ipv6/conf/" + name + "/accept_dad", value: "0"},
		{name: "ipv4/conf/all/accept_redirects", value: "0"}, // a redirect may be wrong after a migration
		{name: "ipv4/conf/" + name + "/accept_redirects", value: "0"},
		{name: "ipv6/conf/" + name + "/accept_redirects", value: "0"},
		{name: "ipv4/neigh/" + name + "/retrans_time_ms", value: "50"},
		{name: "ipv4/neigh/" + name + "/mcast_solicit", value: "60"},
		{name: "ipv4/neigh/" + name + "/ucast_solicit", value: "20"},
		{name: "ipv6/neigh/" + name + "/retrans_time_ms", value: "50"},
		{name: "ipv6/neigh/" + name + "/mcast_solicit", value: "60"},
		{name: "ipv6/neigh/" + name + "/ucast_solicit", value: "20"},
	}
}
