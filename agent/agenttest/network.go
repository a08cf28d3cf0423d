package agenttest

import (
	"context"

	"github.com/vzcluster/vzcluster/runtime"
)

// fakeReconciler finds an intact network at each start of the agent, and then passes on the reports of a test.
type fakeReconciler chan runtime.NetworkReport

func (f fakeReconciler) Run(ctx context.Context, report func(runtime.NetworkReport)) error {
	report(runtime.NetworkReport{})
	for {
		select {
		case <-ctx.Done():
			return nil
		case r := <-f:
			report(r)
		}
	}
}

// ReportNetwork makes the reconciler of the host's network send a report. The agent must run.
func (h *Host) ReportNetwork(r runtime.NetworkReport) { h.network <- r }

// BreakNetwork reports a fault of the interface vzx7 that affects some containers. An empty report ends it.
func (h *Host) BreakNetwork(containers ...int) {
	h.ReportNetwork(runtime.NetworkReport{Faults: []runtime.NetworkDifference{
		{Object: "interface vzx7", Problem: "is missing", Cause: "its port is in use", Containers: containers},
	}})
}
