package view

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// orphanLine returns the line of the status that mentions orphans, or "" if there are none.
func orphanLine(hosts []api.Host) string {
	var parts []string
	for _, h := range hosts {
		if h.Orphans > 0 {
			parts = append(parts, Count(h.Orphans, "orphan")+" on "+h.Name)
		}
	}
	if len(parts) == 0 {
		return ""
	}
	return strings.Join(parts, ", ") + ": data that no container or volume uses; see 'vzcluster orphan ls'\n"
}

// healthLines returns a line with the reason for each unhealthy host.
func healthLines(hosts []api.Host) string {
	var b strings.Builder
	for _, h := range hosts {
		if h.Unhealthy != "" {
			fmt.Fprintf(&b, "%s is unhealthy: %s\n", h.Name, h.Unhealthy)
		}
	}
	return b.String()
}

func Status(st api.Status, wide bool) string {
	if !st.Joined {
		return fmt.Sprintf("%s is not in a cluster; run 'vzcluster init' or 'vzcluster join ADDR --token TOKEN'\n", st.Host)
	}
	if st.Fenced {
		return st.Problem + "\n"
	}
	parts := []string{headline(st), hostBars(st.Hosts).Table()}
	if st.Project != "" {
		parts = []string{fmt.Sprintf("project %s: %s\n", st.Project, Count(len(st.Containers), "container"))}
	}
	if st.Problem != "" {
		parts[0] += "PROBLEM: " + st.Problem + "\n"
	}
	if lines := healthLines(st.Hosts); lines != "" {
		parts = append(parts, lines)
	}
	cs := Containers(st.Containers)
	if wide {
		cs.WideColumns = 0
	}
	if len(cs.Rows) > 0 {
		parts = append(parts, cs.Table())
	}
	if len(st.Operations) > 0 {
		parts = append(parts, Operations(st.Operations).Truncated(!wide).Table())
	}
	if lines := haWarnings(st); lines != "" {
		parts = append(parts, lines)
	}
	if line := orphanLine(st.Hosts); line != "" {
		parts = append(parts, line)
	}
	if st.CAFingerprint != "" {
		parts = append(parts, "CA fingerprint: "+st.CAFingerprint+"\n")
	}
	return strings.Join(parts, "\n")
}

// headline summarizes the cluster in one line.
func headline(st api.Status) string {
	running, down, unhealthy, selfUnhealthy := 0, 0, 0, false
	for _, c := range st.Containers {
		if c.State == cluster.Running {
			running++
		}
	}
	for _, h := range st.Hosts {
		if !h.Alive {
			down++
		} else if h.Unhealthy != "" {
			unhealthy++
			selfUnhealthy = selfUnhealthy || h.Name == st.Host
		}
	}
	leader, quorum := "leader "+st.Leader, "quorum"
	if st.Leader == "" {
		leader = "no leader"
	}
	full := strings.Join(st.Full, ", ")
	switch {
	case st.Quorum && full != "":
		quorum = "DISK FULL: only changes that free space are accepted until there is disk space on " + full
	case full != "":
		quorum = "NO QUORUM: the cluster is read-only until there is disk space on " + full
	case !st.Quorum && selfUnhealthy:
		quorum = "THIS HOST IS UNHEALTHY: ask another host for the current state"
	case !st.Quorum:
		quorum = "NO QUORUM: the cluster is read-only until more hosts are up"
	}
	hosts := Count(len(st.Hosts), "host")
	if down > 0 {
		hosts += fmt.Sprintf(" (%d down)", down)
	}
	if unhealthy > 0 {
		hosts += fmt.Sprintf(" (%d unhealthy)", unhealthy)
	}
	source := "reported by " + st.Host
	if st.Stale {
		source = "STALE: the last known state of " + st.Host
	}
	return fmt.Sprintf("%s, %s, %s, %s (%d running), %s\n", leader, quorum, hosts, Count(len(st.Containers), "container"), running, source)
}

// hostBars shows the reserved resources of each host. A full bar means that nothing more fits, so the CPU bar includes
// overcommitment.
func hostBars(hs []api.Host) View {
	v := View{Header: []string{"HOST", "STATE", "ROLE", "RAM", "", "CPUS", "", "DISK", "", "CONTAINERS"}}
	for _, h := range hs {
		if h.Witness {
			v.Rows = append(v.Rows, []string{h.Name, hostState(h), role(h), "-", "", "-", "", "-", "", "-"})
			continue
		}
		r, c := h.Reserved, h.Capacity
		v.Rows = append(v.Rows, []string{
			h.Name, hostState(h), role(h), bar(r.RAM, c.RAM), cluster.Bytes(r.RAM) + "/" + cluster.Bytes(c.RAM), bar(r.MilliCPU, h.OfferedCPU),
			cluster.Cores(r.MilliCPU) + "/" + cluster.Cores(c.MilliCPU), bar(r.Disk, c.Disk), cluster.Bytes(r.Disk) + "/" + cluster.Bytes(c.Disk), strconv.Itoa(h.Containers),
		})
	}
	return v
}

// bar draws part/whole in ten steps. A non-zero part fills at least one.
func bar(part, whole int64) string {
	const width = 10
	filled := 0
	if whole > 0 && part > 0 {
		filled = int(min(width, max(1, part*width/whole)))
	}
	return "[" + strings.Repeat("#", filled) + strings.Repeat(".", width-filled) + "]"
}
