package view

import (
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// Lag formats a lag in milliseconds, or "-" if it is unknown.
func Lag(ms *int64) string {
	if ms == nil {
		return "-"
	}
	return fmt.Sprintf("%.1fs", float64(*ms)/1000)
}

// standby returns the standby's host, with its state unless it is ready. It returns "" without high availability.
func standby(h api.HA) string {
	switch {
	case h.RPOMS == 0:
		return ""
	case h.Standby == "":
		return "none"
	case h.Failover.Blocked != "":
		return h.Standby + "(blocked)"
	case h.Failover.Pending():
		return h.Standby + "(failover)"
	case !h.Ready:
		return h.Standby + "(syncing)"
	}
	return h.Standby
}

// haPairs returns the lines of a container's record about high availability.
func haPairs(c *api.Container) []string {
	if !c.HighlyAvailable() {
		return nil
	}
	h := c.HA
	where := "none"
	lag := ""
	failover := ""
	switch {
	case h.Ready:
		where = h.Standby + ", ready"
	case h.CopyLost && c.State == cluster.Migrating:
		where = h.Standby + ", not ready during the migration"
	case h.CopyLost:
		where = h.Standby + ", copy lost"
	case h.Standby != "":
		where = h.Standby + ", not ready"
	}
	if h.TotalBytes > 0 {
		where += fmt.Sprintf(", copied %s of %s", cluster.Bytes(h.CopiedBytes), cluster.Bytes(h.TotalBytes))
	}
	if h.LagMS != nil {
		lag = Lag(h.LagMS)
	} else if h.Ready {
		lag = "unknown"
	}
	if h.Failover.Pending() {
		failover = "pending since " + Time(h.Failover.Started)
	}
	if h.Failover.Blocked != "" {
		failover = "blocked since " + Time(h.Failover.Started)
	}
	if h.Shared {
		return []string{
			"standby", where, "lag", "none, on shared storage", "sync error", h.Error, "failover", failover,
			"warning", h.Warning, "old copy", h.OldCopy,
		}
	}
	return []string{
		"standby", where, "lag", lag, "rpo", c.RPO().String(), "max lag", c.MaxLag().String(),
		"sync error", h.Error, "failover", failover, "warning", h.Warning, "old copy", h.OldCopy,
	}
}

// haWarnings returns the lines of the status about highly available containers that are at risk.
func haWarnings(st api.Status) string {
	var b strings.Builder
	for _, c := range st.Containers {
		if c.HA.Warning != "" {
			fmt.Fprintf(&b, "warning: %s: %s\n", c.Ref(), c.HA.Warning)
		}
		if c.HA.OldCopy != "" {
			fmt.Fprintf(&b, "warning: %s: %s\n", c.Ref(), c.HA.OldCopy)
		}
	}
	voters := slices.DeleteFunc(slices.Clone(st.Hosts), func(h api.Host) bool { return !h.Voter })
	if st.Project == "" && len(voters) < 3 &&
		slices.ContainsFunc(st.Containers, func(c api.Container) bool { return c.HighlyAvailable() }) {
		b.WriteString("warning: " + api.FewVoters + "\n")
	}
	return b.String()
}
