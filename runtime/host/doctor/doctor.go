// Package doctor reports what a host lacks to run and migrate containers, the impact, and the command that fixes it.
// Probe inspects the host and returns Facts. Evaluate turns Facts into findings and has no side effects.
//
// It changes no setting of the host: its probes run in namespaces and detached mounts that are gone when Probe returns.
// The one rule for callers: only a finding that is neither OK nor a Warning makes a host unusable.
package doctor

import "github.com/vzcluster/vzcluster/runtime"

// Finding is the result of one check.
type Finding struct {
	Name    string
	OK      bool
	Found   string
	Impact  string // what does not work without it; empty when OK
	Remedy  string // the command that fixes it; empty when OK
	Warning bool   // not OK, but the host is still usable
}

// Config is what the agent of this host is configured to use.
type Config struct {
	File    string // the configuration file, for remedies
	DataDir string
	Storage Storage
	Inspect func() error // returns why process state cannot be read; may be nil
	// SysinfoFailed reports that the kernel has refused the program that corrects sysinfo(2) in containers.
	SysinfoFailed bool
	Runc          string // path
	CRIU          string // path
	Restic        string // path
	Bridge        string
	Uplink        string // empty: none
	NoLAN         bool   // the default network is an overlay, or is not chosen yet
	NAT           bool
	Group         string // of the local socket
	CPU           runtime.CPUClass

	Tunnel        Tunnel // may be nil
	WireGuardPort int

	NoTracking   bool                   // writes to memory are not tracked during a migration
	HasExtension func(name string) bool // asks CRIU; may be nil
}

// Facts holds the results of Probe.
type Facts struct {
	Root            bool
	Caps            uint64             // effective capabilities, as a bit mask
	Release         string             // of the kernel
	Features        map[Feature]string // why a feature does not work; empty if it works, absent if it was not tested
	CRIU            Program
	Check           string // errors of `criu check`; empty if it passed
	Runc            Program
	Restic          Program
	Missing         []string // programs that are not in PATH, of those in optionalPrograms and Storage.Programs
	Cgroup          Cgroup
	RunFS           string           // file system of /run
	Sysctls         map[string]int64 // absent: this kernel has no such limit
	UnsearchableDir string           // the first directory above the containers' roots that other users cannot search
	Bridge          Link
	Uplink          Link
	LAN             string // interface of the default route, empty: none
	Group           bool   // the socket's group exists
	InspectError    string // the error of Config.Inspect; empty: none
	WireGuard       WireGuard

	MissingExtensions []string // of CRIU
	// Storage.
	NoLoop     bool // the kernel has no loop devices
	Shortfall  runtime.Shortfall
	Sharing    string // runtime.XFS or runtime.Btrfs if disk images can share blocks; otherwise empty
	DataDir    Pool   // what its file system can do
	Pools      []Pool // the other storage pools
	TraceError string // why writes to disk images cannot be traced; empty if they can
}

// Program is a program that the agent runs.
type Program struct {
	Path    string
	Version string // as printed by the program
	Error   string // why it does not run
}

// Cgroup describes how cgroups are mounted.
type Cgroup struct {
	Mode    string   // v1, hybrid or v2; empty if not mounted
	Missing []string // required controllers that are missing
	NoSoft  bool     // the kernel accepts soft memory limits but ignores them
}

// Link is a network interface.
type Link struct {
	Kind   string // empty if it does not exist; "device" for a physical interface
	Ports  int    // of a bridge, excluding the ports of containers
	Master string // bridge or bond that it is a port of
}

// Feature is an optional kernel feature.
type Feature string

// The features that Probe tests.
const (
	UserNamespace   Feature = "user namespaces"
	CgroupNamespace Feature = "cgroup namespaces"
	TimeNamespace   Feature = "time namespaces"
	Overlay         Feature = "overlayfs"
	IDMap           Feature = "idmapped mounts"
	Bridge          Feature = "bridge"
	Veth            Feature = "veth"
	NFTables        Feature = "nftables"
	NAT             Feature = "nftables nat"
	MovePages       Feature = "UFFDIO_MOVE"
	TrafficFilter   Feature = "tc bpf filters"
	PidFD           Feature = "pidfd"
	Userfault       Feature = "userfaultfd"
	SoftDirty       Feature = "soft-dirty"
	WriteProtection Feature = "write protection"
	FUSE            Feature = "fuse"
)

// capSysResource is the number of CAP_SYS_RESOURCE.
const capSysResource = 24

// setup is the remedy for most findings.
const setup = "vzcluster setup"

// reinstall is the remedy for a CRIU, runc or restic that is missing or too old.
const reinstall = "install the vzcluster package, which contains it; in a checkout: make setup"

// Healthy reports whether the findings contain no error. Warnings are allowed.
func Healthy(fs []Finding) bool {
	for _, f := range fs {
		if !f.OK && !f.Warning {
			return false
		}
	}
	return true
}

// Evaluate turns facts into findings, most important first: kernel, programs, cgroups, limits, network.
func Evaluate(c Config, f Facts) []Finding {
	var all []Finding
	all = append(all, privileges(f)...)
	all = append(all, kernel(f)...)
	all = append(all, cpuClass(c.CPU))
	all = append(all, memoryTracking(c, f), criu(f), criuCheckFinding(f), runc(f), restic(f))
	all = append(all, criuExtensions(f)...)
	all = append(all, programs(f)...)
	all = append(all, cgroups(f), runDir(f), dataDir(c, f), storage(c, f), blockSharing(c, f),
		fileIdentity(c), writeTracing(f), inspection(f), group(c, f))
	for _, p := range f.Pools {
		all = append(all, storagePool(c, p))
	}
	all = append(all, sysinfo(c)...)
	all = append(all, sysctls(f)...)
	all = append(all, network(c, f)...)
	return append(all, wireGuard(c, f.WireGuard)...)
}

// EvaluateWitness is Evaluate for a host that runs no containers.
func EvaluateWitness(c Config, f Facts) []Finding {
	return []Finding{
		good("role", "witness; the requirements of containers do not apply"), privileges(f)[0], group(c, f),
	}
}

// good, bad and warn construct findings.
func good(name, found string) Finding { return Finding{Name: name, OK: true, Found: found} }

func bad(name, found, impact, remedy string) Finding {
	return Finding{Name: name, Found: found, Impact: impact, Remedy: remedy}
}

func warn(name, found, impact, remedy string) Finding {
	return Finding{Name: name, Found: found, Impact: impact, Remedy: remedy, Warning: true}
}
