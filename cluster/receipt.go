package cluster

import (
	"slices"
	"time"
)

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

// Receipt returns the receipt for the user and the key of k, or nil. Its digest may differ from that of k.
func (s *State) Receipt(k IdempotencyKey) *Receipt {
	for _, r := range s.receipts {
		if r.Key == k.Key && r.User == k.User {
			return r
		}
	}
	return nil
}

// checkUnused returns ErrConflict if k has a receipt. A nil k is unused.
func (s *State) checkUnused(k *IdempotencyKey) error {
	if k != nil && s.Receipt(*k) != nil {
		return Refuse(ErrConflict, "another request has used this idempotency key")
	}
	return nil
}

// addReceipt records r, and drops the receipts that are then beyond the bounds.
func (s *State) addReceipt(r *Receipt) {
	kept := append(make([]*Receipt, 0, len(s.receipts)+1), r)
	weight := func(r *Receipt) int { return 1 + len(r.Containers)/100 }
	all, own := weight(r), weight(r)
	for _, old := range slices.Backward(s.receipts) {
		if old.User == r.User {
			if own += weight(old); own > MaxReceiptsPerUser {
				continue
			}
		}
		if all += weight(old); all <= MaxReceipts && r.At.Sub(old.At) < ReceiptLifetime {
			kept = append(kept, old)
		}
	}
	slices.Reverse(kept)
	s.receipts = kept
	s.touch()
}

// createOnce is like create for the given part, and records a receipt if the part has an idempotency key.
func (c CreateContainers) createOnce(s *State, part, from int, out []Created) error {
	if part >= len(c.Keys) || c.Keys[part] == nil {
		return c.create(s, from, out)
	}
	if err := s.checkUnused(c.Keys[part]); err != nil {
		for i := range out {
			out[i].Err = err
		}
		return nil
	}
	if err := c.create(s, from, out); err != nil || out[0].Err != nil {
		return err
	}
	r := &Receipt{IdempotencyKey: *c.Keys[part], Created: c.At}
	for _, one := range out {
		r.Containers = append(r.Containers, one.Container.ID)
	}
	s.addReceipt(r)
	return nil
}

// CreateOnce applies the one command that it holds, records a receipt, and returns that command's result. It fails with
// ErrConflict if the key has a receipt.
type CreateOnce struct {
	Key     IdempotencyKey `json:"key"`
	Volume  *AddVolume     `json:"volume,omitempty"`
	Network *AddNetwork    `json:"network,omitempty"`
	Task    *BeginTask     `json:"task,omitempty"`
}

// Once returns a CreateOnce that holds c. It returns c if k is nil or if CreateOnce cannot hold c.
func Once(c Command, k *IdempotencyKey) Command {
	if k == nil {
		return c
	}
	switch c := c.(type) {
	case AddVolume:
		return CreateOnce{Key: *k, Volume: &c}
	case AddNetwork:
		return CreateOnce{Key: *k, Network: &c}
	case BeginTask:
		return CreateOnce{Key: *k, Task: &c}
	}
	return c
}

// Unwrap returns the command that c holds, or nil.
func (c CreateOnce) Unwrap() Command {
	switch {
	case c.Volume != nil:
		return *c.Volume
	case c.Network != nil:
		return *c.Network
	case c.Task != nil:
		return *c.Task
	}
	return nil
}

func (c CreateOnce) apply(s *State) (any, error) {
	if c.Unwrap() == nil {
		return nil, Refuse(ErrInvalid, "the command holds nothing to create")
	}
	if err := s.checkUnused(&c.Key); err != nil {
		return nil, err
	}
	next, result, err := s.Apply(c.Unwrap())
	if err != nil {
		return nil, err
	}
	*s = *next
	r := &Receipt{IdempotencyKey: c.Key}
	switch made := result.(type) {
	case *Volume:
		r.Volume = made
	case *Network:
		r.Network = made
	case *Operation:
		id := made.Container
		if made.Kind == OpClone {
			id = made.Task.Clone
		}
		r.Operation, r.Containers, r.Created = made.ID, []int{id}, s.Container(id).Created
	}
	s.addReceipt(r)
	return result, nil
}
