package vzctl

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// params holds the container settings from a configuration file, `create` or `set`.
type params struct {
	set          api.SetRequest
	template     string
	ipAdd, ipDel []string
	passwords    map[string]string // by user; only for `set`, and never stored
	privVMBytes  int64             // PRIVVMPAGES in bytes; only import uses it
	warnings     []string          // warnings about unsupported options
}

// hasChanges reports whether p changes any stored setting.
func (p *params) hasChanges() bool { return !reflect.DeepEqual(p.set, api.SetRequest{}) }

// overlay copies the settings that are set in over.
func (p *params) overlay(over params) {
	to, from := reflect.ValueOf(&p.set).Elem(), reflect.ValueOf(over.set)
	for i := range from.NumField() {
		if v := from.Field(i); !v.IsZero() {
			to.Field(i).Set(v)
		}
	}
	if over.template != "" {
		p.template = over.template
	}
	p.ipAdd, p.ipDel = append(p.ipAdd, over.ipAdd...), append(p.ipDel, over.ipDel...)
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
		{"ram", "", func(p *params, v string) error { return parseSize(v, 1, &p.set.RAM) }},
		{"swap", "", func(p *params, v string) error { return parseSize(v, 1, &p.set.Swap) }},
		{"physpages", "", func(p *params, v string) error { return parseSize(hardLimit(v), page, &p.set.RAM) }},
		{"swappages", "", func(p *params, v string) error { return parseSize(hardLimit(v), page, &p.set.Swap) }},
		{"diskspace", "", diskSpace},
		{"privvmpages", "", privatePages},
		{"cpuunits", "", func(p *params, v string) error { return parseNumber(v, 8, 500000, &p.set.CPUUnits) }},
		{"cpulimit", "", cpuLimit},
		{"cpus", "", cpuCount},
		{"cpumask", "", cpuMask},
		{"nodemask", "", nodeMask},
		{"numproc", "", numproc},
		{"ioprio", "", ioPriority},
		{"iolimit", "", ioLimit},
		{"iopslimit", "", iopsLimit},
		{"hostname", "", func(p *params, v string) error { p.set.Hostname = &v; return nil }},
		{"name", "", func(p *params, v string) error { p.set.Name = &v; return nil }},
		{"onboot", "", onBoot},
		{"bootorder", "", bootOrder},
		{"diskinodes", "", diskInodes},
		{"numfile", "", numfile},
		{"description", "", func(p *params, v string) error { p.set.Text = &v; return nil }},
		{"ostemplate", "", func(p *params, v string) error { p.template = v; return nil }},
		{"ipadd", "IP_ADDRESS", func(p *params, v string) error { return parseAddresses(v, &p.ipAdd) }},
		{"ipdel", "IPDEL", func(p *params, v string) error { return parseIPDel(v, &p.ipDel) }},
		{"netif_add", "NETIF_ADD", addNIC},
		{"netif_del", "NETIF_DEL", removeNIC},
		{"nameserver", "", func(p *params, v string) error { return parseResolver(v, &p.set.NameServers) }},
		{"searchdomain", "", func(p *params, v string) error { return parseResolver(v, &p.set.SearchDomains) }},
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
			"avnumproc numtcpsock numothersock tcpsndbuf tcprcvbuf othersockbuf dgramrcvbuf numflock numpty numsiginfo numiptent",
		},
		{"a container is always a private layer on top of its template, in the host's data directory", "root private layout ve_layout velayout mount_opts"},
		{"there is no quota inside a container", "diskquota quotatime quotaugidlimit"},
		{"access times follow the host's file system", "noatime"},
		{"every container gets its own range of UIDs and GIDs", "local_uid local_gid"},
		{"the capabilities of a container are fixed", "capability"},
		{"add devices by name with --devnodes", "devices pci_add pci_del netdev_add netdev_del"},
		{"a network interface cannot be changed; use --netif_del and --netif_add", "ifname mac host_ifname host_mac bridge mac_filter"},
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
	return cmp.Or(parseSize(hardLimit(v), 1<<10, &p.set.Disk), parseSize(softLimit(v), 1<<10, &p.set.SoftDisk))
}

func diskInodes(p *params, v string) error {
	return cmp.Or(parseNumber(hardLimit(v), 0, maxNumber, &p.set.Files), parseNumber(softLimit(v), 0, maxNumber, &p.set.SoftFiles))
}

func numfile(p *params, v string) error {
	if v = hardLimit(v); unlimited(v) {
		v = "0"
	}
	p.warnings = append(p.warnings, "Warning: --numfile is only a soft limit; `vzcluster events` shows when it is exceeded")
	return parseNumber(v, 0, maxNumber, &p.set.SoftOpenFiles)
}

// unlimited reports whether v is one of OpenVZ's two spellings of "no limit".
func unlimited(v string) bool {
	return v == "unlimited" || v == strconv.FormatInt(math.MaxInt64, 10)
}

// parseSize parses a size with a suffix: B, K, M, G or T in powers of 1024, or P for pages. A number without a suffix
// is multiplied by unit.
func parseSize(v string, unit int64, to **int64) error {
	if unlimited(v) {
		return errors.New("a limit is required, because it decides where the container is placed")
	}
	if pages, ok := strings.CutSuffix(strings.ToUpper(v), "P"); ok && pages != "" && strings.Trim(pages, "0123456789.") == "" {
		v, unit = pages, page
	}
	n, err := cluster.ParseBytesIn(v, unit)
	if err != nil {
		return err
	}
	*to = &n
	return nil
}

// parseNumber parses an integer between least and most, inclusive.
func parseNumber(v string, least, most int64, to **int64) error {
	n, err := strconv.ParseInt(v, 10, 64)
	if err != nil {
		return fmt.Errorf("%s is not a number", v)
	}
	if n < least || n > most {
		return fmt.Errorf("%d is not between %d and %d", n, least, most)
	}
	*to = &n
	return nil
}

// parseAddresses appends the space-separated addresses in v.
func parseAddresses(v string, to *[]string) error {
	for _, word := range strings.Fields(v) {
		if _, err := netip.ParseAddr(word); err != nil {
			if _, err := netip.ParsePrefix(word); err != nil {
				return fail(codeBadIP, "%s is not an IP address", word)
			}
		}
		*to = append(*to, word)
	}
	return nil
}

func parseIPDel(v string, to *[]string) error {
	if v == "all" {
		*to = append(*to, v)
		return nil
	}
	return parseAddresses(v, to)
}

func privatePages(p *params, v string) error {
	p.warnings = append(p.warnings, "Warning: --privvmpages is ignored: only total memory is limited; use --ram and --swap")
	var n *int64
	if parseSize(hardLimit(v), page, &n) == nil {
		p.privVMBytes = *n
	}
	return nil
}

// cpuLimit parses a percentage of one core.
func cpuLimit(p *params, v string) error {
	var percent *int64
	if err := parseNumber(strings.TrimSuffix(v, "%"), 0, 100<<10, &percent); err != nil {
		return err
	}
	p.set.MilliCPU = new(*percent * 10)
	return nil
}

// cpuCount parses the number of visible CPUs, which replaces any CPU mask.
func cpuCount(p *params, v string) error {
	if p.set.CPUMask == nil {
		p.set.CPUMask = new("")
	}
	return parseNumber(v, 0, 1<<10, &p.set.CPUCount)
}

func cpuMask(p *params, v string) error {
	if v == "auto" {
		v = "" // all CPUs of the NUMA nodes
	}
	p.set.CPUMask, p.set.CPUCount = &v, new(int64(0))
	return nil
}

func nodeMask(p *params, v string) error {
	if v == cluster.AllCPUs {
		v = ""
	}
	p.set.NUMANodes = &v
	return nil
}

// ioPriority parses a priority from 0 to 7. The default is 4.
func ioPriority(p *params, v string) error {
	var n *int64
	if err := parseNumber(v, 0, 7, &n); err != nil {
		return err
	}
	p.set.IOWeight = new((*n + 1) * 20)
	return nil
}

// ioLimit parses a rate, by default in megabytes per second. Zero and "unlimited" mean no limit.
func ioLimit(p *params, v string) error {
	if unlimited(v) {
		v = "0"
	}
	if err := parseSize(v, 1<<20, &p.set.ReadRate); err != nil {
		return err
	}
	p.set.WriteRate = p.set.ReadRate
	return nil
}

func iopsLimit(p *params, v string) error {
	if unlimited(v) {
		v = "0"
	}
	err := parseNumber(v, 0, math.MaxInt32, &p.set.ReadIOPS)
	p.set.WriteIOPS = p.set.ReadIOPS
	return err
}

func onBoot(p *params, v string) error {
	boot := cluster.OnBoot(v)
	if boot != cluster.BootYes && boot != cluster.BootNo {
		return fmt.Errorf("expected yes or no, not %s", v)
	}
	p.set.OnBoot = &boot
	return nil
}

func bootOrder(p *params, v string) error {
	var n *int64
	if err := parseNumber(v, -cluster.MaxBootOrder, cluster.MaxBootOrder, &n); err != nil {
		return err
	}
	p.set.BootOrder = new(int(*n))
	return nil
}
