package monitor

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// slowKernel takes a millisecond to measure a container.
type slowKernel struct {
	worker.Stats
	worker.DiskStats
	cpu, reads atomic.Int64
}

func (k *slowKernel) CPUTime(int) (int64, error) { return k.cpu.Load(), nil }

func (k *slowKernel) Usage(int) (runtime.Usage, error) {
	time.Sleep(time.Millisecond)
	k.reads.Add(1)
	return runtime.Usage{CPUUsec: k.cpu.Load()}, nil
}

func (k *slowKernel) Drops() (map[int][]runtime.Drop, error) { return nil, nil }

func (k *slowKernel) LayerSpace(int) (runtime.LayerSpace, error) { return runtime.LayerSpace{}, nil }

func TestSamplerBoundsTheWaitAndTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all []*cluster.Container
		for id := range 1000 {
			all = append(all, &cluster.Container{ID: id})
		}
		k := &slowKernel{}
		s := NewSampler(func() []*cluster.Container { return all }, &Reader{Stats: k}, k)
		go s.Run(t.Context())
		scrape := func(when string, wantReads int64) map[int]Sample {
			t.Helper()
			start := time.Now()
			samples := s.Samples()
			if took := time.Since(start); took > sampleWait {
				t.Errorf("%s: waited %s", when, took)
			}
			time.Sleep(15 * time.Second)
			if reads := k.reads.Swap(0); reads != wantReads {
				t.Errorf("%s: measured %d containers, want %d", when, reads, wantReads)
			}
			return samples
		}
		scrape("at first", 1000)
		k.cpu.Add(1)
		if n := len(scrape("during the pause", 0)); n != 1000 {
			t.Errorf("got %d samples", n)
		}
		scrape("after the pause", 1000)
		time.Sleep(15 * time.Second)
		scrape("while idle", 0)
		time.Sleep(staleSampleAge)
		if _, old := scrape("after a long time", 1000)[500]; old {
			t.Error("got a stale sample")
		}
		all[7] = &cluster.Container{ID: 7, Status: cluster.Status{Generation: 4}}
		if _, old := scrape("after a migration", 0)[7]; old {
			t.Error("got a sample of the container's earlier stay")
		}
	})
}
