package commands

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

// Exclusion says why the walk leaves out commands or flags.
type Exclusion struct {
	Reason string
	// Each is "COMMAND", which includes its subcommands, or "COMMAND --FLAG...". The command * stands for all that have
	// such a flag and do not draw it.
	What []string
}

// Exclusions returns everything that the walk does not generate.
func Exclusions() []Exclusion {
	because := func(reason string, what ...string) Exclusion { return Exclusion{reason, what} }
	return []Exclusion{
		because("it changes no state",
			"status", "capacity", "whatif", "whoami", "place", "ls", "show", "diff", "export", "logs", "changes",
			"stats", "top", "df", "usage", "events", "ubc", "pid", "support-bundle", "capture", "doctor", "simulate",
			"completion", "version", "host list", "host show", "plan list", "plan show", "plan watch", "settings show",
			"project list", "project show", "operation list", "operation show", "operation watch", "operation log",
			"snapshot list", "trash list", "script show", "network list", "network show", "firewall list",
			"firewall log", "template list", "template show", "volume list", "volume show", "storage list",
			"storage show", "orphan list", "backup list", "backup show", "backup target list",
			"* --dry-run --explain", "migrate --check-only"),
		because("it changes the machine that it runs on, not the cluster",
			"login", "logout", "context", "setup", "agent", "lab", "demo"),
		because("it changes who has access or who is told, and the walk acts as root on a host",
			"user", "oidc", "account", "ui", "token", "cert", "notify"),
		because("it changes the members or the program of the cluster, and the walk keeps its three hosts",
			"init", "join", "recover", "host leave", "host reconnect", "upgrade", "volume release",
			"backup restore --cluster", "backup create --cluster"),
		because("only the set-up and the end of a walk run it",
			"project create", "project rm", "backup target add", "backup target rm"),
		because("it needs a person at a terminal; exec takes the same way into a container", "enter", "console"),
		because("the hosts of a lab have no power control",
			"host park", "host wake", "consolidate --park", "settings set --park --spare --idle",
			"host set --power --power-hook --power-address --power-user --power-password --power-mac"),
		because("the model has no clock, so it cannot say what the cluster does later by itself",
			"snapshot schedule", "backup schedule",
			"settings set --relief --rebalance --consolidate --window --imbalance --min-gain --hold --rest",
			"settings set --cool-down"),
		because("a step waits until everything has ended, and this leaves a plan or a host waiting for a person",
			"plan pause", "plan resume", "shutdown"),
		because("it needs a sysctl, a download, or storage that the lab of the walk does not have",
			"settings set --post-copy", "template build", "storage create --lvm --ceph --shared",
			"network create --encrypt --vlan --bridge"),
		because("a container with it cannot start on a kernel without the BFQ scheduler", "* --io-weight"),
		because("the guest of the walk boots BusyBox's init, without cloud-init, services or an SSH server",
			"* --entrypoint --command --user --workdir --stop-signal --user-data --ssh-key", "clone --restart"),
		because("the walk reaches its guests on the default network, and has one further plain overlay",
			"* --network", "network set --floating", "network create --nat --routed --floating --gateway",
			"network add-pool --gateway"),
		because("the model has only managed volumes; --bind mounts its host directory", "volume create --on --shared"),
		because("it needs a file that the walk does not make",
			"* --env-file", "script import", "consolidate --plan", "import --config --acl-id --snapshot --repair",
			"template import --keyring --signature --files-only", "orphan adopt --template"),
		because("its arguments differ for several containers, and the walk draws only those for one",
			"cp --selector --all"),
	}
}

// Generated returns the commands of the table, each with the flags that many draws in varied worlds have given it.
func Generated() map[string][]string {
	random := rand.New(rand.NewPCG(1, 1))
	flags := map[string][]string{}
	for range 3000 {
		s := Situation{World: sampleWorld(random), Container: "101", Alone: random.IntN(4) > 0}
		for _, r := range table() {
			c, weight := r.drawIn(random, s)
			if weight == 0 {
				continue
			}
			names := flags[r.name]
			for _, name := range c.FlagNames() {
				if !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
			flags[r.name] = names
		}
	}
	return flags
}

// sampleWorld returns a small world that has one object of most kinds.
func sampleWorld(random *rand.Rand) model.World {
	pick := func(values string) string {
		all := strings.Split(values, "|")
		return all[random.IntN(len(all))]
	}
	ct := model.Facts{
		"project": "a", "name": "web", "label": "team=red", "pin": "none", "numa": "none", "disabled": "false",
		model.Owner: "host1", model.Trashed: model.No, model.State: pick("up|stopped"), hostMount: pick("||/|s1"),
		"ip": "10.77.1.1,10.77.1.2", "publish": pick("|auto:80"), "nic-add": pick("|eth1"), "scripts": "[start]",
		model.Mount + "/v1": "v1", model.Mounted + "/v1": "v1", model.Mount + "/v2": "", model.Mounted + "/v2": "",
		HasMemory: pick("yes|no"), origin: "101", "bind": pick("|/srv:/dir:shared"),
	}
	w := model.World{}
	w.Put(model.Container, "101", ct)
	w.Put(model.Container, "102", model.Facts{"project": "a", "name": "db", model.Trashed: model.Yes})
	w.Put(model.Snapshot, "101/s1", maps.Clone(ct))
	w.Put(model.Backup, "1", maps.Clone(ct))
	w.Put(model.Archive, "one.vzbackup", maps.Clone(ct))
	w.Put(model.Volume, "v1", model.Facts{"project": "a", "name": "data"})
	w.Put(model.Volume, "v2", model.Facts{"project": "a", "name": "logs"})
	w.Put(model.Template, "a/t1", model.Facts{"project": "a"})
	w.Put(model.Host, "host1", model.Facts{model.State: "active"})
	w.Put(model.Host, "host2", model.Facts{model.State: pick("active|cordoned")})
	w.Put(model.Project, "a", model.Facts{model.Suspended: pick("no|yes"), Restricted: model.No})
	w.Put(model.Project, "b", model.Facts{
		model.Suspended: model.No, Restricted: model.No, "disk": "0",
		FreeContainers: "3", FreeRAM: "200", FreeDisk: "1000",
	})
	w.Put(model.Pool, ExtraPool, model.Facts{})
	w.Put(model.Network, extraNetwork, model.Facts{})
	w.Put(model.Orphan, "1", model.Facts{})
	w.Put(model.Plan, "1", model.Facts{})
	return w
}
