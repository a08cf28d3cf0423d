package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/billing"
)

// UsageTimeout is how long after a host's last ReportUsage its containers still count as running or sleeping. It bounds
// the error if no leader can record that the host is down.
const UsageTimeout = 5 * time.Minute

// books holds the usage records. ApplyAt maintains them, because they depend on the time of each command.
type books struct {
	accounts tree[*billing.Account] // by accountKey
	traffic  tree[cluster.Traffic]  // since the creation, by trafficKey
	hosts    tree[hostBook]         // by name
	// months lists the months in which commands were applied, oldest first. Records expire by its length and not by the
	// date, so a wrong clock cannot delete them.
	months []billing.Month
}

// hostBook is what the usage records remember about a host.
type hostBook struct {
	Report int64 `json:"report,omitempty"` // the number of its last ReportUsage
	Known  int64 `json:"known,omitempty"`  // Unix milliseconds; see billing.Account.Settle
}

func accountKey(k billing.Key) []byte {
	return binary.BigEndian.AppendUint64(uint32Key(uint32(k.ID)), uint64(k.Created))
}

// trafficKey is the same for a container and those that restores made of it. It includes the project, because the
// origin may come from a file that a user wrote.
func trafficKey(a *billing.Account) []byte {
	origin := cmp.Or(a.Origin, cluster.Origin{Container: a.ID, Created: a.Created})
	return fmt.Appendf(nil, "%s/%d/%d/%d", a.Project, a.ProjectCreated, origin.Container, origin.Created)
}

func (b *books) host(name string) hostBook {
	h, _ := b.hosts.get([]byte(name))
	return h
}

// ReportUsage adds what a host has measured to the usage records, and shows that the host is up. A host sends one
// report at a time, each with a higher number, and a report that is repeated changes nothing. It may include containers
// that have left the host or were destroyed.
type ReportUsage struct {
	Host   string        `json:"host"`
	Number int64         `json:"number"`
	Uses   []billing.Use `json:"uses,omitempty"`
}

func (c ReportUsage) apply(s *State) (any, error) {
	if _, err := s.mustHost(c.Host); err != nil {
		return nil, err
	}
	if h := s.books.host(c.Host); c.Number > h.Report {
		h.Report = c.Number
		s.changed = true
		s.books.hosts.put([]byte(c.Host), h)
	}
	return nil, nil
}

// keepBooks updates the usage records for a command that has turned old into s at a time, in Unix milliseconds.
func (s *State) keepBooks(old *State, c Command, now int64) {
	b := &s.books
	changed := s.ChangedContainers(old)
	if len(b.months) == 0 { // a snapshot may have had containers, but no records
		old = NewState()
		changed = s.ChangedContainers(old)
	} else {
		now = max(now, b.months[0].Start().UnixMilli())
	}
	b.accounts.begin()
	defer b.accounts.end()
	var up []string // hosts that the command shows to be up
	for _, id := range changed {
		was := old.Container(id)
		is := s.Container(id)
		s.bookChange(was, is, now)
		if is == nil || !billing.RateOf(is).Active() {
			continue
		}
		if was == nil || was.State != is.State || was.Host != is.Host {
			up = append(up, is.Host)
		}
	}
	switch c := c.(type) {
	case ReportUsage:
		s.bookUses(c.Uses, now)
		up = append(up, c.Host)
	case ReportCondition:
		if h := b.host(c.Host); c.Condition == cluster.TypeHostDown {
			h.Known = min(h.Known, now)
			b.hosts.put([]byte(c.Host), h)
		} else {
			up = append(up, c.Host)
		}
	}
	for _, host := range up {
		s.bookHostUp(host, now)
	}
	for _, name := range changedKeys(old.hosts, s.hosts) {
		if s.hosts[name] == nil {
			b.hosts.drop([]byte(name))
		}
	}
	if month := billing.MonthOf(now); len(b.months) == 0 || month > b.months[len(b.months)-1] {
		b.months = append(slices.Clip(b.months), month)
		if len(b.months) > billing.KeptMonths+1 {
			b.months = b.months[1:]
			s.expireRecords()
		}
	}
}

// settled returns a copy of an account that covers the time until now. Ct is its container, or nil if that is gone.
func (b *books) settled(a *billing.Account, ct *cluster.Container, now int64) *billing.Account {
	a = a.Clone()
	if ct != nil && !a.Destroyed {
		a.Settle(billing.RateOf(ct), b.host(ct.Host).Known, now)
	}
	return a
}

// account returns the account of a container, which may be nil, or nil.
func (b *books) account(ct *cluster.Container) *billing.Account {
	if ct == nil {
		return nil
	}
	a, _ := b.accounts.get(accountKey(billing.KeyOf(ct)))
	return a
}

// bookChange settles the time that a CTID had the record was, and opens an account for a new container. Either record
// may be nil.
func (s *State) bookChange(was, is *cluster.Container, now int64) {
	b := &s.books
	same := was != nil && is != nil && billing.KeyOf(was) == billing.KeyOf(is)
	if a := b.account(was); a != nil && same && was.Project != is.Project {
		b.setAside(b.settled(a, was, now), was)
	}
	sameRate := same && billing.RateOf(was) == billing.RateOf(is)
	if a := b.account(was); a != nil && !sameRate {
		a = b.settled(a, was, now)
		a.Destroyed = !same
		b.accounts.put(accountKey(a.Key), a)
	}

	if is == nil {
		return
	}
	if a := b.account(is); a == nil || a.Destroyed {
		opened := billing.Open(is, s.Project(is.Project), now)
		if a != nil { // it was created twice with the same CTID and time
			opened.Records = a.Records
		}
		b.accounts.put(accountKey(opened.Key), opened)
	}
}

// setAside closes the account of a container that leaves its project, and stores it under an unused key. The
// container needs its key for the account in the next project.
func (b *books) setAside(a *billing.Account, ct *cluster.Container) {
	b.accounts.drop(accountKey(a.Key))
	a.Destroyed = true
	a.Origin = ct.Lineage() // for trafficKey
	for taken := true; taken; _, taken = b.accounts.get(accountKey(a.Key)) {
		a.Created--
	}
	b.accounts.put(accountKey(a.Key), a)
}

func (s *State) bookUses(uses []billing.Use, now int64) {
	b := &s.books
	b.traffic.begin()
	defer b.traffic.end()
	for _, u := range uses {
		a, found := b.accounts.get(accountKey(u.Key))
		if !found { // it has expired, or belongs to the host's previous cluster
			continue
		}
		a = b.settled(a, s.Container(a.ID), now)
		a.Add(u)
		b.accounts.put(accountKey(a.Key), a)
		key := trafficKey(a)
		total, _ := b.traffic.get(key)
		b.traffic.put(key, total.Plus(u.Traffic))
	}
}

// bookHostUp records that the states of a host's containers are known. If they were not, it first settles that time.
func (s *State) bookHostUp(host string, now int64) {
	b := &s.books
	h := b.host(host)
	known := now + UsageTimeout.Milliseconds()
	if h.Known == known || s.timeline.Condition(host) == cluster.TypeHostDown {
		return
	}
	if h.Known < now {
		for _, ct := range s.On(host) {
			if a := b.account(ct); a != nil && billing.RateOf(ct).Active() {
				b.accounts.put(accountKey(a.Key), b.settled(a, ct, now))
			}
		}
	}
	h.Known = known
	b.hosts.put([]byte(host), h)
}

// expireRecords deletes the records before the oldest month, and the accounts that have no others.
func (s *State) expireRecords() {
	b := &s.books
	traffic := newTree[cluster.Traffic]()
	traffic.begin()
	for _, a := range slices.Collect(b.all()) {
		// A container that still exists gets a record in that month.
		a = b.settled(a, s.Container(a.ID), b.months[0].Start().UnixMilli()+1)
		a.DropBefore(b.months[0])
		if len(a.Records) == 0 {
			b.accounts.drop(accountKey(a.Key))
			continue
		}
		b.accounts.put(accountKey(a.Key), a)
		if total, found := b.traffic.get(trafficKey(a)); found {
			traffic.put(trafficKey(a), total)
		}
	}
	traffic.end()
	b.traffic = traffic
}

func (b *books) all() iter.Seq[*billing.Account] {
	return func(yield func(*billing.Account) bool) {
		b.accounts.walk(nil, func(_ []byte, a *billing.Account) bool { return !yield(a) })
	}
}

// UsageAccounts yields the usage records of all containers as of a time, sorted by CTID and creation. Unless project is
// empty, it yields only those of projects with that name. The accounts must not be modified.
func (s *State) UsageAccounts(project string, now time.Time) iter.Seq[*billing.Account] {
	return func(yield func(*billing.Account) bool) {
		for a := range s.books.all() {
			if project != "" && project != cluster.ProjectName(a.Project) {
				continue
			}
			if !yield(s.books.settled(a, s.Container(a.ID), now.UnixMilli())) {
				return
			}
		}
	}
}

// FirstUsageMonth returns the oldest month that has usage records, or 0 before init.
func (s *State) FirstUsageMonth() billing.Month {
	if len(s.books.months) == 0 {
		return 0
	}
	return s.books.months[0]
}

// LastUsageReport returns the number of a host's last ReportUsage, or 0.
func (s *State) LastUsageReport(host string) int64 { return s.books.host(host).Report }

// Traffic returns the reported traffic of a container since its creation. That of a restored container includes the
// traffic of its origin.
func (s *State) Traffic(c *cluster.Container) (total cluster.Traffic) {
	if a := s.books.account(c); a != nil {
		total, _ = s.books.traffic.get(trafficKey(a))
	}
	return total
}

// storedBooks is books in a snapshot.
type storedBooks struct {
	Accounts []*billing.Account         `json:"accounts,omitempty"`
	Traffic  map[string]cluster.Traffic `json:"traffic,omitempty"`
	Hosts    map[string]hostBook        `json:"hosts,omitempty"`
	Months   []billing.Month            `json:"months,omitempty"`
}

func (b *books) stored() storedBooks {
	return storedBooks{slices.Collect(b.all()), toMap(&b.traffic), toMap(&b.hosts), b.months}
}

func (st storedBooks) load() books {
	b := books{newTree[*billing.Account](), treeOf(st.Traffic), treeOf(st.Hosts), st.Months}
	b.accounts.begin()
	for _, a := range st.Accounts {
		if a != nil && len(a.Records) > 0 && !slices.Contains(a.Records, nil) {
			b.accounts.put(accountKey(a.Key), a)
		}
	}
	b.accounts.end()
	return b
}
