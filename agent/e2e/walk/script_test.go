package walk

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/commands"
)

func done(list ...commands.Command) *step {
	s := &step{}
	for _, c := range list {
		s.calls = append(s.calls, &call{Result: commands.Result{Command: c, Outcome: commands.Done}, host: "host2"})
	}
	return s
}

func bearing(c commands.Command, id, name string) *step {
	s := done(c)
	s.born = []birth{{id, name}}
	s.writes = []write{{id, "word"}}
	return s
}

// exampleHistory ends with a fault beside two commands for 103, which is a clone of 101. 102 is unrelated.
func exampleHistory() []*step {
	last := done(commands.On("103", "set", "firewall=deny tcp/81"), commands.On("103", "stop"))
	last.fault = &fault{partition, "host1", time.Second / 2, time.Second}
	return []*step{
		bearing(commands.Global("run", "a/web"), "101", "a/web"),
		bearing(commands.Global("run", "a/db"), "102", "a/db"),
		done(commands.Global("host cordon", "host3")),
		done(commands.On("102", "suspend")),
		bearing(commands.On("101", "clone", "name=app"), "103", "a/app"),
		last,
	}
}

func TestScriptHasOnlyTheStepsOfTheFinding(t *testing.T) {
	text := script(concerning(exampleHistory(), nil), "/work", false)
	_, steps, _ := strings.Cut(text, "# The steps.\n")
	const want = `"$vz" run a/web
ct101=$(ctid a/web)
ask $ct101 get; ask $ct101 'put word' >/dev/null
"$vz" host cordon host3
"$vz" clone --name=app $ct101
ct103=$(ctid a/app)
ask $ct103 get; ask $ct103 'put word' >/dev/null
(sleep 0; on host2 "$vz" set '--firewall=deny tcp/81' $ct103) &
(sleep 0; on host2 "$vz" stop $ct103) &
sleep 0.5; lab partition host1; sleep 1; lab heal
rest
`
	if steps != want {
		t.Errorf("got:\n%s\nwant:\n%s", steps, want)
	}

	check := exec.Command("sh", "-n")
	check.Stdin = strings.NewReader(text)
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("sh cannot read the script: %v: %s", err, out)
	}
}

func TestPairsAreCountedForEachContainer(t *testing.T) {
	pairs := newPairs(make([]string, 10))
	for _, s := range exampleHistory() {
		pairs.count(s)
	}
	const want = "6 of 10 commands succeeded with 2 flags, 4 pairs in a row on one container, 1 pairs at once"
	if got := pairs.String(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
