package state

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// ApplyAt is Apply for a command of the log, which the leader appended at a time. It also adds the command's effects to
// the timeline and the usage records, so that they are committed together with the change.
func (s *State) ApplyAt(c Command, at time.Time) (next *State, result any, err error) {
	defer s.refuseOnPanic(c, &next, &result, &err)
	next, result, err = s.Apply(c)
	if next == s {
		return next, result, err
	}
	events := slices.Clip(next.reported)
	for _, name := range changedKeys(s.hosts, next.hosts) {
		events = append(events, hostEvents(s.hosts[name], next.hosts[name])...)
		if next.hosts[name] == nil {
			next.timeline.setHost(name, hostLog{})
		}
	}
	for _, name := range changedKeys(s.projects, next.projects) {
		if s.Project(name) == nil {
			next.timeline.retire(name)
		}
	}
	for _, id := range changedKeys(s.operations, next.operations) {
		if op := next.operations[id]; op != nil {
			ct := cmp.Or(next.Container(op.Container), s.Container(op.Container))
			events = append(events, operationEvents(s.operations[id], op, ct)...)
			next.countMigration(s.operations[id], op)
		}
	}
	for _, id := range next.ChangedContainers(s) {
		events = append(events, containerEvents(s.Container(id), next.Container(id))...)
		next.countFailover(s.Container(id), next.Container(id))
	}
	next.reported = nil
	next.addEvents(at, events)
	if !at.IsZero() {
		next.keepBooks(s, c, at.UnixMilli())
	}
	return next, result, nil
}

// changedKeys returns the sorted keys whose records were added, replaced or removed.
func changedKeys[V any](old, now map[string]*V) (keys []string) {
	if sameMap(old, now) {
		return nil
	}
	for _, m := range []map[string]*V{old, now} {
		for key := range maps.Keys(m) {
			if old[key] != now[key] {
				keys = append(keys, key)
			}
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

// ChangedContainers returns the sorted CTIDs of at least those containers that differ from old.
func (s *State) ChangedContainers(old *State) []int {
	ids, known := s.ChangedSince(old)
	if !known {
		for _, c := range slices.Concat(old.list(), s.containers.all()) {
			ids = append(ids, c.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// containerEvents describes a change of a container's record. Either record may be nil.
func containerEvents(old, c *cluster.Container) (events []cluster.TimelineEvent) {
	switch {
	case old == c:
		return nil
	case c == nil:
		return []cluster.TimelineEvent{
			old.NewEvent(cluster.TypeContainerDestroyed, "was destroyed and its data deleted", ""),
		}
	case old == nil:
		where := "on " + c.Host
		if c.Waiting() {
			where = "it waits for capacity"
		}
		return []cluster.TimelineEvent{c.NewEvent(cluster.TypeContainerCreated, "was created from "+c.Template, where)}
	}
	when := func(happened bool, t cluster.EventType, message, detail string) {
		if happened {
			events = append(events, c.NewEvent(t, message, detail))
		}
	}
	when(c.InTrash() && !old.InTrash(), cluster.TypeContainerTrashed, "was destroyed and moved to the trash", "")
	when(old.InTrash() && !c.InTrash(), cluster.TypeContainerRestored, "was restored from the trash", "")
	when(c.Name != old.Name, cluster.TypeContainerRenamed, "was renamed from "+old.Name, "")
	when(c.Project != old.Project, cluster.TypeContainerRenamed, "was moved here from another project", "")
	failedOver := c.HA.TakenOver != old.HA.TakenOver
	when(c.HA.Attempts != old.HA.Attempts, cluster.TypeFailoverStarted, "began to fail over",
		fmt.Sprintf("from %s to %s", c.Host, c.HA.Standby))
	when(old.HA.Failover.Pending() && !c.HA.Failover.Pending() && !failedOver, cluster.TypeFailoverAborted,
		"did not fail over", "it stays on "+c.Host)
	for _, h := range c.History {
		if !slices.Contains(old.History, h) {
			when(h.What == cluster.EventPlaced, cluster.TypeContainerPlaced, "got a host",
				joinDetail("on "+h.To, h.Why))
			when(h.What == cluster.EventFailedOver, cluster.TypeFailoverDone, "failed over",
				joinDetail("from "+h.From+" to "+h.To, h.Why))
			when(h.What == cluster.EventBlocked, cluster.TypeFailoverBlocked,
				"cannot fail over, and waits for its host", h.Why)
			when(h.What == cluster.EventLagging, cluster.TypeStandbyLagging, "its standby lags behind the RPO",
				joinDetail("standby on "+h.To, h.Why))
			when(h.What == cluster.EventCopyLost, cluster.TypeStandbyCopyLost, "its standby has no usable copy",
				"standby on "+h.To)
		}
	}
	current := func(h cluster.HA) bool { return h.Ready && !h.Lagging }
	when(current(c.HA) && !current(old.HA), cluster.TypeStandbyReady, "its standby is up to date",
		"standby on "+c.HA.Standby)
	when(c.Restarted > old.Restarted && !failedOver, cluster.TypeContainerRestarted, "was restarted without a request",
		c.Detail)
	if c.NetworkFault != old.NetworkFault && c.State == cluster.Running {
		when(c.NetworkFault != "", cluster.TypeNetworkLost, "lost part of its network configuration", c.NetworkFault)
		when(c.NetworkFault == "", cluster.TypeNetworkRestored, "has its network configuration again", "")
	}
	events = append(events, dhcpEvents(old, c)...)
	if e, happened := sleepEvent(old, c); happened {
		return append(events, e)
	}
	if c.State != old.State {
		when(c.State == cluster.Running && old.State != cluster.Migrating, cluster.TypeContainerStarted, "started",
			c.StartWarning())
		when(c.State == cluster.Stopped && old.State != cluster.Pending, cluster.TypeContainerStopped, "stopped",
			c.Detail)
		when(c.State == cluster.Suspended, cluster.TypeContainerSuspended, "was suspended", "")
		when(c.State == cluster.Failed, cluster.TypeContainerFailed, "failed", c.Detail)
	}
	return events
}

func joinDetail(what, why string) string {
	if what == "" || why == "" {
		return what + why
	}
	return what + ": " + why
}

// operationEvents describes a change of an operation's status. Old and ct, the operation's container, may be nil.
func operationEvents(old, op *cluster.Operation, ct *cluster.Container) []cluster.TimelineEvent {
	unchanged := old != nil && old.Status == op.Status
	if unchanged || op.Status == cluster.OpCommitted {
		return nil
	}
	var e cluster.TimelineEvent
	switch {
	case op.Backup != nil:
		return backupEvents(op)
	case op.IsPlan():
		e = planEvent(op)
	case ct == nil:
		return nil
	case op.Kind == cluster.OpMigrate:
		e = migrationEvent(op, ct)
	case !op.Final():
		return nil
	case op.Status == cluster.OpDone && op.Kind == cluster.OpClones: // each clone has its own event
		return nil
	case op.Status == cluster.OpDone && op.Task != nil && op.Task.Schedule != "": // it would push out other events
		return nil
	default:
		what := string(op.Kind)
		if op.Task != nil && op.Task.Snapshot != "" {
			what += " " + op.Task.Snapshot
		}
		e = ct.NewEvent(cluster.TypeTaskDone, what+" finished", op.PauseNote())
		if op.Status != cluster.OpDone {
			e = ct.NewEvent(cluster.TypeTaskFailed, what+" failed", op.Error)
		}
	}
	e.Operation = op.ID
	return []cluster.TimelineEvent{e}
}

func migrationEvent(op *cluster.Operation, ct *cluster.Container) cluster.TimelineEvent {
	route := fmt.Sprintf("from %s to %s", op.From, op.To)
	if op.Storage != "" {
		route += ", into storage pool " + op.Storage
	}
	switch {
	case !op.Final():
		return ct.NewEvent(cluster.TypeMigrationStarted, "began to migrate ("+op.Mode+")", joinDetail(route, op.Why))
	case op.Status != cluster.OpDone:
		return ct.NewEvent(cluster.TypeMigrationFailed, "was not migrated", joinDetail(route, op.Error))
	case op.Restarted:
		return ct.NewEvent(cluster.TypeMigrationDone, "was migrated, and restarted from disk after a fault", route)
	case op.Result == nil:
		return ct.NewEvent(cluster.TypeMigrationDone, "was migrated", route)
	case op.Result.DowntimeIsPartial():
		return ct.NewEvent(cluster.TypeMigrationDone,
			fmt.Sprintf("was migrated (%s) with at least %.0f ms of downtime", op.Mode, op.Result.DowntimeMS), route)
	}
	return ct.NewEvent(cluster.TypeMigrationDone,
		fmt.Sprintf("was migrated (%s) with %.0f ms of downtime", op.Mode, op.Result.DowntimeMS), route)
}

func planEvent(op *cluster.Operation) cluster.TimelineEvent {
	t := map[cluster.OperationStatus]cluster.EventType{
		cluster.OpProposed: cluster.TypePlanProposed, cluster.OpRunning: cluster.TypePlanStarted,
		cluster.OpPaused: cluster.TypePlanPaused, cluster.OpDone: cluster.TypePlanDone,
	}[op.Status]
	name := string(op.Kind)
	if op.Host != "" {
		name += " " + op.Host
	}
	return cluster.TimelineEvent{
		Type: cmp.Or(t, cluster.TypePlanFailed), Host: op.Host, Detail: cmp.Or(op.Error, op.Why),
		Message: fmt.Sprintf("the plan '%s' is %s (moves: %d)", name, op.Status, len(op.Steps)),
	}
}

// hostEvents describes a change of a host's record. Either record may be nil.
func hostEvents(old, h *cluster.Host) (events []cluster.TimelineEvent) {
	switch {
	case h == nil:
		return []cluster.TimelineEvent{
			{Type: cluster.TypeHostRemoved, Host: old.Name, Message: old.Name + " was removed from the cluster"},
		}
	case old == nil:
		return []cluster.TimelineEvent{
			{Type: cluster.TypeHostJoined, Host: h.Name, Message: h.Name + " joined the cluster"},
		}
	}
	if old.Boot != "" && h.Boot != old.Boot {
		events = append(events,
			cluster.TimelineEvent{Type: cluster.TypeHostBooted, Host: h.Name, Message: h.Name + " booted"})
	}
	if h.State != old.State {
		events = append(events,
			cluster.TimelineEvent{
				Type: cluster.TypeHostChanged, Host: h.Name, Message: fmt.Sprintf("%s is %s", h.Name, h.State),
				Detail: h.Detail,
			})
	}
	return append(events, storageEvents(old, h)...)
}

// Totals returns the totals of a host.
func (t *Timeline) Totals(host string) cluster.Totals { return t.hosts[host].Totals }

// count changes the totals of a host, unless the host was removed.
func (s *State) count(host string, change func(*cluster.Totals)) {
	if s.hosts[host] != nil {
		log := s.timeline.hosts[host]
		change(&log.Totals)
		s.timeline.setHost(host, log)
	}
}

// countMigration counts op if it is a migration that has just ended. Old, its previous record, may be nil.
func (s *State) countMigration(old, op *cluster.Operation) {
	mode := slices.Index(cluster.Modes(), op.Mode)
	if op.Kind != cluster.OpMigrate || mode < 0 {
		return
	}
	counted := old != nil && old.Final()
	if !op.Final() || counted {
		return
	}
	s.count(op.To, func(t *cluster.Totals) { addMigration(&t.Migrations[mode], op) })
}

func addMigration(m *cluster.MigrationTotals, op *cluster.Operation) {
	switch {
	case op.Refused:
		m.Refused++
	case op.Status != cluster.OpDone:
		m.Failed++
	case op.Restarted:
		m.Restarted++
	default:
		m.Done++
	}
	if op.Result != nil && op.Result.DowntimeMS > 0 {
		bucket, _ := slices.BinarySearch(cluster.DowntimeBoundsMS(), op.Result.DowntimeMS)
		m.Downtimes[bucket]++
		m.DowntimeMS += op.Result.DowntimeMS
	}
}

// countFailover counts the failover that has changed a container's record from old to c, if any. Either may be nil.
func (s *State) countFailover(old, c *cluster.Container) {
	if old != nil && c != nil && c.HA.TakenOver > old.HA.TakenOver {
		s.count(c.Host, func(t *cluster.Totals) { t.Failovers++ })
	}
}
