package cluster

// ID ranges. A container keeps its UID range on every host, so ranges are cluster-wide.
const (
	MaxCTID      = 1<<24 - 1 // fits in the last three bytes of a MAC
	FirstUID     = 1 << 20
	UIDsPerRange = 1 << 16
	LastUID      = 1<<32 - 2*UIDsPerRange // the very last range holds uid -1
)

// What limits the size of a cluster.
const (
	MaxContainers = (LastUID-FirstUID)/UIDsPerRange + 1 // each has its own UID range
	MaxHosts      = 1000                                // whose member list fits in a gossip stream; not enforced
	BridgePorts   = 1022                                // for containers; Linux allows 1,023 with the uplink
	VolumeDevices = 8192                                // managed volumes that have device numbers of their own
)

// AddressPool is the range of a network, from First to Last, that containers get addresses from.
type AddressPool struct {
	Prefix  string `json:"prefix"` // CIDR
	First   string `json:"first"`
	Last    string `json:"last"`
	Gateway string `json:"gateway,omitempty"` // default route for containers in the pool
}

// DeviceIndex selects the device number of the container's root. It is the index of the container's range of user ids,
// so it is unique in the cluster and as small as possible.
func (c *Container) DeviceIndex() int { return int(max(c.UIDBase, FirstUID)-FirstUID) / UIDsPerRange }
