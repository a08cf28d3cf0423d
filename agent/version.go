package agent

import (
	"context"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// reportVersion keeps the version and the feature level in this host's record current until ctx is done. One check is
// not enough, because the replica may lack the last report of the previous agent.
func (a *Agent) reportVersion(ctx context.Context) error {
	st := a.node.Load().store
	report := state.UpdateHost{Name: a.cfg.Name, Version: a.deps.Version, Level: a.deps.Level}
	differs := func(s *state.State) bool {
		h := s.Host(report.Name)
		if h == nil {
			return false
		}
		otherVersion := report.Version != "" && h.Version != report.Version
		return h.Level != report.Level || otherVersion
	}
	for st.WaitFor(ctx, differs) == nil {
		if _, err := st.Commit(ctx, report); err != nil && ctx.Err() == nil {
			a.log.Error("failed to record this host's version", "error", err)
		}
		near := func(h *cluster.Host) bool { return h.Name == report.Name || h.Level.WorksWith(report.Level) }
		if far := slices.DeleteFunc(st.State().Hosts(), near); len(far) > 0 {
			a.log.Error("found hosts whose version is too far from this one for migration and replication",
				"hosts", cluster.HostNames(far), "next", "see 'vzcluster status' for the hosts to upgrade")
		}
		if wait.Sleep(ctx, a.deps.Timing.DeadHost) != nil {
			return nil
		}
	}
	return nil
}
