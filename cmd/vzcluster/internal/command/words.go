package command

import (
	"slices"
	"strings"
)

// This file lists the words and flags of Docker, Incus and kubectl that are not our own. The help does not show them.
// Those that mean the same here are translated. The others get an error that names our command.

// word translates the beginning of a command line.
type word struct {
	typed  string // "a|b c" matches "a c" and "b c"
	means  string // our commands, and then flags; empty with advice
	advice string
}

func foreignWords() []word {
	const (
		pod  = "pod|pods|po|container|containers"
		node = "node|nodes|no|host|hosts"
	)
	return []word{
		{typed: "launch", means: "run"},
		{typed: "delete|remove|del", means: "destroy"},
		{typed: "inspect|describe|info", means: "show"},
		{typed: "get|containers", means: "ls"},
		{typed: "move|mv", means: "migrate"},
		{typed: "copy", means: "clone"},
		{typed: "kill", means: "stop --force"},
		{typed: "reboot", means: "restart"},
		{typed: "pause", means: "suspend"},
		{typed: "unpause|unsuspend", means: "resume"},
		{typed: "update", means: "set"},
		{typed: "rebuild", means: "reinstall"},
		{typed: "attach", means: "console"},
		{typed: "log", means: "logs"},
		{typed: "port", means: "ls --columns=name,ports"},
		{typed: "monitor", means: "events --follow"},
		{typed: "restore", means: "snapshot switch"},
		{typed: "container", means: ""},
		{typed: "config set", means: "set"},
		{typed: "config show", means: "show"},
		{typed: "system df", means: "df"},
		{typed: "system events", means: "events"},
		{typed: "system info", means: "status"},
		{typed: "cluster-info", means: "status"},

		{typed: "get all|" + pod, means: "ls"},
		{typed: "get " + node, means: "host list"},
		{typed: "get events|ev", means: "events"},
		{typed: "get namespace|namespaces|ns|projects", means: "project list"},
		{typed: "get pv|pvc|volumes", means: "volume list"},
		{typed: "get templates|images", means: "template list"},
		{typed: "get networks", means: "network list"},
		{typed: "describe pod|pods|po", means: "show"},
		{typed: "describe node|nodes", means: "host show"},
		{typed: "describe namespace|ns", means: "project show"},
		{typed: "delete pod|pods|po", means: "destroy"},
		{typed: "top pods", means: "stats"},
		{typed: "top nodes", means: "host list --usage"},

		{typed: "node|cluster", means: "host"},
		{typed: "nodes|hosts", means: "host list"},
		{typed: "cordon", means: "host cordon"},
		{typed: "drain", means: "host drain"},
		{typed: "uncordon|undrain", means: "host activate"},
		{typed: "host uncordon|undrain", means: "host activate"},
		{typed: "host evacuate", means: "host drain"},
		{typed: "host unpark", means: "host wake"},
		{typed: "plan unpause", means: "plan resume"},
		{typed: "image", means: "template"},
		{typed: "images|templates", means: "template list"},
		{typed: "rmi", means: "template rm"},
		{typed: "volumes", means: "volume list"},
		{typed: "networks", means: "network list"},
		{typed: "backups", means: "backup list"},
		{typed: "backup check", means: "backup verify"},
		{typed: "backup forget", means: "backup rm"},
		{typed: "backup snapshots", means: "backup list"},
		{typed: "backup targets", means: "backup target list"},
		{typed: "backup schedules", means: "backup schedule list"},
		{typed: "storage volume", means: "volume"},
		{typed: "snapshot schedules", means: "snapshot schedule list"},
		{typed: "snapshot rollback|revert", means: "snapshot switch"},
		{typed: "namespace|ns", means: "project"},
		{typed: "remote", means: "context"},
		{typed: "context switch", means: "context use"},
		{typed: "config use-context", means: "context use"},
		{typed: "config get-contexts", means: "context list"},

		{typed: "pull|load", advice: "import an image with 'vzcluster template import NAME FILE|docker://IMAGE'"},
		{typed: "template pull|load|copy", advice: "use 'vzcluster template import NAME FILE|docker://IMAGE'"},
		{
			typed:  "template prune",
			advice: "'vzcluster template gc' deletes unused copies, and 'vzcluster template rm' a template",
		},
		{typed: "build", advice: "'vzcluster template build' builds a template from distribution packages"},
		{
			typed:  "commit|publish",
			advice: "keep a container's files with 'vzcluster snapshot create' or 'vzcluster clone'",
		},
		{typed: "save", advice: "write a container to a file with 'vzcluster backup export CT FILE'"},
		{
			typed:  "dump|vzdump",
			advice: "use 'vzcluster backup create CT', or 'vzcluster backup export CT FILE' for a file",
		},
		{
			typed:  "vzrestore",
			advice: "use 'vzcluster backup restore ID', or 'vzcluster import FILE' for a vzdump archive",
		},
		{typed: "backup init", advice: "'vzcluster backup target add NAME URL' creates a repository"},
		{
			typed:  "backup prune",
			advice: "'vzcluster backup rm' and the --keep flags of a schedule free the space of backups",
		},
		{typed: "checkpoint", advice: "use 'vzcluster snapshot create CT --memory'"},
		{
			typed:  "config|edit|patch",
			advice: "use 'vzcluster set CT FLAGS', or 'vzcluster export' and 'vzcluster apply'",
		},
		{
			typed:  "get deployment|deployments|deploy|service|services|svc",
			advice: "'vzcluster ls' lists the containers and their published ports",
		},
		{typed: "replace", advice: "use 'vzcluster apply -f FILE'"},
		{typed: "resize", advice: "use 'vzcluster set CT --ram SIZE --disk SIZE' or 'vzcluster volume resize'"},
		{typed: "annotate", advice: "use 'vzcluster label' or 'vzcluster set CT --description TEXT'"},
		{typed: "file", advice: "copy files with 'vzcluster cp FILE CT:PATH' or 'vzcluster cp CT:PATH FILE'"},
		{typed: "port-forward|expose", advice: "publish a port with 'vzcluster set CT --publish HOSTPORT:CTPORT'"},
		{typed: "scale", advice: "create several containers with 'vzcluster run --name NAME --count N'"},
		{typed: "wait", advice: "wait for a boot with 'vzcluster start CT --wait'"},
		{typed: "taint", advice: "use 'vzcluster host cordon', or host labels with 'vzcluster set CT --constraint'"},
		{
			typed:  "delete node|nodes",
			advice: "remove a host with 'vzcluster host leave', or a container with 'vzcluster destroy'",
		},
		{
			typed:  "host restore",
			advice: "use 'vzcluster host activate', and then 'vzcluster rebalance' to migrate containers to it",
		},
		{typed: "host deactivate|disable", advice: "'vzcluster host cordon' stops placing containers on a host"},
		{typed: "host add|join", advice: "run 'vzcluster token create' here, and 'vzcluster join' on the new host"},
		{typed: "context add|create", advice: "use 'vzcluster login URL'"},
		{typed: "project switch|use", advice: "select a project with --project or VZCLUSTER_PROJECT"},
		{typed: "network connect|attach", advice: "use 'vzcluster set CT --nic-add eth1,network=NAME'"},
		{typed: "network disconnect|detach", advice: "use 'vzcluster set CT --nic-del NAME'"},
		{typed: "volume attach", advice: "use 'vzcluster set CT --volume NAME:PATH'"},
		{typed: "volume detach", advice: "use 'vzcluster set CT --unbind PATH'"},
		{typed: "trash rm|remove|delete", advice: "delete a container permanently with 'vzcluster trash empty CTID'"},
	}
}

// sameVerbs lists verbs that are interchangeable as subcommands, such as 'volume delete' for 'volume rm'.
func sameVerbs() [][]string {
	return [][]string{
		{"list", "ls"},
		{"show", "inspect", "describe", "info", "get"},
		{"create", "add"},
		{"rm", "remove", "delete", "del"},
	}
}

// findWord returns the entry that matches the most words of line, and their number. It must match at least least words.
func findWord(line []string, least int) (found word, n int) {
	for _, w := range foreignWords() {
		patterns := strings.Fields(w.typed)
		if len(patterns) >= max(least, n+1) && len(patterns) <= len(line) &&
			slices.EqualFunc(patterns, line[:len(patterns)], isOneOf) {
			found = w
			n = len(patterns)
		}
	}
	return found, n
}

func isOneOf(choices, s string) bool { return slices.Contains(strings.Split(choices, "|"), s) }

// misuse explains a command that another tool calls with other arguments.
type misuse struct {
	command string // as typed, or our name of it
	applies func(args []string) bool
	advice  string
}

func misuses() []misuse {
	moreThan := func(n int) func([]string) bool { return func(args []string) bool { return len(args) > n } }
	hasSetting := func(args []string) bool {
		return slices.ContainsFunc(args,
			func(arg string) bool { return strings.Contains(arg, "=") || strings.HasPrefix(arg, "limits.") })
	}
	return []misuse{
		{
			"describe", moreThan(1),
			"it only shows one container; set a description with 'vzcluster set CT --description TEXT'",
		},
		{
			"restore", func(args []string) bool { return len(args) < 2 },
			"use 'vzcluster snapshot restore CT NAME' for a snapshot, 'vzcluster backup restore ID' for a backup, " +
				"or 'vzcluster trash restore CT' for a destroyed container",
		},
		{
			"run|create", moreThan(1),
			"a container runs its template's init; " +
				"use 'vzcluster run NAME --template TEMPLATE', and 'vzcluster exec' for a command",
		},
		{
			"init", moreThan(0),
			"it creates a cluster; create a container with 'vzcluster create NAME --template TEMPLATE'",
		},
		{"status", moreThan(0), "it shows the whole cluster; use 'vzcluster show CT' for a container"},
		{"shutdown", moreThan(0), "it is for this whole host; shut down a container with 'vzcluster stop CT'"},
		{"set", hasSetting, "settings are flags, as in 'vzcluster set CT --ram 2G --cpus 2'"},
	}
}

// foreignFlag translates a flag that a command does not have. The first entry that matches applies.
type foreignFlag struct {
	commands string // our names, separated by "|"; empty for every command that has the flag in means
	typed    string
	means    string // our flag, optionally with "=VALUE", or ignored, or argument
	advice   string
}

const destroyFromFile = "name the containers, as in 'vzcluster destroy web db', or select them by label with -l " +
	"KEY=VALUE"

// Special values of foreignFlag.means.
const (
	ignored  = "(ignored)"  // a flag without a value that asks for what we always do
	argument = "(argument)" // its value is our last argument
)

func foreignFlags() []foreignFlag {
	const (
		create   = "run|create|place"
		settings = create + "|set"
	)
	return []foreignFlag{
		{typed: "memory|m", means: "ram"},
		{typed: "cpu|cores", means: "cpus"},
		{typed: "cpu-shares", means: "cpuunits"},
		{typed: "cpuset-cpus", means: "cpu-mask"},
		{typed: "cpuset-mems", means: "numa"},
		{typed: "pids-limit", means: "pids"},
		{typed: "image", means: "template"},
		{typed: "p", means: "publish"},
		{typed: "v", means: "volume"},
		{typed: "net", means: "network"},
		{typed: "dns", means: "nameserver"},
		{typed: "dns-search", means: "searchdomain"},
		{typed: "replicas", means: "count"},
		{typed: "l", means: "label"},
		{typed: "label", means: "selector"},
		{typed: "filename", means: "file"},
		{typed: "sort-by", means: "sort"},
		{typed: "stateful", means: "memory"},
		{typed: "t|time|grace-period", means: "grace"},
		{typed: "cwd", means: "workdir"},
		{typed: "stdin", means: "interactive"},
		{typed: "force-interactive", means: "tty"},
		{typed: "force-noninteractive", means: "no-tty"},
		{typed: "lines", means: "tail"},
		{typed: "subnet", means: "pool"},
		{typed: "format", means: "output"},
		{typed: "namespace", means: "project"},
		{typed: "no-trunc", means: "output=wide"},
		{commands: "ls|show|exec|export|events|stats|top", typed: "n", means: "project"},
		{commands: "ls|events|stats|top", typed: "A|all-namespaces|all-projects", means: "project="},
		{commands: "ls", typed: "node|target", means: "on"},
		{commands: create, typed: "node|target", means: "host"},
		{commands: "migrate", typed: "target|to|node", means: argument},
		{commands: "run", typed: "d|detach", means: ignored},
		{commands: "backup verify", typed: "read-data", means: ignored},
		{commands: "backup restore", typed: "file|include", means: "path"},
		{commands: "stats", typed: "no-stream", means: ignored},
		{commands: "host drain", typed: "ignore-daemonsets|delete-emptydir-data", means: ignored},

		{
			commands: create, typed: "i|t|it|ti|interactive|tty|console",
			advice: "open a shell afterwards with 'vzcluster enter CT'",
		},
		{commands: create, typed: "ephemeral", advice: "use --rm"},
		{
			commands: create, typed: "f|file|filename",
			advice: "create containers from a file with 'vzcluster apply -f FILE'",
		},
		{commands: "destroy", typed: "file|filename", advice: destroyFromFile},
		{
			commands: "show", typed: "f|file|filename",
			advice: "choose a format with -o, or compare a file with 'vzcluster diff -f FILE'",
		},
		{commands: create, typed: "n", advice: "use --name, --network or --project"},
		{commands: settings, typed: "c|config", advice: "each setting has a flag, such as --ram or --cpus"},
		{commands: settings, typed: "P|port|expose|publish-all", advice: "use --publish HOSTPORT:CTPORT"},
		{
			commands: settings, typed: "privileged|cap-add|device",
			advice: "enable single abilities and devices with --feature",
		},
		{commands: settings, typed: "mount", advice: "use --volume NAME:PATH or --bind DIR:PATH"},
		{commands: settings, typed: "memory-swap", advice: "use --swap, which does not include --ram"},
		{commands: settings, typed: "memory-reservation", advice: "use --guarantee or --ram-soft"},
		{commands: settings, typed: "size", advice: "use --disk or --ram"},
		{commands: "set", typed: "enable|enabled", advice: "use --disabled=false"},
		{
			commands: "ls", typed: "f|filter|field-selector",
			advice: "filter with -l KEY=VALUE or --on HOST, and choose a format with -o",
		},
		{commands: "ls", typed: "w|watch", advice: "use 'vzcluster events --follow' or 'vzcluster top'"},
		{commands: "ls", typed: "show-labels", advice: "use --columns name,labels"},
		{
			commands: "logs", typed: "since|until|t|timestamps",
			advice: "use --tail N, or 'vzcluster exec CT -- journalctl'",
		},
		{
			commands: "exec", typed: "d|detach",
			advice: "start a service instead, as in 'vzcluster exec CT -- systemd-run CMD'",
		},
		{commands: "stop", typed: "stateful", advice: "use 'vzcluster suspend'"},
		{commands: "stop", typed: "s|signal", advice: "signal a process with 'vzcluster exec CT -- kill'"},
		{commands: "restart", typed: "f|force", advice: "use --grace 0"},
		{
			commands: "backup target add", typed: "password",
			advice: "other users can read arguments; use --password-file FILE, or - to be asked",
		},
		{
			commands: "backup target add", typed: "secret-key",
			advice: "other users can read arguments; use --secret-key-file or AWS_SECRET_ACCESS_KEY",
		},
		{commands: "volume rm|backup rm|backup target rm", typed: "f|force", advice: "-y skips the confirmation"},
	}
}
