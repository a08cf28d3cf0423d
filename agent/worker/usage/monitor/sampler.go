package monitor

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/vzcluster/vzcluster/agent/worker"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

const (
	sampleWait     = 50 * time.Millisecond // how long a caller waits for new samples
	samplePause    = 20                    // the pause after a pass, as a multiple of its duration
	idleSampleAge  = time.Minute           // after which a container is measured although it used no CPU time
	staleSampleAge = 5 * time.Minute       // after which a sample is no longer returned
)

// Sample is the usage of a running container at one time.
type Sample struct {
	runtime.Usage
	Disk  *runtime.LayerSpace // nil if it could not be measured
	Drops []runtime.Drop

	read counted[runtime.Usage]
}

// Sampler keeps recent samples of this host's containers for the metrics, which need more values than the UsageTracker
// reads, and more often. It measures only on demand, in one goroutine that works at most a twentieth of the time.
type Sampler struct {
	containers func() []*cluster.Container
	reader     *Reader
	disks      worker.DiskStats
	requests   chan chan struct{} // each is closed after its pass

	next time.Time // the earliest start of the next pass

	mu      sync.Mutex
	samples map[int]Sample
}

// NewSampler returns a sampler of the containers that the function lists.
func NewSampler(containers func() []*cluster.Container, reader *Reader, disks worker.DiskStats) *Sampler {
	return &Sampler{
		containers: containers, reader: reader, disks: disks, requests: make(chan chan struct{}, 1),
		samples: map[int]Sample{},
	}
}

// Run measures on request until ctx is done.
func (s *Sampler) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case done := <-s.requests:
			s.pass(ctx)
			close(done)
		}
	}
}

// Samples requests new samples, and returns the latest by CTID within 50 ms. On a host with many containers, most of
// them are therefore those that the previous call requested.
func (s *Sampler) Samples() map[int]Sample {
	done := make(chan struct{})
	select {
	case s.requests <- done:
		select {
		case <-done:
		case <-time.After(sampleWait):
		}
	default: // a pass is in progress, and another is requested
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	current := map[int]Sample{}
	for _, c := range s.containers() {
		if sample := s.samples[c.ID]; sample.read.describes(c) && time.Since(sample.read.at) < staleSampleAge {
			current[c.ID] = sample
		}
	}
	return current
}

func (s *Sampler) pass(ctx context.Context) {
	start := time.Now()
	if start.Before(s.next) {
		return
	}
	measured := map[int]bool{}
	for _, c := range s.containers() {
		measured[c.ID] = ctx.Err() == nil && s.measure(c)
	}
	drops, err := s.reader.Stats.Drops()
	s.next = time.Now().Add(min(samplePause*time.Since(start), idleSampleAge))
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.samples, func(id int, _ Sample) bool { return !measured[id] })
	if err != nil { // the previous counts stay
		return
	}
	for id, sample := range s.samples {
		sample.Drops = drops[id]
		s.samples[id] = sample
	}
}

// measure updates the sample of c, and reports whether c runs. It asks the kernel and not the record, which is out of
// date while there is no leader.
func (s *Sampler) measure(c *cluster.Container) bool {
	usage, err := s.reader.usage(c, time.Now())
	if err != nil {
		return false
	}
	old := s.samples[c.ID] // only this goroutine writes
	if old.read == usage && old.Disk != nil {
		return true
	}
	sample := Sample{Usage: usage.value, read: usage}
	if old.read.describes(c) {
		sample.Drops = old.Drops // until the end of the pass
	}
	if c.Operation != "" { // it may be unmounting the layer
		sample.Disk = old.Disk
	} else if space, err := s.disks.LayerSpace(c.ID); err == nil {
		sample.Disk = &space
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.samples[c.ID] = sample
	return true
}
