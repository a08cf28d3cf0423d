package livecheck

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// This file decides what to try and which host a failure belongs to. It does no input or output.

// admit returns a passed verdict if the host should get a test container. A host that should be up but is not is a
// failure, because a blocked port or a small MTU can be the cause.
func admit(h api.Host) verdict {
	show := "see 'vzcluster host show " + h.Name + "'"
	switch {
	case h.State == cluster.HostCordoned && h.Healthy:
		return skip("run 'vzcluster host activate "+h.Name+"' to include it", "it is cordoned")
	case h.State != cluster.HostActive && h.State != cluster.HostCordoned:
		return skip("", "it is %s", h.State)
	case h.Restarting:
		return skip("", "its agent is about to restart")
	case !h.Alive:
		return fail("run 'systemctl status vzcluster' there, and open "+clusterPorts(h), "it is down")
	case !h.Healthy:
		return fail(show+", and open "+clusterPorts(h), "it is unhealthy: %s", h.Unhealthy)
	case h.Witness:
		return skip("", "a witness runs no containers")
	case h.NetworkFault.Reason != "":
		return fail(show, "it has a network fault: %s", h.NetworkFault.Reason)
	}
	return pass("")
}

// lacksCapacity reports whether the scheduler has refused a host that works. It uses the same code for a host that it
// has just found to be broken, which must not count as skipped.
func lacksCapacity(host string, err error) bool {
	if api.CodeOf(err) != api.CodeNoFit {
		return false
	}
	isBroken := func(condition string) bool { return strings.Contains(err.Error(), host+" is "+condition) }
	hasFault := strings.Contains(err.Error(), "network fault")
	return !isBroken("down") && !isBroken("unhealthy") && !hasFault
}

func clusterPorts(h api.Host) string {
	return "TCP " + h.Address + " and TCP and UDP " + h.Gossip + " for the other hosts"
}

// attempt is something that was tried from one host to another.
type attempt struct {
	from, to string
	verdict
}

// attempts are all attempts of one check.
type attempts []attempt

func (as attempts) sends(host string) bool {
	return slices.ContainsFunc(as, func(a attempt) bool { return a.from == host && a.Result == passed })
}

func (as attempts) receives(host string) bool {
	return slices.ContainsFunc(as, func(a attempt) bool { return a.to == host && a.Result == passed })
}

func (as attempts) passes(from, to string) bool {
	return slices.ContainsFunc(as, func(a attempt) bool { return a.from == from && a.to == to && a.Result == passed })
}

// firstClient returns a host whose attempt to reach another has passed, or "".
func (as attempts) firstClient(to string) string {
	for _, a := range as {
		if a.to == to && a.Result == passed {
			return a.from
		}
	}
	return ""
}

// clientHost chooses the host of the TCP client for a hop: a third one that reaches both ends, or else the source.
func (as attempts) clientHost(hosts []string, from, to string) string {
	for _, host := range hosts {
		if as.passes(host, from) && as.passes(host, to) {
			return host
		}
	}
	return from
}

// blames reports whether an attempt that did not pass counts against a host. One end is cleared if it has succeeded in
// its role and the other end has not. Otherwise the evidence cannot tell them apart, and both are named.
func (as attempts) blames(a attempt, host string) bool {
	sourceWorks := as.sends(a.from)
	targetWorks := as.receives(a.to)
	switch {
	case a.Result == passed:
		return false
	case sourceWorks == targetWorks:
		return host == a.from || host == a.to
	case sourceWorks:
		return host == a.to
	}
	return host == a.from
}

// charge returns the attempt that counts most against a host: a failure before a skipped attempt.
func (as attempts) charge(host string) (attempt, bool) {
	for _, kind := range []result{failed, skipped} {
		for _, a := range as {
			if a.Result == kind && as.blames(a, host) {
				return a, true
			}
		}
	}
	return attempt{}, false
}

// mutual merges the attempts between each two hosts into their worst one, and returns that for both directions. An
// exchange needs both directions, so its starting point says nothing about the place of a fault.
func (as attempts) mutual() attempts {
	rank := map[result]int{passed: 0, skipped: 1, failed: 2}
	worst := map[[2]string]verdict{}
	var pairs [][2]string
	for _, a := range as {
		pair := [2]string{min(a.from, a.to), max(a.from, a.to)}
		known, seen := worst[pair]
		if !seen {
			pairs = append(pairs, pair)
		}
		if !seen || rank[a.Result] > rank[known.Result] {
			worst[pair] = a.verdict
		}
	}
	var out attempts
	for _, pair := range pairs {
		out = append(out, attempt{pair[0], pair[1], worst[pair]}, attempt{pair[1], pair[0], worst[pair]})
	}
	return out
}

// partners returns the hosts to which the attempts from a host had a result.
func (as attempts) partners(host string, r result) string {
	var hosts []string
	for _, a := range as {
		if a.from == host && a.Result == r {
			hosts = append(hosts, a.to)
		}
	}
	return strings.Join(hosts, ", ")
}

// judgeMutual returns the verdict of a host from the result of mutual. It returns untried if nothing involves the host.
func (as attempts) judgeMutual(host string, untried verdict) verdict {
	if a, found := as.charge(host); found {
		a.Detail = "between " + host + " and " + as.partners(host, a.Result) + ": " + a.Detail
		return a.verdict
	}
	if !as.sends(host) {
		return untried
	}
	return pass("with %s", as.partners(host, passed))
}

// judgePort returns the verdict about a port of a host. A client's host is named only if others reach the
// same port, and it reaches none.
func (as attempts) judgePort(host string) verdict {
	v := skip("", "no host could try it")
	for _, a := range as {
		culprit := a.to
		if as.receives(a.to) && !as.sends(a.from) {
			culprit = a.from
		}
		switch {
		case a.Result == failed && culprit == host:
			return a.verdict
		case a.Result != failed && a.to == host && v.Result != passed:
			v = a.verdict
		}
	}
	return v
}

// judgeMigration passes a host only if a container has both arrived and left.
func (as attempts) judgeMigration(host string) verdict {
	complete := as.sends(host) && as.receives(host)
	a, found := as.charge(host)
	counts := a.Result == failed || !complete
	switch {
	case found && counts:
		a.Detail = "from " + a.from + " to " + a.to + ": " + a.Detail
		return a.verdict
	case complete:
		return pass("a container arrived and left")
	}
	return skip("", "no other host could complete a migration in both directions with it")
}

// mostHopAttempts is how often a host is tried as a source, and as a target, before it is given up.
const mostHopAttempts = 2

// nextHop chooses the next migration among hosts of one CPU class. The container is at a host, or "" if it must be
// created. Each host is to be a source and a target once. A host that fails in a role gets a second partner, which
// shows which end is at fault. It returns false if nothing is left to learn.
func (as attempts) nextHop(hosts []string, at string) (attempt, bool) {
	asSource := map[string]int{}
	asTarget := map[string]int{}
	tried := map[[2]string]bool{}
	for _, a := range as {
		tried[[2]string{a.from, a.to}] = true
		asSource[a.from]++
		asTarget[a.to]++
	}
	source := map[string]int{}
	target := map[string]int{}
	for _, h := range hosts {
		source[h] = usefulness(as.sends(h), asSource[h])
		target[h] = usefulness(as.receives(h), asTarget[h])
	}

	var best attempt
	bestScore := 0
	start := max(0, slices.Index(hosts, at))
	ring := slices.Concat(hosts[start:], hosts[:start])
	for _, from := range ring {
		for _, to := range ring {
			teaches := source[from] > proven || target[to] > proven
			fair := source[from] > givenUp && target[to] > givenUp
			if from == to || tried[[2]string{from, to}] || !teaches || !fair {
				continue
			}
			score := source[from] + target[to]
			if from == at {
				score += 2 * untested // another source needs a new container
			}
			if score > bestScore {
				best = attempt{from: from, to: to}
				bestScore = score
			}
		}
	}
	return best, bestScore > 0
}

// How much another hop can tell about a host in one role.
const (
	givenUp = iota
	proven
	suspected
	untested
)

func usefulness(works bool, tries int) int {
	switch {
	case works:
		return proven
	case tries == 0:
		return untested
	case tries < mostHopAttempts:
		return suspected
	}
	return givenUp
}

// byCPUClass groups the names of hosts by their CPU class, the largest group first. Each begins with its oldest kernel,
// because a program that has started there uses no feature that the others lack.
func byCPUClass(hosts []api.Host) [][]string {
	hosts = slices.Clone(hosts)
	slices.SortStableFunc(hosts, func(a, b api.Host) int { return cmp.Compare(len(b.KernelLacks), len(a.KernelLacks)) })
	var groups [][]string
	index := map[string]int{}
	for _, h := range hosts {
		if _, known := index[h.CPUClass]; !known {
			index[h.CPUClass] = len(groups)
			groups = append(groups, nil)
		}
		groups[index[h.CPUClass]] = append(groups[index[h.CPUClass]], h.Name)
	}
	slices.SortStableFunc(groups, func(a, b []string) int { return cmp.Compare(len(b), len(a)) })
	return groups
}

// networkRemedy says what to do if the containers of two hosts do not reach each other.
func networkRemedy(n api.Network) string {
	const doctor = "run 'vzcluster doctor' on the host, which checks its firewall, and "
	switch {
	case n.Encrypted:
		return doctor + "open UDP port " + strconv.Itoa(cluster.WireGuardPort) + " between the hosts"
	case n.Kind == cluster.NetworkOverlay:
		return doctor + "open UDP port 4789 between the hosts"
	case n.Kind == cluster.NetworkVLAN:
		return doctor + "allow VLAN " + strconv.Itoa(n.VLAN) + " on its switch port"
	case n.Kind == cluster.NetworkBridge:
		return doctor + "check that its bridge " + n.Bridge + " is connected to those of the other hosts"
	}
	return doctor + "allow further MAC and IP addresses on its switch port or virtual NIC"
}

const mtuRemedy = "give the interfaces of all hosts the same MTU, and raise that of the switches, routers and " +
	"tunnels between them to it, or lower that of all hosts"

func dnsVerdict(t trial) verdict {
	switch {
	case t.NoRoute:
		return skip("", "the network has no route to a name server of the cluster")
	case t.Error != "":
		return fail("run 'vzcluster doctor' on "+t.from+", which checks its firewall, and look there for another "+
			"program on port 53", "a container cannot resolve its name: %s", t.Error)
	}
	return pass("")
}

func reachVerdict(t trial, n api.Network) verdict {
	if t.Error != "" {
		return fail(networkRemedy(n), "containers do not reach each other: %s", t.Error)
	}
	return pass("")
}

// sizeVerdict fails only if small packets pass. A path that passes none is the subject of another check.
func sizeVerdict(t trial) verdict {
	switch {
	case t.Error == "":
		return pass("")
	case t.Largest == 0:
		return skip("", "%s", t.Error)
	}
	return fail(mtuRemedy, "%s", t.Error)
}

// hostSizeVerdict is sizeVerdict for packets to the address of a host.
func hostSizeVerdict(t trial) verdict {
	v := sizeVerdict(t)
	v.Detail = "between " + t.to + " and " + t.from + ": " + v.Detail
	return v
}

// sharesIPVersion reports whether a port at the host's address can be forwarded to one of the addresses.
func sharesIPVersion(h api.Host, addresses []netip.Addr) bool {
	own, err := netip.ParseAddrPort(h.Address)
	return err != nil || slices.ContainsFunc(addresses, func(a netip.Addr) bool { return a.Is4() == own.Addr().Is4() })
}

// portAttempts gives each target the next two of the hosts as clients. A host that is alone is its own client.
func portAttempts(hosts, targets []string) (all attempts) {
	clients := min(max(len(hosts)-1, 1), 2)
	for _, to := range targets {
		at := slices.Index(hosts, to)
		for i := range clients {
			all = append(all, attempt{from: hosts[(at+1+i)%len(hosts)], to: to})
		}
	}
	return all
}

// portVerdict takes the result of api.RouteReach. err means that the client's host did not try.
func portVerdict(from string, to api.Host, reach api.Reach, err error) verdict {
	switch {
	case err != nil:
		return skip("", "%s did not try to connect: %v", from, err)
	case reach.Error != "" && reach.Address == to.Address:
		return fail("open TCP "+to.Address+" for the other hosts",
			"%s cannot open a new connection to the agent of %s: %s", from, to.Name, reach.Error)
	case reach.Error != "":
		remedy := fmt.Sprintf("run 'vzcluster doctor' on the host, which checks its firewall, and open TCP %s for "+
			"the other hosts, or choose an open port with --port", reach.Address)
		return fail(remedy, "%s does not reach the published port on %s: %s", from, to.Name, reach.Error)
	}
	return pass("%s from %s", reach.Address, from)
}
