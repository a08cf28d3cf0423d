package livecheck

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// hostNames returns n hosts whose names are single letters.
func hostNames(n int) []string { return strings.Split("abcdefgh"[:n], "") }

// fault reports whether an attempt between two hosts fails.
type fault func(from, to string) bool

func (f fault) attempt(from, to string) attempt {
	if f(from, to) {
		return attempt{from, to, fail("repair it", "broken")}
	}
	return attempt{from, to, pass("")}
}

func (f fault) mesh(hosts []string) (all attempts) {
	for _, from := range hosts {
		for _, to := range hosts {
			if from != to {
				all = append(all, f.attempt(from, to))
			}
		}
	}
	return all
}

// tour follows nextHop as the command does: a failed hop discards the container.
func (f fault) tour(hosts []string) (done attempts) {
	at := ""
	for {
		next, found := done.nextHop(hosts, at)
		if !found {
			return done
		}
		done = append(done, f.attempt(next.from, next.to))
		at = next.to
		if f(next.from, next.to) {
			at = ""
		}
	}
}

func hostsWith(r result, hosts []string, judge func(string) verdict) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return judge(h).Result != r }), "")
}

func (f fault) ports(hosts []string) (all attempts) {
	for _, a := range portAttempts(hosts, hosts) {
		all = append(all, f.attempt(a.from, a.to))
	}
	return all
}

func TestSoundHostsNeedOneHopEach(t *testing.T) {
	for n := 2; n <= 8; n++ {
		hosts := hostNames(n)
		done := fault(func(_, _ string) bool { return false }).tour(hosts)
		if len(done) != n || len(hostsWith(passed, hosts, done.judgeMigration)) != n {
			t.Errorf("%d hosts: the hops are %v", n, done)
		}
		for i := 1; i < len(done); i++ {
			if done[i].from != done[i-1].to {
				t.Errorf("%d hosts need a second container: %v", n, done)
			}
		}
	}
}

// Whichever host is broken, and in whichever direction, each check names only that host and passes the others.
func TestOneBadHostIsNamed(t *testing.T) {
	for n := 3; n <= 8; n++ {
		hosts := hostNames(n)
		for _, bad := range hosts {
			for direction, f := range map[string]fault{
				"in":   func(_, to string) bool { return to == bad },
				"out":  func(from, _ string) bool { return from == bad },
				"both": func(from, to string) bool { return from == bad || to == bad },
			} {
				pairs := f.mesh(hosts).mutual()
				for name, judge := range map[string]func(string) verdict{
					checkNetwork:   func(h string) verdict { return pairs.judgeMutual(h, skip("", "")) },
					checkPort:      f.ports(hosts).judgePort,
					checkMigration: f.tour(hosts).judgeMigration,
				} {
					named := hostsWith(failed, hosts, judge)
					good := hostsWith(passed, hosts, judge)
					if named != bad || len(good) != n-1 {
						t.Errorf("%s, %s of %d broken %s: %q failed, %q passed", name, bad, n, direction, named, good)
					}
				}
			}
		}
	}
}

// For every set of broken paths between three hosts, a failed attempt is never lost, and nothing passes without proof.
func TestNoFailureIsLost(t *testing.T) {
	hosts := hostNames(3)
	paths := []string{"ab", "ac", "ba", "bc", "ca", "cb"}
	for broken := range 1 << len(paths) {
		f := fault(func(from, to string) bool { return broken>>slices.Index(paths, from+to)&1 == 1 })
		done := f.tour(hosts)
		pairs := f.mesh(hosts).mutual()
		check := func(name string, tried attempts, judge func(string) verdict) {
			for _, a := range tried {
				named := judge(a.from).Result == failed || judge(a.to).Result == failed
				if a.Result == failed && !named {
					t.Errorf("%s, paths %06b: nobody is named for %v", name, broken, a)
				}
			}
		}
		check(checkNetwork, pairs, func(h string) verdict { return pairs.judgeMutual(h, skip("", "")) })
		check(checkPort, f.ports(hosts), f.ports(hosts).judgePort)
		check(checkMigration, done, done.judgeMigration)
		for _, h := range hosts {
			proven := done.sends(h) && done.receives(h)
			if done.judgeMigration(h).Result == passed && !proven {
				t.Errorf("paths %06b: %s passes after %v", broken, h, done)
			}
		}
	}
}

func TestFaultBetweenTwoHostsNamesBoth(t *testing.T) {
	for n := 2; n <= 4; n++ {
		pairs := fault(func(from, to string) bool { return from+to == "ab" }).mesh(hostNames(n)).mutual()
		judge := func(h string) verdict { return pairs.judgeMutual(h, skip("", "")) }
		named := hostsWith(failed, hostNames(n), judge)
		if named != "ab" || judge("b").Detail != "between b and a: broken" {
			t.Errorf("%d hosts: %q failed, b with %v", n, named, judge("b"))
		}
	}
}

func TestFullTargetIsSkipped(t *testing.T) {
	done := attempts{{"a", "b", skip("", "full")}, {"a", "c", pass("")}, {"c", "a", pass("")}}
	if got := hostsWith(passed, hostNames(3), done.judgeMigration); got != "ac" ||
		done.judgeMigration("b") != skip("", "from a to b: full") {
		t.Errorf("%q passed, and b has %v", got, done.judgeMigration("b"))
	}
}

func TestAdmit(t *testing.T) {
	for _, c := range []struct {
		host api.Host
		want result
		why  string
	}{
		{api.Host{State: cluster.HostActive, Alive: true, Healthy: true}, passed, ""},
		{api.Host{State: cluster.HostCordoned, Alive: true, Healthy: true}, skipped, "cordoned"},
		{api.Host{State: cluster.HostParked}, skipped, "parked"},
		{api.Host{State: cluster.HostActive, Alive: true, Healthy: true, Witness: true}, skipped, "witness"},
		{api.Host{State: cluster.HostActive}, failed, "down"},
		{api.Host{State: cluster.HostActive, Alive: true, Unhealthy: "its disk is stalled"}, failed, "stalled"},
	} {
		got := admit(c.host)
		lacksRemedy := got.Result == failed && got.Remedy == ""
		if got.Result != c.want || !strings.Contains(got.Detail, c.why) || lacksRemedy {
			t.Errorf("want %s because of %q, got %+v", c.want, c.why, got)
		}
	}
}

func TestBrokenHostIsNotFull(t *testing.T) {
	for why, want := range map[string]result{
		"memory: needs 64M, 0 free on b": skipped, "b is down": failed, "b is unhealthy": failed,
	} {
		refusal := api.Errorf(api.CodeNoFit, "use --wait-for-capacity", "no host can take it: %s", why)
		got := startVerdict(api.Host{Name: "b"}, refusal)
		if got.Result != want || strings.Contains(got.Detail, "--wait") {
			t.Errorf("%s: got %+v", why, got)
		}
	}
}

func TestRemedyFitsTheFailedStart(t *testing.T) {
	host := api.Host{Name: "b", Address: "192.0.2.1:7443"}
	if got := startVerdict(host, startError{"no bridge", "create it"}); got.Remedy != "create it" {
		t.Errorf("a known cause gives %+v", got)
	}
	full := api.Errorf(api.CodeConflict, "", "all addresses are taken; use --ip none")
	if got := startVerdict(host, full); got.Result != skipped || !strings.HasSuffix(got.Detail, "are taken") {
		t.Errorf("a full pool gives %+v", got)
	}
}

func TestByCPUClass(t *testing.T) {
	got := fmt.Sprint(byCPUClass([]api.Host{
		{Name: "a", CPUClass: "x"}, {Name: "b", CPUClass: "y"}, {Name: "c", CPUClass: "y", KernelLacks: "mseal"},
	}))
	if got != "[[c b] [a]]" {
		t.Errorf("the groups are %s", got)
	}
}

func TestReport(t *testing.T) {
	r := newReport("default", []api.Host{{Name: "a"}, {Name: "b"}})
	r.record("b", checkStart, skip("", "it is parked"))
	if code := api.CodeOf(r.err()); code != api.CodeNoFit {
		t.Errorf("a run that has checked nothing has the code %s", code)
	}
	for _, name := range checkNames() {
		r.record("a", name, pass(""))
	}
	if err := r.err(); err != nil {
		t.Errorf("a parked host is an error: %v", err)
	}
	r.record("a", checkDNS, fail("repair it", "no answer"))
	want := `HOST  START    DNS      NETWORK  MTU      PORT     MIGRATION
a     ok       FAILED   ok       ok       ok       ok
b     skipped  skipped  skipped  skipped  skipped  skipped

a: dns FAILED: no answer
  next: repair it
b: start skipped: it is parked

5 passed, 1 failed, 6 skipped in network default
`
	if got := r.view().Table(); got != want || fmt.Sprint(r.err()) != "checks failed on a" {
		t.Errorf("the error is %v, and the report is\n%s", r.err(), got)
	}
}

func TestRunOwnsOnlyItsObjects(t *testing.T) {
	me := owner{name: "doctor-x", machine: "m"}
	template := api.Template{Name: me.name, Image: cluster.Application{Entrypoint: me.entrypoint()}}
	if got, ok := ownerOf(template); got != me || !ok || !template.IsProbe() {
		t.Errorf("the owner of its template is %v, %t", got, ok)
	}
	for _, users := range []api.Template{{Name: me.name}, {Name: "doctor-copy", Image: template.Image}} {
		if _, ok := ownerOf(users); ok {
			t.Errorf("%+v belongs to a run", users)
		}
	}

	labels := map[string]string{runLabel: me.name}
	for i, spec := range []cluster.Spec{
		{Name: "doctor-x-1", Template: me.name, Labels: labels},
		{Name: "clone", Template: me.name, Labels: labels},
		{Name: "doctor-x-1-clone", Template: me.name, Labels: labels},
		{Name: "doctor-x-1", Template: "debian-13", Labels: labels},
		{Name: "doctor-x-1", Template: me.name},
	} {
		if got := me.owns(api.Container{Spec: spec}); got != (i == 0) {
			t.Errorf("it owns %s of %s with %v: %t", spec.Name, spec.Template, spec.Labels, got)
		}
	}
}

func TestHasEnded(t *testing.T) {
	other, alive, err := newOwner()
	if err != nil {
		t.Fatal(err)
	}
	defer alive.Close()
	here := owner{name: "doctor-x", machine: other.machine}
	elsewhere := owner{name: "doctor-y", machine: "another"}
	if here.hasEnded(other, time.Hour) || elsewhere.hasEnded(other, runLimit) {
		t.Error("a running run has ended")
	}
	if !other.hasEnded(here, 0) || !other.hasEnded(elsewhere, time.Hour) {
		t.Error("a killed run has not ended")
	}
}

func TestHostThatGoesDownIsNamedAlone(t *testing.T) {
	hosts := []api.Host{{Name: "a", Alive: true}, {Name: "b", Alive: true}}
	r := newReport("default", hosts)
	for _, h := range hosts {
		r.record(h.Name, checkStart, pass(""))
		r.record(h.Name, checkMigration, fail("", "no answer"))
	}
	if r.blameLost(hosts); r.Failed != 2 {
		t.Errorf("with both hosts alive, %d checks have failed", r.Failed)
	}
	hosts[1].Alive = false
	if r.blameLost(hosts); r.Failed != 1 || !strings.HasSuffix(r.err().Error(), "failed on b") {
		t.Errorf("got %v from %+v", r.err(), r.Checks)
	}
}
