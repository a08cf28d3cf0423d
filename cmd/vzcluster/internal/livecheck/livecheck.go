// Package livecheck implements 'vzcluster doctor --live', which proves with real containers that the hosts of a cluster
// work together. One test container stays on each host and tries the network. Another one migrates through the hosts
// while a TCP client in one of the others talks to it. All of them run the vzcluster binary itself (package probe).
//
// The one rule for callers: let Run return, also after an interrupt, because it then removes what it has created.
package livecheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/livecheck/probe"
)

// The ports of which a run publishes the first free one. They follow the cluster's own ports, where a service of a host
// is unlikely; the published port would hide it.
const (
	firstPort = 7950
	lastPort  = 7959
)

// Flags returns the flags that Run reads.
func Flags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "live", Usage: "check the whole cluster with temporary containers"},
		&cli.StringFlag{Name: "network", Usage: "with --live, check the network `NAME` instead of the default one"},
		&cli.IntFlag{
			Name: "port", DefaultText: fmt.Sprintf("the first free one from %d to %d", firstPort, lastPort),
			Usage: "with --live, publish the TCP `PORT` on the hosts",
		},
	}
}

// Run checks the cluster, removes the test objects and prints the report.
func Run(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	r, err := prepare(ctx, e, c, cl)
	if err != nil {
		return err
	}
	me, alive, err := newOwner()
	if err != nil {
		return fmt.Errorf("failed to mark this run as alive: %w", err)
	}
	defer alive.Close()
	r.containers.owner = me

	// A closed terminal or pipe must not prevent the clean-up.
	signal.Ignore(syscall.SIGPIPE)
	ctx, stop := command.UntilHangup(ctx)
	defer stop()
	context.AfterFunc(ctx, func() { signal.Reset(os.Interrupt) }) // a second Ctrl-C ends the command at once

	err = r.checkCluster(ctx)
	e.Progressf("removing the test containers and their template")
	r.remove(context.WithoutCancel(ctx), me)
	if err = cmp.Or(ctx.Err(), err); err != nil {
		for _, what := range r.report.Leftovers {
			e.Progressf("%s", what)
		}
		return err
	}
	if err := e.Show(c, r.report, r.report.view()); err != nil {
		return err
	}
	return r.report.err()
}

// prepare reads the flags, the hosts and the network. It changes nothing.
func prepare(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) (*run, error) {
	port := c.Int("port")
	validPort := port >= 1 && port <= 65535
	if c.IsSet("port") && !validPort {
		return nil, command.Usagef(c, "--port must be between 1 and 65535")
	}
	hosts, err := cl.Hosts(ctx)
	if err != nil {
		return nil, err
	}
	network, err := findNetwork(ctx, cl, cmp.Or(c.String("network"), cluster.DefaultNetwork))
	if err != nil {
		return nil, err
	}

	if network.Kind == cluster.NetworkOverlay && len(network.Pools) == 0 {
		return nil, api.Errorf(api.CodeUsage, "run 'vzcluster network add-pool'",
			"the overlay network %s has no address pool for the test containers", network.Name)
	}
	if c.IsSet("port") && !hasPublishedPorts(network) {
		return nil, command.Usagef(c, "--port needs a network with published ports, and %s has none", network.Name)
	}

	r := &run{
		progressf: e.Progressf, hosts: hosts, containers: &containers{cl: cl, network: network},
		report: newReport(network.Name, hosts), residents: map[string]*testContainer{},
	}
	switch {
	case !hasPublishedPorts(network):
	case c.IsSet("port"):
		r.ports = []uint16{uint16(port)}
	default:
		for port := uint16(firstPort); port <= lastPort; port++ {
			r.ports = append(r.ports, port)
		}
	}
	return r, nil
}

// findNetwork prefers a network of the selected project to one that the project "default" has granted.
func findNetwork(ctx context.Context, cl *client.Client, name string) (api.Network, error) {
	networks, err := cl.Networks(ctx)
	if err != nil {
		return api.Network{}, err
	}
	for _, fallback := range []string{cl.SelectedProject(), cluster.DefaultProject} {
		project, short := cluster.SplitName(name, fallback)
		matches := func(n api.Network) bool { return n.Name == short && n.Project == cluster.ProjectName(project) }
		if i := slices.IndexFunc(networks, matches); i >= 0 {
			return networks[i], nil
		}
	}
	return api.Network{}, api.Errorf(api.CodeNotFound, "see 'vzcluster network ls'", "network %q not found", name)
}

func hasPublishedPorts(n api.Network) bool {
	return n.NAT || n.Kind == cluster.NetworkLAN || n.Kind == cluster.NetworkRouted
}

// checkCluster fills the report. An error means that the run could not judge the hosts.
func (r *run) checkCluster(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	defer cancel()
	r.progressf("creating the template %s from this program", r.containers.owner.name)
	// An interrupted upload could create the template after the clean-up has looked for it.
	uploading, cancelUpload := context.WithTimeout(context.WithoutCancel(ctx), runLimit)
	defer cancelUpload()
	template, err := r.containers.owner.upload(uploading, r.containers.cl)
	if err != nil {
		return fmt.Errorf("failed to create the template of the test containers: %w", err)
	}
	r.project = template.Project

	err = r.removeEndedRuns(ctx, template.Created)
	if err == nil {
		err = r.checkHosts(ctx)
	}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return api.Errorf(api.CodeFailed, "see 'vzcluster status'", "the checks did not end within %s", runLimit)
	}
	return err
}

// removeEndedRuns removes what killed runs have left. now is from the clock that has dated their templates.
func (r *run) removeEndedRuns(ctx context.Context, now time.Time) error {
	me := r.containers.owner
	templates, err := r.containers.cl.Templates(ctx)
	if err != nil {
		return err
	}
	for _, t := range templates {
		other, isRun := ownerOf(t)
		if !isRun || other == me || t.Project != r.project {
			continue
		}
		if !me.hasEnded(other, now.Sub(t.Created)) {
			r.progressf("keeping %s, which may still be running; if it was killed, a later run removes it, "+
				"on the same machine or after %.0f minutes", other.name, probe.Lifetime.Minutes())
			continue
		}
		r.progressf("removing what the earlier run %s has left", other.name)
		r.remove(ctx, other)
	}
	return nil
}

func (r *run) remove(ctx context.Context, o owner) {
	if err := o.remove(ctx, r.containers.cl, r.project); err != nil {
		r.report.Leftovers = append(r.report.Leftovers,
			fmt.Sprintf("failed to remove %s, which the next run tries again: %v", o.name, err))
	}
}
