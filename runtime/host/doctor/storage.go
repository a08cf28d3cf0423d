package doctor

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/runtime"
)

// Storage describes how the agent stores the disk images of containers.
type Storage struct {
	Programs     []string // programs that the storage driver runs
	Thin         bool
	SharedKernel bool                     // device numbers are not reserved
	Shortfall    func() runtime.Shortfall // as in Facts; may be nil
	Sharing      func() string            // as in Facts; may be nil
	Tracing      func() error             // returns why writes cannot be traced; may be nil
	// Pools tries the data directory and the other storage pools. It may be nil.
	Pools func() (dataDir Pool, others []Pool)
}

// Pool holds what a trial has shown about a storage pool. The zero value has no fault.
type Pool struct {
	Name, Source string
	Error        string // why it could not be tried, with the remedy
	Failure      string // why a trial disk could not be created, mounted or written
	Warning      string // with the remedy
	Risk         string // a setting that makes it unsafe; the remedy follows a semicolon
	Unreserved   bool   // it cannot reserve space
	Clones       bool   // disks can share blocks
	NoHoles      bool
	NoDirectIO   bool
}

// describe says what becomes of --disk in a storage pool, and what its file system lacks.
func (p Pool) describe(thin bool) string {
	found := "--disk is enforced and reserved"
	switch {
	case p.Error != "":
		return "--disk is enforced; whether space can be set aside is unknown: " + p.Error
	case thin:
		found = "--disk is enforced but not reserved"
	case p.Unreserved:
		found = "--disk is enforced but not reserved, because this storage cannot set space aside"
	}
	if p.NoHoles {
		found += "; the space of deleted files is not returned, because the file system cannot punch holes"
	}
	if p.NoDirectIO {
		found += "; files are cached twice, because the file system has no direct I/O for loop devices"
	}
	return found
}

func storagePool(c Config, p Pool) Finding {
	name := "storage pool " + p.Name
	switch {
	case p.Failure != "":
		return bad(name, p.Failure, "the containers and volumes in this storage pool",
			"repair "+p.Source+"; 'dmesg' may show the cause")
	case p.Error != "":
		return warn(name, p.Error, "the containers and volumes in this storage pool",
			"make "+p.Source+" available on this host")
	case p.Warning != "":
		return warn(name, p.Warning, "writes to its disks may fail", "free or add space in "+p.Source)
	case p.Risk != "":
		risk, remedy, _ := strings.Cut(p.Risk, "; ")
		return warn(name, risk, "the containers and volumes in this storage pool", remedy)
	}
	snapshots := "snapshots are full copies"
	if p.Clones {
		snapshots = "snapshots can share blocks"
	}
	isDirectory := filepath.IsAbs(p.Source)
	return good(name, p.Source+": "+p.describe(c.Storage.Thin && isDirectory)+"; "+snapshots)
}

func (s Storage) probe(f *Facts) {
	_, err := os.Stat("/dev/loop-control")
	f.NoLoop = err != nil
	if s.Shortfall != nil {
		f.Shortfall = s.Shortfall()
	}
	if s.Sharing != nil {
		f.Sharing = s.Sharing()
	}
	if s.Pools != nil && f.Root {
		f.DataDir, f.Pools = s.Pools()
	} else if s.Pools != nil {
		f.DataDir.Error = "only root can try it"
	}
	if s.Tracing != nil && f.Root {
		if err := s.Tracing(); err != nil {
			f.TraceError = err.Error()
		}
	}
}

func storage(c Config, f Facts) Finding {
	const name = "storage"
	missing := slices.DeleteFunc(slices.Clone(c.Storage.Programs),
		func(p string) bool { return !slices.Contains(f.Missing, p) })
	unreserved := func(bytes int64, why, remedy string) Finding {
		return warn(name, fmt.Sprintf("%d MiB that containers may write are not reserved for them%s", bytes>>20, why),
			"their writes fail if the host's disk fills up", remedy)
	}
	switch {
	case len(missing) > 0:
		return bad(name, strings.Join(missing, ", ")+" is not installed", "containers and templates", setup)
	case f.NoLoop:
		return bad(name, "/dev/loop-control is missing", "containers and templates: they are disk images",
			"modprobe loop")
	case f.DataDir.Failure != "":
		return bad(name, f.DataDir.Failure, "containers: their disks are images in the data directory",
			"repair the file system of "+c.DataDir+", or choose another data_dir; 'dmesg' may show the cause")
	case f.Shortfall.CopyOnWrite > 0:
		return unreserved(f.Shortfall.CopyOnWrite, ", because btrfs copies their disk images on write",
			"restart the containers that were here before data_dir was moved; a start rewrites their images")
	case f.Shortfall.Missing > 0:
		return unreserved(f.Shortfall.Missing, "",
			"free that much disk space; the agent reserves it within ten minutes")
	case f.Shortfall.Shared > 0:
		return unreserved(f.Shortfall.Shared, ", because their disk images share blocks with a copy or a snapshot",
			"keep that much disk space free; on XFS the agent gives them blocks of their own within minutes; "+
				"on Btrfs, take no snapshots or reflinked copies of data_dir")
	case f.DataDir.Warning != "":
		return warn(name, f.DataDir.Warning, "new disks", "free or add space in "+c.DataDir)
	}
	found := "ext4 images; " + f.DataDir.describe(c.Storage.Thin)
	if f.Caps&(1<<capSysResource) == 0 {
		found += "; without CAP_SYS_RESOURCE the disk of a running container cannot grow"
	}
	return good(name, found)
}

func blockSharing(c Config, f Facts) Finding {
	const name = "snapshots"
	switch {
	case f.Sharing != "" && c.Storage.Thin:
		return good(name, "snapshots, clones and backups share blocks on "+f.Sharing+
			": they are instant, and only changes take space")
	case f.Sharing == "" && f.DataDir.Clones && (f.DataDir.Unreserved || c.Storage.Thin):
		return good(name, "snapshots, clones and backups share blocks: they are instant, and only changes take space")
	case f.Sharing == runtime.XFS:
		return good(name, "snapshots and clones are instant on XFS, and the snapshots of a disk share equal blocks")
	case f.Sharing == runtime.Btrfs:
		return good(name, "snapshots and clones of reserved disks are full copies on Btrfs; "+
			"with data_dir on XFS, or with storage.thin, they are instant")
	}
	return good(name, "snapshots and clones are full copies; "+
		"with data_dir on XFS with reflink=1, they are instant and share equal blocks")
}

func fileIdentity(c Config) Finding {
	const name = "file identity"
	if c.Storage.SharedKernel {
		return good(name, "device numbers are not reserved (storage.device_numbers is 0): a live migration to a host "+
			"of the same kernel changes them, and is refused while an SQLite database is open")
	}
	return good(name, "device and inode numbers are kept by migration, suspend and snapshots")
}

func writeTracing(f Facts) Finding {
	const name = "write tracing"
	if f.TraceError != "" {
		return warn(name, f.TraceError,
			"short migrations: they and snapshots read the whole disk, possibly while the container is frozen",
			"use a kernel with CONFIG_BPF_EVENTS and CONFIG_PERF_EVENTS, and without lockdown=confidentiality")
	}
	return good(name, "migrations and snapshots read only the blocks that were written")
}
