package peer

import "github.com/vzcluster/vzcluster/cluster"

// StorageSetUp describes a storage pool that a host has just set up.
type StorageSetUp struct {
	Storage    cluster.HostStorage `json:"storage"`
	OnDataDisk bool                `json:"on_data_disk,omitempty"` // it shares its file system with the data directory
	InMemory   bool                `json:"in_memory,omitempty"`    // it is on a tmpfs
}
