package support

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

const (
	partTimeout = 30 * time.Second // for each part of a bundle
	maxParts    = 8                // that are collected at once
	maxCRIULogs = 20               // the most recent failed migrations whose logs are collected
)

// collector fills a bundle from an agent.
type collector struct {
	client *client.Client
	bundle *bundle
	stale  bool // there is no leader, so requests do not wait for one
}

// run collects all that the agent can reach, and reports whether that includes the diagnostics of its own host.
func (co *collector) run(ctx context.Context) (answered bool) {
	var status api.Status
	if !co.part(ctx, "the state of the cluster", func(ctx context.Context) (err error) {
		status, err = co.client.Status(ctx)
		return err
	}) {
		return false
	}
	co.stale = status.Stale
	hosts := status.Hosts
	// The hosts and the containers have files of their own.
	status.Hosts = nil
	status.Containers = nil
	co.bundle.addJSON("status.json", status)
	switch {
	case !status.Joined || status.Fenced:
		co.bundle.note("the state of the cluster", errors.New("the host is not an active member of a cluster"))
		return false
	case status.Project != "":
		co.bundle.note("the hosts and other projects", errors.New("the user belongs to a project"))
	case status.Stale:
		co.bundle.note("the leader's state",
			errors.New("there is no leader, so the files show the last known state of "+status.Host))
	}

	var parts errgroup.Group
	parts.SetLimit(maxParts)
	start := func(what string, collect func(context.Context) error) {
		parts.Go(func() error {
			co.part(ctx, what, collect)
			return nil
		})
	}
	var own atomic.Bool
	for _, h := range hosts {
		dir := "hosts/" + url.PathEscape(h.Name)
		start(dir, func(ctx context.Context) error {
			var d api.Diagnostics
			if err := co.client.Call(ctx, api.RouteDiagnostics.With(h.Name), nil, &d); err != nil {
				return err
			}
			co.bundle.addHost(dir, &d)
			own.CompareAndSwap(false, h.Name == status.Host)
			return nil
		})
	}
	for name, route := range map[string]api.Route{
		"hosts.json": api.RouteHosts, "containers.json": api.RouteContainers, "settings.json": api.RouteSettings,
		"networks.json": api.RouteNetworks, "volumes.json": api.RouteVolumes, "templates.json": api.RouteTemplates,
		"projects.json": api.RouteProjects, "certificates.json": api.RouteCertificates,
	} {
		start(name, func(ctx context.Context) error { return co.save(ctx, name, route, new(any)) })
	}
	start("events.json", co.events)
	var operations []api.Operation
	co.part(ctx, "operations.json", func(ctx context.Context) error {
		return co.save(ctx, "operations.json", api.RouteOperations, &operations)
	})
	for _, op := range failedMigrations(operations) {
		name := "criu/" + url.PathEscape(op.ID) + ".log"
		start(name, func(ctx context.Context) error { return co.criuLog(ctx, name, op) })
	}
	_ = parts.Wait() // always nil
	return own.Load()
}

// part runs collect with a timeout, and notes its failure in the bundle.
func (co *collector) part(ctx context.Context, what string, collect func(context.Context) error) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, partTimeout)
	defer cancel()
	err := collect(ctx)
	if err != nil {
		co.bundle.note(what, err)
	}
	return err == nil
}

func (co *collector) get(ctx context.Context, route api.Route, query url.Values, out any) error {
	if co.stale {
		query.Set("stale", "1")
	}
	return co.client.Call(ctx, route.Query(query), nil, out)
}

// save decodes the response of a route into out, and adds it to the bundle.
func (co *collector) save(ctx context.Context, name string, route api.Route, out any) error {
	err := co.get(ctx, route, url.Values{}, out)
	if err == nil {
		co.bundle.addJSON(name, out)
	}
	return err
}

// events adds the timeline, or as much of it as it could read.
func (co *collector) events(ctx context.Context) (err error) {
	var events []api.Event
	for page := (api.EventPage{More: true}); page.More && err == nil; events = append(events, page.Events...) {
		query := api.EventQuery{After: page.Next}.Values()
		page = api.EventPage{}
		err = co.get(ctx, api.RouteEvents, query, &page)
	}
	co.bundle.addJSON("events.json", events)
	return err
}

func (co *collector) criuLog(ctx context.Context, name string, op api.Operation) error {
	var log strings.Builder
	err := co.client.OperationLog(ctx, op.ID, &log)
	if err == nil {
		co.bundle.addText(name, log.String())
	} else if api.CodeOf(err) == api.CodeNotFound && !op.CheckpointFailed { // it failed for another reason than CRIU
		return nil
	}
	return err
}

// failedMigrations returns the latest migrations that may have left a log of CRIU.
func failedMigrations(all []api.Operation) []api.Operation {
	all = slices.DeleteFunc(all, func(op api.Operation) bool {
		if op.Kind != cluster.OpMigrate || !op.Final() {
			return true
		}
		succeeded := op.Status == cluster.OpDone && !op.Restarted
		return op.Refused || succeeded
	})
	slices.SortFunc(all, func(a, b api.Operation) int { return b.Started.Compare(a.Started) })
	return all[:min(len(all), maxCRIULogs)]
}
