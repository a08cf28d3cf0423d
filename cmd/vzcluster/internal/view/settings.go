package view

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Settings returns a container's settings by manifest key, in the syntax of the create and set flags. It is the only
// definition of the valid keys.
func Settings(ct api.Container) map[string][]string {
	l, r := ct.Limits, ct.Rules
	has := map[string][]string{
		"template": {ct.Template}, "network": {cmp.Or(ct.Network, cluster.DefaultNetwork)},

		"ram": {ExactSize(l.RAM)}, "swap": {ExactSize(l.Swap)}, "ram-soft": {ExactSize(l.SoftRAM)},
		"cpus": {decimal(l.MilliCPU, 1000)}, "cpuunits": {decimal(l.CPUUnits, 1)}, "cpu-count": {decimal(l.CPUCount, 1)},
		"cpu-mask": {orNone(l.CPUMask)}, "numa": {orNone(l.NUMANodes)}, "pids": {decimal(l.PIDs, 1)},
		"disk": {ExactSize(l.Disk)}, "inodes": {decimal(l.Files, 1)}, "io-weight": {decimal(l.IOWeight, 1)},
		"disk-soft": {ExactSize(l.SoftDisk)}, "inodes-soft": {decimal(l.SoftFiles, 1)},
		"open-files-soft": {decimal(l.SoftOpenFiles, 1)}, "sockets-soft": {decimal(l.SoftSockets, 1)},
		"read-rate": {ExactSize(l.ReadRate)}, "write-rate": {ExactSize(l.WriteRate)},
		"read-iops": {decimal(l.ReadIOPS, 1)}, "write-iops": {decimal(l.WriteIOPS, 1)},
		"net-in": {exactRate(l.NetIn)}, "net-out": {exactRate(l.NetOut)},

		"constraint": Strings(r.Constraints, cluster.Constraint.String),
		"affinity":   Strings(r.Affinities, func(a cluster.Affinity) string { return fmt.Sprintf("%s:%d", a.Constraint, a.Weight) }),
		"group":      {orNone(r.Group)}, "max-per-host": {strconv.Itoa(r.MaxPerHost)}, "max-per-zone": {strconv.Itoa(r.MaxPerZone)},
		"priority": {strconv.Itoa(r.Priority)}, "preempt": {cmp.Or(string(r.Preempt), "live")}, "policy": {orNone(string(r.Policy))},
		"pin": {orNone(r.Pinned)}, "guarantee": {ExactSize(r.Guarantee)}, "stay": {strconv.FormatBool(r.Stay)},
		"max-downtime": {"none"}, "window": {r.Window.String()},

		"hostname": {ct.Hostname}, "description": {ct.Text}, "onboot": {cmp.Or(string(ct.OnBoot), "as-before")}, "bootorder": {strconv.Itoa(ct.BootOrder)}, "disabled": {strconv.FormatBool(ct.Disabled)},
		"ha": {strconv.FormatBool(ct.HA.Enabled())}, "rpo": {cmp.Or(ct.HA.RPO(), cluster.DefaultRPO).String()},
		"max-lag":    {(time.Duration(ct.HA.MaxLagMS) * time.Millisecond).String()},
		"restart":    {string(ct.Restart.OrDefault())},
		"nameserver": ct.NameServers, "searchdomain": ct.SearchDomains,
		"ip": {strings.Join(BareAddresses(ct.Addresses), ",")}, "nic": Strings(ct.NICs, nicText), "publish": Strings(ct.Ports, cluster.PublishedPort.String),
		"entrypoint": ct.Entrypoint, "command": ct.Command, "env": ct.Environment(),
		"user": {ct.User}, "workdir": {ct.WorkDir}, "stop-signal": {ct.StopSignal},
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

func nicText(n cluster.NIC) string {
	return n.Name + ",network=" + cmp.Or(n.Network, cluster.DefaultNetwork) + ",ip=" + strings.Join(BareAddresses(n.Addresses), ",ip=")
}

// BareAddresses returns addresses without their prefix lengths, or "none".
func BareAddresses(addresses []string) []string {
	if len(addresses) == 0 {
		return []string{"none"}
	}
	return Strings(addresses, func(a string) string { a, _, _ = strings.Cut(a, "/"); return a })
}

func orNone(s string) string { return cmp.Or(s, "none") }

// decimal formats n/parts without rounding.
func decimal(n, parts int64) string {
	return strconv.FormatFloat(float64(n)/float64(parts), 'f', -1, 64)
}

// ExactSize formats a size that flags.ParseSize parses back exactly, unlike cluster.Bytes, which rounds.
func ExactSize(n int64) string {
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

// exactRate is like ExactSize for api.ParseRate.
func exactRate(b cluster.BitRate) string {
	if b == 0 {
		return "0"
	}
	return decimal(int64(b), 1e6) + "mbit"
}

// Changes returns a line for each setting of subject that differs between before and after, such as "web: ram 1G -> 2G",
// or one line that says that nothing changed. The settings in atNextStart are marked as not yet in effect.
func Changes(subject string, before, after map[string]string, atNextStart ...string) string {
	both := maps.Clone(before)
	maps.Copy(both, after)
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(both)) {
		if before[key] == after[key] {
			continue
		}
		when := ""
		if slices.Contains(atNextStart, key) {
			when = " (takes effect at the next start)"
		}
		fmt.Fprintf(&b, "%s: %s %s -> %s%s\n", subject, key, orNone(before[key]), orNone(after[key]), when)
	}
	return cmp.Or(b.String(), subject+": nothing changed\n")
}

// ContainerChanges is Changes for a container. done names further changes, which a container's record does not show.
func ContainerChanges(subject string, before, after api.Container, done ...string) string {
	settings := func(ct api.Container) map[string]string {
		m := map[string]string{"name": ct.Name}
		for key, values := range Settings(ct) {
			m[key] = strings.Join(values, ", ")
		}
		m["entrypoint"], m["command"] = commandLine(ct.Entrypoint), commandLine(ct.Command)
		delete(m, "env")
		delete(m, "labels")
		for key, value := range ct.Labels {
			m["label "+key] = value
		}
		return m
	}
	var atNextStart []string
	if after.State != cluster.Stopped && after.State != cluster.Failed {
		atNextStart = []string{"bind", "volume", "entrypoint", "command", "user", "workdir", "stop-signal"}
		if after.Features.NeedRestart(before.Features) {
			atNextStart = append(atNextStart, "feature")
		}
	}
	done = append(envChanges(before.Application, after.Application), done...)
	was, is, text := settings(before), settings(after), ""
	if len(done) == 0 || !maps.Equal(was, is) {
		text = Changes(subject, was, is, atNextStart...)
	}
	for _, what := range done {
		text += subject + ": " + what + "\n"
	}
	return text
}
