package main

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/clitest"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func completionAgent(t *testing.T) *clitest.Agent {
	web, hostile := clitest.Web(), clitest.DB()
	web.Snapshots, hostile.Name = []api.Snapshot{{Name: "clean"}}, "d;id"
	return newAgent(t, map[api.Route]any{
		api.RouteContainers: []api.Container{web, clitest.DB(), hostile}, api.RouteContainer: web,
		api.RouteTemplates: []api.Template{{Name: "busybox"}},
		api.RouteHosts:     []api.Host{{Name: "host1"}, {Name: "host2"}},
		api.RouteNetworks:  []api.Network{{Name: "lan"}}, api.RouteVolumes: []api.Volume{{Name: "data"}},
		api.RouteProjects: []api.Project{{Name: "acme"}}, api.RouteUsers: []api.User{{Name: "ops"}},
	})
}

var description = regexp.MustCompile(`\t.*`)

// complete returns the words that are offered for a line, separated by spaces.
func complete(t *testing.T, f *clitest.Agent, line string) string {
	t.Helper()
	r := f.Run(append([]string{"complete", "--"}, strings.Split(line, " ")...)...)
	if r.Code != 0 || r.Stderr != "" {
		t.Errorf("%q: %+v", line, r)
	}
	return strings.Join(strings.Fields(description.ReplaceAllString(r.Stdout, "")), " ")
}

func TestCompletion(t *testing.T) {
	f := completionAgent(t)
	for line, want := range map[string]string{
		"mig":                    "migrate",
		"hel":                    "help",
		"compl":                  "completion",
		"host dr":                "drain",
		"help host dr":           "drain",
		"help show ":             "",
		"show ":                  "db web",
		"rm w":                   "web",
		"stop web d":             "db",
		"migrate web ":           "host1 host2",
		"migrate web host1 ":     "",
		"migrate web --mode ":    "live post-copy near-live offline auto",
		"exec -t w":              "web",
		"exec web,d":             "web,db",
		"exec web -- l":          "",
		"exec web ls --":         "",
		"exec --user ":           "",
		"create --tem":           "--template",
		"create --template ":     "busybox",
		"create --template=b":    "--template=busybox",
		"create --network ":      "lan",
		"create --restart ":      "no on-failure always",
		"create --name ":         "",
		"create --ram ":          "",
		"-o json create --host ": "host1 host2",
		"ls -o ":                 "table wide json yaml name",
		"ls --project ":          "acme",
		"agent --fault":          "",
		"nonsense ":              "",
		"host drain ":            "host1 host2",
		"snapshot switch web ":   "clean",
		"snapshot create web ":   "",
		"template show ":         "busybox",
		"volume rm ":             "data",
		"volume create ":         "",
		"network rm ":            "lan",
		"project set ":           "acme",
		"user token create ":     "ops",
		"context use ":           "local",
		"completion ":            "bash zsh fish",
		"apply -f ":              ":files",
		"runscript web ":         ":files",
	} {
		if got := complete(t, f, line); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
	if r := f.Run("completion", "tcsh"); r.Code != 2 {
		t.Errorf("for another shell: %+v", r)
	}
}

func TestCompletionWithoutAgent(t *testing.T) {
	hung := newAgent(t, map[api.Route]any{
		api.RouteHosts: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }),
	})
	f, absent := completionAgent(t), "unix://"+filepath.Join(t.TempDir(), "none.sock")
	for line, want := range map[string]string{
		"-H " + absent + " show ":                   "",
		"-H " + absent + " sho":                     "show",
		"-H https://127.0.0.1:1 show ":              "",
		"-H https://127.0.0.1:1 sho":                "show",
		"--context none show ":                      "",
		"-H unix://" + hung.Socket + " host drain ": "",
	} {
		if got := complete(t, f, line); got != want {
			t.Errorf("%q: got %q, want %q", line, got, want)
		}
	}
}

// TestMain lets the shells run the test binary as vzcluster.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "vzcluster" {
		main()
	}
	os.Exit(m.Run())
}

// TestCompletionInShells types lines with tabs into interactive shells. Instead of running a completed line, it moves
// to its start with Ctrl-A and passes it to a function that records it.
func TestCompletionInShells(t *testing.T) {
	const record = `echo "$*" >> lines`
	for _, shell := range []struct{ name, command, setup string }{
		{"bash", "bash --norc -i", `eval "$(vzcluster completion bash)"; record() { ` + record + `; }`},
		{
			"zsh", "zsh -f -i",
			`bindkey -e; autoload compinit; compinit -u -D; eval "$(vzcluster completion zsh)"; record() { ` +
				record + `; }`,
		},
		{
			"zsh from fpath", "zsh -f -i",
			`bindkey -e; vzcluster completion zsh > _vzcluster; fpath+=($PWD); autoload compinit; compinit -u -D; ` +
				`record() { ` + record + `; }`,
		},
		{
			"fish", "fish --no-config -i",
			`vzcluster completion fish | source; function record; echo "$argv" >> lines; end`,
		},
	} {
		t.Run(shell.name, func(t *testing.T) {
			testenv.NeedPrograms(t, "script", strings.Fields(shell.command)[0])
			agent := "unix://" + completionAgent(t).Socket
			typed, want := shell.setup+"\n", ""
			for _, line := range [][2]string{
				{"mig\tw\thost2", "migrate web host2"},
				{"run --tem\tb\t", "run --template busybox"},
				{"run --template=b\t", "run --template=busybox"},
				{"apply -f si\t", "apply -f site.yaml"},
				{"show si\t", "show si"},
				{"-H '" + agent + "' show w\t", "-H " + agent + " show web"},
				{"-H unix:///none show w\t", "-H unix:///none show w"},
			} {
				typed, want = typed+"vzcluster "+line[0]+"\x01record \n", want+"vzcluster "+line[1]+"\n"
			}
			dir := t.TempDir()
			screen := typeInto(t, shell.command, dir, agent, typed+"exit\n")
			if got, _ := os.ReadFile(filepath.Join(dir, "lines")); string(got) != want ||
				strings.Contains(screen, "no agent") {
				t.Errorf("got:\n%swant:\n%sscreen: %q", got, want, screen)
			}
		})
	}
}

// typeInto runs a shell on a terminal in dir, types keys, and returns what the shell printed until it exited.
func typeInto(t *testing.T, shell, dir, agent, keys string) string {
	program, err := os.Executable()
	if err == nil {
		err = os.Symlink(program, filepath.Join(dir, "vzcluster"))
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "site.yaml"), nil, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "script", "-qec", shell, "/dev/null")
	cmd.Dir = dir
	cmd.Env = []string{
		"HOME=" + dir, "TERM=xterm", "LANG=C.UTF-8", "VZCLUSTER_HOST=" + agent, "PATH=" + dir + ":" + os.Getenv("PATH"),
	}
	stdin, err := cmd.StdinPipe() // stays open, because script would send its end to the shell
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprint(stdin, keys)
	screen, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%s: %v", shell, err)
	}
	return string(screen)
}
