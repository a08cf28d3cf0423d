package flags

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func Create() []cli.Flag {
	return append(slices.Concat(Limits(true), Rules(), bootFlags(), haFlags(), applicationFlags()),
		&cli.StringFlag{Name: "template", Usage: "use the template `NAME` (default: the only one, or " + DefaultTemplate + ")"},
		&cli.StringFlag{Name: "hostname", Usage: "set the hostname to `NAME` (default: the container's name)"},
		nameServerFlag(), searchDomainFlag(),
		&cli.StringFlag{Name: "ip", Value: "auto", Usage: "comma-separated `ADDRS` from the address pools, or auto, auto4, auto6 or none"},
		&cli.StringFlag{Name: "network", Usage: "connect eth0 to the network `NAME` instead of the default network"},
		&cli.StringFlag{Name: "host", Usage: "create the container on `HOST` (default: chosen automatically); use -H to select the agent"},
		&cli.StringSliceFlag{Name: "bind", Usage: "mount a host directory, as `DIR:PATH[:ro][:shared]`; shared means that all hosts see the same directory (repeatable)"},
		&cli.StringSliceFlag{Name: "volume", Usage: "mount a volume, as `NAME:PATH[:ro]` (repeatable)"},
		nicFlag(), publishFlag(), firewallFlag(), featureFlag(),
		userDataFlag(),
		&cli.StringSliceFlag{Name: "label", Usage: "set the label `KEY=VALUE` (repeatable)"},
		&cli.StringFlag{Name: "name", Usage: "container `NAME`, unique in its project (default: ct<CTID>)"},
		&cli.IntFlag{Name: "count", Value: 1, Usage: "create `N` containers named NAME-1 to NAME-N; either all or none are created"},
		&cli.BoolFlag{Name: "wait-for-capacity", Usage: "if no host has enough capacity, queue the container instead of failing"},
	)
}

// IDOrName parses word as a CTID or a name and combines it with --name.
func IDOrName(c *cli.Context, word string) (id int, name string, err error) {
	name = c.String("name")
	if word == "" {
		return 0, name, nil
	}
	if id, err = strconv.Atoi(word); err == nil {
		if id <= 0 {
			return 0, "", command.Usagef(c, "invalid CTID %s; CTIDs start at 101", word)
		}
		return id, name, nil
	}
	if name != "" && name != word {
		return 0, "", command.Usagef(c, "conflicting names %q and %q", word, name)
	}
	return 0, word, nil
}

// CreateRequest reads the flags and the argument, a CTID or a name.
func CreateRequest(ctx context.Context, c *cli.Context, cl *client.Client) (api.CreateRequest, error) {
	r := api.CreateRequest{Name: c.String("name"), Hostname: c.String("hostname"), Host: c.String("host"), Template: c.String("template"), Network: c.String("network")}
	r.NameServers, r.SearchDomains = c.StringSlice("nameserver"), c.StringSlice("searchdomain")
	var err error
	word := c.Args().First()
	if _, err := strconv.Atoi(word); err != nil && r.Template == "" && (isImage(word) || r.Name != "" && word != r.Name) {
		r.Template, word = word, "" // as in 'docker run --name NAME IMAGE'
	}
	r.Template = TemplateName(r.Template)
	if r.ID, r.Name, err = IDOrName(c, word); err != nil {
		return r, err
	}
	r.Restart = readRestart(c)
	r.OnBoot, r.BootOrder, r.Text = readOnBoot(c), c.Int("bootorder"), c.String("description")
	r.WaitForCapacity = c.Bool("wait-for-capacity")
	if r.Count = c.Int("count"); r.Count < 1 || r.Count > api.MaxCreate {
		return r, command.Usagef(c, "--count must be between 1 and %d", api.MaxCreate)
	} else if r.Count == 1 {
		r.Count = 0
	}
	if r.MaxLagMS, err = readMaxLag(c); err != nil {
		return r, err
	}
	if r.RPOMS, err = readRPO(c); err != nil {
		return r, err
	}
	if r.HA = c.Bool("ha"); !r.HA && r.RPOMS != nil {
		return r, command.Usagef(c, "--rpo applies only to a highly available container; add --ha")
	}
	if r.Rules, err = ReadRules(c, cluster.Rules{}); err != nil {
		return r, err
	}
	if r.Limits, err = ReadLimits(c); err != nil {
		return r, err
	}
	if r.IP, err = Value(c, "ip", api.ParseIP); err != nil {
		return r, err
	}
	if r.Mounts, err = api.ParseBinds(c.StringSlice("bind")); err != nil {
		return r, command.Usagef(c, "--bind: %v", err)
	}
	volumes, err := api.ParseVolumes(c.StringSlice("volume"))
	if err != nil {
		return r, command.Usagef(c, "--volume: %v", err)
	}
	r.Mounts = append(r.Mounts, volumes...)
	change, err := api.ParseFeatures(c.StringSlice("feature"))
	if err != nil {
		return r, command.Usagef(c, "--feature: %v", err)
	}
	r.Features = cluster.Features{}.With(change)
	application, err := readApplication(c)
	if err != nil {
		return r, err
	}
	r.Application = cluster.Application{}.With(application)
	if r.NICs, err = readNICs(c); err != nil {
		return r, err
	}
	if r.Publish, err = readPorts(c, "publish"); err != nil {
		return r, err
	}
	if r.Firewall, err = readFirewall(c); err != nil {
		return r, err
	}
	if r.Labels, err = ParseLabels(c.StringSlice("label")); err != nil {
		return r, command.Usagef(c, "--label: %v", err)
	}
	if r.UserData, err = readUserDataFlag(c); err != nil {
		return r, err
	}
	if r.Template == "" {
		r.Template, err = chooseTemplate(ctx, c, cl, r.Name)
	}
	return r, err
}

// DefaultTemplate is the template of a container that names none, unless the cluster has exactly one other.
const DefaultTemplate = "debian-12"

// chooseTemplate returns the template that has the container's name, the cluster's only template, or the default one if
// the cluster has it or has none. With --user-data, only templates with cloud-init count.
func chooseTemplate(ctx context.Context, c *cli.Context, cl *client.Client, name string) (string, error) {
	ts, err := cl.TemplatesFor(ctx, name)
	if err != nil {
		return "", err
	}
	if slices.ContainsFunc(ts, func(t api.Template) bool { return t.Name == name }) { // as in 'incus launch IMAGE'
		return name, nil
	}
	usual := DefaultTemplate
	if c.IsSet("user-data") {
		usual, ts = cloudTemplate, slices.DeleteFunc(ts, func(t api.Template) bool { return !t.CloudInit })
	}
	switch {
	case len(ts) == 1:
		return ts[0].Name, nil
	case len(ts) == 0, slices.ContainsFunc(ts, func(t api.Template) bool { return t.Name == usual }):
		return usual, nil
	}
	return "", command.Usagef(c, "missing flag --template; choose one of: %s", strings.Join(view.Templates(ts).Names, ", "))
}
