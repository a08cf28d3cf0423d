package cluster

// DiskFault says why a container's disks cannot be used on its host: they return errors, are missing, or are older than
// the standby's copy. It lasts until the container runs again or has another owner.
type DiskFault struct {
	Reason string `json:"reason"`
	Epoch  uint64 `json:"epoch"`  // of the container when the fault was found
	LagMS  int64  `json:"lag_ms"` // of the standby at that time
}

// DiskFailed reports whether the container is down because of its DiskFault, and nobody has tried to start it since.
func (c *Container) DiskFailed() bool {
	return c.DiskFault != nil && c.DiskFault.Epoch == c.Epoch && c.State == Failed
}
