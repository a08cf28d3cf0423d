package scheduler

import (
	"fmt"
	"slices"

	"github.com/vzcluster/vzcluster/cluster"
)

// replaceStandbys plans the standbys of a drain: those on the drained host, and those whose host receives their own
// container. It returns the standbys that must stay as unplaced.
func replaceStandbys(
	snap Snapshot, moves []cluster.Move, host string,
) (planned []cluster.StandbyMove, stay []Unplaced) {
	was := map[int]string{}
	for _, c := range snap.Containers {
		if c.HA.Standby != "" {
			was[c.ID] = c.HA.Standby
		}
	}
	if len(was) == 0 {
		return nil, nil
	}
	now := snap.after(moves)
	for i, h := range now.Hosts {
		if h.Name == host {
			now.Hosts[i].State = cluster.HostCordoned
		}
	}
	p := NewPlacer(now)
	for _, c := range slices.SortedFunc(slices.Values(now.Containers), largerFirst) {
		keepsStandby := c.HA.Standby != host && c.HA.Standby != ""
		if was[c.ID] == "" || keepsStandby {
			continue
		}
		if c.HA.Leased() && !snap.alive(c.Host) {
			stay = append(stay, Unplaced{c.ID, standbyName(c), ownerDown})
			continue
		}
		d := p.PlaceStandby(StandbyRequest{Container: &c})
		if d.Host != "" {
			p.model.reserve(p.model.Find(d.Host), c.Need())
		}
		planned = append(planned,
			cluster.StandbyMove{Container: c.ID, Name: c.Name, From: was[c.ID], To: d.Host, Why: d.Why})
	}
	return planned, stay
}

const ownerDown = "its owner is down, so it may be the only copy"

func standbyName(c cluster.Container) string { return "the standby of " + c.Name }

func (s Snapshot) alive(host string) bool {
	return slices.ContainsFunc(s.Hosts, func(h HostView) bool { return h.Name == host && h.Alive && !h.Unhealthy })
}

// standbysOn returns the containers whose standby is on a host.
func (s Snapshot) standbysOn(host string) (cs []cluster.Container) {
	for _, c := range s.Containers {
		if c.HA.Standby == host {
			cs = append(cs, c)
		}
	}
	return cs
}

// describeStandbys continues the summary of a plan with what it does to standbys.
func describeStandbys(planned []cluster.StandbyMove) (text string) {
	var lost []string
	for _, m := range planned {
		if m.To == "" {
			lost = append(lost, m.Name)
		}
	}
	if n := len(planned) - len(lost); n > 0 {
		text = fmt.Sprintf("; it replaces %s", plural(n, "standby"))
	}
	if len(lost) > 0 {
		text += fmt.Sprintf("; warning: it leaves %s without a standby until a host can take one", joinNames(lost))
	}
	return text
}

// withStandbysAsContainers returns a snapshot in which each standby is a stopped container with the negative CTID of
// its original, so that a plan can move it. extractStandbys converts those moves back.
func (s Snapshot) withStandbysAsContainers() Snapshot {
	all := slices.Clone(s.Containers)
	for i, c := range s.Containers {
		if c.HA.Standby == "" {
			continue
		}
		standby := cluster.Container{
			ID: -c.ID, Spec: cluster.Spec{
				Name:   standbyName(c),
				Limits: c.Limits, Rules: c.Rules, Mounts: c.Mounts, RPOMS: c.RPOMS,
			}, Project: c.Project, Status: cluster.Status{
				Host: c.HA.Standby, State: cluster.Stopped, Operation: c.Operation,
			},
		}
		standby.Rules.Stay = false
		if !s.alive(c.Host) {
			standby.State = cluster.Unknown
		}
		all[i].HA.Standby = ""
		all = append(all, standby)
	}
	s.Containers = all
	return s
}

func isStandby(c cluster.Container) bool { return c.ID < 0 }

// extractStandbys moves the steps that concern standbys from plan.Moves to plan.Standbys.
func (s Snapshot) extractStandbys(plan Plan) Plan {
	moves := plan.Moves
	plan.Moves = slices.DeleteFunc(slices.Clone(moves), func(m cluster.Move) bool { return m.Container < 0 })
	for _, c := range s.Containers {
		for _, m := range slices.Backward(moves) {
			if m.Container == -c.ID {
				plan.Standbys = append(plan.Standbys,
					cluster.StandbyMove{Container: c.ID, Name: c.Name, From: c.HA.Standby, To: m.To, Why: m.Why})
				break
			}
		}
	}
	plan.Why += describeStandbys(plan.Standbys)
	return plan
}

// separation keeps a container and its standby apart in plans that are optional.
type separation struct {
	item  int  // the other one, or -1 if that is a standby that does not move
	zones bool // they are in different zones now
}

// keepApart forbids the moves that would bring a container and its standby onto one host, or into one zone.
func (m *Model) keepApart(cs []cluster.Container) {
	index := map[int]int{}
	for i, c := range cs {
		if c.HighlyAvailable() {
			index[c.ID] = i
		}
	}
	for id, i := range index {
		it := &m.items[i]
		sep := &separation{item: -1}
		if other, moves := index[-id]; moves {
			sep.item = other
		}
		it.apart = sep
		other := m.otherHost(it)
		sep.zones = other >= 0 && it.host >= 0 && m.zone[other] != m.zone[it.host]
	}
}

// otherHost returns the host that an item must keep apart from, or -1.
func (m *Model) otherHost(it *Item) int {
	if it.apart.item >= 0 {
		return m.Host(it.apart.item)
	}
	return int(it.standby) - 1
}

// staysApart reports whether keepApart allows an item on a host.
func (m *Model) staysApart(it *Item, host int) bool {
	if it.apart == nil {
		return true
	}
	other := m.otherHost(it)
	if other < 0 {
		return true
	}
	if it.apart.zones {
		return m.zone[other] != m.zone[host]
	}
	return other != host
}
