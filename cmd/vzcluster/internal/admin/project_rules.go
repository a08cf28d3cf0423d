package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/agent/client"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/view"
)

func ruleFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{
			Name: "firewall",
			Usage: "replace the rules that apply to every container; `RULE` is like \"deny out tcp/25\", and none " +
				"removes them (repeatable)",
		},
		&cli.StringSliceFlag{
			Name:  "default",
			Usage: "give new containers `LIMIT=VALUE`, such as ram=1G; LIMIT= removes the default (repeatable)",
		},
		&cli.StringSliceFlag{
			Name: "max",
			Usage: "allow each container at most `LIMIT=VALUE`, such as net-out=100mbit; LIMIT= removes the maximum " +
				"(repeatable)",
		},
		&cli.StringSliceFlag{
			Name:  "grant-network",
			Usage: "let the project use a network, with at most N addresses, as `NAME[=N]` (repeatable)",
		},
		&cli.StringSliceFlag{Name: "revoke-network", Usage: "withdraw the grant of the network `NAME` (repeatable)"},
		&cli.StringFlag{Name: "storage", Usage: "put new disks into the storage pool `NAME` by default (empty: local)"},
		&cli.StringSliceFlag{
			Name:  "allowed-storage",
			Usage: "allow new disks only in the comma-separated storage pools `NAMES` (empty: in all, the default)",
		},
		&cli.StringSliceFlag{
			Name: "storage-quota",
			Usage: "limit all disks in one storage pool, as `NAME=SIZE`, such as fast=100G; NAME= removes the quota " +
				"(repeatable)",
		},
	}
}

// readRules adds the flags of ruleFlags to a request.
func readRules(c *cli.Context, req *api.QuotaRequest) (err error) {
	if c.IsSet("firewall") {
		req.Firewall = c.StringSlice("firewall")
	}
	if c.IsSet("revoke-network") {
		req.RevokeNetworks = c.StringSlice("revoke-network")
	}
	if c.IsSet("storage") {
		req.Storage = new(c.String("storage"))
	}
	if c.IsSet("allowed-storage") { // nil would keep the list
		names := strings.Fields(strings.ReplaceAll(strings.Join(c.StringSlice("allowed-storage"), " "), ",", " "))
		req.AllowedStorage = append([]string{}, names...)
	}
	for flag, to := range map[string]*map[string]string{"default": &req.Defaults, "max": &req.Maxima} {
		if *to, err = setting.ParseLabels(c.StringSlice(flag)); err != nil {
			return command.Usagef(c, "--%s: use LIMIT=VALUE, such as ram=1G", flag)
		}
	}
	if req.StorageQuotas, err = setting.ParseLabels(c.StringSlice("storage-quota")); err != nil {
		return command.Usagef(c, "--storage-quota: use NAME=SIZE, such as fast=100G")
	}
	for _, word := range c.StringSlice("grant-network") {
		name, quota, limited := strings.Cut(word, "=")
		if req.GrantNetworks == nil {
			req.GrantNetworks = map[string]int64{}
		}
		if !limited {
			quota = "0"
		}
		if req.GrantNetworks[name], err = parseQuotaCount(quota); err != nil {
			return command.Usagef(c, "--grant-network %s: %v", word, err)
		}
	}
	return nil
}

// ruleTexts describes the rules of a project, by label.
func ruleTexts(p api.Project) map[string]string {
	limits := func(texts map[string]string) string {
		return strings.Join(view.Strings(slices.Sorted(maps.Keys(texts)),
			func(key string) string { return strings.ReplaceAll(key, "_", "-") + "=" + texts[key] }), ", ")
	}
	networks := view.Strings(p.Networks, func(g api.NetworkGrant) string {
		if g.Addresses == 0 {
			return g.Network
		}
		return fmt.Sprintf("%s (%d/%d addresses)", g.Network, g.Used, g.Addresses)
	})
	storageQuotas := view.Strings(slices.Sorted(maps.Keys(p.StorageQuotas)), func(pool string) string {
		return fmt.Sprintf("%s (%s/%s)", pool, cluster.Bytes(p.StorageUsage[pool]), p.StorageQuotas[pool])
	})
	return map[string]string{
		"storage-quota": strings.Join(storageQuotas, ", "),
		"firewall":      strings.Join(p.Firewall, ", "), "defaults": limits(p.Defaults), "maxima": limits(p.Maxima),
		"networks": strings.Join(networks, ", "),
		"storage":  p.Storage, "allowed-storage": strings.Join(p.AllowedStorage, ", "),
	}
}

func suspensionText(p api.Project) string {
	if p.Suspension == nil {
		return ""
	}
	return strings.TrimSuffix(view.Time(p.Suspension.Since)+": "+p.Suspension.Reason, ": ")
}

func suspendProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	p, err := cl.SuspendProject(ctx, c.Args().First(), c.String("reason"))
	if err != nil {
		return err
	}
	return e.Show(c, p, view.View{Names: []string{p.Name}, Text: "suspended " + p.Name + "\n"})
}

func resumeProject(ctx context.Context, e *command.Env, c *cli.Context, cl *client.Client) error {
	p, err := cl.ResumeProject(ctx, c.Args().First())
	if err != nil {
		return err
	}
	printWarnings(e, p)
	return e.Show(c, p, view.View{Names: []string{p.Name}, Text: "resumed " + p.Name + "\n"})
}

func printWarnings(e *command.Env, p api.Project) {
	for _, note := range p.Notes {
		e.Progressf("warning: %s", note)
	}
}
