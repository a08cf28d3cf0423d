package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestEveryProgramHasARow(t *testing.T) {
	programs, err := loadPrograms("programs")
	if err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(filepath.Join("../..", tablePage))
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range programs {
		if !strings.Contains(string(page), "\n| "+p.Title+" |") {
			t.Errorf("%s has no row for %s; run: make catalog ARGS='-run %[2]s -write'", tablePage, p.name)
		}
	}
}

func TestBadProgramsAreRefused(t *testing.T) {
	const good = "title: A\npackages: [a]\nunits: [a]\nstate: disk\n"
	for text, want := range map[string]string{
		good + "colour: red\n":                       `unknown field "colour"`,
		good + "qemu_only: [reboot]\n":               `no step "reboot"`,
		good + "refused: {migrate: x}\n":             `no step "migrate"`,
		strings.Replace(good, "disk", "tape", 1):     `state is "tape"`,
		strings.Replace(good, "units: [a]\n", "", 1): "needs a title, packages, and units",
	} {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "a"), 0o755); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"program.yaml", "setup.sh", "client.py"} {
			if err := os.WriteFile(filepath.Join(dir, "a", name), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := loadPrograms(dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestClientMustMatchTheState(t *testing.T) {
	for state, needsStored := range map[string]bool{noState: false, memoryState: true, diskState: true} {
		p := program{State: state}
		if err := p.checkClient(needsStored); err != nil {
			t.Errorf("state %s: %v", state, err)
		}
		if p.checkClient(!needsStored) == nil {
			t.Errorf("state %s accepts a client for which stored() is %t", state, !needsStored)
		}
	}
}

func TestOnlyTheProgramsUnitsCountAsRelaxed(t *testing.T) {
	p := program{Units: []string{"a", "b@1", "c.service", "d"}}
	got := p.relaxedOptions(map[string][]string{
		"a.service": {"Y"}, "b@.service": {"X", "Y"}, "c.service": {"W"}, "other.service": {"Z"},
	})
	if want := []string{"W", "X", "Y"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPartsCoverEachProgramOnce(t *testing.T) {
	programs := []program{{name: "a"}, {name: "b"}, {name: "c"}, {name: "d"}, {name: "e"}}
	var got []string
	for _, part := range []string{"1/3", "2/3", "3/3"} {
		selected, err := selectPrograms(programs, "[^b]", part)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range selected {
			got = append(got, p.name)
		}
	}
	if want := []string{"a", "e", "c", "d"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for _, bad := range [][2]string{{"", "0/3"}, {"", "4/3"}, {"", "half"}, {"z", "1/1"}, {"(", "1/1"}} {
		if _, err := selectPrograms(programs, bad[0], bad[1]); err == nil {
			t.Errorf("-run %q -part %q is accepted", bad[0], bad[1])
		}
	}
}
