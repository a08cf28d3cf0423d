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
	"github.com/vzcluster/vzcluster/cluster/setting"
)

// containerState returns the state and, during a migration, its stage. It marks a container that has lost an address.
func containerState(c api.ContainerSummary) string {
	if stage := lastStage(c.Progress); stage != "" {
		return fmt.Sprintf("%s (%s)", c.State, stage)
	}
	if c.NetworkFault != "" {
		return string(c.State) + " (network fault)"
	}
	return string(c.State)
}

// templateName marks a template that has a newer version.
func templateName(c *api.Container) string {
	if c.TemplateOutdated {
		return c.Template + " (outdated)"
	}
	return c.Template
}

// templateUpdate says how a container gets the newer version of its template, if there is one.
func templateUpdate(c api.Container) string {
	if !c.TemplateOutdated {
		return ""
	}
	return "a newer version exists; 'vzcluster reinstall " + c.Key() + "' replaces the container's files with it"
}

// networkFault describes what the network of a container lacks, and the remedy.
func networkFault(c api.Container) string {
	if c.NetworkFault == "" {
		return ""
	}
	if c.NetworkFaultOfHost {
		return c.NetworkFault +
			"\na restart does not help; an administrator must repair the host, or migrate the container"
	}
	return c.NetworkFault + "\na program in the container has changed its network; 'vzcluster restart " + c.Key() +
		"' configures it again"
}

// lifetimeText says when a container goes to the trash by itself.
func lifetimeText(c api.Container) string {
	var parts []string
	if at, err := time.Parse(time.RFC3339, string(c.Expires)); err == nil {
		parts = append(parts, "at "+Time(at))
	}
	if c.Remove {
		parts = append(parts, "when it ends or is stopped")
	}
	return strings.Join(parts, ", or ")
}

// sleepText describes the sleep settings of a container, and its current sleep.
func sleepText(c api.Container) string {
	var parts []string
	say := func(when bool, text string) {
		if when {
			parts = append(parts, text)
		}
	}
	say(c.SleepAfter > 0, "after "+c.SleepAfter.Duration().String()+" idle")
	say(c.WakeEvery > 0, "wakes every "+c.WakeEvery.Duration().String())
	say(len(c.WakeOn) > 0, "wakes only for "+strings.Join(c.WakeOn, " "))
	say(!c.Sleep.Since.IsZero(), "asleep since "+Time(c.Sleep.Since))
	say(c.Sleep.ReservedPercent > 0, fmt.Sprintf("reserves %d%% of its memory and CPU", c.Sleep.ReservedPercent))
	say(c.Sleep.WantedBy != "", "waits for memory to wake for "+c.Sleep.WantedBy)
	return strings.Join(parts, ", ")
}

// demandText describes the demand of a container, and whether the cluster counts it that way.
func demandText(c api.Container) string {
	d := c.CountedDemand
	if d == (cluster.Demand{}) {
		return ""
	}
	text := cluster.Cores(d.MilliCPU) + " cpus, " + cluster.Bytes(d.RAM) + " of memory"
	if c.Demand.Known() {
		return text + "; it reserves that instead of its limits"
	}
	return text + "; it reserves its limits"
}

func lastWake(s cluster.SleepStatus) string {
	if s.Wakes == 0 {
		return ""
	}
	return fmt.Sprintf("%s, took %s (%s in total)", s.Last.Cause, Millis(s.Last.MS), Count(int(s.Wakes), "wake"))
}

// dhcpLeases describes the lease of each interface that uses DHCP.
func dhcpLeases(c api.Container) string {
	var lines []string
	for _, l := range c.DHCPLeases {
		if l.Address != "" {
			lines = append(lines, l.NIC+" has "+l.Address+" from "+l.Server+" until "+Time(l.Expires))
		}
		if l.Address == "" || l.Error != "" {
			lines = append(lines, cmp.Or(l.Fault(), l.NIC+" has no lease yet"))
		}
	}
	return strings.Join(lines, "\n")
}

// migratable returns "yes", "no: " with the reason, or "-" if unknown.
func migratable(c api.Container) string {
	switch {
	case c.State != cluster.Running || c.Preflight == nil:
		return "-"
	case c.Immovable() == "":
		return "yes"
	}
	return "no: " + c.Immovable()
}

// blockers lists everything that blocks a live migration.
func blockers(c api.Container) string {
	switch migratable(c) {
	case "-":
		return ""
	case "yes":
		return "yes"
	}
	lines := []string{"no"}
	for _, b := range c.Preflight.Blockers {
		lines = append(lines, b.String())
	}
	if c.Preflight.More > 0 {
		lines = append(lines, fmt.Sprintf("and %d more, see 'vzcluster migrate %s --check-only'", c.Preflight.More,
			c.Key()))
	}
	return strings.Join(lines, "\n")
}

// Container describes one container. Only the wide form has the digest of its template.
func Container(c api.Container, wide bool) View {
	if !wide {
		c.Digest = ""
	}
	last := ""
	if m := c.LastMove; m != nil {
		last = fmt.Sprintf("%s -> %s, %s, downtime %s, total %s, %s", m.From, m.To, m.Mode, Downtime(*m),
			Millis(m.TotalMS), cluster.Bytes(m.Bytes))
		if !HadDowntime(*m) {
			last = fmt.Sprintf("%s -> %s, %s, while stopped, total %s, %s", m.From, m.To, m.Mode, Millis(m.TotalMS),
				cluster.Bytes(m.Bytes))
		}
	}
	restarted := ""
	if c.Restarted > 0 {
		restarted = strconv.Itoa(c.Restarted)
	}
	return View{Names: []string{c.Key()}, Fields: slices.Concat([]string{
		"id", strconv.Itoa(c.ID), "name", c.Name, "project", cluster.StoredProject(c.Project), "host", c.Host, "state",
		containerState(c.Summary()), "desired state", string(c.Desired), "detail", c.Detail,
		"needs a restart", c.Pending,
		"project suspended", map[cluster.Desired]string{
			cluster.WantRunning: "yes; it starts when the project is resumed", cluster.WantStopped: "yes",
		}[c.Held],
		"generation", strconv.FormatUint(c.Generation, 10), "template", templateName(&c), "template update",
		templateUpdate(c), "digest", c.Digest, "hostname", c.Hostname, "description", c.Text, "on boot",
		string(c.OnBoot), "disabled", map[bool]string{true: "yes"}[c.Disabled], "snapshots", snapshotNames(c),
		"destroyed", trashedAt(c), "goes to the trash", lifetimeText(c),
		"sleep", sleepText(c), "awake because", c.Awake, "last wake", lastWake(c.Sleep),
		"addresses", strings.Join(c.Addresses, ", "), "dhcp", dhcpLeases(c), "network fault", networkFault(c),
		"mac", c.MAC, "network", c.Network,
		"other interfaces", extraNICs(c), "published", publishedPorts(c), "name servers",
		strings.Join(c.NameServers, ", "), "search domains", strings.Join(c.SearchDomains, ", "), "mounts", mounts(c),
		"allowed sources", strings.Join(c.AllowedSources, ", "), "filter off", strings.Join(c.FilterOff, ", "),
		"dropped frames", droppedFrames(c), "relaxed units", relaxedUnits(c),
		"features", features(c), "uid base", strconv.FormatUint(uint64(c.UIDBase), 10),
	}, applicationPairs(c.Application), haPairs(&c), limitPairs(&c.Spec), []string{
		"storage pool", c.Storage,
		"demand", demandText(c), "user data", map[bool]string{true: "yes"}[c.UserDataDigest != ""],
		"labels", labels(c.Labels), "operation", c.Operation, "created", Time(c.Created), "restart",
		string(c.Restart.OrDefault()), "restarts", restarted, "rules", rulesText(c.Rules), "placement", c.Placement,
		"history", history(c.History), "migratable", blockers(c), "last migration", last, "last backup",
		lastBackup(c.Backup),
	})}
}

// mounts formats a container's mounts in flag syntax.
func mounts(c api.Container) string {
	var parts []string
	for _, m := range c.Mounts {
		parts = append(parts, m.String())
	}
	return strings.Join(parts, ", ")
}

// relaxedUnits lists the units of systemd that run without a part of their sandbox.
func relaxedUnits(c api.Container) string {
	if len(c.RelaxedUnits) == 0 {
		return ""
	}
	var lines []string
	for _, unit := range slices.Sorted(maps.Keys(c.RelaxedUnits)) {
		lines = append(lines, unit+": without "+strings.Join(c.RelaxedUnits[unit], ", "))
	}
	remedy := "these options block live migration; --feature " + cluster.FeatureFullSandboxes + " leaves them on"
	return strings.Join(append(lines, remedy), "\n")
}

// features lists a container's features with their drawbacks.
func features(c api.Container) string {
	var lines []string
	for _, f := range c.Features {
		lines = append(lines, f+": "+cluster.FeatureWarning(f))
	}
	return strings.Join(lines, "\n")
}

// extraNICs lists the network interfaces other than eth0.
func extraNICs(c api.Container) string {
	var parts []string
	for _, n := range c.NICs {
		network := n.Network
		if network == "" {
			network = cluster.DefaultNetwork
		}
		parts = append(parts, strings.TrimSpace(n.Name+" in "+network+" "+strings.Join(n.Addresses, " ")))
		if cluster.ChosenMAC(n.MAC) != "" {
			parts[len(parts)-1] += " (" + n.MAC + ")"
		}
	}
	return strings.Join(parts, ", ")
}

func labels(m map[string]string) string {
	var parts []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		parts = append(parts, k+"="+m[k])
	}
	return strings.Join(parts, ",")
}

// history lists the placement decisions, one per line.
func history(events []cluster.Event) string {
	words := map[string]string{
		cluster.EventPlaced: "placed on TO", cluster.EventMoved: "moved from FROM to TO",
		cluster.EventStayed:     "stayed on FROM instead of moving to TO",
		cluster.EventLagging:    "its standby on TO lagged behind",
		cluster.EventCopyLost:   "its standby on TO lost its copy",
		cluster.EventFailedOver: "failed over from FROM to TO", cluster.EventBlocked: "could not fail over to TO",
	}
	var lines []string
	for _, ev := range events {
		what := strings.NewReplacer("FROM", ev.From, "TO", ev.To).Replace(cmp.Or(words[ev.What], ev.What))
		lines = append(lines, strings.TrimSuffix(Time(ev.At)+" "+what+": "+ev.Why, ": "))
	}
	return strings.Join(lines, "\n")
}

// limitPairs returns the limits as name-value pairs for Record. Unset limits are empty.
func limitPairs(spec *cluster.Spec) (pairs []string) {
	for _, s := range setting.In(cluster.Limits{}) {
		label, value := s.Show(spec)
		pairs = append(pairs, label, value)
	}
	return pairs
}

// rulesText lists a container's placement rules, one per line.
func rulesText(r cluster.Rules) string {
	var lines []string
	say := func(when bool, text string) {
		if when {
			lines = append(lines, text)
		}
	}
	for _, k := range r.Constraints {
		say(true, "requires "+k.String())
	}
	for _, a := range r.Affinities {
		say(true, fmt.Sprintf("prefers %s, weight %d", a.Constraint, a.Weight))
	}
	say(r.Group != "", "group "+r.Group)
	say(r.MaxPerHost > 0, "at most "+Count(r.MaxPerHost, "container")+" of its group per host")
	say(r.MaxPerZone > 0, "at most "+Count(r.MaxPerZone, "container")+" of its group per zone")
	say(r.Priority != 0, fmt.Sprintf("priority %d", r.Priority))
	say(r.Preempt == cluster.PreemptOffline, "preempts lower priorities, offline if needed")
	say(r.Preempt == cluster.PreemptNever, "never preempts")
	say(r.Policy != "", "placement policy "+string(r.Policy))
	say(r.Pinned != "", "pinned to "+r.Pinned)
	say(r.Guarantee > 0, cluster.Bytes(r.Guarantee)+" of memory guaranteed")
	say(r.Stay, "excluded from automatic plans")
	say(r.MaxDowntimeMS > 0, "maximum downtime in plans "+Millis(float64(r.MaxDowntimeMS)))
	say(!r.Window.IsZero(), "migration window "+r.Window.String())
	return strings.Join(lines, "\n")
}

func snapshotNames(c api.Container) string {
	text := ""
	for i, s := range c.Snapshots {
		if i > 0 {
			text += ", "
		}
		text += s.Name
		if s.Memory {
			text += " (with memory)"
		}
	}
	return text
}

// trashedAt returns when a container was destroyed, or "".
func trashedAt(c api.Container) string {
	if !c.InTrash() {
		return ""
	}
	return Time(c.Trashed)
}
