package migrator

import (
	"context"
	"maps"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/peer"
	"github.com/vzcluster/vzcluster/agent/store"
	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/checkpoint"
)

// kernelReportInterval is the longest time between two reports. A leader that has restarted has lost the last one.
const kernelReportInterval = time.Minute

// KernelReporter tells the leader which kernel features this host lacks and which its containers use. Like usage, that
// is a hint for plans: the preflight of each migration decides. It is not safe for concurrent use.
type KernelReporter struct {
	Host         string
	Lacks        cluster.KernelFeatures
	Store        *store.Store
	Peers        *peer.Client
	Checkpointer worker.Checkpointer

	saved  map[*cluster.Container]cluster.KernelFeatures // by record, which each change replaces
	sent   map[int]cluster.KernelFeatures
	sentTo string
	sentAt time.Time
}

// report adds the needs of saved processes to those of the running containers, and sends them if they have changed.
func (kr *KernelReporter) report(ctx context.Context, needs map[int]cluster.KernelFeatures) {
	kr.readSaved()
	for c, features := range kr.saved {
		needs[c.ID] = features
	}
	leader, _ := kr.Store.Leader()
	leaderKnows := leader == kr.sentTo && time.Since(kr.sentAt) < kernelReportInterval
	if leaderKnows && maps.Equal(needs, kr.sent) {
		return
	}
	kr.sentTo = ""
	if leader == "" {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, peer.DialTimeout)
	defer cancel()
	report := peer.KernelReport{Lacks: kr.Lacks, Needs: needs}
	if kr.Peers.Call(ctx, leader, api.RoutePeerKernelReport, report, nil) == nil { // otherwise the next call repeats it
		kr.sent = needs
		kr.sentTo = leader
		kr.sentAt = time.Now()
	}
}

func (kr *KernelReporter) readSaved() {
	saved := map[*cluster.Container]cluster.KernelFeatures{}
	for _, c := range kr.Store.State().On(kr.Host) {
		if c.SavedCPUClass == "" { // it has no saved memory
			continue
		}
		needs, known := kr.saved[c]
		if !known {
			names, _ := checkpoint.KernelNeeds.Read(kr.Checkpointer.MemoryDir(c.ID)) // the restore reports damage
			needs = cluster.NewKernelFeatures(names)
		}
		saved[c] = needs
	}
	kr.saved = saved
}
