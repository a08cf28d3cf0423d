package daemon

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/vzcluster/vzcluster/runtime/host/handover"
	"github.com/vzcluster/vzcluster/runtime/network"
)

// exitTimeout is how long a prepared restart waits for the agent's components. The leases are no longer renewed
// meanwhile, and a component may wait many seconds for a host that is down. The next agent recovers as after a crash.
const exitTimeout = 500 * time.Millisecond

// gapFillers keep clients from getting errors between the exit of one agent and the start of the next.
type gapFillers struct {
	sockets *handover.Sockets // of the DNS server
	network *network.Network  // nil on a witness
}

func (f *gapFillers) leave() error {
	if f.network == nil {
		return nil
	}
	return errors.Join(f.sockets.Leave(), f.network.LeaveStandIns())
}

// restartable is what runUntilExit needs of an agent.
type restartable interface {
	Run(ctx context.Context) error
	ExpectsRestart() bool
}

// runUntilExit runs an agent. If a signal ends it for a prepared restart, runUntilExit calls leave, which provides for
// the time without an agent, and returns within exitTimeout. The process must then exit.
func runUntilExit(ctx context.Context, a restartable, log *slog.Logger, leave func() error) error {
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	select {
	case err := <-ended:
		ended <- err
	case <-ctx.Done():
	}
	if ctx.Err() == nil || errors.Is(context.Cause(ctx), errAddressChanged) || !a.ExpectsRestart() {
		return <-ended
	}
	log.Info("agent stopped for an upgrade")
	timeout := time.After(exitTimeout)
	if err := leave(); err != nil {
		log.Warn("failed to provide for the requests that arrive during the restart", "error", err)
	}
	select {
	case err := <-ended:
		return err
	case <-timeout:
		return nil
	}
}
