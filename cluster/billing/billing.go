// Package billing defines the usage records: what each container has reserved and used in each month. It has no clock.
// Times are Unix times in milliseconds, and all arithmetic is in integers, so that every replica gets the same result.
//
// The one rule for callers: an Account that is in the state is immutable; change only a Clone.
package billing

import (
	"iter"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// KeptMonths is the number of complete months that are kept, in addition to the current one.
const KeptMonths = 13

// Month is a calendar month in UTC, counted from January of the year 0.
type Month int

// MonthOf returns the month of a time.
func MonthOf(ms int64) Month {
	year, month, _ := time.UnixMilli(ms).UTC().Date()
	return Month(year*12 + int(month) - 1)
}

const monthLayout = "2006-01"

// ParseMonth parses a month such as "2026-12".
func ParseMonth(text string) (Month, error) {
	t, err := time.Parse(monthLayout, text)
	if err != nil {
		return 0, cluster.Refuse(cluster.ErrInvalid, "invalid month %q; give the year and the month, such as 2026-12",
			text)
	}
	return MonthOf(t.UnixMilli()), nil
}

// Start returns the first instant of the month.
func (m Month) Start() time.Time {
	return time.Date(int(m)/12, time.Month(m%12+1), 1, 0, 0, 0, 0, time.UTC)
}

// String returns the month in the form that ParseMonth reads.
func (m Month) String() string { return m.Start().Format(monthLayout) }

// Split yields the months between two times, each with the milliseconds that fall into it.
func Split(from, to int64) iter.Seq2[Month, int64] {
	return func(yield func(Month, int64) bool) {
		for at := from; at < to; {
			month := MonthOf(at)
			end := min(to, (month + 1).Start().UnixMilli())
			if !yield(month, end-at) {
				return
			}
			at = end
		}
	}
}

// Column is an index into Totals. Snapshots depend on the order, so add columns at the end.
type Column int

// The columns of Totals.
const (
	// Milliseconds in each state. Together they are the time for which the container existed.
	Running Column = iota
	Sleeping
	Suspended
	Stopped
	Unknown // it was running or sleeping, but its host was down or silent
	Pending
	Trashed

	// Reservations, multiplied by milliseconds.
	RAM  // MiB
	CPU  // millicores
	Disk // MiB

	// Measured by the hosts.
	CPUTime // microseconds
	LocalIn // bytes, like the next three
	LocalOut
	OutsideIn
	OutsideOut

	Columns // their number
)

// Totals holds the sums of one month. It is an array, because a large cluster stores more than a million of them.
type Totals [Columns]int64

// Record is the usage of one container in one month.
type Record struct {
	Month  Month  `json:"month"`
	Name   string `json:"name"` // the last one that the container had in the month
	Totals Totals `json:"totals"`
}

// Key identifies a container, even if its CTID is reused.
type Key struct {
	ID      int   `json:"id"`
	Created int64 `json:"created"` // Unix time in nanoseconds
}

// KeyOf returns the key of a container.
func KeyOf(c *cluster.Container) Key { return Key{c.ID, c.Created.UnixNano()} }

// Rate is everything about a container that decides how its records grow with time.
type Rate struct {
	Name           string
	Host           string
	State          Column
	RAM, CPU, Disk int64 // in the units of the columns
}

// RateOf returns the rate of a container.
func RateOf(c *cluster.Container) Rate {
	r := Rate{Name: c.Name, Host: c.Host, State: stateOf(c)}
	if !c.Waiting() {
		const mib = 1 << 20
		need := c.NeedByLimits() // a customer pays for the limits, however the cluster packs them
		r.RAM = need.RAM / mib
		r.CPU = need.MilliCPU
		r.Disk = need.AllDisk() / mib
	}
	return r
}

func stateOf(c *cluster.Container) Column {
	switch {
	case c.InTrash():
		return Trashed
	case c.Waiting():
		return Pending
	}
	switch c.State {
	case cluster.Starting, cluster.Running, cluster.Migrating, cluster.Stopping:
		return Running
	case cluster.Sleeping:
		return Sleeping
	case cluster.Suspended:
		return Suspended
	case cluster.Pending:
		return Pending
	}
	return Stopped
}

// Active reports whether the state is one that ends if the host fails.
func (r Rate) Active() bool { return r.State == Running || r.State == Sleeping }

// Account holds the records of one container. It outlives the container.
type Account struct {
	Key
	Project string `json:"project,omitempty"` // in its stored form
	// ProjectCreated is a Unix time in microseconds. It tells a deleted project from a later one with the same name.
	ProjectCreated int64          `json:"project_created,omitempty"`
	Origin         cluster.Origin `json:"origin,omitzero"`     // see cluster.Container
	Settled        int64          `json:"settled"`             // the records cover the time before it
	Destroyed      bool           `json:"destroyed,omitempty"` // at the time Settled
	Records        []*Record      `json:"records"`             // oldest first; never empty
}

// Open returns the account of a container that exists from a time on.
func Open(c *cluster.Container, project *cluster.Project, at int64) *Account {
	a := &Account{Key: KeyOf(c), Project: c.Project, ProjectCreated: stamp(project), Origin: c.Origin, Settled: at}
	a.edit(MonthOf(at)).Name = c.Name
	return a
}

// stamp returns 0 for the default project, which cannot be deleted.
func stamp(p *cluster.Project) int64 {
	if p == nil || p.Name == cluster.DefaultProject {
		return 0
	}
	return p.Created.UnixMicro()
}

// BelongsTo reports whether the account is one of this project, and not of an earlier one with its name. The project
// may be nil.
func (a *Account) BelongsTo(p *cluster.Project) bool {
	return p != nil && p.Name == cluster.ProjectName(a.Project) && a.ProjectCreated == stamp(p)
}

// Clone returns a copy that may be changed. It shares the records, which the methods replace instead of changing them.
func (a *Account) Clone() *Account {
	b := *a
	b.Records = slices.Clone(a.Records)
	return &b
}

// Record returns the record of a month, or nil.
func (a *Account) Record(month Month) *Record {
	if i, found := a.find(month); found {
		return a.Records[i]
	}
	return nil
}

func (a *Account) find(month Month) (int, bool) {
	return slices.BinarySearchFunc(a.Records, month, func(r *Record, m Month) int { return int(r.Month - m) })
}

// edit returns the record of a month for a change, and adds it if it is missing.
func (a *Account) edit(month Month) *Record {
	i, found := a.find(month)
	if found {
		a.Records[i] = new(*a.Records[i])
	} else {
		a.Records = slices.Insert(a.Records, i, &Record{Month: month})
	}
	return a.Records[i]
}

// Settle adds the time from Settled until now, during which the container had a rate. An active state is known to have
// lasted only until the time known, and the rest is Unknown. If a clock was set back, Settle adds nothing until it has
// caught up, so no time counts twice.
func (a *Account) Settle(r Rate, known, now int64) {
	now = max(now, a.Settled)
	if !r.Active() {
		known = now
	}
	known = min(max(known, a.Settled), now)
	add := func(state Column, from, to int64) {
		for month, ms := range Split(from, to) {
			record := a.edit(month)
			record.Name = r.Name
			record.Totals[state] += ms
			record.Totals[RAM] += ms * r.RAM
			record.Totals[CPU] += ms * r.CPU
			record.Totals[Disk] += ms * r.Disk
		}
	}
	add(r.State, a.Settled, known)
	add(Unknown, known, now)
	a.Settled = now
}

// Add adds what a host has measured. The host's clock has chosen the month, so it is limited to the months in which the
// container existed.
func (a *Account) Add(u Use) {
	i, _ := a.find(u.Month)
	t := &a.edit(a.Records[min(i, len(a.Records)-1)].Month).Totals
	t[CPUTime] += u.CPUTime
	t[LocalIn] += u.Traffic.LocalIn
	t[LocalOut] += u.Traffic.LocalOut
	t[OutsideIn] += u.Traffic.OutsideIn
	t[OutsideOut] += u.Traffic.OutsideOut
}

// DropBefore removes the records that are older than a month. The caller deletes an account that has none left.
func (a *Account) DropBefore(month Month) {
	i, _ := a.find(month)
	a.Records = slices.Delete(a.Records, 0, i)
}

// Use is what a host has measured for a container in a month, and has not reported before.
type Use struct {
	Key
	Month   Month           `json:"month"`
	CPUTime int64           `json:"cpu,omitempty"` // microseconds
	Traffic cluster.Traffic `json:"traffic,omitzero"`
}
