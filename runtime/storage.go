package runtime

import "slices"

// Snapshots lie among what is kept beside a container's layer: their files are in SnapshotsDir/NAME/SavedLayer/LayerFiles.
const (
	SnapshotsDir = "snapshots"
	SavedLayer   = "layer" // what the storage saved, or a folder like it
	LayerFiles   = "upper"
)

// StorageTraits says what a Storage can do.
type StorageTraits struct {
	Driver  string
	Quotas  bool // of the file system below, which may have them or not
	Bytes   bool // it enforces limits of bytes
	Files   bool // and of files
	Shown   bool // df inside shows the limit
	Instant bool // copies are made at once and share what neither side changes
}

// String is the name by which StorageOf knows it.
func (t StorageTraits) String() string {
	if t.Quotas {
		return t.Driver + " with quotas"
	}
	return t.Driver
}

// Storages are what a host can keep private layers with.
func Storages() []StorageTraits {
	return []StorageTraits{
		{Driver: "overlay"}, // plain directories
		{Driver: "image", Bytes: true, Files: true, Shown: true}, // an ext4 image for each
		{Driver: "btrfs", Bytes: true, Instant: true},            // subvolumes of a pool
		{Driver: "overlay", Quotas: true, Bytes: true, Files: true, Shown: true},
	}
}

// StorageOf returns what a storage can do; nothing, if there is none of that name.
func StorageOf(name string) StorageTraits {
	all := Storages()
	if i := slices.IndexFunc(all, func(t StorageTraits) bool { return t.String() == name }); i >= 0 {
		return all[i]
	}
	return StorageTraits{}
}

// StorageNames are the names of those that can do something.
func StorageNames(can func(StorageTraits) bool) (names []string) {
	for _, t := range Storages() {
		if can(t) {
			names = append(names, t.String())
		}
	}
	return names
}

// StorageDrivers are those that a host can be told to use. Whether there are quotas is a matter of its file system.
func StorageDrivers() []string {
	return StorageNames(func(t StorageTraits) bool { return !t.Quotas })
}
