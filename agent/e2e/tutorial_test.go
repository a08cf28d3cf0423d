package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/lab"
)

// tutorialStep is one command of the tutorial.
type tutorialStep struct {
	command string
	output  string // what the tutorial shows as its output; may be empty
}

var fencedBlock = regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)^```")

// readSteps returns the lines of a document's sh blocks. A text block is the output of the command before it.
func readSteps(t *testing.T, name string) (steps []tutorialStep) {
	text, err := os.ReadFile("../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range fencedBlock.FindAllStringSubmatch(string(text), -1) {
		switch {
		case block[1] == "sh":
			for line := range strings.Lines(strings.ReplaceAll(block[2], "\\\n", "")) {
				steps = append(steps, tutorialStep{command: strings.TrimSpace(line)})
			}
		case block[1] == "text" && len(steps) > 0:
			steps[len(steps)-1].output = block[2]
		default:
			t.Fatalf("%s has a block that is neither commands nor their output:\n%s", name, block[0])
		}
	}
	return steps
}

// tutorialShell runs commands as one shell would: a command sees the variables that earlier ones exported.
type tutorialShell struct {
	dir string // stands for the checkout
	lab string
}

func (s tutorialShell) command(ctx context.Context, line string) *exec.Cmd {
	const prelude = `set -eo pipefail
[ ! -e variables ] || . ./variables
trap 'export -p > variables.$$ && mv variables.$$ variables' EXIT
vzcluster() {
	if [ "$1" = lab ]; then set -- lab "$2" --name "$LAB" "${@:3}"; fi
	command vzcluster "$@"
}
`
	cmd := exec.CommandContext(ctx, "bash", "-c", prelude+line)
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "LAB="+s.lab)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGINT) } // as Ctrl-C does
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// TestTutorial runs the commands of docs/tutorial.md in bash, and checks what the text says about their results.
//
// It departs from the text in three ways. It installs nothing, and puts this build at bin/vzcluster. It gives the lab
// another name, so that it cannot touch the lab of a developer. It adds a package to the template, to share the cached
// template of the other tests.
func TestTutorial(t *testing.T) {
	requireLab(t)
	const counterCommand = "while sleep"
	substitutions := map[string]string{
		"make setup build": "mkdir bin; ln -s " + shared.vzcluster + " bin/",
		"vzcluster template build debian-12 --include nginx": "vzcluster template build debian-12 --include " +
			recipes[debian].packages,
	}
	// The patterns that the outputs of a command must match, in order.
	claims := map[string][]string{
		"vzcluster status":         {`(?s)host1.*host2.*host3`},
		"vzcluster ui":             {`https://.*/#/login\?code=`},
		"curl -sI":                 {`^HTTP/1.1 200 OK`},
		"systemctl is-active":      {`^active`},
		"free -m":                  {`Mem: +1024 `},
		"vzcluster migrate":        {`downtime.*\n$`},
		"vzcluster ls":             {`web +host2 +running +10\.77\.1\.1\b`, `web +host[13] +running`},
		"exec web -- ls /var/www/": {`index`},
	}
	k, shell := &kit{t: t}, tutorialShell{dir: t.TempDir(), lab: labName("tutorial-")}
	t.Cleanup(func() {
		if left, _ := lab.Exists(lab.DefaultDir, shell.lab); left {
			t.Errorf("the lab is still there; removing it returned %v", lab.Down(context.Background(), "", shell.lab))
		}
	})
	var counter *tutorialCounter
	var pids []string
	for _, step := range readSteps(t, "tutorial.md") {
		line := step.command
		if other, ok := substitutions[singleSpaced(line)]; ok {
			delete(substitutions, singleSpaced(line))
			line = other
		} else if slices.Contains([]string{"apt", "make", "wget"}, strings.Split(line, " ")[0]) {
			t.Fatalf("%q would change this machine; give it a substitution", line)
		}
		if strings.Contains(line, counterCommand) {
			counter = startTutorialCounter(k, shell, line)
			continue
		}
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		out, err := shell.command(ctx, line).CombinedOutput()
		cancel()
		t.Logf("$ %s  (%.1f s)\n%s", line, time.Since(began).Seconds(), out)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		for shown := range strings.Lines(step.output) {
			if !strings.Contains(singleSpaced(string(out)), singleSpaced(shown)) {
				t.Errorf("%s: the output lacks this line of the tutorial: %s", line, shown)
			}
		}
		for part, patterns := range claims {
			if strings.Contains(line, part) && len(patterns) > 0 {
				if claims[part] = patterns[1:]; !regexp.MustCompile(patterns[0]).Match(out) {
					t.Errorf("%s: the output does not match %s", line, patterns[0])
				}
			}
		}
		if strings.Contains(line, "nginx.pid") {
			pids = append(pids, string(out))
		}
		if strings.HasPrefix(line, "vzcluster migrate") && counter != nil {
			counter.checkAndStop(k)
		}
	}
	if len(pids) != 2 || pids[0] != pids[1] {
		t.Errorf("the process IDs of nginx before and after the migration are %q", pids)
	}
	for part, patterns := range claims {
		if len(patterns) > 0 {
			t.Errorf("the tutorial no longer runs %q", part)
		}
	}
	if len(substitutions) > 0 || counter == nil {
		t.Errorf("the tutorial no longer has the counter or one of these commands: %q", substitutions)
	}
}

func singleSpaced(text string) string { return strings.Join(strings.Fields(text), " ") }

// tutorialCounter is the command in the tutorial's second terminal.
type tutorialCounter struct {
	file string // its output
	stop func()
}

func startTutorialCounter(k *kit, shell tutorialShell, line string) *tutorialCounter {
	c := &tutorialCounter{file: filepath.Join(shell.dir, "counter")}
	ctx, cancel := context.WithCancel(k.t.Context())
	cmd := shell.command(ctx, line+" > "+c.file)
	c.stop = func() { cancel(); _ = cmd.Wait() }
	if err := cmd.Start(); err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(c.stop)
	c.waitForMore(k)
	return c
}

func (c *tutorialCounter) numbers() []string {
	text, _ := os.ReadFile(c.file)
	return strings.Fields(string(text))
}

func (c *tutorialCounter) waitForMore(k *kit) {
	seen := len(c.numbers())
	k.waitFor("the counter advances", recoveryTimeout, func() error {
		if now := len(c.numbers()); now < seen+2 {
			return fmt.Errorf("it has printed %d numbers", now)
		}
		return nil
	})
}

func (c *tutorialCounter) checkAndStop(k *kit) {
	c.waitForMore(k)
	c.stop()
	got, want := c.numbers(), []string{}
	for i := range got {
		want = append(want, strconv.Itoa(i+1))
	}
	if !slices.Equal(got, want) {
		k.t.Errorf("the counter skipped or repeated a number: %v", got)
	}
}
