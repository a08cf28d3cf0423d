package migrate

import (
	"fmt"
	"slices"
	"sync"

	"github.com/vzcluster/vzcluster/cluster"
)

// ProgressTracker records the progress of this host's outgoing migrations, in memory only. A nil ProgressTracker
// records nothing.
type ProgressTracker struct {
	mu  sync.Mutex
	ops map[string]*progress
}

// progress is the progress of one migration.
type progress struct {
	mu      sync.Mutex
	stages  []cluster.Stage
	advance func() // is called when bytes were sent; may be nil
}

// maxStages limits the stages that are kept for one migration.
const maxStages = 64

// begin starts to track an operation.
func (b *ProgressTracker) begin(operation string) *progress {
	t := &progress{}
	if b == nil {
		return t
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ops == nil {
		b.ops = map[string]*progress{}
	}
	b.ops[operation] = t
	return t
}

// Progress returns the progress of an operation. It has no stages unless this host is the source.
func (b *ProgressTracker) Progress(operation string) cluster.Progress {
	p := cluster.Progress{Stages: []cluster.Stage{}}
	if b == nil {
		return p
	}
	b.mu.Lock()
	t := b.ops[operation]
	b.mu.Unlock()
	if t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		p.Stages = append(p.Stages, t.stages...)
	}
	return p
}

// prune drops operations that have left the replicated state.
func (b *ProgressTracker) prune(known func(operation string) bool) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for id := range b.ops {
		if !known(id) {
			delete(b.ops, id)
		}
	}
}

// stage starts a stage that is expected to send total bytes; 0 means unknown.
func (t *progress) stage(total int64, format string, args ...any) {
	s := cluster.Stage{Name: fmt.Sprintf(format, args...), Of: total}
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.stages); n > 0 && t.stages[n-1].Name == s.Name {
		t.stages[n-1] = s // the stage is repeated
		return
	}
	t.stages = append(t.stages, s)
	if len(t.stages) > maxStages {
		t.stages = slices.Delete(t.stages, 0, 1)
	}
}

// sent adds n bytes to the current stage.
func (t *progress) sent(n int) {
	if t.advance != nil {
		t.advance()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if last := len(t.stages) - 1; last >= 0 {
		t.stages[last].Bytes += int64(n)
	}
}

// nth returns the suffix for repetition i of a stage. The first has none.
func nth(what string, i int) string {
	if i == 0 {
		return ""
	}
	return fmt.Sprintf(", %s %d", what, i+1)
}
