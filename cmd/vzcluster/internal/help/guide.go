package help

import (
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster/setting"
)

// Selection is a heading and the names of the commands or flags below it.
type Selection struct {
	Title string
	Names []string
}

func selection(title, names string) Selection { return Selection{title, strings.Fields(names)} }

// settings selects the flags of a group of container settings, between the flags first and last.
func settings(group, first, last string) Selection {
	for _, s := range setting.All() {
		if s.Group == group {
			first += " " + s.Flag()
		}
	}
	return selection(group, first+" "+last)
}

// FirstScreen returns the commands that the first help screen shows.
func FirstScreen() []Selection {
	return []Selection{
		selection("Set up a cluster", "init join status ui"),
		selection("Work with containers", "run ls show exec set start stop migrate destroy"),
	}
}

// FlagGroups returns the groups of a command's flags, or nil if the flags form one list. The command is given without
// the name of the program. A flag belongs to the first group that names it. Flags that no group names come last.
func FlagGroups(command string) []Selection {
	switch command {
	case "create", "run", "place", "set", "capacity":
		return []Selection{
			settings(setting.Common, "template ram cpus disk publish volume host", "wait why"),
			selection("Selecting containers", "selector all"),
			settings(setting.Names, "", "count"),
			selection("Logins, time zone and cloud-init", "ssh-key password timezone user-data"),
			settings(setting.Application, "env env-file", ""),
			settings(setting.Starting, "", "timeout"),
			settings(setting.Network, "", ""), settings(setting.Filters, "", ""),
			settings(setting.Mounts, "", ""), settings(setting.Compute, "", ""),
			settings(setting.Disk, "", ""), settings(setting.Warnings, "", ""),
			settings(setting.Placement, "", "wait-for-capacity"),
			settings(setting.Migration, "", ""),
		}
	case "import":
		return []Selection{
			selection("Common flags", "name start dry-run ip network host ram cpus disk"),
			selection("Other settings", "config acl-id hostname label feature"),
			settings(setting.Compute, "", ""),
			{"Disk and network", settings(setting.Disk, "", "net-in net-out net-reserved").Names},
			settings(setting.Warnings, "", ""),
		}
	case "ls":
		return []Selection{selection("Filters", "selector on all"), selection("Output", "quiet sort columns")}
	case "migrate":
		return []Selection{
			selection("Method", "mode offline max-downtime"), selection("Checks", "check-only force"),
			selection("Selecting containers", "selector all"),
		}
	case "backup restore":
		return []Selection{
			selection("A container", "name host replace start network ip storage unbind no-scripts"),
			selection("Single files", "path to"),
		}
	case "clone":
		return []Selection{
			selection("What to copy", "snapshot memory restart volume unbind"),
			selection("Number and place", "count host to-project storage"),
			selection("Settings", "name hostname ip publish label start rm expires"),
		}
	case "host set":
		return []Selection{
			selection("Placement", "label reserve-ram reserve-cpus reserve-disk max-containers watts"),
			selection("Power control", "power power-hook power-address power-user power-password power-mac"),
		}
	case "network create":
		return []Selection{
			selection("Kind of network", "overlay nat encrypt vni vlan bridge routed"),
			selection("Addresses", "pool first last gateway"),
		}
	case "project create", "project set":
		return []Selection{
			selection("Quotas", "containers cpus ram disk backups addresses"),
			selection("Rules", "firewall default max grant-network revoke-network ports nesting"),
			selection("Storage pools", "storage allowed-storage storage-quota"),
		}
	case "settings set":
		return []Selection{
			selection("Placement", "placement survive"),
			selection("Overcommit", "reserve-by relief cpu-percent ram-percent disk-percent sleep-percent"),
			selection("Automatic plans", "rebalance consolidate window imbalance min-gain hold rest cool-down"),
			selection("Power saving", "park spare idle"),
			selection("Migrations", "post-copy migrations-per-host host-migration-rate migration-rate"),
			selection("Isolation", "project-links container-api-access"),
		}
	}
	return nil
}

func groupFlags(command string, flags []Flag) []Group {
	var groups []Group
	for _, s := range FlagGroups(command) {
		g := Group{Title: s.Title}
		for _, name := range s.Names {
			if i := slices.IndexFunc(flags, func(f Flag) bool { return f.Name == name }); i >= 0 {
				g.Flags = append(g.Flags, flags[i])
				flags = slices.Delete(flags, i, i+1)
			}
		}
		if len(g.Flags) > 0 {
			groups = append(groups, g)
		}
	}
	switch {
	case len(flags) == 0:
		return groups
	case len(groups) == 0:
		return []Group{{"Flags", flags}}
	}
	return append(groups, Group{"Other flags", flags})
}

// examples returns the examples of an everyday command whose description has none.
func examples(command string) []string {
	return map[string][]string{
		"join":              {"vzcluster join 192.168.1.10:7443 --token TOKEN"},
		"status":            {"vzcluster status", "vzcluster status -o json"},
		"ui":                {"vzcluster ui"},
		"ls":                {"vzcluster ls", "vzcluster ls -l tier=web -o wide"},
		"show":              {"vzcluster show web", "vzcluster show 101 -o yaml"},
		"host drain":        {"vzcluster host drain host2 --dry-run", "vzcluster host drain host2"},
		"logs":              {"vzcluster logs web --follow"},
		"create":            {"vzcluster create web --template debian-12 --ram 1G"},
		"place":             {"vzcluster place --ram 4G --why"},
		"template build":    {"vzcluster template build debian-12 --include nginx"},
		"token create":      {"vzcluster token create --ttl 10m"},
		"user create":       {"vzcluster user create deploy --role operator --project acme"},
		"user token create": {"vzcluster user token create deploy --ttl 30d"},
		"consolidate":       {"vzcluster consolidate --dry-run"},
		"lab up":            {"vzcluster lab up --hosts 3", `eval "$(vzcluster lab env)"`},
		"restart":           {"vzcluster restart web"},
	}[command]
}
