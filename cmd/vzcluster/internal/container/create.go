package container

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/flags"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/storage"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func createCommand() *cli.Command {
	return &cli.Command{
		Name: "create", Usage: "create a container", ArgsUsage: "[CTID|NAME] [-- COMMAND...]",
		Flags: append(flags.Create(), flags.Provision()...),
		Action: command.WithClient(0,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				r, err := flags.CreateRequest(ctx, c, cl)
				if err != nil {
					return err
				}
				if r.Count > 1 {
					return createMany(ctx, e, c, cl, r)
				}
				ct, err := create(ctx, e, c, cl, r)
				if err != nil {
					return err
				}
				return e.ShowContainer(c, ct)
			}),
	}
}

func runCommand() *cli.Command {
	timeout := &cli.StringFlag{
		Name: "timeout", Value: "2m", Usage: "wait at most `DURATION` for the container to start",
	}
	return &cli.Command{
		Name: "run", Usage: "create and start a container", ArgsUsage: "[CTID|NAME] [-- COMMAND...]",
		Flags: append(append(flags.Create(), flags.Provision()...), waitFlag(), timeout),
		Description: `Every setting has a default. Most can be changed later with 'set', even while the container
is running. A template from an OCI image runs the image's entry point. COMMAND replaces the
image's command, or the init system of any other template.

Examples:
  vzcluster run web
  vzcluster run web --template debian-12 --ram 1G --publish 8080:80
  vzcluster run cache --template redis -e TZ=UTC -- redis-server --save 60 1
  vzcluster run --name node --count 3`,
		Action: command.WithClient(0,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				wait, err := flags.Value(c, "timeout", cluster.ParseDuration)
				if err != nil {
					return err
				}
				r, err := flags.CreateRequest(ctx, c, cl)
				if err != nil {
					return err
				}
				r.Start = true
				if r.Count > 1 {
					return createMany(ctx, e, c, cl, r)
				}
				ct, err := create(ctx, e, c, cl, r)
				if err != nil {
					return err
				}
				if ct.Waiting() {
					return e.ShowContainer(c, ct)
				}
				if ct, err = WaitRunning(ctx, e, cl, ct, wait); err != nil {
					return err
				}
				if c.Bool("wait") {
					if err := WaitBooted(ctx, e, cl, cl.NameOf(ct.Project, ct.Name), wait); err != nil {
						return err
					}
				}
				return e.ShowContainer(c, ct)
			}),
	}
}

func create(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, r api.CreateRequest,
) (ct api.Container, err error) {
	err = createAndProvision(ctx, e, c, cl, &r, func() ([]int, error) {
		ct, err = cl.Create(ctx, r)
		return []int{ct.ID}, err
	})
	if err != nil {
		return ct, err
	}
	why := ct.Placement
	switch {
	case ct.Waiting():
		why = "waiting for capacity: " + ct.Detail
	case why == "":
		why = "placed on " + ct.Host
	}
	e.Progressf("%s (%d): %s", ct.Name, ct.ID, why)
	e.PrintNotes(ct)
	ct.Notes = nil // the callers show ct or a later version of it
	return ct, nil
}

// WaitRunning polls until the container is running, has finished or has failed, for at most wait.
func WaitRunning(
	ctx context.Context, e *command.Env, cl *client.Client, ct api.Container, wait time.Duration,
) (api.Container, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for ct.State != cluster.Running && ct.State != cluster.Sleeping && !cluster.Finished(ct.State, ct.Detail) {
		if ct.Remove && ct.InTrash() {
			return ct, api.Errorf(api.CodeFailed, "it is in the trash", "%s has ended: %s", ct.Ref(), ct.Detail)
		}
		if ct.State == cluster.Failed {
			return ct, api.Errorf(api.CodeFailed, "see 'vzcluster logs "+ct.Key()+"'",
				"%s (%d) failed to start on %s: %s", ct.Name, ct.ID, ct.Host, view.Dash(ct.Detail))
		}
		err := e.Sleep(waiting, 100*time.Millisecond)
		if err == nil {
			var next api.Container
			if next, err = findAlsoInTrash(waiting, cl, ct.ID); err == nil {
				ct = next
			}
		}
		if waiting.Err() != nil && ctx.Err() == nil {
			return ct, api.Errorf(api.CodeTimeout, "the start continues; check it with 'vzcluster show "+ct.Key()+"'",
				"%s (%d) is still %s after %s", ct.Name, ct.ID, ct.State, wait)
		}
		if err != nil {
			return ct, err
		}
	}
	return ct, nil
}

// findAlsoInTrash returns a container that may have ended already, and gone to the trash because of --rm.
func findAlsoInTrash(ctx context.Context, cl *client.Client, id int) (api.Container, error) {
	ct, err := cl.Container(ctx, strconv.Itoa(id))
	if err == nil || api.CodeOf(err) != api.CodeNotFound {
		return ct, err
	}
	trash, _ := cl.Trash(ctx) // the first error stands
	for _, ended := range trash {
		if ended.ID == id && ended.Remove {
			return ended, nil
		}
	}
	return ct, err
}

func placeCommand() *cli.Command {
	why := &cli.BoolFlag{Name: "why", Usage: "list every host with its score and the reason"}
	return &cli.Command{
		Name: "place", Usage: "show where a container would be placed, without creating it", ArgsUsage: "[CTID|NAME]",
		Flags: append(flags.Create(), why),
		Action: command.WithClient(0,
			1, func(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
				r, err := flags.CreateRequest(ctx, c, cl)
				if err != nil {
					return err
				}
				p, err := cl.Place(ctx, r)
				if err != nil {
					return err
				}
				if err := e.Show(c, p, placeView(p, c.Bool("why"))); err != nil {
					return err
				}
				if p.CapacityOn != "" {
					return showPreemption(e, p)
				}
				if p.Host == "" {
					return api.Errorf(api.CodeNoFit, "", "%s", p.Why)
				}
				e.Progressf("%s", p.Why)
				return nil
			}),
	}
}

// showPreemption prints the migrations that would free capacity for the container.
func showPreemption(e *command.Env, p api.PlaceReply) error {
	e.Progressf("%s", p.Why)
	for i, m := range p.Moves {
		e.Progressf("[%d/%d] %s: %s -> %s, %s", i+1, len(p.Moves), m.Name, m.From, m.To, m.Why)
	}
	e.Progressf("the container would then be placed on %s", p.CapacityOn)
	return nil
}

func placeView(p api.PlaceReply, why bool) view.View {
	v := view.View{
		Header:   []string{"HOST", "FITS", "SCORE", "FREE RAM", "FREE CPUS", "FREE DISK", "REASON"},
		Optional: []string{"FREE DISK", "FREE CPUS", "FREE RAM"},
	}
	if p.Host != "" {
		v.Names = []string{p.Host}
	}
	if !why && p.Host != "" {
		v.Text = p.Host + "\n"
	}
	for _, h := range p.Hosts {
		name := h.Host
		if name == p.Host {
			name += " *"
		}
		v.Rows = append(v.Rows, []string{
			name, view.YesNo(h.Fits), strconv.FormatFloat(h.Score, 'f', 3, 64), cluster.Bytes(h.Free.RAM),
			cluster.Cores(h.Free.MilliCPU), cluster.Bytes(h.Free.Disk), h.Reason,
		})
	}
	return v
}

// createAndProvision calls create and then sets the requested passwords, SSH keys and time zone. The containers start
// only after that. If provisioning fails, they are destroyed.
func createAndProvision(
	ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client, r *api.CreateRequest,
	create func() ([]int, error),
) error {
	inside, files, err := flags.ProvisionRequest(e, c)
	if err != nil {
		return err
	}
	start := r.Start
	r.Start = start && !files
	var made []int
	err = storage.WithTemplate(ctx, e, cl, *r, func() (err error) {
		made, err = create()
		return err
	})
	r.Start = start
	if err != nil || !files {
		return err
	}
	for _, id := range made {
		if err := cl.Customize(ctx, strconv.Itoa(id), inside); err != nil {
			return errors.Join(err, destroyAll(ctx, cl, made))
		}
	}
	for _, id := range made {
		if !start {
			break
		}
		if _, err := cl.Action(ctx, strconv.Itoa(id), "start", api.ActionRequest{}); err != nil {
			return err
		}
	}
	return nil
}

// destroyAll permanently deletes containers, even if ctx is canceled.
func destroyAll(ctx context.Context, cl *client.Client, made []int) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	var failed []error
	for _, id := range made {
		_, err := cl.Action(ctx, strconv.Itoa(id), "destroy", api.ActionRequest{Force: true, Now: true})
		failed = append(failed, err)
	}
	return errors.Join(failed...)
}
