package operation

import (
	"context"
	"fmt"
	"sync"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// FollowBackup is like FollowMigration for an operation on backups. It also prints a line for each item that ends.
func FollowBackup(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, op api.Operation,
) (api.Operation, error) {
	line := &progressLine{e: e, label: view.BackupTitle(op), live: e.IsTerminal(e.Stderr)}
	ended := map[int]bool{}
	return line.follow(ctx, c, cl, op, func(op api.Operation) {
		if op.Backup == nil || len(op.Backup.Items) == 0 {
			line.show(op)
			return
		}
		items := op.Backup.Items
		for i, item := range items {
			final := item.Status == cluster.OpDone || item.Status == cluster.OpFailed
			if final && !ended[i] {
				ended[i] = true
				line.clear()
				e.Progressf("[%d/%d] %s: %s", len(ended), len(items), view.BackupSubject(item.Name), item.Status)
			}
		}
		if line.live { // the stages are those of the running items, not a sequence
			line.label = fmt.Sprintf("%d of %d ended", len(ended), len(items))
			line.show(op)
		}
	})
}

// Meter counts the bytes that are written to it, and shows their number on a terminal. It is safe for concurrent use,
// because an upload can outlive its request.
type Meter struct {
	mu    sync.Mutex
	line  progressLine
	stage cluster.Stage
}

// NewMeter returns a Meter for a transfer of total bytes, or of an unknown size if total is 0.
func NewMeter(e *command.Env, c *cli.Context, label string, total int64) *Meter {
	live := e.IsTerminal(e.Stderr) && command.HumanOutput(c)
	return &Meter{line: progressLine{e: e, live: live}, stage: cluster.Stage{Name: label, Of: total}}
}

func (m *Meter) Write(p []byte) (int, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stage.Bytes += int64(len(p))
	if m.line.live {
		m.line.rewrite(view.Stage(m.stage))
	}
	return len(p), nil
}

// Bytes returns the number of bytes so far.
func (m *Meter) Bytes() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stage.Bytes
}

// Close erases the line for good.
func (m *Meter) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.line.clear()
	m.line.live = false
}
