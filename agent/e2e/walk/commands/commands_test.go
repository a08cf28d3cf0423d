package commands

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/vzcluster/vzcluster/agent/e2e/walk/model"
)

func sample() model.World { return sampleWorld(rand.New(rand.NewPCG(1, 1))) }

func TestRemedies(t *testing.T) {
	for message, want := range map[string]string{
		"stop it with 'vzcluster stop --force a/web'":          "[] [stop --force a/web] [101]",
		"run 'vzcluster set 101 --pin none' to allow it":       "[] [set --pin=none 101] [101]",
		"delete it with 'vzcluster trash empty 102'":           "[] [trash empty --yes 102] []",
		"'vzcluster snapshot ls a/web' lists its snapshots":    "[snapshot ls a/web] [] []",
		"use 'vzcluster migrate CT --storage NAME'":            "[] [] []",
		"start it with 'vzcluster start'":                      "[] [] []",
		"rename one with 'vzcluster set 101 --name'":           "[] [] []",
		"run 'vzcluster doctor', or 'vzcluster start missing'": "[] [start missing] []",
	} {
		views, remedies := Remedies(message, sample())
		var targets []string
		for _, remedy := range remedies {
			targets = append(targets, remedy.Targets...)
		}
		if got := fmt.Sprint(views, remedies, targets); got != want {
			t.Errorf("%s: got %s, want %s", message, got, want)
		}
	}
}

// after returns the sample's container 101 in each world that follows from a command, which began while it was up.
func after(c Command, outcome Outcome, change model.Facts, facts ...string) (got []string) {
	w := sample()
	w.Get(model.Container, "101").Boot()
	for name, value := range change {
		w.Get(model.Container, "101")[name] = value
	}
	for _, world := range model.Predict([]model.World{w}, Changes([]Result{{Command: c, Outcome: outcome}}, w)) {
		text := ""
		for _, name := range facts {
			text += world.Get(model.Container, "101")[name] + " "
		}
		got = append(got, text)
	}
	slices.Sort(got)
	return got
}

func TestOutcomes(t *testing.T) {
	for outcome, want := range map[Outcome][]string{
		Done: {"stopped yes "}, Refused: {"up no "}, Unknown: {"stopped yes ", "up no "},
	} {
		got := after(On("101", "stop"), outcome, model.Facts{"rm": "true"}, model.State, model.Trashed)
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", outcome, got, want)
		}
	}
}

func TestOverlappingDeletionsMayBothSucceed(t *testing.T) {
	deletion := Result{Command: On("101", "destroy", "yes", "force", "now"), Outcome: Done}
	w := sample()
	worlds := model.Predict([]model.World{w}, Changes([]Result{deletion, deletion}, w))
	if len(worlds) != 1 || worlds[0].Get(model.Container, "101") != nil {
		t.Fatalf("the worlds are %v", worlds)
	}
	if later := model.Predict(worlds, Changes([]Result{deletion}, w)); len(later) != 0 {
		t.Errorf("a later deletion may succeed too: %v", later)
	}
}

func TestNoEffectPanicsOnADrawnCommand(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 2))
	for range 500 {
		w := sampleWorld(random)
		c, _ := Draw(random, Situation{World: w, Container: "101", Alone: true})
		model.Predict([]model.World{w}, Changes([]Result{{Command: c, Outcome: Unknown}}, w))
	}
}

func TestSeedFixesTheChoices(t *testing.T) {
	choices := func() (lines []string) {
		random := rand.New(rand.NewPCG(3, 3))
		for range 100 {
			c, _ := Draw(random, Situation{World: sampleWorld(random), Container: "101"})
			lines = append(lines, c.String())
		}
		return lines
	}
	if first, second := choices(), choices(); !slices.Equal(first, second) {
		t.Errorf("the choices differ:\n%q\n%q", first, second)
	}
}
