package upgrade

import (
	"fmt"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/operation"
	"github.com/vzcluster/vzcluster/cluster/state"
)

// obstacles lists what a restart of the agent of a host would interrupt or endanger. Each entry completes the sentence
// "waiting for ...".
func obstacles(s *state.State, host string, importing func(id int) bool, down func(host string) bool) (found []string) {
	for _, op := range s.Operations() {
		if interrupts(op, host, down) {
			name := fmt.Sprint("container ", op.Container)
			if c := s.Container(op.Container); c != nil {
				name = c.Ref()
			}
			found = append(found, fmt.Sprintf("operation %s (%s) of %s", op.ID, op.Kind, name))
		}
	}
	neededForQuorum := quorumNeeds(s, host, down)
	for _, c := range s.Containers() {
		failover := c.HA.Failover
		owns := c.Host == host
		hasCopy := owns || c.HA.Standby == host
		needsLease := c.HA.Leased() && c.Desired == cluster.WantRunning
		affectsRenewal := owns || neededForQuorum
		leaseAtRisk := needsLease && affectsRenewal
		switch {
		case owns && importing(c.ID):
			found = append(found, "the import of "+c.Ref())
		case failover.Pending() && failover.Blocked == "" && hasCopy:
			found = append(found, "the failover of "+c.Ref())
			// Its lease now comes from the quorum, which needs an election or an aborted failover after the restart.
		case leaseAtRisk && down(c.HA.Standby) && !down(c.Host):
			found = append(found, fmt.Sprintf("a standby of %s, because %s is down", c.Ref(), c.HA.Standby))
		}
	}
	return append(found, slowRestart(s.Containers(), host)...)
}

// maxRunning is the number of running containers up to which an agent restarts well within a lease. A restart with that
// many took 2 s on two cores, and a lease allows 5 s.
const maxRunning = 500

// slowRestart returns an obstacle if a host runs more than maxRunning containers, and one of them has a lease.
func slowRestart(containers []*cluster.Container, host string) []string {
	var leased []string
	running := 0
	for _, c := range containers {
		if c.Host == host && c.State == cluster.Running {
			running++
			if c.HA.Leased() {
				leased = append(leased, c.Ref())
			}
		}
	}
	if running <= maxRunning || leased == nil {
		return nil
	}
	return []string{fmt.Sprintf("at most %d running containers, because a restart with %d could fence %s; "+
		"interrupt the upgrade and migrate those with --ha", maxRunning, running, strings.Join(leased, ", "))}
}

func interrupts(op *cluster.Operation, host string, down func(host string) bool) bool {
	switch {
	case op.Final() || op.From == "":
		return false
	case operation.KindOf(op).RunsOn == operation.BothHosts: // it cannot end while its other host is down
		sends := op.From == host && !down(op.To)
		receives := op.To == host && !down(op.From)
		return sends || receives
	case op.Status == cluster.OpCommitted: // a restore whose data is complete
		return false
	case op.Backup != nil && op.Backup.Target == "": // a backup file may pass through any host
		return !down(op.From)
	}
	return op.From == host
}

// quorumNeeds reports whether the other voters that are up are too few for a quorum.
func quorumNeeds(s *state.State, host string, down func(host string) bool) bool {
	if h := s.Host(host); h == nil || !h.Voter {
		return false
	}
	voters := 0
	others := 0
	for _, h := range s.Hosts() {
		if !h.Voter {
			continue
		}
		voters++
		if h.Name != host && !down(h.Name) {
			others++
		}
	}
	return others <= voters/2
}
