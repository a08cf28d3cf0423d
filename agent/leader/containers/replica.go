package containers

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/rpc"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/cluster"
)

// Replicate updates a replica of a container, creating it if needed.
func (cc *Controller) Replicate(ctx context.Context, ct string, req api.ReplicateRequest) (*cluster.Container, error) {
	c, err := cc.Store.Find(ct)
	if err != nil {
		return nil, err
	}
	if err := cc.checkReplicaHost(ctx, c.Host); err != nil {
		return nil, err
	}
	replica, err := cc.Store.Find(req.Name)
	if err != nil {
		replica, err = cc.createReplica(ctx, c, req)
	} else {
		replica, err = cc.updateReplica(ctx, c, replica, req.Host)
	}
	if err != nil {
		return nil, err
	}
	return cc.runTask(ctx, replica, cluster.OpReplicate, cluster.Task{}, cluster.BeginTask{}, req.Wait)
}

// checkReplicaHost returns an error if host is unknown or down.
func (cc *Controller) checkReplicaHost(ctx context.Context, host string) error {
	switch {
	case cc.Store.State().Host(host) == nil:
		return rpc.NotFound("host", host, "vzcluster host ls")
	case cc.Peers.Down(ctx, host):
		return rpc.ErrHostDown(host)
	}
	return nil
}

func (cc *Controller) createReplica(ctx context.Context, c *cluster.Container, req api.ReplicateRequest) (*cluster.Container, error) {
	if req.Host == "" || req.Host == c.Host {
		return nil, api.Errorf(api.CodeUsage, "choose one with --host", "a new replica of %s needs a host other than %s", c.Ref(), c.Host)
	}
	if err := cc.checkReplicaHost(ctx, req.Host); err != nil {
		return nil, err
	}
	return store.CommitAs[*cluster.Container](ctx, cc.Store, cluster.CreateContainer{Container: cluster.Container{
		Name: req.Name, Host: req.Host, Rules: cluster.Rules{Pinned: req.Host}, Disabled: true, Replica: cluster.Replica{Of: c.ID, Born: c.Created},
		Template: c.Template, Digest: c.Digest, Hostname: c.Hostname, Limits: c.Limits, Features: c.Features, Firewall: c.Firewall,
		Network: c.Network, NameServers: c.NameServers, SearchDomains: c.SearchDomains,
		Created: time.Now().UTC(), Placement: "a replica of " + c.Ref(),
	}})
}

// updateReplica copies the current limits, features and firewall of c to its replica.
func (cc *Controller) updateReplica(ctx context.Context, c, replica *cluster.Container, host string) (*cluster.Container, error) {
	if o := cc.Store.State().Original(replica); o == nil || o.ID != c.ID {
		return nil, api.Errorf(api.CodeConflict, "choose another name", "%s is not a replica of %s, and its files would be overwritten", replica.Ref(), c.Ref())
	}
	if host != "" && host != replica.Host {
		return nil, api.Errorf(api.CodeConflict, "choose another name for a replica on "+host, "%s is on %s", replica.Ref(), replica.Host)
	}
	if err := cc.checkReplicaHost(ctx, replica.Host); err != nil {
		return nil, err
	}
	set := cluster.SetContainer{ID: replica.ID, Limits: &c.Limits, Firewall: cmp.Or(c.Firewall, &cluster.Firewall{}), Features: map[string]bool{}}
	for _, f := range slices.Concat(replica.Features, c.Features) {
		set.Features[f] = slices.Contains(c.Features, f)
	}
	return store.CommitAs[*cluster.Container](ctx, cc.Store, set)
}
