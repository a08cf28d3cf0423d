package floating

import (
	"net/netip"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/lease"
)

const (
	grantTime   = 14 * time.Second
	suspectTime = 3 * time.Second
)

// facts change a view.
type facts []func(*view)

// view applies the facts to a healthy cluster, as the holder "a" with the standby "b" sees it.
func (fs facts) view() view {
	ips := []netip.Addr{netip.MustParseAddr("192.0.2.9")}
	v := view{
		host: "a", duration: lease.Duration(grantTime), hasLeader: true, eligible: true, fit: true,
		record: &cluster.Floating{Addresses: ips, Held: ips, Holder: "a", Standby: "b", Term: 5},
		claim:  &claim{Term: 5, Addresses: ips, Standby: "b"},
		hosts: []*cluster.Host{
			{Name: "a", Voter: true, State: cluster.HostActive},
			{Name: "b", Voter: true, State: cluster.HostActive},
		},
	}
	for _, apply := range fs {
		apply(&v)
	}
	return v
}

func noLeader(v *view)   { v.hasLeader = false }
func ineligible(v *view) { v.eligible = false }
func linkDown(v *view)   { v.fit = false }
func noClaim(v *view)    { v.claim = nil }

func noStandby(v *view) {
	v.record.Standby = ""
	v.claim.Standby = ""
}

func TestDecideHolder(t *testing.T) {
	forLong := func(v *view) { v.sinceFit = suspectTime + 1 }
	silent := func(v *view) { v.sinceRenewal = suspectTime + 1 }
	onlyVoter := func(v *view) { v.hosts[1].Voter = false }

	for _, c := range []struct {
		name  string
		facts facts
		want  action
	}{
		{"healthy", nil, doNothing},
		{"rebooted", facts{noClaim}, doYieldToStandby},
		{"rebooted without a standby", facts{noStandby, noClaim}, doClaim},
		{"rebooted without a link", facts{noStandby, noClaim, linkDown}, doNothing},
		{"failed hand-over", facts{noClaim, func(v *view) { v.yielded = true }}, doClaim},

		{"short fault", facts{linkDown}, doNothing},
		{"short fault and silent standby", facts{linkDown, silent}, doNothing},
		{"lasting fault", facts{linkDown, forLong}, doFindSuccessor},
		{"lasting fault and silent standby", facts{linkDown, forLong, silent}, doFindSuccessor},
		{"network fault", facts{func(v *view) { v.networkFault = true }}, doFindSuccessor},
		{"leaving", facts{ineligible}, doFindSuccessor},
		{"leaving without a leader", facts{ineligible, noLeader}, doNothing},
		{"leaving during the delay", facts{ineligible, func(v *view) { v.handOverDelayed = true }}, doNothing},
		{"leaving while the lease expires", facts{ineligible, silent}, doClaim},
		{"leaving with an unlimited lease", facts{ineligible, silent, noStandby}, doFindSuccessor},
		{"leaving without addresses", facts{ineligible, func(v *view) { v.record.Addresses = nil }}, doClaim},

		{"addresses not committed", facts{func(v *view) { v.record.Held = nil }}, doClaim},
		{"addresses not claimed", facts{func(v *view) { v.claim.Addresses = nil }}, doClaim},
		{"standby not committed", facts{func(v *view) { v.record.Standby = "" }}, doClaim},
		{"slow standby", facts{func(v *view) { v.sinceRenewal = suspectTime }}, doNothing},
		{"silent standby", facts{silent}, doClaim},
		{"standby refuses", facts{func(v *view) { v.standbyRefused = true }}, doClaim},
		{"standby is a witness", facts{func(v *view) { v.hosts[1].Witness = true }}, doClaim},
		{"no standby", facts{noStandby}, doAddStandby},
		{"only voter", facts{onlyVoter}, doClaim},
		{"only voter without a standby", facts{onlyVoter, noStandby}, doNothing},
	} {
		if got := decideHolder(c.facts.view()); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestDecideNonHolder(t *testing.T) {
	noHolder := func(v *view) { v.record.Holder = "" }
	leads := func(v *view) { v.leads = true }

	for _, c := range []struct {
		name  string
		facts facts
		want  action
	}{
		{"standby", nil, doTakeOver},
		{"standby that leaves", facts{ineligible}, doTakeOver},
		{"standby without a leader", facts{noLeader}, doNothing},
		{"standby without a link", facts{linkDown}, doNothing},
		{"held by another host", facts{noStandby, leads}, doNothing},
		{"free, on the leader", facts{noStandby, noHolder, leads}, doClaim},
		{"free, on a leader that leaves", facts{noStandby, noHolder, leads, ineligible}, doNothing},
		{"free, on a follower", facts{noStandby, noHolder}, doNothing},
		{"free for long", facts{noStandby, noHolder, func(v *view) { v.age = suspectTime + 1 }}, doClaim},
	} {
		v := c.facts.view()
		v.host = "b"
		v.claim = nil
		if got := decideNonHolder(v); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func TestDecideTerms(t *testing.T) {
	d := lease.Duration(grantTime)
	record := &cluster.Floating{Holder: "a", Term: 5}

	for _, c := range []struct {
		name      string
		got, want bool
	}{
		{"takeover during a grant", takeoverDue(5, 4, grantTime-1, d), false},
		{"takeover after a grant", takeoverDue(5, 4, grantTime, d), true},
		{"takeover that has begun", takeoverDue(5, 5, 0, d), true},

		{"grant to the holder", mayGrant(record, "a", 5, 4), true},
		{"grant after a takeover has begun", mayGrant(record, "a", 5, 5), false},
		{"grant for the holder's previous term", mayGrant(record, "a", 4, 0), true},
		{"grant to a former holder", mayGrant(record, "c", 4, 0), false},
		{"grant with an outdated record", mayGrant(record, "c", 6, 0), true},
		{"grant without a record", mayGrant(nil, "a", 1, 0), true},

		{"end of an unknown term", termEnded(5, nil, nil), false},
		{"end of the current term", termEnded(5, record, &claim{Term: 5}), false},
		{"end according to the record", termEnded(4, record, nil), true},
		{"end according to the claim", termEnded(5, record, &claim{Term: 6}), true},
	} {
		if c.got != c.want {
			t.Errorf("%s: got %t, want %t", c.name, c.got, c.want)
		}
	}
}

func TestCandidates(t *testing.T) {
	hosts := []*cluster.Host{{Name: "a", NetworkFault: cluster.NetworkFault{Reason: "x"}}, {Name: "b"}, {Name: "c"}}
	for want, got := range map[string][]*cluster.Host{
		"c, b, a": candidates(hosts, "c", true),
		"b, c, a": candidates(hosts, "a", true),
		"b, c":    candidates(hosts, "a", false),
	} {
		if names := cluster.HostNames(got); names != want {
			t.Errorf("got %s, want %s", names, want)
		}
	}
}
