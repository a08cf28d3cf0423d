package setting

import (
	"cmp"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// The groups of settings.
const (
	Common      = "Common flags"
	Names       = "Names and labels"
	Application = "Application"
	Starting    = "Starting"
	Network     = "Network"
	Filters     = "Firewall and source filter"
	Mounts      = "Mounts and devices"
	Compute     = "Memory and CPU"
	Disk        = "Disk"
	Warnings    = "Usage warnings"
	Placement   = "Placement"
	Migration   = "Migration and failover"
)

// DefaultTemplate is the template that the command line chooses, unless the cluster has exactly one other.
const DefaultTemplate = "debian-13"

var table = sync.OnceValue(func() []*Setting {
	const (
		byQuota = math.MaxInt64 // the project's quota is the ceiling
		nothing = "nothing"     // replaces an empty word with one that the cluster rejects
	)
	operator := func(action string) Access { return Access{ClusterScope, action} }
	project := Access{Scope: ProjectScope}
	placement := operator("set placement rules")
	ha := operator("change high availability")

	kept := Copies{Kept, Kept, Kept}
	own := Copies{Renewed, Renewed, Kept}
	originalOnly := Copies{Reset, Reset, Kept}
	notCloned := Copies{Reset, Kept, Kept}
	ofProject := Copies{Kept, Kept, Refused}

	amount := size(cluster.ParseMemory, AddToSize, "")
	ramLimit := size(cluster.ParseMemory, AddToLimit, "")
	diskLimit := size(cluster.ParseSize, AddToLimit, "")
	diskRate := size(cluster.ParseDiskRate, AddToLimit, "/s")
	count := number(checkCount)
	integer := number[int](nil)
	boolean := scalar("boolean", parseBool, strconv.FormatBool)
	plain := text[string]("", nil)
	optional := text[string]("none", nil)
	ranges := scalar("text", parseRanges, func(list string) string { return cmp.Or(list, "none") })
	addresses := list("list", parseAddresses, slices.Clone)
	ports := each("ports", cluster.ParsePublishedPort, cluster.PublishedPort.String)
	restart := text("on-failure", map[string]cluster.RestartPolicy{
		"on-failure": cluster.RestartOnFailure, "": nothing,
		// These are the names that Docker and Kubernetes have for the same policies.
		"unless-stopped": cluster.RestartAlways, "Always": cluster.RestartAlways,
		"OnFailure": cluster.RestartOnFailure, "Never": cluster.RestartNo,
	})

	return []*Setting{
		{
			Key: "template", Kind: plain, Group: Common, Access: project, Effect: AtCreation, Copies: kept,
			Help: "use the template `NAME` (default: the only one, or " + DefaultTemplate + ")",
		},
		{
			Key: "ram", Kind: ramLimit, Group: Common, Access: project, Default: "512M", Min: cluster.MinRAM,
			Zero: "-", Copies: kept,
			Help: "limit memory to `SIZE`, such as 512M or 2G",
		},
		{
			Key: "swap", Kind: amount, Group: Compute, Access: project, Default: "0", Zero: cluster.Bytes(0),
			Copies: kept,
			Help:   "allow `SIZE` of swap in addition to --ram",
		},
		{
			Key: "guarantee", Kind: amount, Group: Compute, Access: placement, Copies: kept,
			Help: "guarantee `SIZE` of memory even if the host is overcommitted",
		},
		{
			Key: "ram_soft", Kind: ramLimit, Group: Compute, Access: project, Copies: kept,
			Help: "reclaim memory above `SIZE` (0: off)",
		},
		{
			Key: "cpus", Kind: cores(), Group: Common, Access: project, Default: "1", Zero: "-", Copies: kept,
			Ceiling: Ceiling{"CPU limit", byQuota, true},
			Help:    "limit CPU time to `CORES`, such as 2 or 0.5 (0: unlimited, nothing reserved)",
		},
		{
			Key: "cpuunits", Kind: number(checkWeight), Group: Compute, Access: project, Default: "1024", Copies: kept,
			Min: cluster.MinCPUUnits, Max: cluster.MaxCPUUnits, Label: "cpu units",
			Ceiling: Ceiling{"CPU weight", 1024, false},
			Help:    "relative CPU `WEIGHT` (1024 is normal)",
		},
		{
			Key: "cpu_count", Kind: count, Group: Compute, Access: project, Max: cluster.MaxCPUCount, Copies: kept,
			Help: "show `N` CPUs in the container (0: as many as --cpus needs)",
		},
		{
			Key: "cpu_mask", Kind: ranges, Group: Compute, Access: operator("set a CPU mask"), Copies: kept,
			Help: "run only on the CPUs in `LIST`, such as 0-3,8 (all: every CPU; none: the host chooses)",
		},
		{
			Key: "numa", Kind: ranges, Group: Compute, Access: operator("choose NUMA nodes"), Label: "numa nodes",
			Copies: kept,
			Help:   "use memory and CPUs of the NUMA nodes in `LIST` (none: any node)",
		},
		{
			Key: "pids", Kind: count, Group: Compute, Access: project, Default: "4096", Min: cluster.MinPIDs,
			Ceiling: Ceiling{"process limit", 16384, true},
			Copies:  kept,
			Help:    "allow at most `N` processes and threads (0: unlimited)",
		},
		{
			Key: "disk", Kind: diskLimit, Group: Common, Access: project, Default: "2G", Zero: "-", Copies: kept,
			Ceiling: Ceiling{"disk limit", byQuota, true},
			Help:    "limit the container's private layer to `SIZE` and reserve that space (0: up to 1T, not reserved)",
		},
		{
			Key: "storage", Kind: plain, Group: Disk, Access: project, Effect: AtCreation, Copies: ofProject,
			Help: "keep the private layer in the storage pool `NAME` (default: that of the project, or local)",
		},
		{
			Key: "inodes", Kind: count, Group: Disk, Access: project, Min: cluster.MinFiles, Max: cluster.MaxFiles,
			Copies: kept,
			Help: "allow about `N` files in the private layer; the first start fixes their ratio to --disk (0: one " +
				"per 8K of --disk)",
		},
		{
			Key: "disk_soft", Kind: diskLimit, Group: Warnings, Access: project, Copies: kept,
			Help: "record an event when the private layer exceeds `SIZE` (0: off)",
		},
		{
			Key: "inodes_soft", Kind: count, Group: Warnings, Access: project, Copies: kept,
			Help: "record an event when the private layer has more than `N` files (0: off)",
		},
		{
			Key: "open_files_soft", Kind: count, Group: Warnings, Access: project, Copies: kept,
			Help: "record an event when more than `N` files are open (0: off)",
		},
		{
			Key: "sockets_soft", Kind: count, Group: Warnings, Access: project, Copies: kept,
			Help: "record an event when more than `N` sockets are open (0: off)",
		},
		{
			Key: "io_weight", Kind: count, Group: Disk, Access: project, Max: cluster.MaxIOWeight, Copies: kept,
			Ceiling: Ceiling{"I/O weight", 100, false},
			Help:    "relative I/O `WEIGHT` from 1 to 1000 (100 is normal)",
		},
		{
			Key: "read_rate", Kind: diskRate, Group: Disk, Access: project, Min: cluster.MinDiskRate, Copies: kept,
			Ceiling: Ceiling{"read rate limit", 0, true},
			Help:    "limit disk reads to `SIZE` per second (0: unlimited)",
		},
		{
			Key: "write_rate", Kind: diskRate, Group: Disk, Access: project, Min: cluster.MinDiskRate, Copies: kept,
			Ceiling: Ceiling{"write rate limit", 0, true},
			Help:    "limit disk writes to `SIZE` per second (0: unlimited)",
		},
		{
			Key: "read_iops", Kind: count, Group: Disk, Access: project, Copies: kept,
			Ceiling: Ceiling{"read IOPS limit", 0, true},
			Help:    "limit disk reads to `N` operations per second (0: unlimited)",
		},
		{
			Key: "write_iops", Kind: count, Group: Disk, Access: project, Copies: kept,
			Ceiling: Ceiling{"write IOPS limit", 0, true},
			Help:    "limit disk writes to `N` operations per second (0: unlimited)",
		},

		{
			Key: "network", Kind: text(cluster.DefaultNetwork,
				map[string]string{cluster.DefaultNetwork: cluster.DefaultNetwork}), Group: Network, Access: project,
			Effect: AtCreation, Copies: ofProject,
			Help: "connect eth0 to the network `NAME` instead of the default network",
		},
		{
			Key: "ip", Kind: scalar("addresses", ParseIP, formatIP), Group: Network, Access: project, Copies: own,
			Help: "replace the addresses of eth0 with comma-separated `ADDRS` from the address pools, or auto (one " +
				"per address pool), auto4, auto6, dhcp or none",
			NewHelp: "comma-separated `ADDRS` from the address pools, or auto, auto4, auto6, dhcp or none " +
				"(default: auto)",
			get: func(s *cluster.Spec) any { return strings.Join(s.AllNICs()[0].AddressRequest(), ",") },
			add: adds(func(s *cluster.Spec, ip string) {
				s.Addresses = splitIP(ip)
				s.DHCP = false
			}),
		},
		{
			Key: "ip_add", Kind: addresses, Group: Network, Access: project, Edit: true,
			Help: "add the address `ADDR`, or auto, auto4 or auto6 (repeatable)",
		},
		{
			Key: "ip_del", Kind: addresses, Group: Network, Access: project, Edit: true,
			Help: "remove the address `ADDR` (repeatable)",
		},
		{
			Key: "mac", Kind: scalar("text", cluster.ParseMAC, func(mac string) string { return cmp.Or(mac, "auto") }),
			Group: Network, Access: Access{AdminScope, "choose a MAC address"}, Copies: own,
			Help: "give eth0 the MAC address `MAC` (auto: the cluster assigns one)",
			get:  func(s *cluster.Spec) any { return cluster.ChosenMAC(s.MAC) },
			add:  adds(func(s *cluster.Spec, mac string) { s.MAC = mac }),
		},
		{
			Key: "nic", Kind: each("interfaces", ParseNIC, formatNIC), Group: Network, Access: project,
			Flags:  []string{"nic-add", "nic"},
			Copies: ofProject,
			Help:   "add a network interface, as `NAME[,network=NETWORK][,mac=MAC][,ip=ADDR]...` (repeatable)",
			add:    adds(func(s *cluster.Spec, more []cluster.NIC) { s.NICs = slices.Concat(s.NICs, more) }),
			Remove: func(nic string) (string, string) { return "nic_del", before(nic, ",") },
		},
		{
			Key: "nic_del", Kind: words(false), Group: Network, Access: project, Edit: true,
			Help: "remove the network interface `NAME` (repeatable)",
		},
		{
			Key: "publish", Kind: ports, Group: Common, Access: project, Copies: originalOnly,
			Help: "forward a port of every host to the container, as `HOSTPORT:CTPORT[/udp]`; both may be " +
				"ranges such as 6000-6009, and auto:CTPORT chooses a free port (repeatable)",
			add: adds(func(s *cluster.Spec, more []cluster.PublishedPort) {
				s.Ports = slices.Concat(s.Ports, more)
			}),
			Remove: func(port string) (string, string) { return "unpublish", port },
		},
		{
			Key: "unpublish", Kind: ports, Group: Network, Access: project, Edit: true,
			Help: "stop publishing `HOSTPORT[/udp]`, which may be a range (repeatable)",
		},
		{
			Key: "firewall", Kind: list("firewall", ParseFirewall, FormatFirewall), Group: Filters, Access: project,
			Copies: kept,
			Help: "set the firewall to these rules, in order; `RULE` is like \"allow tcp/80\" or \"deny out tcp/25 " +
				"10.77.0.0/16\"; \"deny else\" drops unmatched traffic; none allows everything (repeatable)",
		},
		{
			Key: "allow_source", Kind: each("list", parseSource, func(word string) string { return word }),
			Group: Filters, Access: Access{AdminScope, "change the allowed sources of a container"},
			Copies: originalOnly,
			Help: "let the container also send from these addresses and subnets, each as `[NIC=]ADDR[/BITS]`; none " +
				"clears the list (repeatable)",
		},
		{
			Key: "filter_off", Kind: words(false, "none"), Group: Filters,
			Access: Access{AdminScope, "turn the source filter of a container off or on"}, Copies: originalOnly,
			Help: "let these interfaces send from any MAC and IP address; `NIC` is a name such as eth0, and none " +
				"clears the list (repeatable)",
		},
		{
			Key: "nameserver", Kind: words(false, cluster.DefaultDNS), Group: Network, Access: project, Copies: kept,
			Help: "use the DNS server `ADDR`; repeat for up to three (default: the cluster's)",
		},
		{
			Key: "searchdomain", Kind: words(false, cluster.DefaultDNS), Group: Network, Access: project, Copies: kept,
			Help: "use the DNS search `DOMAIN`, or . for none (repeatable; default: the cluster's)",
		},
		{
			Key: "net_in", Kind: rate(), Group: Network, Access: project, Min: cluster.MinNet, Copies: kept,
			Ceiling: Ceiling{"inbound bandwidth limit", 0, true},
			Help:    "limit incoming traffic to `RATE`, such as 100mbit, or 12M for bytes per second (0: unlimited)",
		},
		{
			Key: "net_out", Kind: rate(), Group: Network, Access: project, Min: cluster.MinNet, Copies: kept,
			Ceiling: Ceiling{"outbound bandwidth limit", 0, true},
			Help:    "limit outgoing traffic to `RATE` (0: unlimited)",
		},

		{
			Key: "bind", Kind: list("bind", parseBinds, formatMounts), Group: Mounts,
			Access: Access{Scope: AdminScope}, ByValue: true, Copies: kept,
			Help: "mount a host directory, as `DIR:PATH[:ro][:shared]`; shared means that all hosts see the same " +
				"directory (repeatable)",
			get: mountsOf("bind"), add: addMounts, Remove: unbind,
		},
		{
			Key: "volume", Kind: list("volume", ParseVolumes, formatMounts), Group: Common, Access: project,
			Copies: Copies{Refused, Refused, Refused},
			Help:   "mount a volume, as `NAME:PATH[:ro]` (repeatable)",
			get:    mountsOf("volume"), add: addMounts, Remove: unbind,
		},
		{
			Key: "unbind", Kind: list("list", cleanPaths, slices.Clone), Group: Mounts, Access: project, Edit: true,
			Help: "remove the directory or volume mounted at `PATH` (repeatable)",
		},
		{
			Key: "feature", Kind: list("list", checkFeatures, slices.Clone), Group: Mounts,
			Access: Access{Scope: ClusterScope}, ByValue: true, Effect: AtNextStart, Copies: kept,
			Help: "enable `FEATURE`: nesting, tun, fuse, dhcp-server, full-sandboxes or a device such as " +
				"/dev/ttyUSB0; FEATURE=off disables it (repeatable)",
			get:    func(s *cluster.Spec) any { return append([]string(nil), s.Features...) },
			add:    adds(addFeatures),
			Remove: func(feature string) (string, string) { return "feature", before(feature, "=") + "=off" },
		},

		{
			Key: "name", Kind: plain, Group: Names, Access: project, Copies: own,
			Help:    "rename the container to `NAME`",
			NewHelp: "container `NAME`, unique in its project (default: ct<CTID>)",
		},
		{
			Key: "hostname", Kind: plain, Group: Names, Access: project, Copies: own,
			Help:    "set the hostname to `NAME`",
			NewHelp: "set the hostname to `NAME` (default: the container's name)",
		},
		{
			Key: "labels", Kind: pairs(false), Group: Names, Access: project, Flags: []string{"label"},
			Copies:  kept,
			Help:    "set the label `KEY=VALUE`, or remove it with KEY= (repeatable)",
			NewHelp: "set the label `KEY=VALUE` (repeatable)",
			add: adds(func(s *cluster.Spec, more map[string]string) {
				s.Labels = cluster.MergeLabels(s.Labels, more)
			}),
			Remove: func(label string) (string, string) { return "labels", before(label, "=") + "=" },
		},
		{
			Key: "description", Kind: plain, Group: Names, Access: project, Copies: kept,
			Help: "describe the container with `TEXT`",
		},

		{
			Key: "env", Kind: pairs(true), Group: Application, Access: project, Effect: AtNextStart, Copies: kept,
			Flags: []string{"env", "e"},
			Help: "set the environment variable `KEY=VALUE`; KEY alone takes the value from your environment " +
				"(repeatable)",
			add:    adds(func(s *cluster.Spec, more map[string]string) { s.Env = cluster.MergeEnv(s.Env, more) }),
			Remove: func(variable string) (string, string) { return "unset_env", before(variable, "=") },
		},
		{
			Key: "unset_env", Kind: words(false), Group: Application, Access: project, Effect: AtNextStart, Edit: true,
			Help: "remove the environment variable `KEY`; the image's value applies again (repeatable)",
		},
		{
			Key: "entrypoint", Kind: words(true, "default"), Group: Application, Access: project, Effect: AtNextStart,
			Copies: kept,
			Help: "run `PROGRAM` instead of the image's entry point and command; '' selects none, and default the " +
				"image's (repeat it for arguments)",
		},
		{
			Key: "command", Kind: words(true, ""), Group: Application, Access: project, Effect: AtNextStart,
			Copies: kept,
			Help: "replace the image's command, one `WORD` at a time, like the words after --; '' selects the " +
				"image's (repeatable)",
		},
		{
			Key: "user", Kind: plain, Group: Application, Access: project, Effect: AtNextStart, Copies: kept,
			Flags: []string{"user", "u"},
			Help:  "run the command as `USER[:GROUP]`, by name or ID (default: the image's)",
		},
		{
			Key: "workdir", Kind: plain, Group: Application, Access: project, Effect: AtNextStart, Copies: kept,
			Help: "run the command in the directory `DIR` (default: the image's)",
		},
		{
			Key: "stop_signal", Kind: plain, Group: Application, Access: project, Effect: AtNextStart, Copies: kept,
			Help: "stop the command with `SIGNAL` (default: the image's, or SIGTERM)",
		},

		{
			Key: "onboot", Kind: text("as-before", map[string]cluster.OnBoot{"auto": "", "": nothing}), Group: Starting,
			Access: project, Copies: Copies{Kept, Reset, Kept},
			Help: "start the container when its host boots; `MODE` is yes, no or as-before",
		},
		{
			Key: "bootorder", Kind: integer, Group: Starting, Access: operator("change the boot order"), Copies: kept,
			Min: -cluster.MaxBootOrder, Max: cluster.MaxBootOrder,
			Help: "boot priority `N`; higher values start earlier and stop later",
		},
		{
			Key: "restart", Kind: restart, Group: Starting, Access: project, Copies: kept,
			Help: "restart the container when its init exits; `POLICY` is no, on-failure (default) or always",
		},
		{
			Key: "rm", Kind: boolean, Group: Starting, Access: project, Copies: originalOnly,
			Help: "move the container to the trash when its command ends or a user stops it",
		},
		{
			Key: "expires", Kind: moment(), Group: Starting, Access: project, Copies: originalOnly,
			Help: "move the container to the trash at `TIME`: a duration such as 4h, 'YYYY-MM-DD HH:MM', or never",
		},
		{
			Key: "sleep_after", Kind: duration(parseOrNever, formatOrNever), Group: Starting, Access: project,
			Min: cluster.MinSleepAfter.Milliseconds(), Max: cluster.MaxSleepTime.Milliseconds(), Copies: kept,
			Help: "put the container to sleep when it has been idle for `DURATION`; a packet wakes it (default: never)",
		},
		{
			Key: "wake_every", Kind: duration(parseOrNever, formatOrNever), Group: Starting, Access: project,
			Min: cluster.MinWakeEvery.Milliseconds(), Max: cluster.MaxSleepTime.Milliseconds(), Copies: kept,
			Help: "wake the container at each multiple of `DURATION` in UTC, such as 1h (default: never)",
		},
		{
			Key: "wake_on", Kind: list("list", parseWakeOn, formatWakeOn), Group: Starting, Access: project,
			Copies: kept,
			Help: "wake the container only for packets to `PORTS`, such as tcp/443 or udp/5000-5010; all (default) " +
				"means each port on which it listens (repeatable)",
		},
		{
			Key: "disabled", Kind: boolean, Group: Starting, Access: operator("disable or enable a container"),
			Copies: kept,
			Help:   "prevent a stopped container from starting; undo with --disabled=false",
		},

		{
			Key: "constraint", Kind: each("constraints", cluster.ParseConstraint, cluster.Constraint.String),
			Group: Placement, Access: placement, Copies: kept,
			Help: "require hosts that match `EXPR`, such as zone=a,b, zone!=a, kernel>=6.8, ssd or !ssd; none " +
				"clears the list (repeatable)",
		},
		{
			Key: "affinity", Kind: each("affinities", cluster.ParseAffinity, cluster.Affinity.String), Group: Placement,
			Access: placement, Copies: kept,
			Help: "prefer or avoid hosts, as `EXPR:WEIGHT` with a weight from -100 to 100, such as group=web:-50; " +
				"none clears the list (repeatable)",
		},
		{
			Key: "group", Kind: optional, Group: Placement, Access: placement, Copies: kept,
			Help: "join the group `NAME`, which --max-per-host and --max-per-zone count",
		},
		{
			Key: "max_per_host", Kind: integer, Group: Placement, Access: placement, Copies: kept,
			Help: "allow at most `N` containers of the group per host (0: unlimited)",
		},
		{
			Key: "max_per_zone", Kind: integer, Group: Placement, Access: placement, Copies: kept,
			Help: "allow at most `N` containers of the group per zone (0: unlimited)",
		},
		{
			Key: "policy", Kind: text[cluster.Placement]("none", nil), Group: Placement, Access: placement,
			Copies: kept,
			Help:   "placement `POLICY`: spread, pack or balanced (default: the cluster's)",
		},
		{
			Key: "priority", Kind: integer, Group: Placement, Access: placement, Min: -cluster.MaxPriority,
			Max: cluster.MaxPriority, Copies: kept,
			Help: "priority `N` from -1000 to 1000; higher priorities are placed first and can displace lower ones",
		},
		{
			Key: "preempt", Kind: text[cluster.Preempt]("live", nil), Group: Placement, Access: placement, Copies: kept,
			Help: "`MODE` of displacing lower priorities when nothing fits: live, offline (restart them if needed) " +
				"or never",
		},
		{
			Key: "net_reserved", Kind: rate(), Group: Placement, Access: operator("reserve bandwidth"), Copies: kept,
			Help: "reserve `RATE` of the host's bandwidth for placement; this limits no traffic (0: none)",
		},
		{
			Key: "pin", Kind: optional, Group: Migration, Access: placement, Copies: kept,
			Help: "pin the container to `HOST`, so that plans cannot migrate it (none: unpin)",
		},
		{
			Key: "stay", Kind: boolean, Group: Migration, Access: placement, Copies: kept,
			Help: "exclude the container from automatic plans; a drain still migrates it",
		},
		{
			Key: "max_downtime", Kind: duration(parseMaxDowntime, formatMaxDowntime), Group: Migration,
			Access: placement, Copies: kept,
			Help: "let plans migrate the container only if the predicted downtime is at most `DURATION`, such as " +
				"300ms (none: no limit)",
		},
		{
			Key: "window", Kind: scalar("window", cluster.ParseWindow, cluster.Window.String), Group: Migration,
			Access: placement, Copies: kept,
			Help: "let plans migrate the container only during `WINDOW` (UTC), such as \"22:00-04:00\" or " +
				"\"sat,sun 22:00-04:00\" (always: any time)",
		},

		{
			Key: "ha", Kind: boolean, Group: Common, Access: ha, Copies: notCloned,
			Help: "keep a standby on another host, which takes over if the container's host dies; undo with " +
				"--ha=false",
			get: func(s *cluster.Spec) any { return s.HighlyAvailable() },
		},
		{
			Key: "rpo", Kind: duration(parseRPO, func(d time.Duration) string {
				return cmp.Or(d, cluster.DefaultRPO).String()
			}), Group: Migration, Access: ha, Min: cluster.MinRPO.Milliseconds(), Max: cluster.MaxRPO.Milliseconds(),
			Copies: notCloned,
			Help: "with --ha, keep the standby at most `DURATION` behind (default: " +
				cluster.DefaultRPO.String() + ")",
		},
		{
			Key: "max_lag", Kind: duration(cluster.ParseDuration, time.Duration.String), Group: Migration, Access: ha,
			Max: cluster.MaxLagLimit.Milliseconds(), Copies: notCloned,
			Help: "with --ha, do not fail over by itself to a standby that is more than `DURATION` behind " +
				"(default: 0, six times the RPO)",
		},
	}
})

// adds adapts a function that adds a value of a patch to a spec. The function must not change the spec's lists in
// place.
func adds[T any](add func(*cluster.Spec, T)) func(*cluster.Spec, any) {
	return func(s *cluster.Spec, value any) { add(s, value.(T)) }
}

func addFeatures(s *cluster.Spec, words []string) {
	change, _ := ParseFeatures(words) // Patch.Values has checked them
	s.Features = s.Features.With(change)
}

func checkFeatures(words []string) ([]string, error) {
	_, err := ParseFeatures(words)
	return words, err
}

// mountKey returns the key of the setting that a mount belongs to.
func mountKey(m cluster.Mount) string {
	if m.Volume == "" {
		return "bind"
	}
	return "volume"
}

func mountsOf(key string) func(*cluster.Spec) any {
	return func(s *cluster.Spec) any {
		var mounts []cluster.Mount
		for _, m := range s.Mounts {
			if mountKey(m) == key {
				mounts = append(mounts, m)
			}
		}
		return mounts
	}
}

func addMounts(s *cluster.Spec, more any) { s.Mounts = slices.Concat(s.Mounts, more.([]cluster.Mount)) }

func formatMounts(mounts []cluster.Mount) []string { return mapped(mounts, cluster.Mount.String) }

func unbind(mount string) (key, word string) {
	_, inside, _ := strings.Cut(mount, ":")
	return "unbind", before(inside, ":")
}

// Mounts returns the host directories and then the volumes that the patch adds.
func (p Patch) Mounts() []cluster.Mount {
	return slices.Concat(Get[[]cluster.Mount](p, "bind"), Get[[]cluster.Mount](p, "volume"))
}
