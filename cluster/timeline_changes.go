package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"
)

// ApplyAt is Apply for a command of the log, which the leader appended at a time. It also adds the command's effects to
// the timeline, so that a change and its events are committed together.
func (s *State) ApplyAt(c Command, at time.Time) (next *State, result any, err error) {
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
	for _, id := range next.changedContainers(s) {
		events = append(events, containerEvents(s.Container(id), next.Container(id))...)
		next.countFailover(s.Container(id), next.Container(id))
	}
	next.reported = nil
	next.addEvents(at, events)
	return next, result, nil
}

// changedKeys returns the sorted keys whose records were added, replaced or removed.
func changedKeys[V any](old, now map[string]*V) (keys []string) {
	if reflect.ValueOf(old).UnsafePointer() == reflect.ValueOf(now).UnsafePointer() {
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

// changedContainers returns the sorted CTIDs of at least those containers that differ from old.
func (s *State) changedContainers(old *State) []int {
	ids, known := s.ChangedSince(old)
	if !known {
		for _, c := range slices.Concat(old.list(), s.list()) {
			ids = append(ids, c.ID)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// NewEvent returns an event about the container.
func (c *Container) NewEvent(t EventType, message, detail string) TimelineEvent {
	return TimelineEvent{Type: t, Project: ProjectName(c.Project), Container: c.ID, Name: c.Name, Host: c.Host, Message: message, Detail: detail}
}

// containerEvents describes a change of a container's record. Either record may be nil.
func containerEvents(old, c *Container) (events []TimelineEvent) {
	switch {
	case old == c:
		return nil
	case c == nil:
		return []TimelineEvent{old.NewEvent(TypeContainerDestroyed, "was destroyed and its data deleted", "")}
	case old == nil:
		where := "on " + c.Host
		if c.Waiting() {
			where = "it waits for capacity"
		}
		return []TimelineEvent{c.NewEvent(TypeContainerCreated, "was created from "+c.Template, where)}
	}
	when := func(happened bool, t EventType, message, detail string) {
		if happened {
			events = append(events, c.NewEvent(t, message, detail))
		}
	}
	when(c.InTrash() && !old.InTrash(), TypeContainerTrashed, "was destroyed and moved to the trash", "")
	when(old.InTrash() && !c.InTrash(), TypeContainerRestored, "was restored from the trash", "")
	when(c.Name != old.Name, TypeContainerRenamed, "was renamed from "+old.Name, "")
	failedOver := c.HA.TakenOver != old.HA.TakenOver
	when(c.HA.Attempts != old.HA.Attempts, TypeFailoverStarted, "began to fail over", fmt.Sprintf("from %s to %s", c.Host, c.HA.Standby))
	when(old.HA.Failover.Pending() && !c.HA.Failover.Pending() && !failedOver, TypeFailoverAborted, "did not fail over", "it stays on "+c.Host)
	for _, h := range c.History {
		if !slices.Contains(old.History, h) {
			when(h.What == EventPlaced, TypeContainerPlaced, "got a host", joinDetail("on "+h.To, h.Why))
			when(h.What == EventFailedOver, TypeFailoverDone, "failed over", joinDetail("from "+h.From+" to "+h.To, h.Why))
			when(h.What == EventBlocked, TypeFailoverBlocked, "cannot fail over, and waits for its host", h.Why)
			when(h.What == EventLagging, TypeStandbyLagging, "its standby lags behind the RPO", joinDetail("standby on "+h.To, h.Why))
			when(h.What == EventCopyLost, TypeStandbyCopyLost, "its standby has no usable copy", "standby on "+h.To)
		}
	}
	current := func(h HA) bool { return h.Ready && !h.Lagging }
	when(current(c.HA) && !current(old.HA), TypeStandbyReady, "its standby is up to date", "standby on "+c.HA.Standby)
	when(c.Restarted > old.Restarted && !failedOver, TypeContainerRestarted, "was restarted without a request", c.Detail)
	if c.NetworkFault != old.NetworkFault && c.State == Running {
		when(c.NetworkFault != "", TypeNetworkLost, "lost part of its network configuration", c.NetworkFault)
		when(c.NetworkFault == "", TypeNetworkRestored, "has its network configuration again", "")
	}
	if c.State != old.State {
		when(c.State == Running && old.State != Migrating, TypeContainerStarted, "started", c.StartWarning())
		when(c.State == Stopped && old.State != Pending, TypeContainerStopped, "stopped", c.Detail)
		when(c.State == Suspended, TypeContainerSuspended, "was suspended", "")
		when(c.State == Failed, TypeContainerFailed, "failed", c.Detail)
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
func operationEvents(old, op *Operation, ct *Container) []TimelineEvent {
	if old != nil && old.Status == op.Status || op.Status == OpCommitted {
		return nil
	}
	var e TimelineEvent
	switch {
	case op.Backup != nil:
		return backupEvents(op)
	case op.Kind != OpMigrate && !op.Kind.Local():
		e = planEvent(op)
	case ct == nil:
		return nil
	case op.Kind == OpMigrate:
		e = migrationEvent(op, ct)
	case !op.Final():
		return nil
	default:
		what := string(op.Kind)
		if op.Task != nil && op.Task.Snapshot != "" {
			what += " " + op.Task.Snapshot
		}
		if e = ct.NewEvent(TypeTaskDone, what+" finished", ""); op.Status != OpDone {
			e = ct.NewEvent(TypeTaskFailed, what+" failed", op.Error)
		}
	}
	e.Operation = op.ID
	return []TimelineEvent{e}
}

func migrationEvent(op *Operation, ct *Container) TimelineEvent {
	route := fmt.Sprintf("from %s to %s", op.From, op.To)
	switch {
	case !op.Final():
		return ct.NewEvent(TypeMigrationStarted, "began to migrate ("+op.Mode+")", joinDetail(route, op.Why))
	case op.Status != OpDone:
		return ct.NewEvent(TypeMigrationFailed, "was not migrated", joinDetail(route, op.Error))
	case op.Restarted:
		return ct.NewEvent(TypeMigrationDone, "was migrated, and restarted from disk after a fault", route)
	case op.Result == nil:
		return ct.NewEvent(TypeMigrationDone, "was migrated", route)
	}
	return ct.NewEvent(TypeMigrationDone, fmt.Sprintf("was migrated (%s) with %.0f ms of downtime", op.Mode, op.Result.DowntimeMS), route)
}

func planEvent(op *Operation) TimelineEvent {
	t := map[OperationStatus]EventType{OpProposed: TypePlanProposed, OpRunning: TypePlanStarted, OpPaused: TypePlanPaused, OpDone: TypePlanDone}[op.Status]
	name := string(op.Kind)
	if op.Host != "" {
		name += " " + op.Host
	}
	return TimelineEvent{
		Type: cmp.Or(t, TypePlanFailed), Host: op.Host, Detail: cmp.Or(op.Error, op.Why),
		Message: fmt.Sprintf("the plan '%s' is %s (moves: %d)", name, op.Status, len(op.Steps)),
	}
}

// hostEvents describes a change of a host's record. Either record may be nil.
func hostEvents(old, h *Host) (events []TimelineEvent) {
	switch {
	case h == nil:
		return []TimelineEvent{{Type: TypeHostRemoved, Host: old.Name, Message: old.Name + " was removed from the cluster"}}
	case old == nil:
		return []TimelineEvent{{Type: TypeHostJoined, Host: h.Name, Message: h.Name + " joined the cluster"}}
	}
	if old.Boot != "" && h.Boot != old.Boot {
		events = append(events, TimelineEvent{Type: TypeHostBooted, Host: h.Name, Message: h.Name + " booted"})
	}
	if h.State != old.State {
		events = append(events, TimelineEvent{Type: TypeHostChanged, Host: h.Name, Message: fmt.Sprintf("%s is %s", h.Name, h.State), Detail: h.Detail})
	}
	return events
}
