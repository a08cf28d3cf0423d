package admin

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func initCommand() *cli.Command {
	return &cli.Command{
		Name: "init", Usage: "create a new cluster with this host as its first member",
		Description: `The command proposes a network for containers, and asks if it has a terminal.
By default, containers get private addresses and reach the outside through NAT.
If the flags or agent.yaml name free addresses of the LAN, containers join the
LAN instead.

Examples:
  vzcluster init
  vzcluster init --nat --pool 10.20.0.0/16
  vzcluster init --encrypt
  vzcluster init --pool-first 192.168.1.100 --pool-last 192.168.1.199`,
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "pool", Usage: "assign container addresses from `CIDR`"},
			&cli.StringFlag{Name: "pool-first", Usage: "first `ADDR` that containers may use"},
			&cli.StringFlag{Name: "pool-last", Usage: "last `ADDR` that containers may use"},
			&cli.StringFlag{Name: "gateway", Usage: "default gateway `ADDR` of containers"},
			&cli.BoolFlag{Name: "nat", Usage: "use a private subnet with NAT, even with --pool"},
			&cli.BoolFlag{Name: "encrypt", Usage: "encrypt all overlay networks with WireGuard; implies --nat"},
			uplinkFlag(),
			&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "accept the proposed network without asking"},
		},
		Action: command.WithHostClient(0, 0, initCluster),
	}
}

func uplinkFlag() cli.Flag {
	return &cli.StringFlag{Name: "uplink", Usage: "reach the LAN through `INTERFACE`, or none (default: detected)"}
}

func initCluster(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	req := api.InitRequest{
		Pool: c.String("pool"), PoolFirst: c.String("pool-first"), PoolLast: c.String("pool-last"),
		Gateway: c.String("gateway"),
		NAT:     c.Bool("nat"), Uplink: c.String("uplink"), Encrypt: c.Bool("encrypt"),
	}
	p, err := cl.ProposeNetwork(ctx, req)
	if err != nil {
		return err
	}
	e.Progressf("%s", describeProposal(p))
	if !c.Bool("yes") && e.IsTerminal(e.Stdin) {
		if err := e.Ask("Create the cluster with this network?"); err != nil {
			return err
		}
	}
	req.NAT = p.NAT
	req.Pool = p.Pool.Prefix
	req.PoolFirst = p.Pool.First
	req.PoolLast = p.Pool.Last
	req.Gateway = p.Pool.Gateway
	st, err := cl.Init(ctx, req)
	if err != nil {
		return err
	}
	e.Progressf("created a cluster on %s", st.Host)
	if !command.HumanOutput(c) {
		return showStatus(e, c, st)
	}
	warnOfFirewall(ctx, e, cl)
	return e.Show(c, st, view.View{Text: nextSteps(ctx, e, cl, st)})
}

func describeProposal(p api.NetworkProposal) string {
	kind := "the LAN"
	host := "uses the bridge " + p.Bridge
	if p.NAT {
		kind = "private, with NAT; reachable through published ports"
		host = "keeps its interfaces; IP forwarding is turned on"
	}
	if p.Uplink != "" {
		host = fmt.Sprintf("%s and its addresses move into the bridge %s", p.Uplink, p.Bridge)
	}
	text := fmt.Sprintf("Network for containers:\n  type       %s\n  subnet     %s\n  addresses  %s to %s\n  "+
		"gateway    %s\n  this host  %s\n",
		kind, p.Pool.Prefix, p.Pool.First, p.Pool.Last, view.Dash(p.Pool.Gateway), host)
	if p.Encrypted {
		return text + fmt.Sprintf("WireGuard encrypts the traffic between containers on different hosts.\n"+
			"Open UDP port %d between the hosts.\nOther machines reach containers through published ports.\n",
			cluster.WireGuardPort)
	}
	if p.NAT {
		return text + "Traffic between containers on different hosts is not encrypted; see --encrypt.\n" +
			"Other machines reach containers through published ports.\n" +
			"To put containers on the LAN instead, name its free addresses with\n--pool-first and --pool-last.\n"
	}
	return text + "No other machine or DHCP server may use these addresses.\n"
}

// warnOfFirewall reports the firewalls of other programs, such as Docker and ufw, that block the cluster.
func warnOfFirewall(ctx context.Context, e *command.Env, cl *client.Client) {
	found, _ := cl.Doctor(ctx) // only advice is lost
	for _, f := range found {
		aboutFirewall := f.Name == "firewall" || f.Name == "cluster ports"
		if aboutFirewall && !f.OK {
			e.Progressf("warning: %s; fix it with:\n  %s", f.Found, f.Remedy)
		}
	}
}

// nextSteps returns the text that ends init. The cluster exists by then, so a failure only shortens the text.
func nextSteps(ctx context.Context, e *command.Env, cl *client.Client, st api.Status) string {
	var address string
	for _, h := range st.Hosts {
		if h.Name == st.Host {
			address = h.Address
		}
	}
	var b strings.Builder
	b.WriteString("\nRun a container:\n  vzcluster run web\n")
	if link, err := cl.LoginLink(ctx, api.LoginLinkRequest{}); err == nil {
		fmt.Fprintf(&b, "\nOpen the dashboard (the link logs you in once; 'vzcluster ui' prints another):\n  %s\n",
			link.URL)
	} else {
		fmt.Fprintf(&b, "\nOpen the dashboard ('vzcluster ui' prints a login link):\n  https://%s/\n", address)
	}
	if t, err := cl.CreateToken(ctx, time.Hour); err == nil {
		fmt.Fprintf(&b,
			"\nAdd a host within an hour ('vzcluster token create' admits further hosts):\n  vzcluster join %s "+
				"--token %s\n", address, t.Token)
	} else {
		e.Progressf("failed to create a join token; to add a host, run 'vzcluster token create': %v", err)
	}
	return b.String()
}
