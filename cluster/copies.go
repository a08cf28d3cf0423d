package cluster

// This file holds the rule for all copies of a disk: a copy is overwritten or deleted only if a complete copy that is
// at least as new is proven to exist on a host that is up, or if a user deleted its container or volume.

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
	newEnough := order == NotOlder || migratedOften
	return st.Same(old) && newEnough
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
