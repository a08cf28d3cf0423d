// Package notify tells mailboxes and webhooks about problems. The current problems are a function of the replicated
// state and of what the sender observes. A notification is their difference from what a target was last told, so there
// is no queue. The leader sends, and so does a host without a leader.
//
// The one rule for callers: the settings of a target are secret, so pass them only to this package, whose errors never
// contain them.
package notify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// The delays of findings, as multiples of config.Timing.Notify.
const (
	moment   = 1   // 30 seconds by default
	brief    = 20  // 10 minutes by default
	extended = 120 // an hour by default
	// uncertain is the delay of a problem that cannot be judged now. It neither begins nor ends.
	uncertain = -1
)

// A disk is nearly full from fullPercent on, and until it is below freePercent.
const fullPercent, freePercent = 90, 85

// finding is a problem, and the time for which it must have lasted before it is reported.
type finding struct {
	cluster.Problem
	delay int
	due   bool // the delay has passed; set by watch
}

// observation is what the leader knows about the cluster.
type observation struct {
	state *state.State
	alive func(host string) bool
	fault func(host string) string // why a live host is unhealthy, or ""
	disks map[string]DiskUsage     // by host; a host that has not answered is missing
	short func(host string) (found []api.Shortage, settled bool)
}

// Shortages returns the resources that a host is short of. If settled is false, others may follow.
type Shortages func(s *state.State, host string, now time.Time) (found []api.Shortage, settled bool)

type findings []finding

func (fs *findings) add(topic cluster.Topic, key string, delay int, summary, detail string) {
	*fs = append(*fs, finding{delay: delay, Problem: cluster.Problem{
		Key: key, Topic: topic, Summary: summary, Detail: oneLine(detail),
	}})
}

// findProblems returns the problems of the cluster, the most serious topic first.
func findProblems(o observation) []finding {
	var fs findings
	// A host that is down costs many containers their standbys. They get time for new ones, so that the host's
	// notification stays the only one. Likewise, a run of backups is reported when it has ended.
	standbyDelay := brief
	backupDelay := 0
	for _, h := range o.state.Hosts() {
		fs.ofHost(o, h)
		if h.State.Awake() && !o.alive(h.Name) {
			standbyDelay = extended
		}
	}
	if slices.ContainsFunc(o.state.Backups().Active(), (*cluster.Operation).HasItems) {
		backupDelay = extended
	}
	fs.ofBackups(o.state)
	fs.ofAllowances(o.state)
	for _, c := range o.state.Containers() {
		if c.InTrash() || c.Desired == cluster.WantDestroyed {
			continue
		}
		fs.ofFailover(c)
		fs.ofStandby(o, c, standbyDelay)
		fs.ofContainer(o, c, backupDelay)
	}
	order := cluster.Topics()
	slices.SortStableFunc(fs,
		func(a, b finding) int { return slices.Index(order, a.Topic) - slices.Index(order, b.Topic) })
	return fs
}

func (fs *findings) ofHost(o observation, h *cluster.Host) {
	key := "host/" + h.Name
	if why := h.State.WhyNotWoken(h.Detail); why != "" {
		fs.add(cluster.TopicHost, key+"/not-woken", 0, h.Name+" failed to wake", why)
	}
	if !h.State.Awake() {
		return
	}
	if !o.alive(h.Name) {
		delay := 0
		if h.State == cluster.HostCordoned && o.state.CountOn(h.Name) == 0 {
			delay = brief // it was drained, probably for a reboot
		}
		fs.add(cluster.TopicHost, key+"/down", delay, h.Name+" is down", affectedBy(o.state, h.Name))
		fs.add(cluster.TopicHost, key+"/unhealthy", uncertain, "", "")
	} else if why := o.fault(h.Name); why != "" {
		fs.add(cluster.TopicHost, key+"/unhealthy", 0, h.Name+" is unhealthy", why)
	}
	fs.ofNetwork(o, h)
	for _, own := range h.Storage {
		key := key + "/storage/" + own.Name
		where := "Storage pool " + own.Name + " on " + h.Name
		if own.Fault != "" {
			fs.add(cluster.TopicDisk, key+"/fault", 0, where+" has a fault", own.Fault)
		} else if own.Warning != "" {
			fs.add(cluster.TopicDisk, key+"/warning", moment, where+" needs attention", own.Warning)
		}
	}
	usage, measured := o.disks[h.Name]
	fs.ofDisk(cluster.TopicDisk, key+"/disk", 0, h.Name, usage.Host, measured)
	fs.ofShortages(o, h.Name, usage.Host.percent() >= fullPercent)
}

// ofShortages adds what a host is short of. diskReported means that its nearly full disk is a problem already.
func (fs *findings) ofShortages(o observation, host string, diskReported bool) {
	found, settled := o.short(host)
	add := func(topic cluster.Topic, key string, resource api.ShortResource, duplicate bool) {
		key = "host/" + host + "/short-of-" + key
		i := slices.IndexFunc(found, func(s api.Shortage) bool { return s.Resource == resource })
		switch {
		case i >= 0 && !duplicate && o.alive(host):
			fs.add(topic, key, moment, host+" is short of "+string(resource),
				found[i].Detail+". To resolve it, "+found[i].Remedy+".")
		case i >= 0, !settled:
			fs.add(topic, key, uncertain, "", "")
		}
	}
	add(cluster.TopicHost, "memory", api.ShortOfMemory, false)
	add(cluster.TopicDisk, "disk", api.ShortOfDisk, diskReported)
}

func (fs *findings) ofNetwork(o observation, h *cluster.Host) {
	if !h.NetworkFault.Exists() {
		return
	}

	var names []string
	for _, id := range h.NetworkFault.Containers {
		if c := o.state.Container(id); c != nil && c.Host == h.Name {
			names = append(names, c.Key())
		}
	}
	fs.add(cluster.TopicHost, "host/"+h.Name+"/network", 0, h.Name+" has a network fault",
		listed("Affected containers", names)+h.NetworkFault.Reason)
}

// affectedBy says what the loss of a host means for the containers.
func affectedBy(s *state.State, host string) string {
	var stranded, unprotected []string
	for _, c := range s.Containers() {
		former, _ := c.FormerOwner()
		hadCopy := c.HA.Replaced == host || former == host
		switch {
		case c.InTrash():
		case c.Host == host:
			stranded = append(stranded, c.Key())
		case c.HA.Standby == host, c.AwaitsStandby() && hadCopy:
			unprotected = append(unprotected, c.Key())
		}
	}
	return listed("Containers that are still on it", stranded) +
		listed("Containers that have no new standby yet", unprotected)
}

func listed(what string, names []string) string {
	const most = 5
	switch {
	case len(names) == 0:
		return ""
	case len(names) > most:
		return fmt.Sprintf("%s: %s and %d more. ", what, strings.Join(names[:most], ", "), len(names)-most)
	}
	return what + ": " + strings.Join(names, ", ") + ". "
}

func (fs *findings) ofDisk(topic cluster.Topic, key string, delay int, owner string, s Space, measured bool) {
	switch percent := s.percent(); {
	case percent >= fullPercent:
		fs.add(topic, key, delay, "The disk of "+owner+" is nearly full",
			fmt.Sprintf("%d%% is used, and %s is free.", percent, cluster.Bytes(s.Available)))
	case percent >= freePercent || !measured:
		fs.add(topic, key, uncertain, "", "")
	}
}

func (fs *findings) ofAllowances(s *state.State) {
	for _, a := range s.Allowances() {
		if key := "limit/" + a.Key; a.NearlyUsedUp() {
			fs.add(cluster.TopicLimit, key, 0, "The "+a.What+" are nearly used up", a.String()+". "+a.Beyond)
		} else if a.Percent() >= freePercent {
			fs.add(cluster.TopicLimit, key, uncertain, "", "")
		}
	}
}

func (fs *findings) ofBackups(s *state.State) {
	for _, t := range s.Backups().Targets() {
		if !t.Damaged.IsZero() {
			fs.add(cluster.TopicBackup, "backup-target/"+t.Name, 0, "Backup target "+t.Name+" is damaged",
				"Run 'vzcluster backup verify' to see the affected backups.")
		}
	}
	for _, p := range s.Backups().Schedules() {
		key := "backup-schedule/" + p.Name
		name := "Backup schedule " + p.Name
		if p.Status.Error != "" {
			fs.add(cluster.TopicBackup, key+"/failed", 0, name+" has failed", p.Status.Error)
		}
		if p.Status.Overdue {
			fs.add(cluster.TopicBackup, key+"/overdue", 0, name+" is overdue",
				"No run has succeeded since "+formatTime(cmp.Or(p.Status.Succeeded, p.Created))+".")
		}
	}
	for _, p := range s.SnapshotSchedules() {
		if p.Status.Error != "" {
			fs.add(cluster.TopicBackup, "snapshot-schedule/"+p.Name, 0, "Snapshot schedule "+p.Name+" has failed",
				p.Status.Error)
		}
	}
}

func keyOf(c *cluster.Container, what string) string {
	return fmt.Sprintf("container/%d/%s", c.ID, what)
}

func nameOf(c *cluster.Container) string { return fmt.Sprintf("container %s (%d)", c.Key(), c.ID) }

// subject returns the name of a container for the start of a sentence.
func subject(c *cluster.Container) string { return "C" + nameOf(c)[1:] }

func (fs *findings) ofFailover(c *cluster.Container) {
	if f := c.HA.Failover; f.Blocked != "" {
		fs.add(cluster.TopicFailover, keyOf(c, "failover"), 0, subject(c)+" cannot fail over", f.Blocked)
	} else if f.Pending() {
		fs.add(cluster.TopicFailover, keyOf(c, "failover"), 0, subject(c)+" waits for its failover", "")
	}
	for _, e := range slices.Backward(c.History) {
		if e.What != cluster.EventFailedOver || c.HA.TakenOver == 0 {
			continue
		}
		detail := "Its state is " + string(c.State) + "."
		if left := c.HA.Left; left.LossMS > 0 {
			detail += fmt.Sprintf(" The writes of up to %s are only on %s.",
				cluster.Seconds(time.Duration(left.LossMS)*time.Millisecond), left.Host)
		}
		fs.add(cluster.TopicFailover, keyOf(c, fmt.Sprint("failover/", c.HA.TakenOver)), 0,
			subject(c)+" has failed over from "+e.From+" to "+e.To, detail)
		added := &(*fs)[len(*fs)-1]
		added.Once = true
		added.Since = e.At.UTC()
		return
	}
}

func (fs *findings) ofStandby(o observation, c *cluster.Container, delay int) {
	why := ""
	switch ha := c.HA; {
	case !c.NeedsStandby():
		return
	case !o.alive(c.Host):
		delay = uncertain
	case ha.Standby == "":
		why = "No host can take its standby."
	case !o.alive(ha.Standby):
		why = "The host of its standby, " + ha.Standby + ", is down."
	case !ha.Ready:
		why = "Its standby on " + ha.Standby + " has no complete copy."
	case ha.Stale:
		why = "Its standby on " + ha.Standby + " is behind by more than the maximum lag."
	default:
		return
	}
	fs.add(cluster.TopicUnprotected, keyOf(c, "standby"), delay, subject(c)+" has no standby that could take over", why)
}

func (fs *findings) ofContainer(o observation, c *cluster.Container, backupDelay int) {
	if c.Backup.Error != "" {
		fs.add(cluster.TopicBackup, keyOf(c, "backup"), backupDelay, "The backup of "+nameOf(c)+" has failed",
			c.Backup.Error)
	}
	if c.DiskFailed() {
		fs.add(cluster.TopicDisk, keyOf(c, "disk-fault"), 0, "The disk of "+nameOf(c)+" has failed", c.DiskFault.Reason)
	} else if c.State == cluster.Failed {
		fs.add(cluster.TopicContainer, keyOf(c, "failed"), 0, subject(c)+" has failed", c.Detail)
	}
	if why, lost := strings.CutPrefix(c.Detail, cluster.WakeLostMemory); lost {
		fs.add(cluster.TopicHost, keyOf(c, "wake"), 0, subject(c)+" was restarted, because it could not wake",
			"It no longer sleeps by itself. 'vzcluster support-bundle' collects the log. The cause: "+why)
	}
	space, measured := o.disks[c.Host].Containers[c.ID]
	fs.ofDisk(cluster.TopicContainerDisk, keyOf(c, "disk"), brief, nameOf(c), space, measured)
}

// instant is one moment by two clocks.
type instant struct {
	now  time.Time // has a monotonic reading, and times all delays
	date time.Time // is shown and stored
}

// watch remembers since when each problem has lasted. The zero value is ready to use.
type watch struct{ since map[string]time.Time }

// markDue sets the time of each finding, and marks those that have lasted for their delay.
func (w *watch) markDue(found []finding, unit time.Duration, at instant) []finding {
	since := map[string]time.Time{}
	for i := range found {
		if f := &found[i]; f.delay != uncertain {
			since[f.Key] = cmp.Or(w.since[f.Key], at.now)
			lasted := at.now.Sub(since[f.Key])
			f.Since = cmp.Or(f.Since, at.date.Add(-lasted).Truncate(time.Second))
			f.due = lasted >= time.Duration(f.delay)*unit
		}
	}
	w.since = since
	return found
}
