package vzctl

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// params holds the container settings from a configuration file, `create` or `set`.
type params struct {
	set          setting.Patch
	template     string
	ipAdd, ipDel []string
	passwords    map[string]string // by user; only for `set`, and never stored
	privVMBytes  int64             // PRIVVMPAGES in bytes; only import uses it
	slmBytes     int64             // SLMMEMORYLIMIT; only import uses it
	warnings     []string          // warnings about unsupported options
}

// hasChanges reports whether p changes any stored setting.
func (p *params) hasChanges() bool { return len(p.set) > 0 }

// put changes a setting. It returns nil, so that a parameter can return its result.
func (p *params) put(key string, value any) error {
	if p.set == nil {
		p.set = setting.Patch{}
	}
	p.set[key] = value
	return nil
}

// putSize changes a setting to the result of parseSize.
func (p *params) putSize(key, v string, unit int64) error {
	n, err := parseSize(v, unit)
	return cmp.Or(err, p.put(key, n))
}

// putNumber changes a setting to the result of parseNumber.
func (p *params) putNumber(key, v string, least, most int64) error {
	n, err := parseNumber(v, least, most)
	return cmp.Or(err, p.put(key, n))
}

// extend appends to a setting that is a list.
func extend[T any](p *params, key string, more ...T) error {
	return p.put(key, append(setting.Get[[]T](p.set, key), more...))
}

// overlay copies the settings that are set in over.
func (p *params) overlay(over params) {
	for key, value := range over.set {
		_ = p.put(key, value)
	}
	if over.template != "" {
		p.template = over.template
	}
	p.ipAdd = append(p.ipAdd, over.ipAdd...)
	p.ipDel = append(p.ipDel, over.ipDel...)
	for user, password := range over.passwords {
		if p.passwords == nil {
			p.passwords = map[string]string{}
		}
		p.passwords[user] = password
	}
	p.warnings = append(p.warnings, over.warnings...)
}

// parameter is a setting that is available both as an option and as a configuration key.
type parameter struct {
	name string // of the option
	key  string // in the file; empty: name in upper case
	set  func(p *params, v string) error
}

// parameters returns all OpenVZ parameters, including the ignored ones.
func parameters() []parameter {
	return slices.Concat([]parameter{
		{"ram", "", func(p *params, v string) error { return p.putSize("ram", v, 1) }},
		{"swap", "", func(p *params, v string) error { return p.putSize("swap", v, 1) }},
		{"physpages", "", func(p *params, v string) error { return p.putSize("ram", hardLimit(v), page) }},
		{"swappages", "", func(p *params, v string) error { return p.putSize("swap", hardLimit(v), page) }},
		{"diskspace", "", diskSpace},
		{"privvmpages", "", privatePages},
		{"cpuunits", "", func(p *params, v string) error { return p.putNumber("cpuunits", v, 8, 500000) }},
		{"cpulimit", "", cpuLimit},
		{"cpus", "", cpuCount},
		{"cpumask", "", cpuMask},
		{"nodemask", "", nodeMask},
		{"numproc", "", numproc},
		{"ioprio", "", ioPriority},
		{"iolimit", "", ioLimit},
		{"iopslimit", "", iopsLimit},
		{"hostname", "", func(p *params, v string) error { return p.put("hostname", v) }},
		{"name", "", func(p *params, v string) error { return p.put("name", v) }},
		{"onboot", "", onBoot},
		{"bootorder", "", bootOrder},
		{"diskinodes", "", diskInodes},
		{"numfile", "", numfile},
		{"description", "", func(p *params, v string) error { return p.put("description", v) }},
		{"ostemplate", "", func(p *params, v string) error { p.template = v; return nil }},
		{"ipadd", "IP_ADDRESS", func(p *params, v string) error { return parseAddresses(v, &p.ipAdd) }},
		{"ipdel", "IPDEL", func(p *params, v string) error { return parseIPDel(v, &p.ipDel) }},
		{"netif_add", "NETIF_ADD", addNIC},
		{"netif_del", "NETIF_DEL", removeNIC},
		{"nameserver", "", func(p *params, v string) error { return p.addResolver("nameserver", v) }},
		{"searchdomain", "", func(p *params, v string) error { return p.addResolver("searchdomain", v) }},
		{"disabled", "", disabled},
		{"features", "", features},
		{"devnodes", "", devnodes},
	}, ignoredParameters())
}

// ignoredParameters returns the OpenVZ parameters that have no equivalent. They are accepted so that old scripts and
// configurations keep working, and each one prints why it is ignored.
func ignoredParameters() []parameter {
	var all []parameter
	for _, group := range []struct{ why, names string }{
		{
			"only total memory is limited; use --ram and --swap",
			"kmemsize lockedpages shmpages totvmpages vmguarpages oomguarpages dcachesize vm_overcommit",
		},
		{
			"only memory and processes are limited, not other kernel objects",
			"avnumproc numtcpsock numothersock tcpsndbuf tcprcvbuf othersockbuf dgramrcvbuf numflock numpty " +
				"numsiginfo numiptent",
		},
		{
			"a container is always a private layer on top of its template, in the host's data directory",
			"root private layout ve_layout velayout mount_opts",
		},
		{"there is no quota inside a container", "diskquota quotatime quotaugidlimit"},
		{"access times follow the host's file system", "noatime"},
		{"every container gets its own range of UIDs and GIDs", "local_uid local_gid"},
		{"the capabilities of a container are fixed", "capability"},
		{"add devices by name with --devnodes", "devices pci_add pci_del netdev_add netdev_del"},
		{
			"a network interface cannot be changed; use --netif_del and --netif_add",
			"ifname mac host_ifname host_mac bridge mac_filter",
		},
		{"give the timeout when you stop the container, with `vzcluster stop --grace`", "stop-timeout"},
		{"netfilter is unrestricted in a container's own network namespace", "iptables netfilter"},
		{"/proc/meminfo follows --ram", "meminfo"},
	} {
		for _, name := range strings.Fields(group.names) {
			all = append(all, parameter{name, "", func(p *params, _ string) error {
				p.warnings = append(p.warnings, fmt.Sprintf("Warning: --%s is ignored: %s", name, group.why))
				return nil
			}})
		}
	}
	return all
}

// options turns the parameters into options that fill p.
func (p *params) options() []option {
	var all []option
	for _, q := range parameters() {
		all = append(all, option{name: q.name, value: true, set: func(v string) error { return q.set(p, v) }})
	}
	return all
}

const (
	page      = 4096 // bytes
	maxNumber = math.MaxInt64
)

// hardLimit returns the limit of "barrier:limit", or v if it is a single value.
func hardLimit(v string) string {
	if _, limit, ok := strings.Cut(v, ":"); ok {
		return limit
	}
	return v
}

// softLimit returns the barrier of "barrier:limit", or "0" if there is no separate barrier.
func softLimit(v string) string {
	if soft, limit, ok := strings.Cut(v, ":"); ok && soft != limit && !unlimited(soft) {
		return soft
	}
	return "0"
}

func diskSpace(p *params, v string) error {
	return cmp.Or(p.putSize("disk", hardLimit(v), 1<<10), p.putSize("disk_soft", softLimit(v), 1<<10))
}

func diskInodes(p *params, v string) error {
	return cmp.Or(p.putNumber("inodes", hardLimit(v), 0, maxNumber),
		p.putNumber("inodes_soft", softLimit(v), 0, maxNumber))
}

func numfile(p *params, v string) error {
	if v = hardLimit(v); unlimited(v) {
		v = "0"
	}
	p.warnings = append(p.warnings,
		"Warning: --numfile is only a soft limit; `vzcluster events` shows when it is exceeded")
	return p.putNumber("open_files_soft", v, 0, maxNumber)
}

// unlimited reports whether v is one of OpenVZ's two spellings of "no limit".
func unlimited(v string) bool {
	return v == "unlimited" || v == strconv.FormatInt(math.MaxInt64, 10)
}

// parseSize parses a size with a suffix: B, K, M, G or T in powers of 1024, or P for pages. A number without a suffix
// is multiplied by unit.
func parseSize(v string, unit int64) (int64, error) {
	if unlimited(v) {
		return 0, errors.New("a limit is required, because it decides where the container is placed")
	}
	if pages, ok := strings.CutSuffix(strings.ToUpper(v),
		"P"); ok && pages != "" && strings.Trim(pages, "0123456789.") == "" {
		v = pages
		unit = page
	}
	return cluster.ParseBytesIn(v, unit)
}

// parseNumber parses an integer between least and most, inclusive.
func parseNumber(v string, least, most int64) (int64, error) {
	n, err := strconv.ParseInt(v, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("%s is not a number", v)
	}
	if n < least || n > most {
		return 0, fmt.Errorf("%d is not between %d and %d", n, least, most)
	}
	return n, nil
}

// parseAddresses appends the space-separated addresses in v.
func parseAddresses(v string, to *[]string) error {
	for _, word := range strings.Fields(v) {
		address, err := ParseAddress(word)
		if err != nil {
			return err
		}
		if address != "" && !slices.Contains(*to, address) {
			*to = append(*to, address)
		}
	}
	return nil
}

// ParseAddress returns an address in its usual form, with a prefix length in place of a dotted netmask. It returns ""
// for 0.0.0.0 and ::, which OpenVZ skips.
func ParseAddress(word string) (string, error) {
	text, mask, hasMask := strings.Cut(word, "/")
	address, err := netip.ParseAddr(text)
	switch {
	case err != nil:
		return "", fail(codeBadIP, "%s is not an IP address", word)
	case address.IsUnspecified():
		return "", nil
	case !hasMask:
		return address.String(), nil
	}
	if ones, size := net.IPMask(net.ParseIP(mask).To4()).Size(); size == address.BitLen() {
		mask = strconv.Itoa(ones)
	}
	prefix, err := netip.ParsePrefix(text + "/" + mask)
	if err != nil {
		return "", fail(codeBadIP, "%s is not an IP address with a valid netmask", word)
	}
	return prefix.String(), nil
}

func parseIPDel(v string, to *[]string) error {
	if v == "all" {
		*to = append(*to, v)
		return nil
	}
	return parseAddresses(v, to)
}

func privatePages(p *params, v string) error {
	p.warnings = append(p.warnings,
		"Warning: --privvmpages is ignored: only total memory is limited; use --ram and --swap")
	if n, err := parseSize(hardLimit(v), page); err == nil {
		p.privVMBytes = n
	}
	return nil
}

// cpuLimit parses a percentage of one core.
func cpuLimit(p *params, v string) error {
	percent, err := parseNumber(strings.TrimSuffix(v, "%"), 0, 100<<10)
	return cmp.Or(err, p.put("cpus", cluster.Millicores(percent*10)))
}

// cpuCount parses the number of visible CPUs, which replaces any CPU mask.
func cpuCount(p *params, v string) error {
	return cmp.Or(p.put("cpu_mask", setting.Get[string](p.set, "cpu_mask")), p.putNumber("cpu_count", v, 0, 1<<10))
}

func cpuMask(p *params, v string) error {
	if v == "auto" {
		v = "" // all CPUs of the NUMA nodes
	}
	return cmp.Or(p.put("cpu_mask", v), p.put("cpu_count", int64(0)))
}

func nodeMask(p *params, v string) error {
	if v == cluster.AllCPUs {
		v = ""
	}
	return p.put("numa", v)
}

// ioPriority parses a priority from 0 to 7. The default is 4.
func ioPriority(p *params, v string) error {
	n, err := parseNumber(v, 0, 7)
	return cmp.Or(err, p.put("io_weight", (n+1)*20))
}

// ioLimit parses a rate, by default in megabytes per second. Zero and "unlimited" mean no limit.
func ioLimit(p *params, v string) error {
	if unlimited(v) {
		v = "0"
	}
	return cmp.Or(p.putSize("read_rate", v, 1<<20), p.putSize("write_rate", v, 1<<20))
}

func iopsLimit(p *params, v string) error {
	if unlimited(v) {
		v = "0"
	}
	return cmp.Or(p.putNumber("read_iops", v, 0, math.MaxInt32), p.putNumber("write_iops", v, 0, math.MaxInt32))
}

func onBoot(p *params, v string) error {
	boot := cluster.OnBoot(v)
	if boot != cluster.BootYes && boot != cluster.BootNo {
		return fmt.Errorf("expected yes or no, not %s", v)
	}
	return p.put("onboot", boot)
}

func bootOrder(p *params, v string) error {
	return p.putNumber("bootorder", v, -cluster.MaxBootOrder, cluster.MaxBootOrder)
}
