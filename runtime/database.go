package runtime

import (
	"cmp"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// Database is an SQLite database that a process has open or mapped. SQLite identifies an open database by its device
// and inode number. If either changes under the process, committed transactions are lost or writes fail.
// The log of a Dovecot index counts as a database too; see IsDovecotLog.
type Database struct {
	Path  string // as the process sees it
	Mount string // mount point that holds the file, as the container's init sees it; "" if init has no such mount
	// TmpfsMinor is the minor device number of its tmpfs, if a restore can keep that and the inode number; else 0.
	TmpfsMinor uint32
	// InEngineData is set in the data directory of a container engine, such as in a Docker volume, if a restore can
	// keep its device number.
	InEngineData bool
	InOverlay    bool // that the container has mounted itself
}

// IsDovecotLog reports whether a path names the transaction log of one of Dovecot's indexes. If the device number of an
// open log changes, Dovecot 2.4 takes it for a second log, fails the command, and reports a duplicate sequence.
func IsDovecotLog(name string) bool {
	base := filepath.Base(name)
	return strings.HasPrefix(base, "dovecot.") && strings.HasSuffix(base, ".index.log")
}

// Problem says why the database blocks a checkpoint, with the process as "it".
func (d Database) Problem() string {
	if IsDovecotLog(d.Path) {
		return "it has the Dovecot index " + d.Path + " open, which is damaged if its device or inode number changes"
	}
	return "it has the SQLite database " + d.Path + " open, which loses data if its device or inode number changes"
}

// Location is the kind of mount that holds a container's file.
type Location int

// The values of Location.
const (
	InOtherMount Location = iota // none of the following
	InRoot
	InVolume    // a local volume that migrates with the container
	InBindMount // a host directory or shared storage
	InTmpfs     // see Database.TmpfsMinor
)

// Location returns the kind of mount that holds the database in a container with these mounts.
func (d Database) Location(mounts []DirMount) Location {
	i := slices.IndexFunc(mounts, func(m DirMount) bool { return m.Path == d.Mount })
	switch {
	case d.Mount == "/":
		return InRoot
	case d.InEngineData:
		return InVolume
	case i < 0 && d.TmpfsMinor != 0:
		return InTmpfs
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
// For a tmpfs and for a volume, the caller must use checkpoint.RequireDevices.
func CheckpointKeepsIdentity(l Location) bool { return l == InRoot || l == InVolume || l == InTmpfs }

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

// EngineData stands for the private layer among the volumes of an Identity. Only the data directories of container
// engines show its device number.
const EngineData = "/var/lib/docker"

// FirstChosenMinor is the lowest minor device number that a disk gets by choice, and so can get again.
const FirstChosenMinor = 1 << 16

// VolumeDatabases returns the path of one open database of each local volume that has any, by DirMount.Source.
func VolumeDatabases(processes []Process, mounts []DirMount) map[string]string {
	found := map[string]string{}
	for _, p := range processes {
		for _, d := range p.Databases {
			if d.InEngineData {
				found[EngineData] = d.Path
			}
			for _, m := range mounts {
				if m.Path == d.Mount && m.IsLocalVolume() {
					found[m.Source] = d.Path
				}
			}
		}
	}
	return found
}

// CheckMajor returns an UnsupportedError if processes would be harmed by a volume that has this major device number.
func (id *Identity) CheckMajor(source string, major uint32) error {
	if id == nil || !id.Required || id.Volumes[source] == 0 {
		return nil
	}
	was := cmp.Or(id.Majors[source], LoopMajor)
	if major == was {
		return nil
	}
	name, _, _ := strings.Cut(source, ".")
	change := fmt.Sprintf("the major device number of volume %s would change from %d to %d", name, was, major)
	if path, open := id.Databases[source]; open {
		return UnsupportedError(Database{Path: path}.Problem() + ", and " + change)
	}
	if id.Majors == nil { // such a checkpoint does not list its databases
		return UnsupportedError("its processes may have a database open, and " + change)
	}
	return nil
}
