package manifest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// settingsOf returns a container's settings by manifest key, in the syntax of the create and set flags. It is the only
// definition of the valid keys.
func settingsOf(ct api.Container) map[string][]string {
	l, r := ct.Limits, ct.Rules
	has := map[string][]string{
		"template": {ct.Template}, "network": {cmp.Or(ct.Network, cluster.DefaultNetwork)},

		"ram": {exactSize(l.RAM)}, "swap": {exactSize(l.Swap)}, "ram-soft": {exactSize(l.SoftRAM)},
		"cpus": {decimal(l.MilliCPU, 1000)}, "cpuunits": {decimal(l.CPUUnits, 1)}, "cpu-count": {decimal(l.CPUCount, 1)},
		"cpu-mask": {orNone(l.CPUMask)}, "numa": {orNone(l.NUMANodes)}, "pids": {decimal(l.PIDs, 1)},
		"disk": {exactSize(l.Disk)}, "inodes": {decimal(l.Files, 1)}, "io-weight": {decimal(l.IOWeight, 1)},
		"disk-soft": {exactSize(l.SoftDisk)}, "inodes-soft": {decimal(l.SoftFiles, 1)},
		"open-files-soft": {decimal(l.SoftOpenFiles, 1)}, "sockets-soft": {decimal(l.SoftSockets, 1)},
		"read-rate": {exactSize(l.ReadRate)}, "write-rate": {exactSize(l.WriteRate)},
		"read-iops": {decimal(l.ReadIOPS, 1)}, "write-iops": {decimal(l.WriteIOPS, 1)},
		"net-in": {exactRate(l.NetIn)}, "net-out": {exactRate(l.NetOut)},

		"constraint": view.Strings(r.Constraints, cluster.Constraint.String),
		"affinity":   view.Strings(r.Affinities, func(a cluster.Affinity) string { return fmt.Sprintf("%s:%d", a.Constraint, a.Weight) }),
		"group":      {orNone(r.Group)}, "max-per-host": {strconv.Itoa(r.MaxPerHost)}, "max-per-zone": {strconv.Itoa(r.MaxPerZone)},
		"priority": {strconv.Itoa(r.Priority)}, "preempt": {cmp.Or(string(r.Preempt), "live")}, "policy": {orNone(string(r.Policy))},
		"pin": {orNone(r.Pinned)}, "guarantee": {exactSize(r.Guarantee)}, "stay": {strconv.FormatBool(r.Stay)},
		"max-downtime": {"none"}, "window": {r.Window.String()},

		"hostname": {ct.Hostname}, "description": {ct.Text}, "onboot": {cmp.Or(string(ct.OnBoot), "as-before")}, "bootorder": {strconv.Itoa(ct.BootOrder)}, "disabled": {strconv.FormatBool(ct.Disabled)},
		"ha": {strconv.FormatBool(ct.HA.Enabled())}, "rpo": {cmp.Or(ct.HA.RPO(), cluster.DefaultRPO).String()},
		"restart":    {string(ct.Restart.OrDefault())},
		"nameserver": ct.NameServers, "searchdomain": ct.SearchDomains,
		"ip": {strings.Join(stripPrefixes(ct.Addresses), ",")}, "nic": view.Strings(ct.NICs, nicText), "publish": view.Strings(ct.Ports, cluster.PublishedPort.String),
		"firewall": api.FormatFirewall(ct.Firewall),
		"bind":     nil, "volume": nil, "feature": ct.Features, "labels": nil,
	}
	if r.MaxDowntimeMS > 0 {
		has["max-downtime"] = []string{fmt.Sprintf("%dms", r.MaxDowntimeMS)}
	}
	for _, m := range ct.Mounts {
		key := "bind"
		if m.Volume != "" {
			key = "volume"
		}
		has[key] = append(has[key], m.String())
	}
	for _, k := range slices.Sorted(maps.Keys(ct.Labels)) {
		has["labels"] = append(has["labels"], k+"="+ct.Labels[k])
	}
	return has
}

// flagName returns the flag that parses a key.
func flagName(key string) string {
	switch key {
	case "labels":
		return "label"
	case "nic":
		return "nic-add"
	}
	return key
}

// removalFlag returns the set flag that removes one list element, or "" if the key's flag replaces the whole list.
func removalFlag(key, word string) string {
	switch key {
	case "labels":
		name, _, _ := strings.Cut(word, "=")
		return "--label=" + name + "="
	case "feature":
		name, _, _ := strings.Cut(word, "=")
		return "--feature=" + name + "=off"
	case "bind", "volume":
		_, inside, _ := strings.Cut(word, ":")
		inside, _, _ = strings.Cut(inside, ":")
		return "--unbind=" + inside
	case "nic":
		name, _, _ := strings.Cut(word, ",")
		return "--nic-del=" + name
	case "publish":
		return "--unpublish=" + word
	}
	return ""
}

// emptyValue returns the flag value that clears a list.
func emptyValue(key string) string {
	if key == "nameserver" || key == "searchdomain" {
		return cluster.DefaultDNS
	}
	return "none"
}

func nicText(n cluster.NIC) string {
	return n.Name + ",network=" + cmp.Or(n.Network, cluster.DefaultNetwork) + ",ip=" + strings.Join(stripPrefixes(n.Addresses), ",ip=")
}

// stripPrefixes returns addresses without their prefix lengths, or "none".
func stripPrefixes(addresses []string) []string {
	if len(addresses) == 0 {
		return []string{"none"}
	}
	return view.Strings(addresses, func(a string) string { a, _, _ = strings.Cut(a, "/"); return a })
}

func orNone(s string) string { return cmp.Or(s, "none") }

// decimal formats n/parts without rounding.
func decimal(n, parts int64) string {
	return strconv.FormatFloat(float64(n)/float64(parts), 'f', -1, 64)
}

// exactSize formats a size that flags.ParseSize parses back exactly, unlike cluster.Bytes, which rounds.
func exactSize(n int64) string {
	switch {
	case n == 0:
		return "0"
	case n%(1<<30) == 0:
		return decimal(n, 1<<30) + "G"
	case n%(1<<20) == 0:
		return decimal(n, 1<<20) + "M"
	}
	return decimal(n, 1<<10) + "K"
}

// exactRate is like exactSize for api.ParseRate.
func exactRate(b cluster.BitRate) string {
	if b == 0 {
		return "0"
	}
	return decimal(int64(b), 1e6) + "mbit"
}
