package repocheck

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/config"
)

const module = "github.com/vzcluster/vzcluster"

// providerDir is a module of its own. These tests only read its files, so they do not compile its dependencies.
const providerDir = "cmd/terraform-provider-vzcluster"

// goFile holds what the architecture checks need to know about one non-test file.
type goFile struct {
	dir, file string // relative to the repository, with slashes
	imports   []string
	doc       string // package comment
	inits     []token.Position
	exits     []token.Position // os.Exit, log.Fatal...
}

// parseTree reads every non-test Go file below root. Hidden directories and testdata are left out.
func parseTree(root string) ([]goFile, error) {
	var all []goFile
	fset := token.NewFileSet()
	err := filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := d.Name()
		if d.IsDir() {
			if p != root && (strings.HasPrefix(name, ".") || name == "testdata" || name == "node_modules") {
				return filepath.SkipDir
			}
			return nil
		}
		if !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		f, err := parser.ParseFile(fset, p, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(root, p)
		if err != nil {
			return err
		}
		rel = filepath.ToSlash(rel)
		dir, file := ".", rel
		if i := strings.LastIndexByte(rel, '/'); i >= 0 {
			dir, file = rel[:i], rel[i+1:]
		}
		all = append(all, readGo(fset, f, dir, file))
		return nil
	})
	return all, err
}

func readGo(fset *token.FileSet, f *ast.File, dir, file string) goFile {
	s := goFile{dir: dir, file: file, doc: f.Doc.Text()}
	for _, i := range f.Imports {
		p, _ := strconv.Unquote(i.Path.Value)
		s.imports = append(s.imports, p)
	}
	ast.Inspect(f, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil && n.Name.Name == "init" {
				s.inits = append(s.inits, fset.Position(n.Pos()))
			}
		case *ast.SelectorExpr:
			if x, ok := n.X.(*ast.Ident); ok &&
				(x.Name == "os" && n.Sel.Name == "Exit" || x.Name == "log" && strings.HasPrefix(n.Sel.Name, "Fatal")) {
				s.exits = append(s.exits, fset.Position(n.Pos()))
			}
		}
		return true
	})
	return s
}

// rule lists which of our packages a directory may import, and the reason for the restriction.
type rule struct {
	dir string   // the package, or with /... all below it
	may []string // packages of ours; with /... all below too
	why string
}

// rules returns the import rules. The first rule that matches a directory applies.
func rules() []rule {
	const library = "a library for adapters knows no adapter"
	const adapter = "an adapter knows its contract and no other adapter; runtime/engine takes interfaces of runtime"
	const everywhere = "every package may import it, so it imports nothing of ours"
	const onHosts = "every package that runs on a host may import it, so it imports nothing of ours"
	system := []string{"runtime", "runtime/sys/..."}
	libraries := slices.Clip(append(system, "runtime/files/fstree", "runtime/files/rootdir", "runtime/files/tarfile",
		"runtime/disk/anondev", "runtime/disk/blockcopy", "runtime/disk/blocktrace", "runtime/disk/loop",
		"runtime/disk/mapper", "runtime/disk/pool", "runtime/disk/position", "runtime/rootfs/guest",
		"runtime/rootfs/idmap", "runtime/rootfs/nested", "runtime/rootfs/spare"))
	networkLibraries := []string{
		"runtime/network/host/naming", "runtime/network/packet", "runtime/network/kernel/conntrack",
		"runtime/network/kernel/flows",
	}
	const cliDir = "cmd/vzcluster/internal"
	shared := []string{
		"agent/api", "agent/config", "agent/rpc", "agent/peer", "agent/store", "cluster", "cluster/state",
		"cluster/lease", "cluster/billing", "cluster/operation", "scheduler", "runtime",
	}
	belowCmd := []string{"agent/...", "cluster/...", "migrate/...", "runtime/...", "scheduler/..."}
	client := []string{"agent/api", "agent/client", "cluster", "cluster/setting", "cluster/userdata"}
	commands := slices.Clip(append(client, cliDir+"/...", "cmd/internal/..."))
	return []rule{
		{"cluster", nil, "every client links the records, so they know nothing of the state or a host"},
		{"cluster/operation", []string{"cluster"}, "the state asks this table"},
		{"cluster/billing", []string{"cluster"}, "the usage records are a part of the state"},
		{
			"cluster/state",
			[]string{"cluster", "cluster/billing", "cluster/operation"},
			"replaying the log depends on nothing but the records",
		},
		{"cluster/setting", []string{"cluster"}, "every client links the table, so it knows nothing of the state"},
		{"cluster/userdata", []string{"cluster"}, "every client links it, so it knows nothing of the state"},
		{"cluster/connlimit", nil, "it is a library for every port of the agent"},
		{
			"cluster/...",
			[]string{"cluster", "cluster/state", "cluster/connlimit"},
			"an adapter knows its contract and no other adapter: each can be exchanged",
		},
		{"runtime", nil, "the contracts of a host are a leaf: they know nothing of the cluster"},
		{"runtime/testenv/...", []string{"runtime/testenv"}, "the tests of every package may import it"},
		{"runtime/sys/atomicfile", nil, everywhere},
		{"runtime/sys/reserve", nil, everywhere},
		{"runtime/sys/spare", nil, everywhere},
		{"runtime/sys/budget", nil, everywhere},
		{"runtime/sys/formatversion/...", nil, everywhere},
		{"runtime/sys/stall", nil, everywhere},
		{"runtime/sys/wait", nil, everywhere},
		{"runtime/sys/inherited", nil, onHosts},
		{"runtime/sys/confined", nil, onHosts},
		{"runtime/sys/kernel", nil, onHosts},
		{"runtime/sys/osthread", nil, onHosts},
		{"runtime/sys/proc", []string{"runtime/sys/budget", "runtime/sys/confined"}, onHosts},
		{"runtime/sys/socketpair", nil, onHosts},
		{"runtime/sys/...", system, library},
		{
			"runtime/host/doctor/firewall", append(system, networkLibraries...),
			"it injects and follows packets, and changes nothing of the host's network",
		},
		{"runtime/host/...", system, "they describe the host and this process, and know no container"},
		{"runtime/cgroup/...", system, adapter},
		{"runtime/files/tarfile/tartest", []string{"runtime/testenv"}, "test helpers know nothing of what they test"},
		{"runtime/files/restic/...", libraries, adapter},
		{"runtime/files/...", append(system, "runtime/files/tarfile"), "the client links these libraries too"},
		{"runtime/checkpoint", []string{"runtime"}, "the agent and the engine read its files too"},
		{
			"runtime/checkpoint/criu", append(system, "runtime/checkpoint/..."),
			"it combines the parts of a checkpoint, and knows no other adapter",
		},
		{
			"runtime/checkpoint/keep/network", append(system, networkLibraries...),
			"it works inside a container's namespace, and knows nothing of the host's network",
		},
		{
			"runtime/checkpoint/...", append(system, "runtime/checkpoint", "runtime/checkpoint/imagefile",
				"runtime/checkpoint/keep/...", "runtime/checkpoint/pages", "runtime/checkpoint/scan",
				"runtime/network/packet", "runtime/rootfs/nested"), "only runtime/checkpoint/criu talks to CRIU",
		},
		{
			"runtime/network", append(system, "runtime/network/...", "runtime/checkpoint/keep/network"),
			"the packages below runtime/network are parts of that adapter",
		},
		{
			"runtime/network/host/converge", append(system, "runtime/network/..."),
			"it applies all kinds of kernel objects",
		},
		{
			"runtime/network/host/desired",
			[]string{
				"runtime", "runtime/network/host/naming", "runtime/network/host/object", "runtime/network/fence",
				"runtime/network/filter",
			},
			"it only computes values",
		},
		{
			"runtime/network/kernel/rtnl",
			[]string{"runtime/network/host/drift", "runtime/network/host/object"},
			"it reads and writes values, and knows no containers",
		},
		{
			"runtime/network/...",
			append(slices.Concat(system, networkLibraries), "runtime/network/host/drift", "runtime/network/kernel/nft"),
			"only runtime/network combines links, rules and a container's own state",
		},
		{
			"runtime/engine/...", append(system, "runtime/engine/...", "runtime/checkpoint",
				"runtime/checkpoint/openfiles", "runtime/checkpoint/pages", "runtime/checkpoint/trial",
				"runtime/files/rootdir", "runtime/rootfs/nested", "runtime/rootfs/guest", "runtime/rootfs/hotplug"),
			"the engine knows adapters only through interfaces",
		},
		{"runtime/disk/entry", []string{"runtime"}, "every package that runs on a host may import it"},
		{"runtime/disk/pool/pooltest", append(libraries, "runtime/testenv"), "it tests every kind of storage pool"},
		{"runtime/disk/changes", append(libraries, "runtime/disk/writemap"), "bitmaps feed the change maps"},
		{
			"runtime/disk/storage", append(libraries, "runtime/disk/pool/directory", "runtime/disk/changes"),
			"the local pool is a directory, and every image has a change map",
		},
		{"runtime/...", libraries, adapter},
		{
			"scheduler/simulate",
			[]string{"cluster", "scheduler", "scheduler/load"},
			"a simulation decides nothing of its own",
		},
		{"scheduler", []string{"cluster", "scheduler/load"}, "a decision depends on a snapshot and on nothing else"},
		{
			"scheduler/...",
			[]string{"cluster"},
			"a decision depends on a snapshot of the state and on nothing else",
		},
		{
			"migrate",
			[]string{
				"cluster", "cluster/state", "runtime", "runtime/checkpoint", "runtime/disk/blockcopy", "migrate/...",
			},
			"migrations see kernel and cluster only through contracts",
		},
		{"migrate/preflight", []string{"cluster", "runtime"}, "the preflight only evaluates a scan"},
		{"migrate/wire", nil, "framing does not depend on the messages"},
		{"migrate/...", []string{"runtime"}, "the copying of memory knows nothing of the cluster"},
		{"agent/api", []string{"cluster", "cluster/setting"}, "the wire format depends on no host adapter"},
		{"agent/api/openapi", []string{"agent/api", "cluster", "cluster/setting"}, "it describes the wire format"},
		{"docs", nil, "it only embeds files"},
		{
			"agent/client",
			[]string{"agent/api", "cluster"},
			"the client stays small and depends on no host adapter",
		},
		{
			"agent/ownership",
			[]string{"cluster", "cluster/state", "runtime"},
			"it sees the host and the cluster only through its own interfaces",
		},
		{"agent/agenttest", belowCmd, "it wires whole agents to fakes, and knows no program"},
		{"agent/lab/...", belowCmd, "the lab wires whole hosts, and programs import it"},
		{"agent/e2e/...", []string{"..."}, "end-to-end tests see everything"},
		{
			"agent/config",
			[]string{"cluster", "runtime/disk/anondev"},
			"the configuration depends on nothing that it configures",
		},
		{
			"agent/rpc",
			[]string{"agent/api", "cluster", "cluster/raftstore", "runtime"},
			"it maps errors to codes and calls nothing",
		},
		{
			"agent/peer", []string{
				"agent/api", "agent/rpc", "cluster", "cluster/state", "cluster/connlimit", "cluster/gossip",
				"cluster/trust", "scheduler",
			}, "the transport knows nothing of the replicated state",
		},
		{
			"agent/store", []string{
				"agent/api", "agent/config", "agent/rpc", "agent/peer", "cluster", "cluster/state", "cluster/lease",
				"cluster/raftstore", "cluster/trust", "cluster/clock",
			}, "both the leader and the workers depend on it",
		},
		{
			"agent/health", append(shared, "cluster/gossip", "cluster/raftstore"),
			"it only observes, and publishes through the peer client",
		},
		{
			"agent/metrics", append(shared, "agent/worker/usage/monitor", "cluster/raftstore", "cluster/trust"),
			"it only reads what other parts know",
		},
		{"agent/notify", append(shared, "cluster/gossip"), "it only reads what other parts know, and reports it"},
		{"agent/notify/mailtest", nil, "test helpers know nothing of what they test"},
		{"agent/crossing", nil, "it has only tests"},
		{"agent/upgrade", shared, "it only reads the state, and reports one fact"},
		{"agent/diagnostics", shared, "it only reads what other parts know"},
		{"agent/timeline", append(shared, "cluster/setting"), "it serves and records events for every other part"},
		{
			"agent/certs", append(shared, "cluster/trust", "cluster/raftstore"),
			"it keeps credentials and knows nothing of containers",
		},
		{
			"agent/recovery", append(shared, "agent/worker", "cluster/trust", "cluster/raftstore"),
			"it runs before and without the leader and the workers",
		},
		{
			"agent/spec",
			[]string{"agent/config", "cluster", "cluster/state", "cluster/userdata", "runtime"},
			"it is a pure translation",
		},
		{"agent/defaultnetwork", []string{"agent/api", "agent/config", "cluster", "runtime"}, "it is a pure decision"},
		{"agent/hooks", []string{"agent/api", "cluster", "runtime"}, "it only runs programs"},
		{
			"agent/leader/...", append(shared, "agent/leader/...", "cluster/setting", "agent/hooks", "agent/spec",
				"migrate", "cluster/raftstore", "cluster/userdata"),
			"the leader reaches the workers only through the store and peers",
		},
		{
			"agent/worker/operations/backup",
			append(shared, "agent/worker/...", "agent/ownership", "runtime/files/restic/...",
				"runtime/disk/blockcopy", "runtime/rootfs/access", "runtime/disk/loop", "runtime/files/tarfile",
				"runtime/rootfs/nested", "runtime/template"),
			"it reaches the leader only through the store, and works on files itself",
		},
		{
			"agent/worker/operations/...",
			append(shared, "agent/worker/...", "agent/ownership", "runtime/disk/blockcopy",
				"runtime/rootfs/idmap", "runtime/checkpoint/openfiles", "runtime/files/fstree",
				"runtime/files/rootdir", "runtime/files/tarfile", "runtime/rootfs/nested"),
			"it reaches the leader only through the store, and copies files between layers itself",
		},
		{
			"agent/worker/...", append(shared, "agent/worker/...", "agent/hooks", "agent/spec", "agent/ownership",
				"scheduler/load", "migrate/...", "runtime/template", "runtime/disk/blockcopy", "runtime/files/rootdir",
				"runtime/disk/standby", "runtime/rootfs/nested", "runtime/checkpoint", "runtime/files/fstree",
				"runtime/disk/pool"),
			"a worker reaches the leader only through the store and peers, and its host only through interfaces",
		},
		{
			"agent/server/...", append(shared, "docs", "cluster/setting", "agent/server/...", "agent/leader/...",
				"cluster/connlimit", "cluster/trust"), "the workers' handlers are passed in",
		},
		{
			"agent",
			[]string{"agent/...", "cluster/...", "runtime"},
			"the agent gets its host as interfaces, so that tests can give it another",
		},
		{"cmd/vzcluster/vzctl", client, "it translates old commands into requests to an agent"},
		{cliDir + "/view", []string{"agent/api", "cluster", "cluster/setting"}, "views only format API objects"},
		{"cmd/internal/...", client, "the command line and the Terraform provider share these packages"},
		{providerDir, append(client, "cmd/internal/..."), "the provider uses only the API"},
		{
			cliDir + "/help",
			[]string{"cluster/setting"},
			"it only describes and groups the commands and flags that it is given",
		},
		{
			cliDir + "/command",
			append(client, "cluster/trust", cliDir+"/help", "cmd/internal/contexts", cliDir+"/view"),
			"the framework knows no command",
		},
		{cliDir + "/flags", append(client, cliDir+"/command", cliDir+"/view"), "shared flags know no command"},
		{cliDir + "/daemon", []string{"..."}, "it wires the agent to the host's adapters"},
		{cliDir + "/lab", append(commands, "agent/lab/..."), "labs run on the local machine"},
		{
			cliDir + "/demo", append(commands, "agent/config", "agent/lab", "runtime/template"),
			"the demo builds a template and runs a lab",
		},
		{
			cliDir + "/livecheck/...", append(commands, "runtime/sys/kernel"),
			"it checks the hosts only through the API and from inside containers",
		},
		{cliDir + "/simulator", append(commands, "scheduler/simulate"), "simulations run without an agent"},
		{cliDir + "/backup", append(commands, "runtime/sys/atomicfile"), "an export replaces a local file"},
		{cliDir + "/simplestreams", nil, "it only reads an image server"},
		{
			cliDir + "/importer",
			append(commands, "runtime/template", "runtime/files/tarfile", "runtime/sys/fstab", "cmd/vzcluster/vzctl",
				"runtime/rootfs/guest"),
			"dumps are read locally",
		},
		{
			cliDir + "/ploop",
			[]string{"runtime/template", "runtime/files/tarfile", "runtime/disk/loop"},
			"the command line mounts a foreign file system, so that no agent does",
		},
		{cliDir + "/storage", append(commands, "runtime/template"), "templates are built and verified locally"},
		{
			cliDir + "/...", append(commands, "runtime/files/fstree", "runtime/files/tarfile"),
			"client commands use only the API",
		},
		{"cmd/vzcluster", append(commands, "cmd/vzcluster/vzctl"), "main only lists commands"},
		{"cmd/...", []string{"..."}, "programs wire"},
	}
}

// within reports whether pattern matches pkg. A pattern ending in /... also matches subpackages.
func within(pkg, pattern string) bool {
	if pattern == "..." {
		return true
	}
	top, below := strings.CutSuffix(pattern, "/...")
	return pkg == top || below && strings.HasPrefix(pkg, top+"/")
}

func withinAny(pkg string, patterns []string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return within(pkg, pattern) })
}

// portableLeaves may be imported by every package. They import only each other.
func portableLeaves() []string {
	return []string{
		"runtime/sys/reserve", "runtime/sys/spare",
		"runtime/sys/atomicfile", "runtime/sys/budget", "runtime/sys/compression", "runtime/sys/formatversion",
		"runtime/sys/stall", "runtime/sys/wait",
	}
}

// hostLeaves may be imported by the packages that run on a host. They do not import each other, and need Linux.
func hostLeaves() []string {
	return []string{
		"runtime/sys/inherited", "runtime/sys/kernel", "runtime/sys/osthread", "runtime/sys/proc",
		"runtime/sys/confined", "runtime/sys/socketpair",
	}
}

// leavesFor returns what a package may import in addition to what its rule lists.
func leavesFor(dir string) []string {
	isLeaf := withinAny(dir, portableLeaves())
	if dir == "runtime" || withinAny(dir, hostLeaves()) {
		return nil
	}

	onHost := withinAny(dir, []string{"agent/...", "migrate/...", "runtime/..."})
	inClient := withinAny(dir, []string{"agent/api/...", "agent/client"})
	pure := withinAny(dir, []string{"agent/defaultnetwork", "agent/spec", "migrate/preflight", "migrate/wire"})
	switch {
	case isLeaf, !onHost, inClient, pure:
		return portableLeaves()
	default:
		return slices.Concat(portableLeaves(), hostLeaves(), []string{"runtime/disk/entry"})
	}
}

// importFaults checks the imports between our packages.
func importFaults(all []goFile) []string {
	var faults []string
	for _, s := range all {
		i := slices.IndexFunc(rules(), func(r rule) bool { return within(s.dir, r.dir) })
		if i < 0 {
			faults = append(faults, fmt.Sprintf("%s has no rule: say in this test what it may import, and why", s.dir))
			continue
		}
		r := rules()[i]

		for _, p := range s.imports {
			ours, is := strings.CutPrefix(p, module+"/")
			if ours == "agent/agenttest" {
				faults = append(faults,
					fmt.Sprintf("%s/%s imports %s, which only tests may: no program links fakes", s.dir, s.file, ours))
			} else if is && !withinAny(ours, r.may) && !withinAny(ours, leavesFor(s.dir)) {
				faults = append(faults,
					fmt.Sprintf("%s/%s imports %s, which %s must not: %s", s.dir, s.file, ours, r.dir, r.why))
			}
		}
	}
	return faults
}

// confined lists third-party packages and their permitted importers, so that each can be replaced in one place.
func confined() map[string][]string {
	return map[string][]string{
		"github.com/google/renameio":    {"runtime/sys/atomicfile"},
		"github.com/danielgtaylor/huma": {"agent/api/openapi"},
		"github.com/urfave/cli":         {"cmd/..."},
		// agent/store uses only raft.StreamLayer.
		"github.com/hashicorp/raft":        {"cluster/raftstore", "agent/store"},
		"github.com/hashicorp/raft-boltdb": {"cluster/raftstore"},
		"github.com/hashicorp/go-hclog":    {"cluster/raftstore"},
		"github.com/hashicorp/memberlist":  {"cluster/gossip"},
		"github.com/wneessen/go-mail":      {"agent/notify"},
		"github.com/prometheus":            {"agent/metrics"},
		"github.com/containerd/cgroups":    {"runtime/cgroup"},
		"github.com/checkpoint-restore":    {"runtime/checkpoint/criu"},

		"github.com/hashicorp/terraform-plugin-framework": {providerDir},
		"github.com/hashicorp/terraform-plugin-go":        {providerDir},
	}
}

func confinementFaults(all []goFile) []string {
	var faults []string
	for _, s := range all {
		for _, p := range s.imports {
			for lib, where := range confined() {
				if (p == lib || strings.HasPrefix(p, lib+"/")) &&
					!slices.ContainsFunc(where, func(w string) bool { return within(s.dir, w) }) {
					faults = append(faults,
						fmt.Sprintf("%s/%s imports %s, which only %s may: it must be exchangeable in one place", s.dir,
							s.file, p, strings.Join(where, " and ")))
				}
				if lib == "github.com/hashicorp/raft" && p == lib && s.dir == "agent/store" &&
					s.file != "raftlayer.go" {
					faults = append(faults,
						fmt.Sprintf("agent/store/%s imports %s, which only raftlayer.go may, for its StreamLayer",
							s.file, p))
				}
			}
		}
	}
	return faults
}

// docFaults checks that every package comment says what the package owns and what callers must know.
func docFaults(all []goFile) []string {
	docs := map[string]string{}
	for _, s := range all {
		docs[s.dir] += s.doc
	}
	var faults []string
	for dir, doc := range docs {
		text := strings.Join(strings.Fields(doc), " ")
		switch {
		case text == "":
			faults = append(faults,
				dir+" has no package comment: it must say what the package owns and the one rule for callers")
		case strings.Count(text+" ", ". ") < 2:
			faults = append(faults,
				dir+" has a package comment of less than two sentences: "+
					"it must say what the package owns and the one rule for callers")
		case !strings.Contains(text, "rule") && !strings.HasPrefix(dir, "cmd/"): // programs have no callers
			faults = append(faults, dir+`: the package comment names no rule; write "The one rule for callers: ..."`)
		}
	}
	slices.Sort(faults)
	return faults
}

// behaviourFaults reports hidden initialization and process exits.
func behaviourFaults(all []goFile) []string {
	var faults []string
	for _, s := range all {
		for _, at := range s.inits {
			faults = append(faults,
				fmt.Sprintf("%s: init runs in every program and test that imports the package; call something instead",
					at))
		}
		if within(s.dir, "cmd/...") {
			continue
		}
		for _, at := range s.exits {
			faults = append(faults,
				fmt.Sprintf("%s: only a program ends itself; return an error, or deferred clean-up is skipped", at))
		}
	}
	return faults
}

// directoryFaults checks that the top-level directories match docs/internals/architecture.md. It skips those in
// .gitignore.
func directoryFaults(root string) ([]string, error) {
	want := []string{"agent", "cluster", "cmd", "docs", "migrate", "runtime", "scheduler"}
	entries, err := os.ReadDir(root)
	if err != nil {
		return nil, err
	}
	var faults, have []string
	for _, e := range entries {
		if !e.IsDir() || strings.HasPrefix(e.Name(), ".") || e.Name() == "bin" || e.Name() == "dist" ||
			e.Name() == "out" || e.Name() == "findings" {
			continue
		}
		have = append(have, e.Name())
		if !slices.Contains(want, e.Name()) {
			faults = append(faults,
				"the top-level directory "+e.Name()+
					" is not in docs/internals/architecture.md: a reader finds things by these names")
		}
	}
	for _, w := range want {
		if !slices.Contains(have, w) {
			faults = append(faults, "the top-level directory "+w+" is missing: docs/internals/architecture.md names it")
		}
	}
	return faults, nil
}

const repository = "../../.."

func tree(t *testing.T) []goFile {
	t.Helper()
	all, err := parseTree(repository)
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 50 {
		t.Fatalf("only %d files were found", len(all))
	}
	return all
}

func report(t *testing.T, faults []string) {
	t.Helper()
	for _, f := range faults {
		t.Error(f)
	}
}

func TestArchitectureImports(t *testing.T)     { report(t, importFaults(tree(t))) }
func TestArchitectureConfinement(t *testing.T) { report(t, confinementFaults(tree(t))) }
func TestArchitectureDocs(t *testing.T)        { report(t, docFaults(tree(t))) }
func TestArchitectureBehaviour(t *testing.T)   { report(t, behaviourFaults(tree(t))) }

func TestArchitectureDirectories(t *testing.T) {
	faults, err := directoryFaults(repository)
	if err != nil {
		t.Fatal(err)
	}
	report(t, faults)
}

// TestArchitectureCanFail breaks each rule in a temporary tree and expects exactly that violation.
func TestArchitectureCanFail(t *testing.T) {
	const fine = "// Package x owns x. It owns nothing else.\n//\n// The one rule for callers: none.\npackage x\n"
	ours := func(p string) string { return fmt.Sprintf("\nimport _ %q\n", module+"/"+p) }
	for what, c := range map[string]struct{ file, text, want string }{
		"nothing":                   {"cluster/x.go", fine, ""},
		"adapter on its contract":   {"cluster/gossip/x.go", fine + ours("cluster"), ""},
		"cluster knows a host":      {"cluster/x.go", fine + ours("runtime"), "cluster/x.go imports runtime"},
		"runtime knows the cluster": {"runtime/x.go", fine + ours("cluster"), "runtime/x.go imports cluster"},
		"adapters know each other":  {"runtime/runc/x.go", fine + ours("runtime/cgroup"), "imports runtime/cgroup"},
		"cluster's adapters do":     {"cluster/gossip/x.go", fine + ours("cluster/trust"), "imports cluster/trust"},
		"engine knows an adapter":   {"runtime/engine/x.go", fine + ours("runtime/network"), "imports runtime/network"},
		"scheduler knows the agent": {"scheduler/x.go", fine + ours("agent"), "scheduler/x.go imports agent"},
		"migrate knows an adapter":  {"migrate/x.go", fine + ours("runtime/engine"), "imports runtime/engine"},
		"agent knows an adapter":    {"agent/x.go", fine + ours("runtime/runc"), "imports runtime/runc"},
		"a worker reads /proc":      {"agent/worker/x.go", fine + ours("runtime/sys/proc"), ""},
		"the client reads /proc":    {"agent/client/x.go", fine + ours("runtime/sys/proc"), "imports runtime/sys/proc"},
		"runtime reads /proc":       {"runtime/x.go", fine + ours("runtime/sys/proc"), "imports runtime/sys/proc"},
		"leader knows a worker": {
			"agent/leader/plans/x.go", fine + ours("agent/worker/reconcile"), "imports agent/worker/reconcile",
		},
		"worker knows the leader": {"agent/worker/sleep/x.go", fine + ours("agent/leader"), "imports agent/leader"},
		"worker knows the server": {"agent/worker/x.go", fine + ours("agent/server"), "imports agent/server"},
		"api knows trust":         {"agent/api/x.go", fine + ours("cluster/trust"), "imports cluster/trust"},
		"a client command wires": {
			"cmd/vzcluster/internal/container/list.go", fine + ours("agent"),
			"cmd/vzcluster/internal/container/list.go imports agent",
		},
		"the agent command wires": {"cmd/vzcluster/internal/daemon/agent.go", fine + ours("agent"), ""},
		"the agent command links fakes": {
			"cmd/vzcluster/internal/daemon/agent.go", fine + ours("agent/agenttest"), "which only tests may",
		},
		"a package without a rule": {"extra/x.go", fine, "extra has no rule"},
		"cli outside of cmd": {
			"agent/x.go", fine + "\nimport _ \"github.com/urfave/cli/v2\"\n", "only cmd/... may",
		},
		"raft in the scheduler": {
			"scheduler/x.go", fine + "\nimport _ \"github.com/hashicorp/raft\"\n", "only cluster/raftstore",
		},
		"raft elsewhere in the agent": {
			"agent/store/x.go", fine + "\nimport _ \"github.com/hashicorp/raft\"\n", "only raftlayer.go",
		},
		"raft's layer in the agent": {
			"agent/store/raftlayer.go", fine + "\nimport _ \"github.com/hashicorp/raft\"\n", "",
		},
		"memberlist in trust": {
			"cluster/trust/x.go", fine + "\nimport _ \"github.com/hashicorp/memberlist\"\n", "only cluster/gossip",
		},
		"a package without a comment": {"cluster/x.go", "package x\n", "no package comment"},
		"a comment of one sentence": {
			"cluster/x.go", "// Package x is the rule for callers.\npackage x\n", "less than two sentences",
		},
		"a comment without a rule": {
			"cluster/x.go", "// Package x owns x. It owns nothing else.\npackage x\n", "names no rule",
		},
		"a program without a rule": {"cmd/x/x.go", "// Command x does x. It takes no arguments.\npackage main\n", ""},
		"init":                     {"cluster/x.go", fine + "\nfunc init() {}\n", "init runs in every program"},
		"a method init":            {"cluster/x.go", fine + "\ntype T struct{}\n\nfunc (T) init() {}\n", ""},
		"exit in a package": {
			"agent/x.go", fine + "\nimport \"os\"\n\nfunc F() { os.Exit(1) }\n", "only a program ends itself",
		},
		"fatal in a package": {
			"agent/x.go", fine + "\nimport \"log\"\n\nfunc F() { log.Fatalf(\"\") }\n", "only a program ends itself",
		},
		"exit in a program": {
			"cmd/vzcluster/main.go", fine + "\nimport \"os\"\n\nfunc F() { os.Exit(1) }\n", "",
		},
		"tests may import what they like": {"scheduler/x_test.go", fine + ours("agent"), ""},
	} {
		root := t.TempDir()
		file := filepath.Join(root, filepath.FromSlash(c.file))
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		all, err := parseTree(root)
		if err != nil {
			t.Fatal(err)
		}
		got := slices.Concat(importFaults(all), confinementFaults(all), docFaults(all), behaviourFaults(all))
		if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || !strings.Contains(got[0], c.want)) {
			t.Errorf("%s: got %q, want %q", what, got, c.want)
		}
	}
}

// TestArchitectureReferences checks that every `file.go:Name` in the documents exists.
func TestArchitectureReferences(t *testing.T) {
	documents, err := filepath.Glob(repository + "/docs/internals/*.md")
	if err != nil || len(documents) == 0 {
		t.Fatalf("no documents: %v", err)
	}
	seen := 0
	for _, d := range append(documents, repository+"/README.md") {
		text, err := os.ReadFile(d)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile("`([a-z0-9_/]+\\.go)(?::([A-Za-z]+))?`").
			FindAllStringSubmatch(string(text), -1) {
			seen++
			code, err := os.ReadFile(filepath.Join(repository, m[1]))
			if err != nil {
				t.Errorf("%s: %s does not exist", filepath.Base(d), m[1])
			} else if m[2] != "" &&
				!regexp.MustCompile(`(?m)^(func (\([^)]*\) )?|func \([^)]*\b|type )`+m[2]+`\b`).Match(code) {
				t.Errorf("%s: there is no %s in %s", filepath.Base(d), m[2], m[1])
			}
		}
	}
	if seen < 20 {
		t.Errorf("only %d references were found", seen)
	}
}

func TestArchitectureConfiguration(t *testing.T) {
	text, err := os.ReadFile(repository + "/docs/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(text), config.Example()) {
		t.Error("docs/configuration.md does not show what `vzcluster agent --print-config` prints; copy it there")
	}
}

func TestArchitectureDirectoriesCanFail(t *testing.T) {
	root := t.TempDir()
	for _, d := range []string{"agent", "cluster", "cmd", "docs", "migrate", "runtime", "util", "bin", ".git"} {
		if err := os.Mkdir(filepath.Join(root, d), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	faults, err := directoryFaults(root)
	if err != nil || len(faults) != 2 || !strings.Contains(faults[0], "util is not in") ||
		!strings.Contains(faults[1], "scheduler is missing") {
		t.Errorf("%v, %q", err, faults)
	}
}
