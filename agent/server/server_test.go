package server

import (
	"testing"

	"github.com/vzcluster/vzcluster/agent/rpc"
)

func TestAttachNeedsEveryHandler(t *testing.T) {
	if err := New(rpc.Handlers{}).Attach(Services{}); err == nil {
		t.Error("Attach accepted a route without a handler")
	}
}
