package cluster

import "time"

// The kinds of event.
const (
	EventPlaced = "placed" // after waiting for capacity
	EventMoved  = "moved"
	EventStayed = "stayed" // a migration was aborted

	EventLagging    = "lagging"   // the standby's lag exceeded the RPO
	EventCopyLost   = "copy-lost" // the standby had no usable copy any more
	EventFailedOver = "failed-over"
	EventBlocked    = "failover-blocked" // the standby could not or must not take over
)

// Event is a placement decision after creation, with its reason. See also Container.Placement.
type Event struct {
	At         time.Time `json:"at"`
	What       string    `json:"what"`
	From       string    `json:"from,omitempty"`
	To         string    `json:"to,omitempty"`
	Why        string    `json:"why,omitempty"`
	Operation  string    `json:"operation,omitempty"`
	DiskFailed bool      `json:"disk_failed,omitempty"` // EventFailedOver: the disks on From could not be used
}

// Waiting reports whether the container has no host yet because none has capacity.
func (c *Container) Waiting() bool { return c.Host == "" }
