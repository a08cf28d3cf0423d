package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

const (
	// formTimeout bounds how long an agent may take to start. A cluster may take that long to form, and perHost longer
	// for each host.
	formTimeout = 60 * time.Second
	perHost     = 5 * time.Second
	// maxJoins limits the concurrent joins. A new host shakes hands with every other one, and all share the machine's
	// cores. If they are late with their gossip, they declare each other dead, which causes still more work.
	maxJoins = 2
)

// Client returns a client for a host's agent.
func (l *Lab) Client(host string) (*client.Client, error) { return client.New(l.Endpoint(host), nil) }

// form joins all hosts but the last spare ones into one cluster, and waits until it has its voters.
func (l *Lab) form(ctx context.Context, spare int, progress func(string)) error {
	hosts := l.Hosts()
	ctx, cancel := context.WithTimeout(ctx, formTimeout+time.Duration(len(hosts))*perHost)
	defer cancel()
	progress("agents")
	if err := forEach(ctx, hosts, l.WaitReady); err != nil {
		return err
	}
	hosts = hosts[:len(hosts)-spare]
	progress("cluster")
	first, err := l.Client(hosts[0])
	if err != nil {
		return err
	}
	defer first.Close()
	if _, err := first.Init(ctx, api.InitRequest{}); err != nil {
		return fmt.Errorf("failed to create the cluster on %s: %w", hosts[0], err)
	}
	if err := forEach(ctx, hosts[1:], l.Join); err != nil {
		return err
	}
	return pollFor(ctx, "timed out waiting for the cluster's voters", func() error {
		st, err := first.Status(ctx)
		if err != nil {
			return err
		}
		voters := 0
		for _, h := range st.Hosts {
			if h.Voter && h.Alive {
				voters++
			}
		}
		if len(st.Hosts) != len(hosts) || voters != cluster.VotersFor(len(hosts)) || st.Leader == "" {
			return fmt.Errorf("%d of %d hosts, %d voters, leader %q", len(st.Hosts), len(hosts), voters, st.Leader)
		}
		return nil
	})
}

// Join adds a host to the cluster of the first host; see Options.Spare.
func (l *Lab) Join(ctx context.Context, host string) error {
	first, err := l.Client(l.Hosts()[0])
	if err != nil {
		return err
	}
	defer first.Close()
	token, err := first.CreateToken(ctx, 10*time.Minute)
	if err != nil {
		return fmt.Errorf("failed to create a join token for %s: %w", host, err)
	}
	c, err := l.Client(host)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Join(ctx,
		api.JoinRequest{Address: l.Address(l.Hosts()[0]) + ":7443", Token: token.Token}); err != nil {
		return fmt.Errorf("failed to join %s to the cluster: %w", host, err)
	}
	return nil
}

// forEach calls f for all hosts, maxJoins at a time. The first error cancels the other calls.
func forEach(ctx context.Context, hosts []string, f func(ctx context.Context, host string) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxJoins)
	for _, h := range hosts {
		g.Go(func() error { return f(ctx, h) })
	}
	return g.Wait()
}

// checkNeighborTable returns an error if the kernel's ARP table is too small for hosts that all talk to each other. All
// network namespaces share it, and a full table drops packets without an error.
func checkNeighborTable(hosts int) error {
	const key = "net.ipv4.neigh.default.gc_thresh3"
	raw, _ := os.ReadFile("/proc/sys/" + strings.ReplaceAll(key, ".", "/")) // only the first namespace has the file
	if have, err := strconv.Atoi(strings.TrimSpace(string(raw))); err == nil && have < hosts*(hosts+1) {
		return fmt.Errorf("a lab of %d hosts needs %d ARP entries, but %s is %d; raise it with 'vzcluster setup'",
			hosts, hosts*(hosts+1), key, have)
	}
	return nil
}

// WaitReady waits until a host's agent answers.
func (l *Lab) WaitReady(ctx context.Context, host string) error {
	ctx, cancel := context.WithTimeout(ctx, formTimeout)
	defer cancel()
	c, err := l.Client(host)
	if err != nil {
		return err
	}
	defer c.Close()
	return pollFor(ctx, fmt.Sprintf("the agent of %s is not responding", host), func() error {
		_, err := c.Status(ctx)
		return err
	})
}

// pollFor calls check every 20 ms until it succeeds or ctx is done.
func pollFor(ctx context.Context, what string, check func() error) error {
	for {
		err := check()
		if err == nil {
			return nil
		}
		if wait.Sleep(ctx, 20*time.Millisecond) != nil {
			return errors.Join(fmt.Errorf("%s: %w", what, ctx.Err()), err)
		}
	}
}

// withLogs appends the last lines of every agent's log to err, because the logs are removed with the lab.
func (l *Lab) withLogs(err error) error {
	for _, h := range l.Hosts() {
		b, _ := os.ReadFile(l.Log(h))
		lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
		if tail := bytes.Join(lines[max(0, len(lines)-5):], []byte("\n  ")); len(tail) > 0 {
			err = fmt.Errorf("%w\n%s:\n  %s", err, h, tail)
		}
	}
	return err
}
