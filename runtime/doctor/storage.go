package doctor

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

// Storage describes how the agent stores the disk images of containers.
type Storage struct {
	Programs     []string // programs that the storage driver runs
	Thin         bool
	SharedKernel bool         // device numbers are not reserved
	Shortfall    func() int64 // as in Facts; may be nil
	Tracing      func() error // returns why writes cannot be traced; may be nil
}

func (s Storage) probe(f *Facts) {
	_, err := os.Stat("/dev/loop-control")
	f.NoLoop = err != nil
	if s.Shortfall != nil {
		f.Shortfall = s.Shortfall()
	}
	if s.Tracing != nil && f.Root {
		if err := s.Tracing(); err != nil {
			f.TraceError = err.Error()
		}
	}
}

func storage(c Config, f Facts) Finding {
	const name = "storage"
	missing := slices.DeleteFunc(slices.Clone(c.Storage.Programs), func(p string) bool { return !slices.Contains(f.Missing, p) })
	switch {
	case len(missing) > 0:
		return bad(name, strings.Join(missing, ", ")+" is not installed", "containers and templates", setup)
	case f.NoLoop:
		return bad(name, "/dev/loop-control is missing", "containers and templates: they are disk images", "modprobe loop")
	case f.Shortfall > 0:
		return warn(name, fmt.Sprintf("%d MiB that containers may write are not reserved for them", f.Shortfall>>20),
			"their writes fail if the host's disk fills up", "free that much disk space; the agent reserves it within ten minutes")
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
		return warn(name, f.TraceError, "short downtime: migrations and snapshots read the whole disk while the container is frozen",
			"use a kernel with CONFIG_EVENT_TRACING and CONFIG_PERF_EVENTS, and without lockdown=confidentiality")
	}
	return good(name, "migrations and snapshots read only the blocks that were written")
}
