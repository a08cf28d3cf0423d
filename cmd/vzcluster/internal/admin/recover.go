package admin

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// recoverWait limits how long recover waits for the restarted agent and the other survivors.
const recoverWait = 30 * time.Second

func recoverCommand() *cli.Command {
	return &cli.Command{
		Name: "recover", Usage: "make a working cluster after most voters or their raft logs are lost",
		Description: `Run this on one surviving host. It takes the newest raft log of all reachable hosts, declares
the unreachable hosts lost, and starts a new cluster epoch. The reachable hosts follow and keep
their containers. The lost hosts must stay off. If one returns, it fences its containers until
you run 'vzcluster recover --rejoin' on it.`,
		Flags: []cli.Flag{
			&cli.StringSliceFlag{
				Name: "keep", Usage: "do not declare the unreachable `HOST` lost; it follows when it returns",
			},
			&cli.BoolFlag{Name: "rejoin", Usage: "bring this host back after the cluster was recovered without it"},
			&cli.BoolFlag{Name: "dry-run", Usage: "show what would happen, and change nothing"},
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask for confirmation"},
		},
		Action: command.WithHostClient(0,
			0, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				if c.Bool("rejoin") {
					return rejoin(ctx, e, c, cl)
				}
				return recoverCluster(ctx, e, c, cl)
			}),
	}
}

func recoverCluster(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	req := api.RecoverRequest{DryRun: true}
	for _, list := range c.StringSlice("keep") {
		req.Keep = append(req.Keep, strings.Split(list, ",")...)
	}
	p, err := cl.Recover(ctx, req)
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return e.Show(c, p, recoverView(p))
	}
	e.Preview(c, recoverView(p))
	question := "start the new cluster epoch?"
	if off := slices.Concat(p.Lost, p.Kept); len(off) > 0 {
		question = fmt.Sprintf("confirm that these hosts are powered off: %s. Start the new cluster epoch?",
			strings.Join(off, ", "))
	}
	if err := e.Confirm(c, "%s", question); err != nil {
		return err
	}
	req.DryRun = false
	req.Lost = p.Lost
	if p, err = cl.Recover(ctx, req); err != nil {
		return err
	}
	err = waitForStatus(ctx, cl, "not all survivors have followed", func(st api.Status) bool {
		return st.Epoch == p.Epoch && !slices.ContainsFunc(st.Hosts,
			func(h api.Host) bool { return !h.Alive && slices.Contains(p.Survivors, h.Name) })
	})
	if err != nil {
		return err
	}
	text := fmt.Sprintf("recovered the cluster in epoch %d with %s\n", p.Epoch, strings.Join(p.Survivors, ", "))
	if len(p.Lost) > 0 {
		text += "remove each host that will not return with 'vzcluster host leave HOST --force'\n"
	}
	return e.Show(c, p, view.View{Text: text, Names: p.Survivors})
}

// recoverView describes a plan.
func recoverView(p api.RecoverPlan) view.View {
	var b strings.Builder
	fmt.Fprintf(&b, "%s starts cluster epoch %d from the raft log of %s, which ends at index %d.\n", p.Host, p.Epoch,
		p.Source, p.Index)
	if p.Outdated {
		b.WriteString("WARNING: the cluster had later changes, which no reachable host has. They will be lost.\n")
	}
	hosts := func(what string, names []string) {
		if len(names) > 0 {
			fmt.Fprintf(&b, "%s: %s\n", what, strings.Join(names, ", "))
		}
	}
	hosts("Survivors, which keep their containers", p.Survivors)
	hosts("Off, and follow when they return", p.Kept)
	hosts("Declared lost, and must stay off", p.Lost)
	hosts("Not members according to the log; they fence their containers and must join again", p.Unknown)
	table := view.View{Header: []string{"CTID", "NAME", "HOST", "AFTER THE RECOVERY"}}
	for _, ct := range p.Containers {
		table.Rows = append(table.Rows, []string{strconv.Itoa(ct.ID), ct.Name, ct.Host, ct.Outcome})
	}
	v := view.View{Names: p.Lost, Parts: []view.View{{Prose: b.String()}}}
	if len(table.Rows) > 0 {
		v.Parts = append(v.Parts, table)
	}
	return v
}

func rejoin(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	if c.IsSet("keep") || c.Bool("dry-run") {
		return command.Usagef(c, "--rejoin cannot be combined with --keep or --dry-run")
	}
	before, err := cl.Status(ctx)
	if err != nil {
		return err
	}
	if before.Fenced { // otherwise the agent refuses and says why
		if err := e.Confirm(c, "kill the fenced containers of %s and rejoin? Their files are kept.",
			before.Host); err != nil {
			return err
		}
	}
	if err := cl.Rejoin(ctx); err != nil {
		return err
	}
	var now api.Status
	err = waitForStatus(ctx, cl, before.Host+" has not reached the leader",
		func(st api.Status) bool { now = st; return true })
	if err != nil {
		return err
	}
	return showStatus(e, c, now)
}

// waitForStatus waits until the restarted agent has left its cluster, or has a leader and a status that satisfies done.
func waitForStatus(ctx context.Context, cl *client.Client, otherwise string, done func(api.Status) bool) error {
	cl, err := client.New(cl.Endpoint(), nil) // the command must not warn about the stale responses before the election
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, recoverWait)
	defer cancel()
	for {
		st, err := cl.Status(ctx)
		hasLeader := st.Leader != "" && !st.Stale
		settled := !st.Joined || hasLeader
		if err == nil && settled && done(st) {
			return nil
		}
		if wait.Sleep(ctx, 100*time.Millisecond) != nil {
			return api.Errorf(api.CodeTimeout, "see 'vzcluster status'",
				"this host has entered the new cluster epoch, but %s within %s", otherwise, recoverWait)
		}
	}
}
