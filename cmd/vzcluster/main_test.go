package main

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/agent/api"
	agentlab "github.com/vzcluster/vzcluster/agent/lab"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/lab"
)

func newAgent(t *testing.T, answers map[api.Route]any) *clitest.Agent {
	t.Helper()
	return clitest.NewAgent(t, answers, commands)
}

func TestExitCodes(t *testing.T) {
	for code, want := range map[api.Code]int{
		api.CodeFailed: 1, api.CodeUsage: 2, api.CodeNotFound: 3, api.CodeConflict: 1, api.CodeNoFit: 4,
		api.CodeNoQuorum: 5,
		api.CodeTimeout:  6, api.CodeRefused: 7, api.CodeDenied: 1,
	} {
		f := newAgent(t, map[api.Route]any{api.RouteContainers: api.Errorf(code, "do that", "this happened")})
		if r := f.Run("ls"); r.Code != want || r.Stderr != "vzcluster: this happened; do that\n" || r.Stdout != "" {
			t.Errorf("%s: %+v, want exit code %d", code, r, want)
		}
	}
}

func TestUsageErrors(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteTemplates: []api.Template{{Name: "a"}, {Name: "b"}}})
	for args, want := range map[string]string{
		"":                                   "", // the help, no error
		"frobnicate":                         `vzcluster: unknown command "frobnicate"`,
		"ls --frob":                          "unknown flag --frob",
		"whoami extra":                       `unexpected argument "extra"; usage: vzcluster whoami;`,
		"show":                               "missing argument; usage: vzcluster show CT",
		"show a b":                           `unexpected argument "b"; usage: vzcluster show CT`,
		"ls -o xml":                          `invalid output format "xml"; use one of: table, wide, json, yaml, name`,
		"create --template a --ram 12X":      `ram: "12X" is not a size; use a value such as 512M or 2G`,
		"create --template a --cpus x":       `--cpus: invalid number of cores "x"`,
		"create --template a --cpuunits x":   `--cpuunits: invalid number "x"; see`,
		"create --template a --ram 100":      "ram: 100 bytes is too small; did you mean 100M",
		"create --template a --disk 5":       "disk: 5 bytes is too small; did you mean 5G",
		"run --template a --disk 500":        "did you mean 500G",
		"run --template a --ram 1.5":         "did you mean 1.5G",
		"set web --disk +10":                 "did you mean +10G",
		"set web --read-rate 10":             "did you mean 10M",
		"volume create data --size 10":       "did you mean 10G",
		"project create a --ram 512":         "did you mean 512M",
		"set web --swap 64":                  "swap: 64 bytes is too small; did you mean 64M",
		"destroy web --yes=maybe":            `--yes: invalid value "maybe"; use true or false`,
		"create --template a --pids many":    `--pids: invalid number "many"`,
		"create --template a --pids -5":      `--pids: invalid number "-5"`,
		"create --template a --net-in 10bit": `--net-in: invalid rate "10bit"; use for example 100mbit`,
		"create --template a --net-in 9":     `--net-in: invalid rate "9"; did you mean 9mbit`,
		"set web --cpu-mask=":                "--cpu-mask: empty list; use for example 0-3,8, or none",
		"create --template a --cpuunits 0":   "--cpuunits: invalid weight 0",
		"create --template a --ip 10.0":      `--ip: invalid address "10.0"`,
		"create --template a --label x":      `--label: invalid label "x"`,
		"create --template a web --name db":  `conflicting names "web" and "db"`,
		"create --template a -5":             "invalid CTID -5",
		"create --template a 0":              "invalid CTID 0",
		"create web":                         "missing flag --template; choose one of: a, b",
		"set web":                            "nothing to change",
		"set web --name=":                    "--name must not be empty",
		"set web --ram lots":                 `ram: "lots" is not a size`,
		"stop web --timeout soon":            `--timeout: invalid duration "soon"`,
		"destroy web":                        "without a terminal; use -y to confirm",
		"exec web":                           "missing argument; usage: vzcluster exec CT[,CT...] [--] CMD...",
		"exec -e X web env":                  `--env: invalid variable "X"`,
		"join host1:7443":                    "missing flag --token",
		"join host1:7443 --token vz1.a.b.c":  "--token: invalid join token; copy the complete output",
		"lab up --hosts 500":                 "--hosts must be between 1 and 200",
		"lab up --hosts 0":                   "--hosts must be between 1 and 200",
		"lab up --name=":                     `name: invalid lab name ""`,
		"lab status --name A_B":              `name: invalid lab name "A_B"`,
		"lab down --name ../x":               `name: invalid lab name "../x"`,
		"lab exec outside":                   "usage: vzcluster lab exec HOST [--] CMD...",
		"template build nosuch":              `unknown recipe "nosuch"`,
		"template build busybox --include a": "cannot include packages in the busybox template",
		"setup bla":                          `unknown action "bla"; use install or remove`,
		"setup remove --post-copy":           "--post-copy can only be used with 'vzcluster setup install'",
		"token create --ttl 0":               "--ttl must be greater than 0",
		"consolidate --max -1":               "--max must not be negative",
		"consolidate --parallel 0":           "--parallel must be between 1 and 16",
		"host drain a --parallel 17":         "--parallel must be between 1 and 16",
		"host drain a --parallel x":          `--parallel: invalid number "x"`,
		"migrate web --mode warm": `--mode: invalid mode "warm"; use one of: ` +
			`live, post-copy, near-live, offline, auto`,
		"migrate web --mode=":                `--mode: invalid mode ""`,
		"migrate web --offline --mode live":  "--offline cannot be used with --mode live",
		"migrate web --max-downtime 300":     `--max-downtime: invalid downtime "300"; use at least 1ms`,
		"migrate web --max-downtime 0s":      `invalid downtime "0s"`,
		"migrate web --max-downtime=-1s":     `invalid downtime "-1s"`,
		"migrate web --max-downtime soon":    `invalid downtime "soon"`,
		"migrate":                            "missing argument; usage: vzcluster migrate CT [HOST]",
		"template import x /does/not/exist":  "cannot read /does/not/exist",
		"ls -H tcp://x":                      `invalid agent address "tcp://x"`,
		"host cordon":                        "usage: vzcluster host cordon HOST",
		"apply site.yaml":                    "missing flag --file",
		"simulate --hosts x":                 "missing flag --containers",
		"version x":                          `unexpected argument "x"`,
		"consolidate now":                    `unexpected argument "now"`,
		"template build a --include x extra": `unexpected argument "extra"`,
	} {
		r := f.Run(strings.Fields(args)...)
		if want == "" {
			if r.Code != 0 || !strings.Contains(r.Stdout, "Work with containers:") {
				t.Errorf("no arguments: %+v, want the help", r)
			}
			continue
		}
		if r.Code != 2 || !strings.Contains(r.Stderr, want) || strings.Count(r.Stderr, "\n") != 1 || r.Stdout != "" {
			t.Errorf("%s: %+v\nwant exit code 2 and one line with %q", args, r, want)
		}
	}
}

func TestNoAgentAnswers(t *testing.T) {
	f := newAgent(t, nil)
	socket := "unix://" + filepath.Join(t.TempDir(), "none.sock")
	r := f.Run("ls", "-H", socket)
	if want := "vzcluster: no agent answers at " + socket +
		"; start it with `vzcluster agent` or set VZCLUSTER_HOST\n"; r.Code != 1 || r.Stderr != want {
		t.Errorf("got %+v, want %q", r, want)
	}
	aLab := func(e *command.Env) {
		e.Hint = func(err error) error { return lab.AddHint(err, func() []string { return []string{"lab"} }) }
	}
	r = f.RunWith(aLab, "", "ls", "-H", socket)
	if want := "; start it with `vzcluster agent` or set VZCLUSTER_HOST; to use the running lab: " +
		"eval \"$(vzcluster lab env)\"\n"; r.Code != 1 || !strings.HasSuffix(r.Stderr, want) {
		t.Errorf("with a lab: %+v, want %q", r, want)
	}
	r = f.RunWith(aLab, "", "ls", "-H", "unix://"+agentlab.DefaultDir+"/none/host2/agent.sock")
	if want := "`vzcluster lab start --name none host2`"; !strings.Contains(r.Stderr, want) {
		t.Errorf("with a host of a lab: %+v, want %q", r, want)
	}
	r = f.Run("ls", "-H", "https://127.0.0.1:1")
	if r.Code != 1 || !strings.Contains(r.Stderr, "not logged in to https://127.0.0.1:1") {
		t.Errorf("https without a login: %+v", r)
	}
}

// The cli package adds a "help" subcommand to every command unless that is disabled.
func TestNamesLikeHelp(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainer: clitest.Web()})
	for _, name := range []string{"h", "help"} {
		if r := f.Run("show", name); r.Code != 0 || !strings.HasPrefix(r.Stdout, "id ") {
			t.Errorf("show %s: %+v", name, r)
		}
	}
}

func TestVersionFlag(t *testing.T) {
	f := newAgent(t, nil)
	for _, args := range [][]string{{"version"}, {"--version"}, {"-o", "json", "--version"}} {
		if r := f.Run(args...); r.Code != 0 || !strings.Contains(r.Stdout, command.Version().Go) {
			t.Errorf("%v: %+v", args, r)
		}
	}
}

func TestAbsentLab(t *testing.T) {
	f := newAgent(t, nil)
	if r := f.Run("lab", "down", "--name", "no-such-lab-here"); r.Code != 3 ||
		!strings.Contains(r.Stderr, "lab no-such-lab-here not found; ") {
		t.Errorf("down: %+v", r)
	}
	if r := f.Run("lab", "status", "--name", "no-such-lab-here"); r.Code != 3 || r.Stderr !=
		"vzcluster: no-such-lab-here: lab is not running; start it with `vzcluster lab up --name no-such-lab-here`\n" {
		t.Errorf("status: %+v", r)
	}
}

// TestJSONFields checks the names that scripts rely on.
func TestJSONFields(t *testing.T) {
	f := newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{clitest.Web()}, api.RouteContainer: clitest.Web(),
		api.RouteHosts: clitest.Hosts(), api.RouteStatus: api.Status{Host: "host1", Joined: true},
		api.RouteTokens: []api.Token{{ID: "x"}}, api.RouteTemplates: []api.Template{{Name: "x"}},
		api.RouteOperations: []api.Operation{{Operation: cluster.Operation{ID: "x"}}},
	})
	for args, want := range map[string]string{
		"ls":             "id name host state addresses generation",
		"show web":       "id name host state addresses generation",
		"host list":      "name state leader voter capacity reserved alive containers",
		"status":         "host joined leader quorum hosts containers operations",
		"token list":     "id created expires",
		"template list":  "name digest size systemd hosts",
		"operation list": "id kind status",
		"version":        "version go platform",
	} {
		r := f.Run(append(strings.Fields(args), "-o", "json")...)
		var list []map[string]any
		text := r.Stdout
		if !strings.HasPrefix(text, "[") {
			text = "[" + text + "]"
		}
		if err := json.Unmarshal([]byte(text), &list); err != nil || len(list) == 0 {
			t.Errorf("%s: %v in %s", args, err, r.Stdout)
			continue
		}
		for _, field := range strings.Fields(want) {
			if _, ok := list[0][field]; !ok {
				t.Errorf("%s -o json: %s is missing", args, field)
			}
		}
	}
}

func TestEmptyLists(t *testing.T) {
	f := newAgent(t, map[api.Route]any{api.RouteContainers: "null", api.RouteHosts: "[]"})
	for _, args := range []string{"ls -o json", "host ls -o json", "ls -o yaml"} {
		if r := f.Run(strings.Fields(args)...); r.Code != 0 || r.Stdout != "[]\n" {
			t.Errorf("%s prints %q, want []", args, r.Stdout)
		}
	}
	if r := f.Run("ls"); r.Stdout != "ID  NAME  HOST  STATE  ADDRESS  RAM  CPUS  TEMPLATE  PORTS\n" {
		t.Errorf("ls prints %q", r.Stdout)
	}
}
