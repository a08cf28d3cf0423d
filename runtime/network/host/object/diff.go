package object

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
)

// Action is one request to the kernel about an interface.
type Action int

// The actions.
const (
	Delete Action = iota
	Create
	Replace
	Rename
	Mark
	SetARP
	SetMAC
	SetMTU
	SetMaster
	SetOptions
	SetUp
	Enable
)

// LinkChange is an action and the problem that it removes.
type LinkChange struct {
	Action  Action
	Problem string
}

// LinkDiff compares one aspect of an interface. Have is nil if it does not exist.
type LinkDiff func(want Link, have *Link) []LinkChange

// Disconnect is the LinkDiff for the changes that only stop traffic, and therefore need no rules and no fence.
func Disconnect(want Link, have *Link) (all []LinkChange) {
	if have == nil {
		return nil
	}
	if want.Role == Removed {
		return []LinkChange{{Delete, drift.Unwanted}}
	}
	if want.NoARP && !have.NoARP {
		all = append(all, LinkChange{SetARP, "has ARP turned on"})
	}
	if want.Master == "" && have.Master != "" {
		all = append(all, LinkChange{SetMaster, "is a port of " + have.Master})
	}
	return all
}

// DeleteOwn is the LinkDiff that deletes an interface if the agent has created it.
func DeleteOwn(_ Link, have *Link) []LinkChange {
	if have == nil || !have.Marked {
		return nil
	}
	return []LinkChange{{Delete, drift.Unwanted}}
}

// Existence is the LinkDiff that gives an interface its name and its device. A new interface is down.
func Existence(want Link, have *Link) []LinkChange {
	switch {
	case want.Role == Borrowed: // the wanted name may be one of its alternative names
		return nil
	case have != nil && have.Name != want.Name:
		return []LinkChange{{Rename, "was renamed to " + have.Name}}
	case want.Role != Own:
		return nil
	case have == nil:
		return []LinkChange{{Create, drift.Missing}}
	case have.Device != want.Device:
		return []LinkChange{{Replace, drift.Changed}}
	}
	return nil
}

// Settings is the LinkDiff that configures and connects an interface. It skips one that Existence has failed to make.
func Settings(want Link, have *Link) (all []LinkChange) {
	if have == nil || want.Role == Removed || len(Existence(want, have)) > 0 {
		return nil
	}
	add := func(action Action, problem string) { all = append(all, LinkChange{action, problem}) }

	if want.MAC != (MAC{}) && have.MAC != want.MAC {
		add(SetMAC, "has the MAC address "+have.MAC.String())
	}
	otherMTU := want.MTU != 0 && have.MTU != want.MTU
	if otherMTU || have.MTU < want.MinMTU {
		add(SetMTU, fmt.Sprintf("has the MTU %d", have.MTU))
	}
	all = append(all, Disconnect(want, have)...)

	options := have.Options
	if want.Master != "" && have.Master != want.Master {
		add(SetMaster, "is not a port of "+want.Master)
		options = DefaultPort
	} else if want.Master != "" && have.Disabled {
		add(Enable, "is disabled in "+want.Master)
	}
	hasOptions := want.Master != "" || want.Type == Bridge
	if hasOptions && options != want.Options {
		add(SetOptions, "has other bridge options")
	}

	if have.NoARP && !want.NoARP {
		add(SetARP, "has ARP turned off")
	}
	if have.Down {
		add(SetUp, "is down")
	}
	if want.Role == Own && !have.Marked {
		add(Mark, "has lost its alternative name")
	}
	return all
}

// EntryChange adds, replaces or removes an entry. Old or New may be nil.
type EntryChange struct{ Old, New Entry }

// Lists returns the lists of some kinds that Diff needs.
func (s Set) Lists(kinds ...Kind) (all []List) {
	add := func(l List) {
		if slices.Contains(kinds, l.Kind) && !slices.Contains(all, l) {
			all = append(all, l)
		}
	}
	for _, e := range slices.Concat(s.Entries, s.Unwanted) {
		add(e.List())
	}
	for _, l := range s.Owned {
		add(l)
	}
	return all
}

// Listing holds the existing entries of a list.
type Listing struct {
	All   []Entry
	byKey map[Entry]Entry
}

// NewListing indexes entries. Of several with the same key, the kernel uses the first.
func NewListing(entries []Entry) *Listing {
	l := &Listing{All: entries, byKey: make(map[Entry]Entry, len(entries))}
	for _, e := range slices.Backward(entries) {
		l.byKey[e.key()] = e
	}
	return l
}

// Find returns the entry that e would replace, or nil. A nil listing is empty.
func (l *Listing) Find(e Entry) Entry {
	if l == nil {
		return nil
	}
	return l.byKey[e.key()]
}

// Diff returns the changes that the entries need, removals first. It skips the lists that have lacks, such as those of
// a missing interface.
func (s Set) Diff(have map[List]*Listing) (all []EntryChange) {
	for _, e := range s.Unwanted {
		if old := have[e.List()].Find(e); old != nil {
			all = append(all, EntryChange{Old: old})
		}
	}
	all = append(all, s.surplus(have)...)

	for _, e := range s.Entries {
		listing := have[e.List()]
		old := listing.Find(e)
		route, _ := e.(Route)
		superseded := route.Fallback && old != nil
		if listing != nil && old != e && !superseded {
			all = append(all, EntryChange{old, e})
		}
	}
	return all
}

// surplus returns the removals in the owned lists.
func (s Set) surplus(have map[List]*Listing) (all []EntryChange) {
	var kept *Listing
	for _, l := range s.Owned {
		if have[l] == nil {
			continue
		}
		if kept == nil {
			kept = NewListing(slices.Concat(s.Entries, s.Tolerated))
		}
		for _, old := range have[l].All {
			if kept.Find(old) == nil {
				all = append(all, EntryChange{Old: old})
			}
		}
	}
	return all
}

// Describe returns the object and the problem that the change removes.
func (c EntryChange) Describe() (object, problem string) {
	switch {
	case c.New == nil:
		return c.Old.String(), drift.Unwanted
	case c.Old == nil:
		return c.New.String(), drift.Missing
	}
	return c.New.String(), drift.Changed
}
