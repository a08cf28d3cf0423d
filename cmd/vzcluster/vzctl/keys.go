package vzctl

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// keyTable holds the function that parses each key of a configuration file.
type keyTable map[string]func(p *params, v string) error

// configKeys returns the keys of vzctl 4 and OpenVZ 7. Most have the syntax of the option with the same name.
func configKeys() keyTable {
	keys := keyTable{}
	for _, q := range parameters() {
		keys[cmp.Or(q.key, strings.ToUpper(q.name))] = q.set
	}
	for why, names := range ignoredKeys() {
		for key := range strings.FieldsSeq(names) {
			keys[key] = func(p *params, _ string) error { return p.warnf("%s is ignored: %s", key, why) }
		}
	}
	// These only describe the container, or where its old host kept it.
	for key := range strings.FieldsSeq("VE_ROOT VE_PRIVATE VE_LAYOUT VEFORMAT VE_TYPE VEID UUID VERSION " +
		"ORIGIN_SAMPLE CONFIGFILE CONFIG_CUSTOMIZED TEMPLATE TEMPLATES DISTRIBUTION TECHNOLOGIES ARCH SLMMODE") {
		keys[key] = func(*params, string) error { return nil }
	}
	maps.Copy(keys, keyTable{
		"IOLIMIT": ioLimitKey, "DISKINODES": diskInodesKey, "NUMPROC": numprocKey, "SLMMEMORYLIMIT": slmKey,
		"CPULIMIT": cpuLimitKey, "CPUMASK": cpuMaskKey, "ONBOOT": onBootKey, "DESCRIPTION": descriptionKey,
		"DEVICES": devicesKey, "DEVNODES": devnodesKey,
		"CPUUNITS":  atMost("CPUUNITS", cluster.MaxCPUUnits, keys["CPUUNITS"]),
		"BOOTORDER": atMost("BOOTORDER", cluster.MaxBootOrder, bootOrder),
	})
	return keys
}

// ignoredKeys returns the keys that have neither an equivalent nor an option of their name, by the reason.
func ignoredKeys() map[string]string {
	return map[string]string{
		"only memory and processes are limited, not other kernel objects": "DCACHE IPTENTRIES TCPSENDBUF NUMSOCK " +
			"IPCSHMPAGES ANONSHPAGES RSSPAGES OOMGUAR UNIXSOCKBUF SOCKRCVBUF NUMUNIXSOCK NUMMEMORYSUBGROUPS NUMNETIF",
		"vzcluster has no such setting": "CPUWEIGHT BURST_CPULIMIT BURST_CPU_AVG_USAGE AUTOSTOP AUTOCOMPACT " +
			"APPLY_IPONLY USE_NET_RPS PAGECACHE_ISOLATION OSRELEASE ROOT_DISK OFFLINE_MANAGEMENT",
		whyNoMegahertz: "CPULIMIT_MHZ",

		"only the size of the whole disk is limited":     "DISK_QUOTA JOURNALED_QUOTA",
		"an interface or PCI device cannot be passed in": "NETDEV PCI",
		"use `vzcluster stop --grace`":                   "STOP_TIMEOUT",
		"use `vzcluster set --guarantee`":                "MEMGUARANTEE MEMGUARANTEE_BYTES",
		"use `vzcluster set --ha`":                       "HA_ENABLE HA_PRIO",
		"use `vzcluster set --env`":                      "VE_ENVIRONMENT",
		"use `vzcluster set --net-out`":                  "RATE RATEBOUND TOTALRATE TRAFFIC_SHAPING",
		"use `vzcluster set --nic-add`":                  "NETIF VETH",
		"use `vzcluster set --volume` or --bind":         "DISK BINDMOUNT",
	}
}

const whyNoMegahertz = "the speed of the old CPUs is not known; set a limit in cores with `vzcluster set --cpus`"

// set parses one of the values of a key.
func (keys keyTable) set(p *params, key, value string) error {
	isText := slices.Contains([]string{"NAME", "HOSTNAME", "DESCRIPTION", "IP_ADDRESS", "NAMESERVER"}, key)
	barrier, _, _ := strings.Cut(value, ":")
	switch {
	case keys[key] == nil:
		return p.warnf("%s is ignored: unknown key", key)
	case isText:
		return keys[key](p, value)
	case !unlimitedInFile(hardLimit(value)):
		if unlimitedInFile(barrier) {
			value = hardLimit(value)
		}
		return keys[key](p, value)
	case key == "SWAPPAGES":
		return p.warnf("%s is ignored: swap cannot be unlimited; give a size with --swap", key)
	case key == "PRIVVMPAGES" && !unlimitedInFile(barrier): // allocations failed at the barrier
		return keys[key](p, barrier)
	}
	return nil
}

// values returns the elements of a list, or else the whole value. An empty value sets nothing.
func (e entry) values() []string {
	switch e.key {
	case "IP_ADDRESS", "NAMESERVER", "SEARCHDOMAIN", "FEATURES", "DEVNODES", "DEVICES":
		return strings.Fields(strings.ReplaceAll(e.value, ",", " "))
	}
	if e.value == "" {
		return nil
	}
	return []string{e.value}
}

// unlimitedInFile reports whether a value in a file means "no limit". OpenVZ writes the largest number of its 32-bit or
// 64-bit host. Control panels also write that number divided by a unit.
func unlimitedInFile(v string) bool {
	n, _ := strconv.ParseUint(v, 10, 64) // an overflow gives the largest number
	return v == "unlimited" || n == math.MaxInt32 || n >= 1<<50
}

// warnf records a warning. It returns nil, so that a parameter can return its result.
func (p *params) warnf(format string, args ...any) error {
	p.warnings = append(p.warnings, "Warning: "+fmt.Sprintf(format, args...))
	return nil
}

// atMost returns a function that lowers a number to most before it calls set.
func atMost(key string, most int, set func(*params, string) error) func(*params, string) error {
	return func(p *params, v string) error {
		if n, err := strconv.Atoi(v); err == nil && n > most {
			_ = p.warnf("%s is lowered from %d to the maximum, %d", key, n, most)
			v = strconv.Itoa(most)
		}
		return set(p, v)
	}
}

// ioLimitKey parses a rate that, unlike that of the option, is in bytes per second by default.
func ioLimitKey(p *params, v string) error {
	return cmp.Or(p.putSize("read_rate", v, 1), p.putSize("write_rate", v, 1))
}

// diskInodesKey parses numbers that can have the suffixes of sizes.
func diskInodesKey(p *params, v string) error {
	return cmp.Or(p.putSize("inodes", hardLimit(v), 1), p.putSize("inodes_soft", softLimit(v), 1))
}

func numprocKey(p *params, v string) error {
	const maxPIDs = 4 << 20 // Linux refuses a higher limit
	return atMost("NUMPROC", maxPIDs, numproc)(p, hardLimit(v))
}

// slmKey parses the memory limit of Virtuozzo 4, in bytes.
func slmKey(p *params, v string) (err error) {
	p.slmBytes, err = parseSize(hardLimit(v), 1)
	return cmp.Or(err, p.warnf("SLMMEMORYLIMIT is ignored: use --ram"))
}

func cpuLimitKey(p *params, v string) error {
	switch strings.ToLower(strings.TrimLeft(v, "0123456789")) {
	case "m", "mhz":
		return p.warnf("CPULIMIT is ignored: %s", whyNoMegahertz)
	case "%":
		_ = p.warnf("CPULIMIT is taken as %s of one core, as in OpenVZ 7; vzctl 4 meant a share of the whole host", v)
	}
	return cpuLimit(p, v)
}

// cpuMaskKey parses a mask that, unlike that of the option, does not replace the number of CPUs.
func cpuMaskKey(p *params, v string) error {
	if v == "auto" || v == "all" {
		return nil
	}
	if setting.Get[int64](p.set, "cpu_count") > 0 {
		return p.warnf("CPUMASK is ignored: a container has either a mask or a number of CPUS")
	}
	return cpuMask(p, v)
}

func onBootKey(p *params, v string) error {
	if v == "auto" {
		return p.put("onboot", cluster.BootAsBefore)
	}
	return onBoot(p, v)
}

// descriptionKey parses a text in which OpenVZ 7 writes a space as =20, and Proxmox VE 3 a line break as %0A. vzctl 4
// encodes nothing, so a text is decoded only if one of the others can have written it.
func descriptionKey(p *params, v string) error {
	escaped := v
	if regexp.MustCompile(`^(?:[\w.-]|[^[:ascii:]]|=(?:0[9AD]|2[0-9ABCF]|3[A-F]|[46]0|[57][B-E]))*$`).MatchString(v) {
		escaped = strings.ReplaceAll(v, "=", "%")
	}
	if text, err := url.PathUnescape(escaped); err == nil && utf8.ValidString(text) {
		v = text
	}
	return p.put("description", v)
}

// devicesKey parses a device such as c:10:200:rw. Only TUN and FUSE have the same numbers on every host.
func devicesKey(p *params, v string) error {
	for numbers, name := range map[string]string{"c:10:200:": "net/tun:", "c:10:229:": "fuse:"} {
		if mode, found := strings.CutPrefix(v, numbers); found {
			return devnodesKey(p, name+mode)
		}
	}
	return p.warnf("DEVICES %s is ignored: add the device by name with --devnodes", v)
}

func devnodesKey(p *params, v string) error {
	if _, mode, found := strings.Cut(v, ":"); found && strings.Trim(mode, "rq") == "" {
		return p.warnf("DEVNODES %s is ignored: a container can write to every device that it has", v)
	}
	return devnodes(p, v)
}
