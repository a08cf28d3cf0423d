package state

import (
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// Receipt returns the receipt for the user and the key of k, or nil. Its digest may differ from that of k.
func (s *State) Receipt(k cluster.IdempotencyKey) *cluster.Receipt {
	for _, r := range s.receipts {
		if r.Key == k.Key && r.User == k.User {
			return r
		}
	}
	return nil
}

// checkUnused returns ErrConflict if k has a receipt. A nil k is unused.
func (s *State) checkUnused(k *cluster.IdempotencyKey) error {
	if k != nil && s.Receipt(*k) != nil {
		return cluster.Refuse(cluster.ErrConflict, "another request has used this idempotency key")
	}
	return nil
}

// addReceipt records r, and drops the receipts that are then beyond the bounds.
func (s *State) addReceipt(r *cluster.Receipt) {
	kept := append(make([]*cluster.Receipt, 0, len(s.receipts)+1), r)
	weight := func(r *cluster.Receipt) int { return 1 + len(r.Containers)/100 }
	all := weight(r)
	own := weight(r)
	for _, old := range slices.Backward(s.receipts) {
		if old.User == r.User {
			own += weight(old)
			if own > cluster.MaxReceiptsPerUser {
				continue
			}
		}
		all += weight(old)
		if all <= cluster.MaxReceipts && r.At.Sub(old.At) < cluster.ReceiptLifetime {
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
	r := &cluster.Receipt{IdempotencyKey: *c.Keys[part], Created: c.At}
	for _, one := range out {
		r.Containers = append(r.Containers, one.Container.ID)
	}
	s.addReceipt(r)
	return nil
}

// CreateOnce applies the one command that it holds, records a receipt, and returns that command's result. It fails with
// ErrConflict if the key has a receipt.
type CreateOnce struct {
	Key     cluster.IdempotencyKey `json:"key"`
	Volume  *AddVolume             `json:"volume,omitempty"`
	Network *AddNetwork            `json:"network,omitempty"`
	Task    *BeginTask             `json:"task,omitempty"`
	Clones  *BeginCloneJob         `json:"clones,omitempty" since:"3"`
}

// Once returns a CreateOnce that holds c. It returns c if k is nil or if CreateOnce cannot hold c.
func Once(c Command, k *cluster.IdempotencyKey) Command {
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
	case BeginCloneJob:
		return CreateOnce{Key: *k, Clones: &c}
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
	case c.Clones != nil:
		return *c.Clones
	}
	return nil
}

func (c CreateOnce) apply(s *State) (any, error) {
	if c.Unwrap() == nil {
		return nil, cluster.Refuse(cluster.ErrInvalid, "the command holds nothing to create")
	}
	if err := s.checkUnused(&c.Key); err != nil {
		return nil, err
	}
	next, result, err := s.Apply(c.Unwrap())
	if err != nil {
		return nil, err
	}
	*s = *next
	r := &cluster.Receipt{IdempotencyKey: c.Key}
	switch made := result.(type) {
	case *cluster.Volume:
		r.Volume = made
	case *cluster.Network:
		r.Network = made
	case *cluster.Operation:
		id := made.Container
		if made.Kind == cluster.OpClone {
			id = made.Task.Clone
		}
		r.Operation = made.ID
		r.Containers = []int{id}
		r.Created = s.Container(id).Created
	}
	s.addReceipt(r)
	return result, nil
}
