package state

import (
	"fmt"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

func TestReceiptsAreBounded(t *testing.T) {
	s, start := NewState(), time.Unix(0, 0)
	key := func(user string, n int) cluster.IdempotencyKey {
		return cluster.IdempotencyKey{User: user, Key: fmt.Sprint(n), At: start}
	}
	s.addReceipt(&cluster.Receipt{IdempotencyKey: key("quiet", 0)})
	for n := range cluster.MaxReceiptsPerUser + 1 {
		s.addReceipt(&cluster.Receipt{IdempotencyKey: key("busy", n)})
	}
	if s.Receipt(key("quiet", 0)) == nil || s.Receipt(key("busy", 0)) != nil || s.Receipt(key("busy", 1)) == nil {
		t.Error("a user beyond the limit must lose exactly that user's oldest receipt")
	}
	for n := range 101 {
		s.addReceipt(&cluster.Receipt{IdempotencyKey: key(fmt.Sprint(n), 0), Containers: make([]int, 9900)})
	}
	if len(s.receipts) != 100 {
		t.Errorf("%d receipts of large batches are kept, want 100", len(s.receipts))
	}
	s.addReceipt(&cluster.Receipt{IdempotencyKey: cluster.IdempotencyKey{At: start.Add(cluster.ReceiptLifetime)}})
	if len(s.receipts) != 1 {
		t.Errorf("%d receipts are kept a day later, want 1", len(s.receipts))
	}
}
