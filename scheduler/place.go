package scheduler

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/vzcluster/vzcluster/cluster"
)

// templateBonus is the score of a local copy of the template, as a fraction of host capacity. It only breaks near-ties.
const templateBonus = 0.02

// Request describes one container to place.
type Request struct {
	Need    cluster.Resources
	Rules   cluster.Rules
	ID      int       // CTID of an existing container, so that it is not counted in its own group
	Pin     string    // the only allowed host; empty: any
	Exclude string    // the host that the container must leave
	HA      bool      // a new container also needs a host for its standby
	Saved   Processes // with which a new container starts

	// CPU limit of an existing container; Need.Cores is lower if its host has fewer cores
	cores     int64
	class     classRule                 // of an existing container
	standby   string                    // the host of its current standby
	isStandby bool                      // the request is for a new standby, not for the container
	adjust    func(host int) float64    // added to the score; may be nil
	quicker   func(host string) float64 // see Snapshot.preference; nil for a new container
	swaps     bool                      // see Snapshot.swapsWithStandby
}

// migrate makes the request prefer the hosts to which an existing container migrates more quickly.
func (r *Request) migrate(snap *Snapshot, c *cluster.Container) {
	r.standby = c.HA.Standby
	r.swaps = snap.swapsWithStandby(c, c.HA.Standby)
	r.quicker = func(host string) float64 { return snap.preference(c, host) }
}

// Decision is a placement and its reasons.
type Decision struct {
	Host    string // empty: no host fits
	Standby string // of a new highly available container
	Why     string // one sentence
	Hosts   []HostReason
}

// HostReason is the evaluation of one host in a Decision.
type HostReason struct {
	Host   string
	Fits   bool
	Score  float64 // higher is better; 0 if the container does not fit
	Free   cluster.Resources
	Reason string

	containers int
	rank       int32
	topic      string // groups equal reasons in explainNoFit; empty: omit this host
}

// Place chooses the best host for a container. Under the spread policy, the score is the free share of the scarcest
// resource after placement, minus a penalty for busy cores. Ties go to the host with fewer containers, then by name.
func Place(snap Snapshot, req Request) Decision {
	m, cs := snap.model()
	if req.Rules.Policy == cluster.Pack {
		m.LearnAll()
	}
	for i := range cs {
		if req.ID != 0 && cs[i].ID == req.ID && m.Host(i) >= 0 {
			host := m.Host(i)
			free := m.free[host]
			m.Take(i)
			req.Need = withUse(req.Need, snap.Uses[req.ID])
			req.cores = m.items[i].cores
			req.HA = cs[i].HighlyAvailable()
			req.migrate(&snap, &cs[i])
			req.class = m.items[i].class
			// The hosts refuse such a migration if it keeps the processes, and say what differs.
			req.class.mayLeave = true
			m.free[host] = free // its capacity stays reserved until it has left
		}
	}
	m.trackSurvival()
	if req.ID != 0 {
		return place(m, snap.sortedHosts(), req)
	}
	d, _ := placeWithStandby(m, snap.sortedHosts(), req)
	return d
}

func place(m *Model, views []HostView, req Request) Decision {
	if req.Pin != "" || req.Rules.Pinned != "" || req.isStandby {
		defer m.lendHeadroom()()
	}
	d := Decision{}
	if req.Saved.CPUClass != "" {
		req.class = classRule{name: req.Saved.CPUClass, needs: req.Saved.KernelNeeds, cloned: true}
	}
	item := m.Add(Item{Need: req.Need, Rules: &req.Rules, ha: req.HA, class: req.class})
	if standby := m.Find(req.standby); standby >= 0 && !req.isStandby {
		m.items[item].standby = int32(standby + 1)
		req.adjust = m.apartFromStandby(standby, req.swaps)
	}
	m.items[item].cores = max(req.Need.Cores, req.cores)
	for h, v := range views {
		d.Hosts = append(d.Hosts, evaluateHost(m, item, h, v, req))
	}
	if m.placement(&req.Rules) == cluster.Pack && m.used >= wasteHosts && len(req.Rules.Affinities) == 0 {
		// Pack may prefer an empty host to a used one, which the scores of single hosts do not show.
		if h := m.choosePack(&m.items[item],
			func(h int) bool { return !d.Hosts[h].Fits }); h >= 0 && len(m.hostItems[h]) == 0 {
			d.Hosts[h].Score += emptyHostPenalty + 0.5
		}
	}
	best, fitting := bestHost(m, item, d.Hosts)
	switch {
	case best == nil:
		d.Why = explainNoFit(d.Hosts, req)
	case req.Pin != "":
		d.Host = best.Host
		d.Why = fmt.Sprintf("%s was requested and has capacity: %s", best.Host, best.Reason)
	case fitting == 1:
		d.Host = best.Host
		d.Why = fmt.Sprintf("%s is the only host that can take it: %s", best.Host, best.Reason)
	default:
		d.Host = best.Host
		d.Why = fmt.Sprintf("%s %s of %d hosts: %s", best.Host, advantage(m, &req), fitting, best.Reason)
	}
	return d
}

// bestHost returns the best host that fits, and how many hosts fit. It marks a host as not fitting if the placement
// would make a host loss unsurvivable.
func bestHost(m *Model, item int, hosts []HostReason) (best *HostReason, fitting int) {
	for {
		best = nil
		fitting = 0
		for i := range hosts {
			if r := &hosts[i]; r.Fits {
				fitting++
				if best == nil || compareHosts(*r, *best) < 0 {
					best = r
				}
			}
		}
		if best == nil {
			return nil, 0
		}
		why := m.survivalBlocker(item, m.Find(best.Host))
		if why == "" {
			return best, fitting
		}
		best.Fits = false
		best.Score = 0
		best.topic = why
		best.Reason = why
	}
}

// advantage describes why the chosen host is better than the others.
func advantage(m *Model, req *Request) string {
	classMatters := req.class.mayLeave && m.excludesAny(req.class)
	if len(req.Rules.Affinities) > 0 || req.adjust != nil || classMatters {
		return "is the best match"
	}
	switch m.placement(&req.Rules) {
	case cluster.Pack:
		return "wastes the least capacity"
	case cluster.Balanced:
		return "is used most evenly"
	}
	return "has the most free capacity"
}

// evaluateHost runs one host through the filters and scores it.
func evaluateHost(m *Model, item, host int, h HostView, req Request) HostReason {
	containers := len(m.hostItems[host])
	r := HostReason{Host: h.Name, Free: m.free[host], containers: containers, rank: m.rank[host]}
	switch {
	case req.Pin != "" && h.Name != req.Pin:
		r.Reason = "another host was requested"
	case h.Name == req.Exclude:
		r.Reason = "the container is already on this host"
	case h.unavailable() != "":
		r.topic = h.unavailable()
		r.Reason = "is " + h.unavailable()
	case req.isStandby && h.Name == req.standby:
		r.Reason = "the standby is already on this host"
	case m.Check(item, host) != "":
		r.Reason = m.Check(item, host)
		r.topic = r.Reason
	default:
		share, scarcest := m.freeShare(host, r.Free.Sub(m.items[item].addedTo(host)))
		if pool, left := m.scarcestPool(host, req.Need.Pools); left < share {
			share = left
			scarcest = "storage pool " + pool
		}
		r.Fits = true
		r.Score = share
		r.Reason = fmt.Sprintf("%.0f%% of its %s stays free, %s", share*100, scarcest, plural(containers, "container"))
		if policy := m.placement(&req.Rules); policy != cluster.Spread {
			r.Score = m.score(host, &req.Need, policy)
		}
		if m.placement(&req.Rules) != cluster.Pack {
			r.Score -= m.crowding(host)
		}
		if busy := m.describeBusy(host); busy != "" {
			r.Score -= m.busy(host)
			r.Reason += ", " + busy
		}
		if affinity := m.affinityScore(&req.Rules, host); affinity != 0 {
			r.Score += affinity
			r.Reason += fmt.Sprintf(", affinity %+.0f", affinity*cluster.MaxWeight/2)
		}
		if req.adjust != nil {
			r.Score += req.adjust(host)
		}
		if req.quicker != nil {
			preference := req.quicker(h.Name)
			r.Score += preference
			if preference > 0 {
				r.Reason += ", the migration is quicker"
			}
		}
		if m.leavesClass(&m.items[item], host) {
			r.Score -= restartPenalty
			r.Reason += ", has " + m.items[item].class.difference(m.classOf(host))
		}
		if h.HasTemplate {
			bonus := templateBonus
			if containers == 0 && m.placement(&req.Rules) == cluster.Pack {
				bonus /= 100 // a download must not decide which host is switched on
			}
			r.Score += bonus
			r.Reason += ", has the template"
		}
	}
	return r
}

func compareHosts(a, b HostReason) int {
	return cmp.Or(cmp.Compare(b.Score, a.Score), cmp.Compare(a.containers, b.containers), cmp.Compare(a.rank, b.rank),
		strings.Compare(a.Host, b.Host))
}

// explainNoFit explains in one sentence why no host fits. It groups hosts with the same reason.
func explainNoFit(hosts []HostReason, req Request) string {
	if req.Pin != "" && req.Pin == req.Exclude {
		return fmt.Sprintf("no host can take it: it is already on %s", req.Pin)
	}
	if req.Pin != "" && !slices.ContainsFunc(hosts, func(r HostReason) bool { return r.Host == req.Pin }) {
		return fmt.Sprintf("no host can take it: there is no host named %s", req.Pin)
	}
	var topics []string
	names := map[string][]string{}
	for _, r := range hosts {
		if r.topic == "" {
			continue
		}
		if names[r.topic] == nil {
			topics = append(topics, r.topic)
		}
		names[r.topic] = append(names[r.topic], r.Host)
	}
	var parts []string
	for _, t := range topics {
		ns := names[t]
		switch {
		case stuck(t) || t == diskFull || t == "cordoned":
			verb := " is "
			if len(ns) > 1 {
				verb = " are "
			}
			parts = append(parts, joinNames(ns)+verb+t)
		case strings.HasPrefix(t, "it is pinned to "): // it rules out all other hosts
			parts = append(parts, t)
		case strings.HasSuffix(t, " in the zone"):
			parts = append(parts, t+" of "+joinNames(ns))
		default:
			parts = append(parts, strings.TrimSuffix(t, " on the host")+" on "+joinNames(ns))
		}
	}
	if len(parts) == 0 && req.Exclude != "" {
		return "no host can take it: there is no other host"
	}
	if len(parts) == 0 {
		return "no host can take it: the cluster has no hosts"
	}
	return "no host can take it: " + strings.Join(parts, "; ")
}
