package network

import (
	"context"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/filter"
	"github.com/vzcluster/vzcluster/runtime/network/kernel/flows"
)

// Flows returns the flows that depend on this host, and its anchors.
func (n *Network) Flows() runtime.Flows { return hostFlows{n.steering} }

type hostFlows struct{ *filter.Steering }

func (hostFlows) Flows() ([]runtime.Flow, error)   { return flows.List() }
func (hostFlows) Untrack(f []runtime.Flow) error   { return flows.Untrack(f) }
func (hostFlows) Probe(e []runtime.FlowEnd) error  { return flows.Probe(e) }
func (hostFlows) Remind(e []runtime.FlowEnd) error { return flows.Remind(e) }

func (hostFlows) Tracked(e []runtime.FlowEnd) (map[runtime.FlowEnd]runtime.Flow, error) {
	return flows.Tracked(e)
}

func (hostFlows) Reset(ctx context.Context, f []runtime.Flow) error { return flows.Reset(ctx, f) }
