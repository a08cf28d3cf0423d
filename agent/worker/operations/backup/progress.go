package backup

import (
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
	restic "github.com/vzcluster/vzcluster/runtime/files/restic"
)

// progress holds the stages of an operation, and its notes for the user. It is safe for concurrent use.
type progress struct {
	mu     sync.Mutex
	stages []cluster.Stage
	notes  []string
}

func (p *progress) note(notes ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.notes = append(p.notes, notes...)
}

// begin starts a stage, and returns the function that updates it.
func (p *progress) begin(name string) restic.Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := len(p.stages)
	p.stages = append(p.stages, cluster.Stage{Name: name})
	return func(done, total int64) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.stages[i].Bytes = done
		p.stages[i].Of = total
	}
}

func (p *progress) read() cluster.Progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return cluster.Progress{Stages: slices.Clone(p.stages)}
}
