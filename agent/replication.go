package agent

import "github.com/vzcluster/vzcluster/agent/worker/replica"

// wireReplication creates the components that send and keep the standby copies.
func (a *Agent) wireReplication(n *node) {
	n.syncer = &replica.Syncer{}
	n.keeper = &replica.Keeper{}
}
