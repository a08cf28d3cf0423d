package cluster

import (
	"fmt"
	"slices"
)

// This file holds the rule for all copies of a disk: a copy is overwritten or deleted only if a complete copy that is at
// least as new is proven to exist on a host that is up, or if a user deleted its container or volume.

// CopyRole says why a host has a copy outside the directory of its container or volume.
type CopyRole string

// The values of Stamp.Role.
const (
	StandbyCopy CopyRole = "standby"
	CachedCopy  CopyRole = "cached"  // a migration has left it
	MissingCopy CopyRole = "missing" // in the answer of an owner that does not have the disk
)

// Covers reports whether the copy with the stamp st has all writes of the copy with the stamp old.
func (st Stamp) Covers(old Stamp) bool {
	order := st.Version.Compare(old.Version)
	// Dozens of migrations can pass while one copy is cached, and each of them was checked against the standby.
	migratedOften := order == MuchLonger && old.Role != StandbyCopy
	return st.Same(old) && (order == NotOlder || migratedOften)
}

// Given completes a ruling that names a Holder. Held is what the holder has answered: the stamp of its complete copy, a
// MissingCopy, or the zero stamp if it does not respond or cannot tell.
func (r Ruling) Given(own, held Stamp) Ruling {
	switch {
	case r.Holder == "":
		return r
	case !held.Same(own):
		return Ruling{Disposition: AwaitProof, Reason: "host " + r.Holder + " has not proven that it has a newer copy"}
	case held.Role == MissingCopy:
		return Ruling{Disposition: OrphanData, Reason: "the data is missing on its owner " + r.Holder}
	case !held.Covers(own):
		return Ruling{Disposition: OrphanData, Reason: "it has writes that the copy on " + r.Holder + " lacks"}
	}
	return Ruling{Disposition: DeleteData, Reason: "host " + r.Holder + " has a newer copy"}
}

// judgeCopy rules on data for which the state names another copy: the one on host, with the stamp owner.
func (s *State) judgeCopy(st, owner Stamp, host string, hasData bool) Ruling {
	switch sameGeneration := st.Generation == owner.Generation; {
	case !hasData && st.Role == StandbyCopy:
		return Ruling{Disposition: DeleteData, Reason: "nothing was ever written to it"}
	case host == "" || !st.SupersededBy(owner) && (st.Role == "" || !sameGeneration):
		return Ruling{Disposition: OrphanData, Reason: fmt.Sprintf("the cluster's state is older than this copy of generation %d", st.Generation)}
	case st.Incoming && sameGeneration:
		return Ruling{Disposition: DeleteData, Reason: "its migration was aborted"}
	}
	if s.anyUser(host, st, func(c *Container) bool { return c.DiskFault != nil && !c.HA.Ready }) {
		return Ruling{Disposition: OrphanData, Reason: "its owner " + host + " cannot use its own copy"}
	}
	return Ruling{Disposition: AwaitProof, Holder: host}
}

// anyUser reports whether a container of host uses the disk of a stamp and meets a condition.
func (s *State) anyUser(host string, st Stamp, cond func(*Container) bool) bool {
	return slices.ContainsFunc(s.On(host), func(c *Container) bool {
		return cond(c) && (c.ID == st.Container || slices.Contains(c.ReplicatedVolumes(), st.Volume))
	})
}

// Vouch returns the answer of host to a request for the proof of a disk; see Ruling.Given. Stored is the stamp of the
// complete copy that host has of it, or zero.
func (s *State) Vouch(host string, disk, stored Stamp) Stamp {
	var owner Stamp
	if c := s.containers.get(disk.Container); c != nil && c.Host == host {
		owner = s.ContainerStamp(c)
	} else if v := s.VolumeBySource(disk.Volume); v != nil && v.Host == host {
		owner = s.VolumeStamp(v)
	}
	_, abandoned := s.Abandoned(host, stored)
	mayArrive := func(c *Container) bool { return c.Operation != "" || c.HA.TakenOver == c.Generation }
	switch {
	case !owner.Same(disk) || s.anyUser(host, disk, func(c *Container) bool { return c.DiskFault != nil }):
	case stored.Same(owner) && !abandoned && (!stored.Incoming || stored.Generation < owner.Generation):
		return stored
	case !s.anyUser(host, disk, mayArrive):
		owner.Role = MissingCopy
		return owner
	}
	return Stamp{}
}
