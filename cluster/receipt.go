package cluster

import "time"

// Bounds of the receipts. The oldest are dropped first. A receipt counts once more for every 100 containers in it.
const (
	ReceiptLifetime    = 24 * time.Hour
	MaxReceiptsPerUser = 1000
	MaxReceipts        = 10_000
)

// IdempotencyKey identifies a request that must create something at most once.
type IdempotencyKey struct {
	User   string    `json:"user"`
	Key    string    `json:"key"`    // hash of the user's key
	Digest string    `json:"digest"` // hash of the request
	At     time.Time `json:"at"`
}

// Receipt records what a request with an idempotency key has created.
type Receipt struct {
	IdempotencyKey
	Containers []int     `json:"containers,omitempty"`
	Created    time.Time `json:"created,omitzero"`    // of those containers, because a CTID can be used again
	Operation  string    `json:"operation,omitempty"` // of a clone or a snapshot
	Volume     *Volume   `json:"volume,omitempty"`
	Network    *Network  `json:"network,omitempty"`
}
