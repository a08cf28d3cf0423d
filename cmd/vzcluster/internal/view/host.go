package view

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

func Hosts(hs []api.Host) View {
	v := View{
		Header: []string{
			"NAME", "STATE", "ROLE", "CONTAINERS", "CPUS", "RAM", "DISK", "USED RAM", "ADDRESS", "USED CPUS",
			"USED DISK", "PRESSURE", "GOSSIP", "VERSION", "LABELS",
		}, WideColumns: 6, Optional: []string{"ADDRESS", "CONTAINERS", "DISK", "ROLE", "CPUS", "USED RAM", "RAM"},
	}
	for _, h := range hs {
		cpu, ram, disk := gauges(h)
		v.Names = append(v.Names, h.Name)
		v.Rows = append(v.Rows, []string{
			h.Name, hostState(h), role(h), strconv.Itoa(h.Containers),
			cpu.reservation(), ram.reservation(), disk.reservation(), ram.use(), h.Address,
			cpu.use(), disk.use(), Pressure(h.Pressure), Dash(h.Gossip), Dash(h.Version), Dash(labels(h.Labels)),
		})
		if h.Witness {
			copy(v.Rows[len(v.Rows)-1][3:], []string{"-", "-", "-", "-"})
		}
	}
	at := len(v.Header) - v.WideColumns
	v.Header = slices.Insert(v.Header, at, "CPU CLASS")
	for i, h := range hs {
		v.Rows[i] = slices.Insert(v.Rows[i], at, Dash(h.CPUClass))
	}
	if len(hostsByClass(hs)) < 2 { // otherwise the column is the last one that a narrow terminal drops
		v.Optional = slices.Insert(v.Optional, 0, "CPU CLASS")
	} else {
		v.Optional = append(v.Optional, "CPU CLASS")
	}
	if slices.ContainsFunc(hs, func(h api.Host) bool { return h.Version != hs[0].Version }) {
		from := slices.Index(v.Header, "VERSION")
		to := len(v.Header) - v.WideColumns
		for _, row := range append(v.Rows, v.Header) { // moves the column into the narrow table
			version := row[from]
			copy(row[to+1:], row[to:from])
			row[to] = version
		}
		v.WideColumns--
	}
	// The last column of the narrow table.
	if slices.ContainsFunc(hs, func(h api.Host) bool { return hostProblem(h) != "" }) {
		at := len(v.Header) - v.WideColumns
		v.Header = slices.Insert(v.Header, at, "REASON")
		for i, h := range hs {
			v.Rows[i] = slices.Insert(v.Rows[i], at, Dash(hostProblem(h)))
		}
	}
	return v
}

// hostsByClass returns the names of the hosts of each CPU class.
func hostsByClass(hs []api.Host) map[string][]string {
	classes := map[string][]string{}
	for _, h := range hs {
		if h.CPUClass != "" {
			classes[h.CPUClass] = append(classes[h.CPUClass], h.Name)
		}
	}
	return classes
}

// CPUClasses says which class a host has, and lists the hosts of all classes if there are several. It returns "" for
// a witness.
func CPUClasses(hs []api.Host, host string) string {
	classes := hostsByClass(hs)
	text := ""
	for class, names := range classes {
		if slices.Contains(names, host) {
			text = host + " has CPU class " + class
		}
	}
	if text == "" || len(classes) == 1 {
		return text
	}
	text += "; a container needs a restart to migrate between classes:"
	for _, class := range slices.Sorted(maps.Keys(classes)) {
		text += "\n  " + class + ": " + strings.Join(classes[class], ", ")
	}
	return text
}

// HostUsage lists the load of hosts.
func HostUsage(hs []api.Host) View {
	v := View{
		Header:   []string{"NAME", "STATE", "USED CPUS", "USED RAM", "RESERVED RAM", "USED DISK", "PRESSURE"},
		Optional: []string{"STATE", "USED DISK", "RESERVED RAM"},
	}
	for _, h := range hs {
		cpu, ram, disk := gauges(h)
		v.Names = append(v.Names, h.Name)
		v.Rows = append(v.Rows, []string{
			h.Name, hostState(h), cpu.useOfUsable(), ram.useOfUsable(), ram.reservation(), disk.useOfUsable(),
			Pressure(h.Pressure),
		})
	}
	return v
}

// Host describes one host.
func Host(h api.Host) View {
	r := h.Reserved
	c := h.Capacity
	cpu, ram, disk := gauges(h)
	health := "healthy"
	switch {
	case h.State.WhyNotWoken(h.Detail) != "":
		health = h.Detail
	case !h.Alive && !h.State.Awake():
		health = "off"
	case !h.Alive:
		health = "down"
	}
	bandwidth := ""
	if c.Network > 0 {
		bandwidth = r.Network.String() + "/" + c.Network.String()
	}
	return View{Names: []string{h.Name}, Fields: []string{
		"name", h.Name, "state", hostState(h), "health", cmp.Or(hostProblem(h), health), "role", role(h),
		"address", h.Address, "transfer address", h.TransferAddress, "gossip", h.Gossip, "version", h.Version,
		"feature level", strconv.Itoa(int(h.Level.OrFirst())), "cpu class", h.CPUClass,
		"kernel lacks", strings.ReplaceAll(string(h.KernelLacks), ",", ", "),
		"containers", strconv.Itoa(h.Containers),
		"cpus", cpu.String(), "ram", ram.String(), "disk", disk.String(), "network", bandwidth,
		"storage pools", strings.Join(Strings(h.Storage, func(s cluster.HostStorage) string { return s.Name }), ", "),
		"warning", strings.Join(append(Strings(h.Shortages, shortage), storageProblems(h)...), "\n"),
		"labels", labels(h.Labels), "joined", Time(h.Joined), "wireguard", cmp.Or(h.WireGuard.Fault, h.WireGuard.Key),
	}}
}

// hostProblem says what is wrong with a host that is up, or returns "".
func hostProblem(h api.Host) string {
	if h.Alive && h.NetworkFault.Exists() {
		return cmp.Or(h.Unhealthy, "network fault: "+h.NetworkFault.Reason)
	}
	for _, own := range h.Storage {
		if h.Alive && own.Fault != "" {
			return cmp.Or(h.Unhealthy, "storage pool "+own.Name+" has a fault")
		}
	}
	return h.Unhealthy
}

// storageProblems describes the faults and warnings of the storage pools of a host that is up.
func storageProblems(h api.Host) (all []string) {
	for _, own := range h.Storage {
		if h.Alive && own.Problem() != "" {
			all = append(all, own.Problem())
		}
	}
	return all
}

// hostState combines a host's desired state with its liveness.
func hostState(h api.Host) string {
	switch {
	case h.Unhealthy != "" && h.State == cluster.HostActive:
		return "unhealthy"
	case h.Unhealthy != "":
		return "unhealthy," + string(h.State)
	case h.Alive, !h.State.Awake():
		return string(h.State)
	case h.State == cluster.HostCordoned:
		return "down,cordoned"
	}
	return "down"
}

func role(h api.Host) string {
	votes := h.Leader || h.Voter
	switch {
	case h.Witness && votes:
		return role(api.Host{Leader: h.Leader, Voter: h.Voter}) + ",witness"
	case h.Witness:
		return "witness"
	case h.Leader:
		return "leader"
	case h.Voter:
		return "voter"
	}
	return "-"
}
