package api

// MountRequest says what is mounted or unmounted.
type MountRequest struct {
	Snapshot string `json:"snapshot,omitempty"` // empty: the root itself
}

// MountReply says where it is.
type MountReply struct {
	Host string `json:"host"`
	Path string `json:"path"`
}

// Disk is what a container takes of its host's disk, in bytes. What it shares with its template does not count.
type Disk struct {
	ID        int    `json:"id"`
	Name      string `json:"name"`
	Host      string `json:"host"`
	Limit     int64  `json:"limit"`     // of the layer; 0: none
	Layer     int64  `json:"layer"`     // the private layer, as its limit counts it
	Files     int64  `json:"files"`     // in it; 0: not counted
	Snapshots int64  `json:"snapshots"` // beyond what they share with the layer
	Memory    int64  `json:"memory"`    // of a suspended one
	Volumes   int64  `json:"volumes"`   // that move with it
	Total     int64  `json:"total"`
}
