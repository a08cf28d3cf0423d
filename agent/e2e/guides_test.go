package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// runGuide runs the commands of a guide in the lab, after some replacements. It returns their working directory.
func (k *kit) runGuide(name string, replacements ...string) string {
	shell := tutorialShell{dir: k.t.TempDir()}
	testenv.Must(k.t, os.Symlink(shared.vzcluster, filepath.Join(shell.dir, "vzcluster")))
	for _, step := range readSteps(k.t, name) {
		line := strings.NewReplacer(replacements...).Replace(step.command)
		cmd := shell.command(k.t.Context(), line)
		cmd.Env = append(cmd.Env, "VZCLUSTER_HOST="+k.lab.Endpoint("host1"), "PATH="+shell.dir+":"+os.Getenv("PATH"))
		if out, err := cmd.CombinedOutput(); err != nil {
			k.t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
	return shell.dir
}

func TestGuideOfAClass(t *testing.T) {
	testenv.NeedLong(t)
	k := ownLab(t, "class", 2)
	k.vz("template", "build", debian, "--include", recipes[debian].packages)
	dir := k.runGuide("class.md", "--count 20", "--count 3")

	if got := k.readFile(filepath.Join(dir, "results/seat-3/student/exercise.txt")); !strings.Contains(got, "List") {
		t.Errorf("the collected file has %q", got)
	}
	k.inside("class/seat-3", `test ! -e /home/student/exercise.txt && grep -q '^student:\$' /etc/shadow`)
	if c := vzJSON[api.Container](k, "show", "class/seat-1"); c.Expires.HasPassed(time.Now().AddDate(0, 0, 13)) ||
		c.Expires == "" {
		t.Errorf("it expires at %q", c.Expires)
	}
}
