package container

import (
	"context"
	"slices"
	"strconv"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

// createMany creates --count containers as one plan: all of them, or none.
func createMany(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, r api.CreateRequest) error {
	var made []api.Created
	err := createAndProvision(ctx, e, c, cl, &r, func() (ids []int, err error) {
		made, err = cl.CreateMany(ctx,
			api.CreateManyRequest{Containers: []api.CreateRequest{r}, WaitForCapacity: r.WaitForCapacity})
		for _, m := range made {
			ids = append(ids, m.ID)
		}
		return ids, err
	})
	if err != nil {
		return err
	}
	on := map[string]bool{}
	waiting := 0
	for _, m := range made {
		if m.Host == "" {
			waiting++
			continue
		}
		on[m.Host] = true
	}
	e.Progressf("placed %s on %s", view.Count(len(made)-waiting, "container"), view.Count(len(on), "host"))
	for _, note := range made[0].Notes { // the containers have the same settings
		e.Progressf("%s", note)
	}
	if waiting > 0 {
		e.Progressf("%d waiting for capacity; 'vzcluster show CT' gives the reason", waiting)
	}
	if r.Start {
		if err := waitAllRunning(ctx, e, c, cl, made); err != nil {
			return err
		}
	}
	return e.Show(c, made, createdView(made))
}

// waitAllRunning waits until all placed containers are running. It skips those that wait for capacity.
func waitAllRunning(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, made []api.Created) error {
	wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
	if err != nil {
		return err
	}
	for i, m := range made {
		if m.Host == "" {
			continue
		}
		ct := api.Container{
			ID: m.ID, Spec: cluster.Spec{Name: m.Name}, Project: m.Project,
			Status: cluster.Status{Host: m.Host, State: m.State},
		}
		now, err := WaitRunning(ctx, e, cl, ct, wait)
		if err != nil {
			return err
		}
		made[i].State = now.State
		if c.Bool("wait") {
			if err := WaitBooted(ctx, e, cl, cl.NameOf(m.Project, m.Name), wait); err != nil {
				return err
			}
		}
	}
	return nil
}

func createdView(made []api.Created) view.View {
	v := view.View{Header: []string{"ID", "NAME", "HOST", "STATE", "ADDRESS", "REASON"}, Optional: []string{"REASON"}}
	for _, m := range made {
		address := ""
		if len(m.Addresses) > 0 {
			address = m.Addresses[0]
		}
		v.Names = append(v.Names, cluster.Qualify(m.Project, m.Name))
		v.Rows = append(v.Rows,
			[]string{strconv.Itoa(m.ID), m.Name, view.Dash(m.Host), string(m.State), view.Dash(address), m.Why})
	}
	if slices.ContainsFunc(made, func(m api.Created) bool { return len(m.Ports) > 0 }) {
		last := len(v.Header) - 1
		v.Header = slices.Insert(v.Header, last, "PORTS")
		for i, m := range made {
			v.Rows[i] = slices.Insert(v.Rows[i], last, view.Ports(m.PublishedAt, m.Ports))
		}
	}
	return v.WithProjects()
}
