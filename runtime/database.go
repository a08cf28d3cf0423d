package runtime

import "slices"

// Database is an SQLite database that a process has open or mapped. SQLite identifies an open database by its device
// and inode number. If either changes under the process, committed transactions are lost or writes fail.
type Database struct {
	Path  string // as the process sees it
	Mount string // mount point that holds the file, as the container's init sees it; "" if init has no such mount
}

// Problem says why the database blocks a checkpoint, with the process as "it".
func (d Database) Problem() string {
	return "it has the SQLite database " + d.Path + " open, which loses data if its device or inode number changes"
}

// Location is the kind of mount that holds a container's file.
type Location int

// The values of Location.
const (
	InOtherMount Location = iota // tmpfs, or another file system that is neither the root nor a DirMount
	InRoot
	InVolume    // a local volume that migrates with the container
	InBindMount // a host directory or shared storage
)

// Location returns the kind of mount that holds the database in a container with these mounts.
func (d Database) Location(mounts []DirMount) Location {
	i := slices.IndexFunc(mounts, func(m DirMount) bool { return m.Path == d.Mount })
	switch {
	case d.Mount == "/":
		return InRoot
	case i < 0:
		return InOtherMount
	case mounts[i].IsLocalVolume():
		return InVolume
	}
	return InBindMount
}

// KeepsIdentity reports whether an operation keeps st_dev and st_ino of the files in a location. Nil keeps none.
type KeepsIdentity func(Location) bool

// CheckpointKeepsIdentity is the KeepsIdentity of suspend, of memory snapshots and of a migration to another kernel.
// Only the root and the volumes are disk images whose device numbers can be chosen.
func CheckpointKeepsIdentity(l Location) bool { return l == InRoot || l == InVolume }

// Filter returns a copy of the processes without the databases whose identity is kept.
func (keeps KeepsIdentity) Filter(processes []Process, mounts []DirMount) []Process {
	out := slices.Clone(processes)
	for i, p := range out {
		out[i].Databases = slices.DeleteFunc(slices.Clone(p.Databases), func(d Database) bool {
			return keeps != nil && keeps(d.Location(mounts))
		})
	}
	return out
}
