package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/vzcluster/vzcluster/runtime/testenv"
)

func TestKernelTestsAreSelected(t *testing.T) {
	tests := []test{
		{testID: testID{"agent/e2e", "TestJoin"}, root: true},
		{testID: walkInMachines, root: true},
		{testID: testID{"agent/e2e/vm", "TestReboot"}, root: true},
		{testID: testID{"agent/lab", "TestUp"}, root: true},
		{testID: testID{"agent/ownership", "TestOrphans"}, root: true, agents: true},
		{testID: testID{"cluster", "TestParse"}},
		{testID: testID{"cmd/vzcluster/packaging", "TestScripts"}, root: true},
		{testID: testID{"migrate/memory", "TestPages"}, root: true},
		{testID: testID{"runtime/files/restic", "TestS3"}, root: true},
		{testID: testID{"runtime/network", "TestBridge"}, root: true},
		{testID: testID{"runtime/network/nameserver", "TestAnswers"}},
	}
	for _, c := range []struct{ dirs, pattern, want string }{
		{"", "", "TestBridge TestAnswers TestPages TestWalkOf200Steps TestUp"},
		{"", "Up|Parse", "TestUp"},
		{"./runtime/network/", "", "TestBridge"},
		{"./agent/... ./runtime/network/... ./...", "Up|Br|An|Pag", "TestUp TestBridge TestAnswers TestPages"},
		{"./runtime/net/...", "", ""},
	} {
		var names []string
		for _, selected := range kernelTests(tests, strings.Fields(c.dirs), regexp.MustCompile(c.pattern)) {
			names = append(names, selected.name)
		}
		if got := strings.Join(names, " "); got != c.want {
			t.Errorf("packages %q and pattern %q select %q, want %q", c.dirs, c.pattern, got, c.want)
		}
	}
}

func TestMachinesGetThePackagesOfSetup(t *testing.T) {
	t.Chdir(testenv.Path("."))
	packages, err := testPackages()
	must(t, err)
	for name, want := range map[string]bool{"nftables": true, "xfsprogs": true, "chromium": false} {
		if slices.Contains(packages, name) != want {
			t.Errorf("want %s installed = %t, got %q", name, want, packages)
		}
	}
}
