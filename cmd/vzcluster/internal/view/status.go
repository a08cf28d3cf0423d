package view

import (
	"cmp"
	"fmt"
	"math"
	"slices"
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

// healthLines returns a line for each host that is unhealthy, has failed to wake, is short, has a network fault, or is
// prepared for an upgrade.
func healthLines(hosts []api.Host) string {
	var b strings.Builder
	for _, h := range hosts {
		if h.Unhealthy != "" {
			fmt.Fprintf(&b, "%s is unhealthy: %s\n", h.Name, h.Unhealthy)
		}
		if why := h.State.WhyNotWoken(h.Detail); why != "" {
			fmt.Fprintf(&b, "warning: %s failed to wake: %s; %s\n", h.Name, why,
				"check its power control, and run 'vzcluster host wake "+h.Name+"'")
		}
		if h.NetworkFault.Exists() && h.Alive {
			fmt.Fprintf(&b, "warning: %s has a network fault that affects %s: %s\n", h.Name,
				Count(len(h.NetworkFault.Containers), "container"), h.NetworkFault.Reason)
		}
		for _, problem := range storageProblems(h) {
			fmt.Fprintf(&b, "warning: on %s, %s\n", h.Name, problem)
		}
		for _, short := range h.Shortages {
			fmt.Fprintf(&b, "warning: %s is %s\n", h.Name, shortage(short))
		}
		if h.Restarting && h.Alive {
			fmt.Fprintf(&b, "%s begins no operation because it is being upgraded; %s\n", h.Name,
				"to cancel the upgrade, run 'vzcluster upgrade cancel' there")
		}
	}
	return b.String()
}

// Status returns the overview of a cluster.
func Status(st api.Status) View {
	v := View{Names: []string{st.Host}}
	switch {
	case !st.Joined:
		v.Prose = st.Host + " is not in a cluster; run 'vzcluster init' or 'vzcluster join ADDR --token TOKEN'\n"
		return v
	case st.Fenced:
		v.Prose = st.Problem + "\n"
		return v
	case st.Project != "":
		v.Parts = []View{{Prose: fmt.Sprintf("project %s: %s\n", st.Project, Count(len(st.Containers), "container"))}}
	default:
		v.Parts = []View{{Prose: headline(st)}, hostBars(st.Hosts)}
	}
	if st.Problem != "" {
		v.Parts[0].Prose += "PROBLEM: " + st.Problem + "\n"
	}
	if st.Upgrade != "" {
		v.Parts[0].Prose += "PARTLY UPGRADED: " + st.Upgrade + "\n"
	}
	v.Parts = append(v.Parts, View{Prose: healthLines(st.Hosts)})
	if len(st.Containers) > 0 {
		v.Parts = append(v.Parts, Containers(st.Containers))
	}
	if len(st.Operations) > 0 {
		v.Parts = append(v.Parts, Operations(st.Operations))
	}
	v.Parts = append(v.Parts, View{Prose: haWarnings(st)}, View{Prose: orphanLine(st.Hosts)})
	for _, text := range slices.Concat(st.Warnings, st.NearLimits) {
		v.Parts = append(v.Parts, View{Prose: "warning: " + text + "\n"})
	}
	if st.CAFingerprint != "" {
		v.Parts = append(v.Parts, View{Prose: "CA fingerprint: " + st.CAFingerprint + "\n"})
	}
	return v
}

// headline summarizes the cluster in two lines.
func headline(st api.Status) string {
	states := map[cluster.ContainerState]int{}
	var down, parked, waking, unhealthy int
	selfUnhealthy := false
	for _, c := range st.Containers {
		states[c.State]++
	}
	for _, h := range st.Hosts {
		switch {
		case h.State == cluster.HostParking, h.State == cluster.HostParked:
			parked++
		case h.State == cluster.HostWaking:
			waking++
		case !h.Alive:
			down++
		case h.Unhealthy != "":
			unhealthy++
			selfUnhealthy = selfUnhealthy || h.Name == st.Host
		}
	}
	leader := "leader " + st.Leader
	quorum := "quorum"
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
	if parked > 0 {
		hosts += fmt.Sprintf(" (%d parked)", parked)
	}
	if waking > 0 {
		hosts += fmt.Sprintf(" (%d waking)", waking)
	}
	if unhealthy > 0 {
		hosts += fmt.Sprintf(" (%d unhealthy)", unhealthy)
	}
	source := "reported by " + st.Host
	if st.Stale {
		source = "STALE: the last known state of " + st.Host
	}
	running := fmt.Sprintf("%d running", states[cluster.Running])
	if states[cluster.Sleeping] > 0 || st.SleepPercent%100 != 0 {
		running += fmt.Sprintf(", %d sleeping", states[cluster.Sleeping])
		if st.Project == "" {
			running += fmt.Sprintf(" with %d%% reserved", cmp.Or(st.SleepPercent, 100))
		}
	}
	if slices.ContainsFunc(st.Hosts, func(h api.Host) bool { return h.ByDemand != nil }) {
		source = "reserved by demand, " + source
	}
	return fmt.Sprintf("%s, %s, %s\n%s (%s), %s\n", leader, quorum, hosts,
		Count(len(st.Containers), "container"), running, source)
}

// hostBars shows what the containers of each host have reserved, and what they use. The bar, the numbers and the
// overcommit ratio all compare a reservation with the host's physical capacity.
func hostBars(hs []api.Host) View {
	v := View{Header: []string{"HOST", "STATE", "", "RESERVED", "", "USED", "OVERCOMMIT"}}
	for _, h := range hs {
		if h.Witness {
			v.Rows = append(v.Rows, []string{h.Name, hostState(h), "", "-", "", "-", "-"},
				[]string{"", role(h), "", "", "", "", ""})
			continue
		}
		names := []string{h.Name, "", ""}
		states := []string{hostState(h), role(h), Count(h.Containers, "container")}
		cpu, ram, disk := gauges(h)
		for i, g := range []gauge{cpu, ram, disk} {
			v.Rows = append(v.Rows, []string{
				names[i], states[i], g.name, bar(g.reserved, g.capacity), g.reservation(), g.useAndShare(),
				g.overcommit(),
			})
		}
	}
	return v
}

// ratio formats part/whole with at most two decimals, such as 1.5x.
func ratio(part, whole int64) string {
	return strconv.FormatFloat(math.Round(100*float64(part)/float64(whole))/100, 'f', -1, 64) + "x"
}

// bar draws part/whole to the nearest tenth. It is empty only for nothing, and full only for all or more.
func bar(part, whole int64) string {
	const width = 10
	filled := 0
	switch {
	case whole <= 0 || part <= 0:
	case part >= whole:
		filled = width
	default:
		filled = min(max(int(math.Round(width*float64(part)/float64(whole))), 1), width-1)
	}
	return "[" + strings.Repeat("#", filled) + strings.Repeat(".", width-filled) + "]"
}
