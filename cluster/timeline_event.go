package cluster

import (
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// NewEvent returns an event about the container.
func (c *Container) NewEvent(t EventType, message, detail string) TimelineEvent {
	return TimelineEvent{
		Type: t, Project: ProjectName(c.Project), Container: c.ID, Name: c.Name, Host: c.Host, Message: message,
		Detail: detail,
	}
}

// MismatchEvent returns the event for a sample of blocks in which the copy on a host differed from the disks of c.
func (c *Container) MismatchEvent(host string) TimelineEvent {
	return c.NewEvent(TypeStorageMismatch, "had an unrecorded difference in its copy on "+host,
		"all of its data is compared now; check the disks of "+c.Host+" and "+host+" for faults")
}

// EventType classifies an event of the timeline. The part before the dot is its group.
type EventType string

// The types of event.
const (
	TypeContainerCreated   EventType = "container.created"
	TypeContainerPlaced    EventType = "container.placed"
	TypeContainerRenamed   EventType = "container.renamed"
	TypeContainerStarted   EventType = "container.started"
	TypeContainerStopped   EventType = "container.stopped"
	TypeContainerSuspended EventType = "container.suspended"
	TypeContainerSlept     EventType = "container.slept"
	TypeContainerWoke      EventType = "container.woke"
	TypeWakeFailed         EventType = "container.wake-failed"
	TypeContainerFailed    EventType = "container.failed"
	TypeContainerRestarted EventType = "container.restarted"
	TypeContainerExpiring  EventType = "container.expiring"
	TypeContainerTrashed   EventType = "container.trashed"
	TypeContainerRestored  EventType = "container.restored"
	TypeContainerDestroyed EventType = "container.destroyed"

	// A container removed an address or its default route, or a host cannot repair its network.
	TypeNetworkLost     EventType = "network.lost"
	TypeNetworkRestored EventType = "network.restored"

	TypeDHCPLeased EventType = "dhcp.leased" // an interface got an address, or a failure has ended
	TypeDHCPFailed EventType = "dhcp.failed"

	TypeFloatingMoved     EventType = "floating.moved"
	TypeFloatingTakenOver EventType = "floating.taken-over"

	TypeTaskDone   EventType = "task.done"
	TypeTaskFailed EventType = "task.failed"

	TypeBackupDone     EventType = "backup.done"
	TypeBackupFailed   EventType = "backup.failed" // also a restore, a verification or a pruning
	TypeBackupOverdue  EventType = "backup.overdue"
	TypeBackupRestored EventType = "backup.restored"

	TypeMigrationStarted EventType = "migration.started"
	TypeMigrationDone    EventType = "migration.done"
	TypeMigrationFailed  EventType = "migration.failed"

	TypeFailoverStarted EventType = "failover.started"
	TypeFailoverAborted EventType = "failover.aborted"
	TypeFailoverBlocked EventType = "failover.blocked"
	TypeFailoverDone    EventType = "failover.done"

	TypeStandbyReady    EventType = "standby.ready"
	TypeStandbyLagging  EventType = "standby.lagging"
	TypeStandbyCopyLost EventType = "standby.copy-lost"
	TypeStandbyDiverged EventType = "standby.diverged" // it had writes that the owner lacks, and became an orphan

	TypePlanProposed EventType = "plan.proposed"
	TypePlanStarted  EventType = "plan.started"
	TypePlanPaused   EventType = "plan.paused"
	TypePlanDone     EventType = "plan.done"
	TypePlanFailed   EventType = "plan.failed"

	TypeHostJoined    EventType = "host.joined"
	TypeHostChanged   EventType = "host.changed"
	TypeHostDown      EventType = "host.down"
	TypeHostUnhealthy EventType = "host.unhealthy"
	TypeHostUp        EventType = "host.up"
	TypeHostBooted    EventType = "host.booted"
	TypeHostRemoved   EventType = "host.removed"
	TypeHostShort     EventType = "host.short"

	TypeStorageAdded    EventType = "storage.added"
	TypeStorageRemoved  EventType = "storage.removed"
	TypeStorageFault    EventType = "storage.fault"
	TypeStorageWarning  EventType = "storage.warning"
	TypeStorageRestored EventType = "storage.restored"
	TypeStorageMismatch EventType = "storage.mismatch" // a copy of a disk was not what its records said

	TypeLimitHit EventType = "limit.hit"

	TypeRequestChange EventType = "request.change"
	// A command was run in a container, or its files were read or written.
	TypeRequestAccess  EventType = "request.access"
	TypeRequestRefused EventType = "request.refused"
	TypeRequestFailed  EventType = "request.failed"

	TypeEventsLost EventType = "events.lost" // a host could not keep the events that it had to record
)

// EventTypes returns all types of event.
func EventTypes() []EventType {
	return []EventType{
		TypeContainerCreated, TypeContainerPlaced, TypeContainerRenamed, TypeContainerStarted, TypeContainerStopped,
		TypeContainerSuspended, TypeContainerFailed, TypeContainerRestarted, TypeContainerTrashed,
		TypeContainerRestored, TypeContainerSlept, TypeContainerWoke, TypeWakeFailed, TypeContainerExpiring,
		TypeContainerDestroyed, TypeTaskDone, TypeTaskFailed, TypeMigrationStarted, TypeMigrationDone,
		TypeMigrationFailed,
		TypeBackupDone, TypeBackupFailed, TypeBackupOverdue, TypeBackupRestored,
		TypeNetworkLost, TypeNetworkRestored, TypeDHCPLeased, TypeDHCPFailed, TypeFloatingMoved, TypeFloatingTakenOver,
		TypeFailoverStarted, TypeFailoverAborted, TypeFailoverBlocked, TypeFailoverDone,
		TypeStandbyReady, TypeStandbyLagging, TypeStandbyCopyLost, TypeStandbyDiverged,
		TypePlanProposed, TypePlanStarted, TypePlanPaused, TypePlanDone, TypePlanFailed,
		TypeHostJoined, TypeHostChanged, TypeHostDown, TypeHostUnhealthy, TypeHostUp, TypeHostBooted, TypeHostRemoved,
		TypeHostShort,
		TypeStorageAdded, TypeStorageRemoved, TypeStorageFault, TypeStorageWarning, TypeStorageRestored,
		TypeStorageMismatch,
		TypeLimitHit, TypeRequestChange, TypeRequestAccess, TypeRequestRefused, TypeRequestFailed, TypeEventsLost,
	}
}

// Since implements Leveled.
func (t EventType) Since() Level {
	if t.Is("storage") || t == TypeContainerExpiring {
		return 3
	}
	return FirstLevel
}

// Is reports whether t is the named type, or belongs to the named group.
func (t EventType) Is(name string) bool {
	group, _, _ := strings.Cut(string(t), ".")
	return name == group || name == string(t)
}

// TimelineEvent is one event of the timeline. It never changes once it is stored.
type TimelineEvent struct {
	// ID grows with every event. It derives from the time of the commit, so that it keeps growing after a recovery from
	// an older state, and does not tell a project how many events the others have.
	ID   uint64    `json:"id,omitempty"`
	Time time.Time `json:"time"`
	Type EventType `json:"type"`
	// spelled out, also for the default project; empty: the cluster's event
	Project   string `json:"project,omitempty"`
	Container int    `json:"container,omitempty"`
	Name      string `json:"name,omitempty"` // of the container
	Host      string `json:"host,omitempty"`
	Operation string `json:"operation,omitempty"`
	Resource  string `json:"resource,omitempty"` // limit.hit: the user beancounter
	Message   string `json:"message"`            // the project's users may read it
	Detail    string `json:"detail,omitempty"`   // may name hosts, so the project's users may not read it
	Count     int64  `json:"count,omitempty"`    // occurrences that the event stands for; 0 means 1

	// The remaining fields describe a request.
	User     string `json:"user,omitempty"` // empty: not authenticated
	Address  string `json:"address,omitempty"`
	Confined bool   `json:"confined,omitempty"` // User belongs to Project
	Request  string `json:"request,omitempty"`  // method and path
	Outcome  string `json:"outcome,omitempty"`  // "ok", "accepted", or an error code
}

// Limits of an event's texts, in bytes.
const (
	maxEventWord = 64
	MaxEventText = 400
)

// Clean returns the event with short, printable texts, so that no text can forge a line or control a terminal.
func (e TimelineEvent) Clean() TimelineEvent {
	for _, word := range []*string{
		(*string)(&e.Type), &e.Project, &e.Name, &e.Host, &e.Operation, &e.Resource, &e.User, &e.Address, &e.Outcome,
	} {
		*word = printable(*word, maxEventWord)
	}
	for _, text := range []*string{&e.Message, &e.Detail, &e.Request} {
		*text = printable(*text, MaxEventText)
	}
	e.Time = e.Time.UTC().Truncate(time.Millisecond)
	return e
}

// printable replaces control and format characters, and cuts s to at most limit bytes. It uses only Unicode categories
// that rarely change, because every version of the agent must get the same result.
func printable(s string, limit int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.In(r, unicode.Cc, unicode.Cf, unicode.Zl, unicode.Zp) {
			return '?'
		}
		return r
	}, s)
	if len(s) <= limit {
		return s
	}
	const more = "..."
	end := limit - len(more)
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + more
}

// eventUnit is the amount of text, in bytes, for which an event is charged one unit of its budget.
const eventUnit = 256

func (e *TimelineEvent) Units() int {
	return 1 + (len(e.Type)+len(e.Project)+len(e.Name)+len(e.Host)+len(e.Operation)+len(e.Resource)+len(e.Message)+
		len(e.Detail)+len(e.User)+len(e.Address)+len(e.Request)+len(e.Outcome))/eventUnit
}

// eventClass separates events that must not push each other out.
type eventClass struct {
	name      string
	Units     int // of one project, or of the cluster
	PerSource int // of one container, or of one user
}

func (e *TimelineEvent) Class() eventClass {
	switch e.Type {
	case TypeContainerStarted, TypeContainerStopped, TypeContainerSuspended, TypeContainerFailed,
		TypeContainerRestarted:
		return eventClass{"runs", 4000, 200}
	case TypeContainerSlept, TypeContainerWoke, TypeWakeFailed:
		return eventClass{"sleep", 4000, 100}
	case TypeLimitHit, TypeStandbyLagging, TypeStandbyReady:
		return eventClass{"limits", 2000, 200}
	case TypeBackupDone:
		return eventClass{"backups", 2000, 100}
	case TypeBackupFailed:
		return eventClass{"failed backups", 2000, 100}
	case TypeRequestAccess:
		return eventClass{e.requester() + " access", 4000, 2000}
	case TypeRequestChange:
		return eventClass{e.requester() + " changes", 8000, 4000}
	case TypeRequestRefused, TypeRequestFailed:
		return eventClass{e.requester() + " refusals", 1000, 500}
	}
	return eventClass{"history", 4000, 400}
}

func (e *TimelineEvent) requester() string {
	switch {
	case e.Confined:
		return "project"
	case e.User == "":
		return "anonymous"
	}
	return "cluster"
}

// Budget names the part of the timeline that stores the event. Events push out only events of the same budget, until
// the whole timeline is full.
func (e *TimelineEvent) Budget() string { return e.Project + "/" + e.Class().name }

// SameSource reports whether two events of one budget come from the same user, container or host.
func (e *TimelineEvent) SameSource(o *TimelineEvent) bool {
	switch {
	case e.Request != "":
		return e.User == o.User
	case e.Container != 0:
		return e.Container == o.Container
	}
	return o.Container == 0 && e.Host == o.Host
}
