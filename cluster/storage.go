package cluster

import (
	"cmp"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// LocalStorage is the name of the storage pool in the data directory, which every host has. Records store it as "".
const LocalStorage = "local"

// LocalFault begins the reason why a host is unhealthy if LocalStorage cannot be written.
const LocalFault = "storage pool " + LocalStorage + " has a fault: "

// StorageName returns the name of a storage pool, given its stored form.
func StorageName(stored string) string { return cmp.Or(stored, LocalStorage) }

// StoredStorage returns the stored form of the name of a storage pool.
func StoredStorage(name string) string {
	if name == LocalStorage {
		return ""
	}
	return name
}

// StorageKind says how a storage pool keeps its disks.
type StorageKind string

// The kinds of storage pool.
const (
	StorageDir  StorageKind = "dir"  // image files in a directory
	StorageLVM  StorageKind = "lvm"  // logical volumes
	StorageCeph StorageKind = "ceph" // RBD images
)

// Since implements Leveled.
func (k StorageKind) Since() Level { return 3 }

// StoragePool is a place for the disks of containers and volumes. Host.Storage says which hosts have it.
type StoragePool struct {
	Name    string      `json:"name" since:"3"`
	ID      string      `json:"id" since:"3"` // tells it from a storage pool of that name elsewhere
	Kind    StorageKind `json:"kind" since:"3"`
	Source  string      `json:"source" since:"3"`           // the directory, VG[/THINPOOL], or the pool of Ceph
	Shared  bool        `json:"shared,omitempty" since:"3"` // all of its hosts see the same disks
	Created time.Time   `json:"created" since:"3"`
	// Removed lists the hosts that were removed from the cluster and may have left disks in a shared storage pool.
	Removed []string `json:"removed,omitempty" since:"3"`
}

var lvmSource = regexp.MustCompile(`^[\w+][\w+.-]{0,126}(/[\w+][\w+.-]{0,126})?$`)

var cephSource = regexp.MustCompile(`^(\w[\w.-]{0,63}@)?\w[\w.-]{0,126}$`)

// Check returns ErrInvalid unless the name, the kind and the source are valid.
func (p *StoragePool) Check() error {
	if err := CheckName("storage pool", p.Name); err != nil {
		return err
	}
	if p.Name == LocalStorage {
		return Refuse(ErrConflict,
			"the storage pool %s is the data directory of each host; choose another name", p.Name)
	}
	switch p.Kind {
	case StorageDir:
		belowRoot := path.IsAbs(p.Source) && path.Clean(p.Source) == p.Source && p.Source != "/"
		if !belowRoot || printable(p.Source, 1024) != p.Source {
			return Refuse(ErrInvalid, "invalid directory %q; use an absolute path such as /mnt/disk2", p.Source)
		}
	case StorageLVM:
		if !lvmSource.MatchString(p.Source) {
			return Refuse(ErrInvalid, "invalid volume group %q; use VG or VG/THINPOOL, such as vg0/data", p.Source)
		}
		if p.Shared {
			return Refuse(ErrInvalid, "a volume group cannot be shared; use --dir with --shared, or --ceph")
		}
	case StorageCeph:
		if !cephSource.MatchString(p.Source) || !p.Shared {
			return Refuse(ErrInvalid, "invalid pool of Ceph %q; use [USER@]POOL, such as rbd or vz@rbd", p.Source)
		}
	default:
		return Refuse(ErrInvalid, "invalid kind of storage pool %q; use %s, %s or %s", p.Kind, StorageDir, StorageLVM,
			StorageCeph)
	}
	return nil
}

// Overlaps reports whether two storage pools would count the same space, or one would lie in the other. A volume group
// and its thin pool do not overlap, because the thin pool has taken its space.
func (p *StoragePool) Overlaps(o *StoragePool) bool {
	if p.Kind != o.Kind {
		return false
	}
	nested := strings.HasPrefix(p.Source, o.Source+"/") || strings.HasPrefix(o.Source, p.Source+"/")
	return p.Source == o.Source || p.Kind == StorageDir && nested
}

// HostStorage is what a host last reported about one of its storage pools. Sizes are in bytes.
type HostStorage struct {
	Name      string `json:"name" since:"3"`
	Size      int64  `json:"size" since:"3"`
	Capacity  int64  `json:"capacity" since:"3"`            // what disks may reserve, without overcommit
	Available int64  `json:"available" since:"3"`           // what disks can still take
	Reserves  bool   `json:"reserves,omitempty" since:"3"`  // it can reserve the space of a disk
	Clones    bool   `json:"clones,omitempty" since:"3"`    // its snapshots are instant
	Fault     string `json:"fault,omitempty" since:"3"`     // why it cannot be used; the sizes are then older
	Warning   string `json:"warning,omitempty" since:"3"`   // what will make writes fail if it lasts
	ReadOnly  bool   `json:"read_only,omitempty" since:"3"` // the Fault is that it cannot be written
	Full      bool   `json:"full,omitempty" since:"3"`      // it takes no further disks; never set if it is shared
}

// Problem describes the fault or the warning, or returns "".
func (s HostStorage) Problem() string {
	switch {
	case s.Fault != "":
		return "storage pool " + s.Name + " has a fault: " + s.Fault
	case s.Warning != "":
		return "storage pool " + s.Name + " needs attention: " + s.Warning
	}
	return ""
}

// StorageNamed returns the host's record of a storage pool, or nil. There is none for LocalStorage.
func (h *Host) StorageNamed(name string) *HostStorage {
	if i := slices.IndexFunc(h.Storage, func(s HostStorage) bool { return s.Name == name }); i >= 0 {
		return &h.Storage[i]
	}
	return nil
}

// StorageViolation returns why the host cannot keep disks in these storage pools, whatever their sizes, or "".
func (h *Host) StorageViolation(need PoolSpace) string {
	for name := range need.All() {
		switch own := h.StorageNamed(name); {
		case own == nil:
			return "storage pool " + name + " is missing"
		case own.Fault != "":
			return "storage pool " + name + " has a fault"
		}
	}
	return ""
}

// FullStorage returns the first of these storage pools that takes no further disks on the host, or "".
func (h *Host) FullStorage(need PoolSpace) string {
	return h.firstStorage(need, func(own *HostStorage) bool { return own.Full })
}

// ReadOnlyStorage returns the first of these storage pools that the host can only read, or "".
func (h *Host) ReadOnlyStorage(need PoolSpace) string {
	return h.firstStorage(need, func(own *HostStorage) bool { return own.ReadOnly })
}

func (h *Host) firstStorage(need PoolSpace, matches func(*HostStorage) bool) string {
	for name := range need.All() {
		if own := h.StorageNamed(name); own != nil && matches(own) {
			return name
		}
	}
	return ""
}

// AllowsStorage reports whether the project may create disks in a storage pool, which may be in its stored form.
func (r ProjectRules) AllowsStorage(name string) bool {
	return len(r.AllowedStorage) == 0 || slices.Contains(r.AllowedStorage, StorageName(name))
}

// StorageFor returns the stored form of the storage pool for a new disk. If the user has named none, that is the
// project's default, or else LocalStorage, or else the first storage pool that the project may use.
func (r ProjectRules) StorageFor(named string) string {
	if name := cmp.Or(named, r.Storage); name != "" || r.AllowsStorage(LocalStorage) {
		return StoredStorage(name)
	}
	return r.AllowedStorage[0]
}

// NamedStorage returns the storage pools that the rules name, possibly with duplicates.
func (r ProjectRules) NamedStorage() []string {
	names := slices.Concat(r.AllowedStorage, slices.Sorted(maps.Keys(r.StorageQuotas)))
	if r.Storage == "" {
		return names
	}
	return append(names, r.Storage)
}
