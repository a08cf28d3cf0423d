package model

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// oneContainer returns a world with the running container 101 on host1, which has the volume v at /v1.
func oneContainer() World {
	w := World{}
	w.Put(Volume, "v", Facts{})
	w.Put(Container, "101", Facts{Owner: "host1", "ram": "32M", "env": "", Mount + "/v1": "v", Mount + "/v2": ""})
	w.Get(Container, "101").Boot()
	w.Write("101", "first")
	return w
}

// seeing returns an observation of that world, with some facts changed.
func seeing(changed Facts) World {
	facts := Facts{State: Up, Owner: "host1", "ram": "32M", Files: "first", Memory: "first", Content + "/v1": "first"}
	for name, value := range changed {
		facts[name] = value
	}
	return World{{Container, "101"}: facts, {Volume, "v"}: {}}
}

func setting(command int, unknown bool, facts Facts) Change {
	return Change{Command: command, Unknown: unknown, Apply: func(w World) bool {
		for name, value := range facts {
			w.Get(Container, "101")[name] = value
		}
		return true
	}}
}

func expect(t *testing.T, worlds []World, seen World, want string) {
	t.Helper()
	_, differences := Match(worlds, seen)
	got := fmt.Sprint(differences)
	if want == "" && len(differences) > 0 || !strings.Contains(got, want) {
		t.Errorf("the differences are %s, want %q", got, want)
	}
}

func TestEveryChangeWithoutACommandIsADifference(t *testing.T) {
	for want, changed := range map[string]Facts{
		"":                                     {Restarts: "1", "unknown so far": "x"},
		`ram "64M", want "32M"`:                {"ram": "64M"},
		`memory "empty", want "first"`:         {Memory: Empty},
		`volume v has files "old"`:             {Content + "/v1": "old"},
		`mounted /v1 "", want "v"`:             {Content + "/v1": ""},
		"has a volume at /v2, want none":       {Content + "/v2": "first"},
		`has state "stopped", want "up"`:       {State: Stopped},
		`has host "host2", want "host1"`:       {Owner: "host2"},
		`container 101 has files "", want "fi`: {Files: ""},
	} {
		expect(t, []World{oneContainer()}, seeing(changed), want)
	}
}

func TestObjectsNeitherAppearNorVanish(t *testing.T) {
	seen := seeing(nil)
	seen.Delete(Volume, "v")
	expect(t, []World{oneContainer()}, seen, "volume v is missing")

	seen = seeing(nil)
	seen.Put(Snapshot, "101/s1", Facts{})
	expect(t, []World{oneContainer()}, seen, "snapshot 101/s1 should not exist")

	seen = seeing(nil)
	seen.Put(Orphan, "1", Facts{})
	expect(t, []World{oneContainer()}, seen, "")
}

func TestUnknownMeansWhollyBeforeOrWhollyAfter(t *testing.T) {
	predict := func() []World {
		return Predict([]World{oneContainer()}, []Change{setting(0, true, Facts{"ram": "64M", Owner: "host2"})})
	}
	expect(t, predict(), seeing(nil), "")
	expect(t, predict(), seeing(Facts{"ram": "64M", Owner: "host2"}), "")
	expect(t, predict(), seeing(Facts{"ram": "64M"}), "want")
}

func TestOverlappingCommandsTakeEffectInAnyOrder(t *testing.T) {
	changes := []Change{setting(0, false, Facts{"ram": "48M"}), setting(1, false, Facts{"ram": "64M"})}
	var got []string
	for _, w := range Predict([]World{oneContainer()}, changes) {
		got = append(got, w.Get(Container, "101")["ram"])
	}
	if slices.Sort(got); !slices.Equal(got, []string{"48M", "64M"}) {
		t.Errorf("the possible sizes are %v", got)
	}
}

func TestImpossibleSuccessLeavesNoWorld(t *testing.T) {
	impossible := Change{Apply: func(World) bool { return false }}
	if worlds := Predict([]World{oneContainer()}, []Change{impossible}); len(worlds) != 0 {
		t.Errorf("there are %d worlds", len(worlds))
	}
}

func TestWorldsStayUntilAnObservationTellsThemApart(t *testing.T) {
	worlds := Predict([]World{oneContainer()}, []Change{setting(0, true, Facts{Note: "red"})})
	worlds, _ = Match(worlds, seeing(nil))
	if _, known := Common(worlds).Get(Container, "101")[Note]; len(worlds) != 2 || known {
		t.Fatalf("the worlds are %v", worlds)
	}
	expect(t, worlds, seeing(Facts{Note: "blue"}), `note "blue"`)
}

func TestPatterns(t *testing.T) {
	for pattern, want := range map[string]string{With("host"): "", With("2"): "host1", Without("1"): "host1"} {
		w := oneContainer()
		w.Get(Container, "101")[Owner] = pattern
		expect(t, []World{w}, seeing(nil), want)
	}
}

func TestMountIsPendingUntilABoot(t *testing.T) {
	w := oneContainer()
	ct := w.Get(Container, "101")
	ct[Mount+"/v1"] = ""
	w.Write("101", "second")
	if !ct.MountsPending() || w.Get(Volume, "v")[Files] != "second" {
		t.Errorf("before the boot: %v", w)
	}
	ct.Boot()
	w.Write("101", "third")
	if ct.MountsPending() || w.Get(Volume, "v")[Files] != "second" {
		t.Errorf("after the boot: %v", w)
	}
}

func TestWhatAFaultMayCost(t *testing.T) {
	failedOver := Facts{Failovers: "1", Owner: "host2", Memory: Empty, Files: "older"}
	for name, c := range map[string]struct {
		poweredOff, shared string
		after              Facts
		want               string
	}{
		"memory, with the power":       {"host1", No, Facts{Memory: Empty}, ""},
		"no memory of another host":    {"host2", No, Facts{Memory: Empty}, "memory"},
		"no synced files":              {"host1", No, Facts{Files: "older"}, "files"},
		"memory, if it is reported":    {"", No, Facts{Memory: Empty, Restarts: "1"}, ""},
		"recent writes, in a failover": {"", No, failedOver, ""},
		"no writes to shared storage":  {"", Yes, failedOver, "files"},
	} {
		t.Run(name, func(t *testing.T) {
			w := oneContainer()
			w.AllowForFault(seeing(Facts{Shared: c.shared}), seeing(c.after), c.poweredOff)
			expect(t, []World{w}, seeing(c.after), c.want)
		})
	}
}
