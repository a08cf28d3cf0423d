package clones

import (
	"cmp"
	"context"
	"fmt"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/cluster"
)

// costlyLayer is the size in bytes from which the user is told that each clone with memory copies the layer.
const costlyLayer = 100 << 20

// checkMemoryRequest refuses what cannot be combined with the memory of the original, or only with it.
func checkMemoryRequest(req api.ClonesRequest) error {
	changesMounts := len(req.Clone.Mounts())+len(req.Clone.MountDel) > 0
	switch {
	case !req.Memory && len(req.Restart) > 0:
		return api.Errorf(api.CodeUsage, "add --memory", "only a clone with memory has services to restart")
	case req.Memory && changesMounts:
		return api.Errorf(api.CodeUsage, "omit --volume and --unbind, or --memory",
			"a clone with memory needs the mounts of its original")
	}
	return api.CheckMaxDowntime(req.MaxDowntimeMS, req.Memory)
}

// checkProcesses refuses processes that cannot be saved, before they are frozen.
func (j *job) checkProcesses(ctx context.Context) error {
	if !j.begin.Memory || !j.TakesSnapshot || j.source.State != cluster.Running {
		return nil
	}
	return j.CheckCheckpoint(ctx, j.source, "cloned with its memory", false)
}

// checkSavedMemory asks the original's host whether the processes of the snapshot can continue in clones. It also
// collects what they require of a host, and the notes for the user.
func (j *job) checkSavedMemory(ctx context.Context) error {
	if !j.begin.Memory {
		return nil
	}
	source := cmp.Or(j.Store.State().Container(j.source.ID), j.source)
	request := peer.RestorableRequest{
		Snapshot: j.begin.Snapshot, RAM: j.begin.Clone.Limits.RAM, Clone: true, Restart: j.begin.Restart,
	}
	var reply peer.RestorableReply
	if err := j.Peers.Call(ctx, source.Host, api.RoutePeerRestorable.With(source.ID), request, &reply); err != nil {
		return err
	}
	if host := j.Store.State().Host(source.Host); host != nil { // it has refused memory of another class
		j.saved.CPUClass = host.CPUClass
	}
	j.saved.KernelNeeds = cluster.NewKernelFeatures(reply.KernelNeeds)
	j.begin.Notes = reply.Notes
	if layer, _ := j.Measure(ctx, source); layer >= costlyLayer {
		note := fmt.Sprintf("the private layer of %s has %s, and each clone gets a copy; to share those files, "+
			"run 'vzcluster template create', and clone a container of that template", source.Name,
			cluster.Bytes(layer&^(1<<20-1)))
		j.begin.Notes = append(j.begin.Notes, note)
	}
	return nil
}

// lostAddresses returns a note if a clone with memory has no counterpart for an address of its original.
func lostAddresses(op *cluster.Operation, source, clone *cluster.Container) []string {
	if !op.Task.Memory || source == nil || len(clone.Addresses) >= len(source.Addresses) {
		return nil
	}
	return []string{"a clone has fewer addresses than " + source.Name + ", so a socket that is bound to one of the " +
		"others gets no traffic; restart its service"}
}
