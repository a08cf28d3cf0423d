package api

// MountRequest selects what to mount or unmount.
type MountRequest struct {
	Snapshot string `json:"snapshot,omitempty"` // empty: the root file system
}

// MountReply holds the mount point.
type MountReply struct {
	Host string `json:"host"`
	Path string `json:"path"`
}

// Disk is a container's disk usage in bytes, excluding what it shares with its template.
type Disk struct {
	ID        int    `json:"id"`
	Name      string `json:"name"`
	Project   string `json:"project"`
	Host      string `json:"host"`
	Limit     int64  `json:"limit"`     // of the layer; 0: none
	Layer     int64  `json:"layer"`     // the private layer, as its limit counts it
	Files     int64  `json:"files"`     // number of files in the layer; 0: not counted
	Snapshots int64  `json:"snapshots"` // excluding what they share with the layer
	Memory    int64  `json:"memory"`    // saved memory of a suspended container
	Volumes   int64  `json:"volumes"`   // volumes that migrate with the container
	Total     int64  `json:"total"`

	Storage string `json:"storage,omitempty"` // the storage pool of the layer; omitted for local
	// Unknown says why the disks were not measured. Only the limit is set then.
	Unknown string `json:"unknown,omitempty"`
	// Cached holds the bytes of its cached copies on other hosts, by host. They are not part of Total.
	Cached map[string]int64 `json:"cached,omitempty"`
}
