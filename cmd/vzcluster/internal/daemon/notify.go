package daemon

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
)

// supervised is what the notifier needs of an agent.
type supervised interface {
	Ready() <-chan struct{}
	Alive(ctx context.Context) error
}

// checksPerTimeout is how often the agent is checked within WatchdogSec. systemd restarts it only if all checks fail.
const checksPerTimeout = 6

// notifier reports to systemd for the agents that this process runs one after the other. Without systemd it does
// nothing.
type notifier struct {
	log   *slog.Logger
	ready atomic.Pointer[supervised] // the last agent that became ready
}

// follow reports readiness once a serves its socket, and makes it the agent that the watchdog checks.
func (n *notifier) follow(ctx context.Context, a supervised) {
	select {
	case <-a.Ready():
		n.ready.Store(&a)
		n.send(daemon.SdNotifyReady)
	case <-ctx.Done():
	}
}

// feedWatchdog keeps systemd from restarting this process for as long as its agent is alive, or until ctx ends.
func (n *notifier) feedWatchdog(ctx context.Context) {
	timeout, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		n.log.Warn("failed to read the settings of systemd's watchdog", "error", err)
	}
	if timeout == 0 {
		return
	}
	tick := time.NewTicker(timeout / checksPerTimeout)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		if err := n.check(ctx, timeout/2); err != nil {
			n.log.Warn("failed the watchdog's check; systemd restarts the agent if this continues", "error", err)
			continue
		}
		n.send(daemon.SdNotifyWatchdog)
	}
}

func (n *notifier) check(ctx context.Context, limit time.Duration) error {
	a := n.ready.Load()
	if a == nil {
		return nil // TimeoutStartSec limits the start
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return (*a).Alive(ctx)
}

func (n *notifier) send(state string) {
	if _, err := daemon.SdNotify(false, state); err != nil {
		n.log.Warn("failed to notify systemd", "state", state, "error", err)
	}
}
