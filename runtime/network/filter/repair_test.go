package filter

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	goruntime "runtime"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/network/host/drift"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// enterNamespace moves the test into an empty network namespace. Its thread ends with it.
func enterNamespace(t *testing.T) {
	testenv.NeedRoot(t)
	testenv.NeedPrograms(t, "nft")
	t.Parallel()
	goruntime.LockOSThread()
	must(t, unix.Unshare(unix.CLONE_NEWNET))
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// runNFT runs commands of nft, in which GUARD stands for the guard table.
func runNFT(t *testing.T, commands string) string {
	t.Helper()
	out, err := exec.Command("nft", strings.ReplaceAll(commands, "GUARD", guardID().String())).CombinedOutput()
	if err != nil {
		t.Fatalf("nft: %v: %.3000s", err, out)
	}
	return string(out)
}

// ruleset returns the words of the ruleset in order, because a repair changes the order of objects.
func ruleset(t *testing.T) []string {
	return slices.Sorted(strings.FieldsSeq(strings.ReplaceAll(runNFT(t, "list ruleset"), ",", "")))
}

func nicsOf(id int) []runtime.NIC {
	return []runtime.NIC{{
		MAC: fmt.Sprintf("02:76:7a:00:00:%02x", byte(id)), Segment: runtime.Segment{VNI: 7},
		Addresses: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.9.0.%d/24", byte(id)))},
		Rates:     runtime.Rates{Out: 1 << 20}, Firewall: &runtime.Firewall{DenyIn: true},
	}}
}

// startAgent writes the shared tables, and passes two containers to setPorts unless that is nil.
func startAgent(t *testing.T, setPorts func(*Rules, int, []runtime.NIC) error) *Rules {
	t.Helper()
	pool := netip.MustParsePrefix("10.9.0.0/24")
	first := pool.Addr().Next()
	hosts := []netip.Addr{netip.MustParseAddr("10.77.0.11")}
	routes := runtime.Routes{
		Hosts: hosts, Overlays: map[int][]runtime.RemoteNIC{7: nil},
		Self:     runtime.Gateway{MAC: "02:76:78:00:00:01", Addresses: hosts},
		Exits:    []runtime.Egress{{VNI: 7, Pool: pool, Gateway: first, First: first, Last: first.Next()}},
		Forwards: []runtime.Forward{{Proto: unix.IPPROTO_TCP, Port: 80, To: netip.MustParseAddrPort("10.9.0.102:80")}},
	}
	r := New()
	must(t, r.SetHost(Host{
		Bridge: "vzbr0", Near: []netip.Prefix{pool, netip.MustParsePrefix("10.9.1.0/24")}, Transit: [2]bool{true},
		Routes: &routes, Isolation: &runtime.Isolation{Hosts: hosts, ChosenMACs: []string{"02:00:00:00:00:01"}},
	}), r.LimitConntrack(), NewSteering(r).SetRoutes(routes))
	if setPorts != nil {
		must(t, setPorts(r, 101, nicsOf(101)), setPorts(r, 102, nicsOf(102)))
	}
	return r
}

// repair applies the differences and returns their description.
func repair(t *testing.T, r *Rules) (said string) {
	t.Helper()
	all := r.Compare()
	for _, d := range all {
		said += fmt.Sprintln(d.Object, d.Problem, d.Containers)
	}
	must(t, drift.Apply(all, nil))
	if left := r.Compare(); left != nil {
		t.Errorf("after the repair: %v", left)
	}
	return strings.ReplaceAll(said, " in table "+guardID().String(), "")
}

func TestForeignChangesAreNamedAndRepaired(t *testing.T) {
	for change, want := range map[string]string{
		"flush ruleset":                       "table bridge vzcluster is missing [101 102]",
		"delete table ip vzcluster-ports":     "table ip vzcluster-ports is missing [102]",
		"add table ip6 vzcluster":             "was added by another program []",
		"flush table GUARD":                   "differs in",
		"add table GUARD { flags dormant; }":  "is dormant",
		"rename chain GUARD vz101-out other":  "chain vz101-out is missing [101]",
		"delete rule GUARD vz101-sent HANDLE": "chain vz101-sent lacks a rule [101]",

		"replace rule GUARD vz101-sent HANDLE accept":                         "has a changed rule [101]",
		"insert rule GUARD vz102 tcp dport { 1, 2 } jump { drop; }":           "vz102 has an additional rule [102]",
		"add chain GUARD x; insert rule GUARD vz101 jump x":                   "chain x was added",
		"add chain GUARD vz7 { type filter hook forward priority 0; }":        "chain vz7 was added",
		"add chain GUARD prerouting { policy drop; }":                         "has the policy drop [101 102]",
		"delete chain GUARD prerouting; add chain GUARD prerouting":           "has another definition",
		"add quota GUARD q 1 bytes":                                           "object q was added",
		"delete element GUARD ports { vzs101 }":                               "set ports lacks an element [101]",
		"add element GUARD ports { * : drop }":                                "has an additional element",
		"add element GUARD near4 { 8.0.0.0/8 }":                               "set near4 has an additional element",
		"flush set GUARD hosts4":                                              "set hosts4 lacks an element",
		"flush set inet vzcluster-conntrack chosen":                           "lacks an element []",
		"flush chain GUARD vz101-sent; delete counter GUARD vz101-sent-local": "vz101-sent-local is missing [101]",
	} {
		t.Run(change, func(t *testing.T) {
			enterNamespace(t)
			r := startAgent(t, (*Rules).SetPorts)
			before := ruleset(t)
			runNFT(t, withHandle(t, change))
			if said := repair(t, r); !strings.Contains(said, want) {
				t.Errorf("got %q, want %q", said, want)
			}
			if !slices.Equal(ruleset(t), before) {
				t.Error("the ruleset is not restored")
			}
			runNFT(t, withHandle(t, change))
			startAgent(t, (*Rules).ResumePorts)
			if !slices.Equal(ruleset(t), before) {
				t.Error("the next agent has not restored the ruleset")
			}
		})
	}
}

// withHandle replaces HANDLE with the handle of the rate limit of vz101.
func withHandle(t *testing.T, command string) string {
	if !strings.Contains(command, "HANDLE") {
		return command
	}
	out, err := exec.Command("nft", "--handle", "list chain bridge vzcluster vz101-sent").Output()
	must(t, err)
	handle := regexp.MustCompile(`limit.*(handle \d+)`).FindStringSubmatch(string(out))[1]
	return strings.ReplaceAll(command, "HANDLE", handle)
}

func TestRestartAndHarmlessChangesWriteNothing(t *testing.T) {
	enterNamespace(t)
	startAgent(t, (*Rules).SetPorts)
	runNFT(t, "add table inet site; add element GUARD vz101-tcp-in4 { 10.0.0.1 . 10.0.0.2 . tcp . 1 . 2 }")
	handles := func() []string {
		out, err := exec.Command("nft", "--handle", "list ruleset").Output()
		must(t, err)
		return regexp.MustCompile(`handle \d+|10\.0\.0\.1 `).FindAllString(string(out), -1)
	}
	before := handles()
	r := startAgent(t, (*Rules).ResumePorts)
	runNFT(t, "add chain GUARD x; delete chain GUARD x")
	if said := repair(t, r); said != "" || !slices.Equal(handles(), before) {
		t.Errorf("something was written again: %s", said)
	}
}

func TestPortsOfAnEarlierAgentStay(t *testing.T) {
	enterNamespace(t)
	startAgent(t, (*Rules).SetPorts)
	before := ruleset(t)
	r := startAgent(t, nil)
	runNFT(t, "flush ruleset")
	repair(t, r)
	if !slices.Equal(ruleset(t), before) {
		t.Error("the ruleset is not restored")
	}
	runNFT(t, "flush chain GUARD vz102")
	if said := repair(t, startAgent(t, (*Rules).ResumePorts)); said != "nftables chain vz102 lacks a rule [102]\n" {
		t.Errorf("the next agent reports %q", said)
	}
}

func TestTrafficIsNeitherLostNorDoubled(t *testing.T) {
	enterNamespace(t)
	runNFT(t, "add table GUARD; add counter GUARD vz101-sent-local { packets 5 bytes 500; }")
	r := startAgent(t, (*Rules).SetPorts)
	saved := runNFT(t, "list counter GUARD vz101-sent-local")
	check := func(after string, want int64) {
		t.Helper()
		if got, err := r.Traffic(101); got.LocalOut != want {
			t.Errorf("after %q: %d bytes, want %d: %v", after, got.LocalOut, want, err)
		}
	}
	load := func(bytes string) string { return "flush ruleset\n" + strings.ReplaceAll(saved, "500", bytes) }
	for _, change := range []func() string{
		func() string { return load("100") },
		func() string { return "flush ruleset" },
		func() string { return "reset counter GUARD vz101-sent-local" },
		func() string { return load("900") },
	} {
		commands := change()
		runNFT(t, commands)
		check(commands, 500)
		repair(t, r)
		r = startAgent(t, (*Rules).ResumePorts)
		check(commands, 500)
		saved = runNFT(t, "list counter GUARD vz101-sent-local")
	}
	runNFT(t, load("100"))
	r = startAgent(t, (*Rules).ResumePorts)
	check("an old value was loaded without an agent", 0) // the meter counts a lower value as new traffic
}

func TestSavedRulesetIsReplaced(t *testing.T) {
	enterNamespace(t)
	r := startAgent(t, (*Rules).SetPorts)
	unparsable := regexp.MustCompile(`.*( \. .*@|@.* \. ).*`) // nft 1.0.6 cannot load the rules about flows
	saved := unparsable.ReplaceAllString(runNFT(t, "list table GUARD"), "")
	must(t, r.SetPorts(102, nil), r.Forget(102), r.SetPorts(103, nicsOf(103)))
	before := ruleset(t)
	doubled := runNFT(t, "list chain GUARD vz101") + runNFT(t, "list table ip vzcluster")
	for _, commands := range []string{"flush ruleset\n" + saved, doubled} {
		runNFT(t, commands)
		if said := repair(t, r); !slices.Equal(ruleset(t), before) {
			t.Errorf("the ruleset is not restored after %q", said)
		}
	}
}

func TestOnlyForeignWritesToOurTablesWake(t *testing.T) {
	enterNamespace(t)
	r := startAgent(t, (*Rules).SetPorts)
	woken := make(chan bool, 1000)
	ended := make(chan error)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { ended <- r.Watch(ctx, func() { woken <- true }) }()
	runNFT(t, "flush chain GUARD prerouting")
	<-woken
	repair(t, r)
	runNFT(t, "add table bridge site; add element GUARD vz101-tcp-in4 { 10.0.0.1 . 10.0.0.2 . tcp . 1 . 2 }")
	must(t, r.SetPorts(103, nicsOf(103)))
	if said := repair(t, r); len(woken) > 0 {
		t.Errorf("woken for %q", said)
	}
	cancel()
	must(t, <-ended)
}
