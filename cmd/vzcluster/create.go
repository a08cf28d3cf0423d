package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
)

func createFlags() []cli.Flag {
	return append(slices.Concat(cliLimits(true), ruleFlags(), lifeFlags()),
		&cli.StringFlag{Name: "template", Usage: "use the template `NAME` (required if the cluster has more than one)"},
		&cli.StringFlag{Name: "hostname", Usage: "set the hostname to `NAME` (default: the container's name)"},
		nameServerFlag(), searchDomainFlag(),
		&cli.StringFlag{Name: "ip", Value: "auto", Usage: "comma-separated `ADDRS` from the address pools, or auto, auto4, auto6 or none"},
		&cli.StringFlag{Name: "network", Usage: "connect eth0 to the network `NAME` (default: the hosts' LAN)"},
		&cli.StringFlag{Name: "host", Usage: "create the container on `HOST` (default: chosen automatically); use -H to select the agent"},
		&cli.StringSliceFlag{Name: "bind", Usage: "mount a host directory, as `DIR:PATH[:ro][:shared]`; shared means that all hosts see the same directory (repeatable)"},
		&cli.StringSliceFlag{Name: "volume", Usage: "mount a volume, as `NAME:PATH[:ro]` (repeatable)"},
		nicFlag(), publishFlag(), firewallFlag(), featureFlag(),
		&cli.StringSliceFlag{Name: "label", Usage: "set the label `KEY=VALUE` (repeatable)"},
		&cli.StringFlag{Name: "name", Usage: "container `NAME`, unique in the cluster (default: ct<CTID>)"},
		&cli.IntFlag{Name: "count", Value: 1, Usage: "create `N` containers named NAME-1 to NAME-N; either all or none are created"},
		&cli.BoolFlag{Name: "wait-for-capacity", Usage: "if no host has enough capacity, queue the container instead of failing"},
	)
}

func createCommand(e *env) *cli.Command {
	return &cli.Command{
		Name: "create", Usage: "create a container", ArgsUsage: "[CTID|NAME]", Flags: append(createFlags(), insideFlags()...),
		Action: e.with(0, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			r, err := createRequest(ctx, c, cl)
			if err != nil {
				return err
			}
			if r.Count > 1 {
				return e.createMany(ctx, c, cl, r)
			}
			ct, err := e.create(ctx, c, cl, r)
			if err != nil {
				return err
			}
			return e.showContainer(c, ct)
		}),
	}
}

func runCommand(e *env) *cli.Command {
	timeout := &cli.StringFlag{Name: "timeout", Value: "2m", Usage: "wait at most `DURATION` for the container to start"}
	return &cli.Command{
		Name: "run", Usage: "create and start a container", ArgsUsage: "[CTID|NAME]", Flags: append(append(createFlags(), insideFlags()...), waitFlag(), timeout),
		Description: `Every setting has a default. Most can be changed later with 'set', even while the container
is running.

Examples:
  vzcluster run web
  vzcluster run web --template debian-12 --ram 1G --publish 8080:80
  vzcluster run --name node --count 3`,
		Action: e.with(0, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			wait, err := flagValue(c, "timeout", parseDuration)
			if err != nil {
				return err
			}
			r, err := createRequest(ctx, c, cl)
			if err != nil {
				return err
			}
			r.Start = true
			if r.Count > 1 {
				return e.createMany(ctx, c, cl, r)
			}
			ct, err := e.create(ctx, c, cl, r)
			if err != nil {
				return err
			}
			if ct.Waits() {
				return e.showContainer(c, ct)
			}
			if ct, err = e.waitRunning(ctx, cl, ct, wait); err != nil {
				return err
			}
			if c.Bool("wait") {
				if err := e.waitBooted(ctx, cl, ct.Name, wait); err != nil {
					return err
				}
			}
			return e.showContainer(c, ct)
		}),
	}
}

func (e *env) create(ctx context.Context, c *cli.Context, cl *client.Client, r api.CreateRequest) (ct api.Container, err error) {
	err = e.furnish(ctx, c, cl, &r, func() ([]int, error) {
		ct, err = cl.Create(ctx, r)
		return []int{ct.ID}, err
	})
	if err != nil {
		return ct, err
	}
	why := ct.Placement
	switch {
	case ct.Waits():
		why = "waiting for capacity: " + ct.Detail
	case why == "":
		why = "placed on " + ct.Host
	}
	e.progress("%s (%d): %s", ct.Name, ct.ID, why)
	return ct, nil
}

// waitRunning asks until the container runs or has failed.
func (e *env) waitRunning(ctx context.Context, cl *client.Client, ct api.Container, wait time.Duration) (api.Container, error) {
	waiting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	for ct.State != cluster.Running {
		if ct.State == cluster.Failed {
			return ct, api.Errorf(api.CodeFailed, "see 'vzcluster logs "+ct.Name+"'",
				"%s (%d) failed to start on %s: %s", ct.Name, ct.ID, ct.Host, dash(ct.Detail))
		}
		err := e.pause(waiting, 100*time.Millisecond)
		if err == nil {
			var next api.Container
			if next, err = cl.Container(waiting, strconv.Itoa(ct.ID)); err == nil {
				ct = next
			}
		}
		if waiting.Err() != nil && ctx.Err() == nil {
			return ct, api.Errorf(api.CodeTimeout, "the start continues; check it with 'vzcluster show "+ct.Name+"'",
				"%s (%d) is still %s after %s", ct.Name, ct.ID, ct.State, wait)
		}
		if err != nil {
			return ct, err
		}
	}
	return ct, nil
}

// idOrName reads the argument, a CTID or a name, or else the flag for the name.
func idOrName(c *cli.Context, word string) (id int, name string, err error) {
	name = c.String("name")
	if word == "" {
		return 0, name, nil
	}
	if id, err = strconv.Atoi(word); err == nil {
		if id <= 0 {
			return 0, "", usagef(c, "invalid CTID %s; CTIDs start at 101", word)
		}
		return id, name, nil
	}
	if name != "" && name != word {
		return 0, "", usagef(c, "conflicting names %q and %q", word, name)
	}
	return 0, word, nil
}

// createRequest reads the flags and the argument, a CTID or a name.
func createRequest(ctx context.Context, c *cli.Context, cl *client.Client) (api.CreateRequest, error) {
	r := api.CreateRequest{Name: c.String("name"), Hostname: c.String("hostname"), Host: c.String("host"), Template: c.String("template"), Network: c.String("network")}
	r.NameServers, r.SearchDomains = c.StringSlice("nameserver"), c.StringSlice("searchdomain")
	var err error
	if r.ID, r.Name, err = idOrName(c, c.Args().First()); err != nil {
		return r, err
	}
	r.OnBoot, r.BootOrder, r.Text = readBoot(c), c.Int("bootorder"), c.String("description")
	r.WaitForCapacity = c.Bool("wait-for-capacity")
	if r.Count = c.Int("count"); r.Count < 1 || r.Count > api.MaxCreate {
		return r, usagef(c, "--count must be between 1 and %d", api.MaxCreate)
	} else if r.Count == 1 {
		r.Count = 0
	}
	if r.Rules, err = readRules(c, cluster.Rules{}); err != nil {
		return r, err
	}
	if r.Limits, err = limits(c); err != nil {
		return r, err
	}
	if r.IP, err = flagValue(c, "ip", parseIP); err != nil {
		return r, err
	}
	if r.Mounts, err = parseBinds(c.StringSlice("bind")); err != nil {
		return r, usagef(c, "--bind: %v", err)
	}
	volumes, err := parseVolumes(c.StringSlice("volume"))
	if err != nil {
		return r, usagef(c, "--volume: %v", err)
	}
	r.Mounts = append(r.Mounts, volumes...)
	change, err := parseFeatures(c.StringSlice("feature"))
	if err != nil {
		return r, usagef(c, "--feature: %v", err)
	}
	r.Features = cluster.Features{}.With(change)
	if r.NICs, err = readNICs(c); err != nil {
		return r, err
	}
	if r.Publish, err = readPorts(c, "publish"); err != nil {
		return r, err
	}
	if r.Firewall, err = readFirewall(c); err != nil {
		return r, err
	}
	if r.Labels, err = parseLabels(c.StringSlice("label")); err != nil {
		return r, usagef(c, "--label: %v", err)
	}
	if r.Template == "" {
		r.Template, err = onlyTemplate(ctx, c, cl)
	}
	return r, err
}

// onlyTemplate returns the cluster's template when there is exactly one.
func onlyTemplate(ctx context.Context, c *cli.Context, cl *client.Client) (string, error) {
	ts, err := cl.Templates(ctx)
	if err != nil {
		return "", err
	}
	switch len(ts) {
	case 1:
		return ts[0].Name, nil
	case 0:
		return "", usagef(c, "the cluster has no templates; create one with 'vzcluster template build debian-12'")
	}
	return "", usagef(c, "missing flag --template; choose one of: %s", strings.Join(templateView(ts).names, ", "))
}

func placeCommand(e *env) *cli.Command {
	why := &cli.BoolFlag{Name: "why", Usage: "list every host with its score and the reason"}
	return &cli.Command{
		Name: "place", Usage: "show where a container would be placed, without creating it", ArgsUsage: "[CTID|NAME]", Flags: append(createFlags(), why),
		Action: e.with(0, 1, func(ctx context.Context, c *cli.Context, cl *client.Client) error {
			r, err := createRequest(ctx, c, cl)
			if err != nil {
				return err
			}
			p, err := cl.Place(ctx, r)
			if err != nil {
				return err
			}
			if err := e.show(c, p, placeView(p, c.Bool("why"))); err != nil {
				return err
			}
			if p.CapacityOn != "" {
				return e.showRoomMaking(p)
			}
			if p.Host == "" {
				return api.Errorf(api.CodeNoFit, "", "%s", p.Why)
			}
			e.progress("%s", p.Why)
			return nil
		}),
	}
}

// showRoomMaking prints what would be moved so that the container has room.
func (e *env) showRoomMaking(p api.PlaceReply) error {
	e.progress("%s", p.Why)
	for i, m := range p.Moves {
		e.progress("[%d/%d] %s: %s -> %s, %s", i+1, len(p.Moves), m.Name, m.From, m.To, m.Why)
	}
	e.progress("the container would then be placed on %s", p.CapacityOn)
	return nil
}

func placeView(p api.PlaceReply, why bool) view {
	v := view{head: []string{"HOST", "FITS", "SCORE", "FREE RAM", "FREE CPUS", "FREE DISK", "REASON"}, most: lineMost}
	if p.Host != "" {
		v.names = []string{p.Host}
	}
	if !why && p.Host != "" {
		v.text = p.Host + "\n"
	}
	for _, h := range p.Hosts {
		name := h.Host
		if name == p.Host {
			name += " *"
		}
		v.rows = append(v.rows, []string{
			name, yes(h.Fits), strconv.FormatFloat(h.Score, 'f', 3, 64), cluster.Bytes(h.Free.RAM), cluster.Cores(h.Free.MilliCPU), cluster.Bytes(h.Free.Disk), h.Reason,
		})
	}
	return v
}
