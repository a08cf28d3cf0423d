package doctor

import (
	"fmt"
	"os"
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
	}
	found := "ext4 images; --disk is enforced and reserved"
	if c.Storage.Thin {
		found = "ext4 images; --disk is enforced but not reserved"
	}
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
			"short downtime: migrations and snapshots read the whole disk while the container is frozen",
			"use a kernel with CONFIG_EVENT_TRACING and CONFIG_PERF_EVENTS, and without lockdown=confidentiality")
	}
	return good(name, "migrations and snapshots read only the blocks that were written")
}
