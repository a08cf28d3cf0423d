package cluster

import (
	"fmt"
	"testing"
	"time"
)

func TestReceiptsAreBounded(t *testing.T) {
	s, start := NewState(), time.Unix(0, 0)
	key := func(user string, n int) IdempotencyKey {
		return IdempotencyKey{User: user, Key: fmt.Sprint(n), At: start}
	}
	s.addReceipt(&Receipt{IdempotencyKey: key("quiet", 0)})
	for n := range MaxReceiptsPerUser + 1 {
		s.addReceipt(&Receipt{IdempotencyKey: key("busy", n)})
	}
	if s.Receipt(key("quiet", 0)) == nil || s.Receipt(key("busy", 0)) != nil || s.Receipt(key("busy", 1)) == nil {
		t.Error("a user beyond the limit must lose exactly that user's oldest receipt")
	}
	for n := range 101 {
		s.addReceipt(&Receipt{IdempotencyKey: key(fmt.Sprint(n), 0), Containers: make([]int, 9900)})
	}
	if len(s.receipts) != 100 {
		t.Errorf("%d receipts of large batches are kept, want 100", len(s.receipts))
	}
	s.addReceipt(&Receipt{IdempotencyKey: IdempotencyKey{At: start.Add(ReceiptLifetime)}})
	if len(s.receipts) != 1 {
		t.Errorf("%d receipts are kept a day later, want 1", len(s.receipts))
	}
}
