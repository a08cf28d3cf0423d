package metrics

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestAlertRules(t *testing.T) {
	promtool := testenv.NeedTool(t, "promtool")
	for _, args := range [][]string{
		{"check", "rules", "--lint-fatal", "alerts.yaml"}, {"test", "rules", "testdata/alerts_test.yaml"},
	} {
		if out, err := exec.CommandContext(t.Context(), promtool, args...).CombinedOutput(); err != nil {
			t.Errorf("promtool %s: %v\n%s", args, err, out)
		}
	}
}

func TestEveryAlertIsTestedAndDocumented(t *testing.T) {
	read := func(file string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	tests, guide := read("testdata/alerts_test.yaml"), read("../../docs/monitoring.md")
	alerts := regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(read("alerts.yaml"), -1)
	if documented := strings.Count(guide, "| `Vzcluster"); documented != len(alerts) || documented == 0 {
		t.Errorf("there are %d rules, and the guide describes %d", len(alerts), documented)
	}
	for _, alert := range alerts {
		name := alert[1]
		if !regexp.MustCompile(`\{alertname: ` + name + `, eval_time: \w+\}`).MatchString(tests) {
			t.Errorf("no test expects %s to be quiet", name)
		}
		if !regexp.MustCompile(`alertname: ` + name + `\s+eval_time: \w+\s+exp_alerts:\s+-`).MatchString(tests) {
			t.Errorf("no test expects %s to fire", name)
		}
		if !strings.Contains(guide, "| `"+name+"` |") {
			t.Errorf("docs/monitoring.md does not say what to do about %s", name)
		}
	}
}
