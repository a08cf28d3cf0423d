package rescue

import (
	"slices"
	"strings"
	"time"

	"github.com/vzcluster/vzcluster/cluster"
)

// method is a way to move a container.
type method string

const (
	migration method = "migration"           // keeps the memory: live, or with the saved memory of a sleep
	failover  method = "failover"            // after a last sync
	nearLive  method = "near-live migration" // shuts the container down, and boots it on the target
)

// firstAvoidance is the time for which a container does not return to a host that it has left because of a fault. It
// doubles with each departure. The fault may have ended only because the container has left.
const firstAvoidance = 10 * time.Minute

// view is what the leader knows about one container at one moment.
type view struct {
	container      *cluster.Container
	hosts          []*cluster.Host // those that are healthy, apart from their networks
	standbyAllowed bool            // by the container's rules
	now            time.Time
}

// decision says how a container may leave its host.
type decision struct {
	methods []method // in the order in which they are tried
	targets []string // the hosts that a migration may choose from
	why     string   // there are no methods
}

// stranded reports whether a container should leave a host because of its fault. The container may be nil.
func stranded(c *cluster.Container, h *cluster.Host) bool {
	if c == nil || c.Host != h.Name {
		return false
	}
	_, overdue := slices.BinarySearch(h.NetworkFault.Overdue, c.ID)
	return overdue && c.NeedsStandby() && c.Desired == cluster.WantRunning
}

// busy reports whether a move must wait for something else to end.
func busy(c *cluster.Container, h *cluster.Host) bool {
	return c.Operation != "" || c.HA.Failover.Pending() || h.Restarting
}

// decide decides for a stranded container.
func decide(v view) decision {
	c := v.container
	if c.Rules.Stay {
		return decision{why: "it has the rule --stay"}
	}

	d := decision{why: "no other host is healthy"}
	for _, h := range v.hosts {
		switch {
		case h.NetworkFault.Exists(), h.Restarting:
		case avoids(c, h.Name, v.now):
			d.why = "it has recently left the other healthy hosts because of their faults"
		default:
			d.targets = append(d.targets, h.Name)
		}
	}
	if len(d.targets) == 0 {
		return d
	}

	standbyHealthy := c.HA.Ready && slices.Contains(d.targets, c.HA.Standby)
	possible := map[method]bool{
		migration: c.State == cluster.Running || c.State == cluster.Sleeping,
		failover:  standbyHealthy && v.standbyAllowed && !c.WritesShared(), // that would switch the owner off
		nearLive:  c.State == cluster.Running && c.Rules.MaxDowntimeMS == 0,
	}
	order := []method{migration, failover, nearLive}
	if len(c.Snapshots) > 0 { // a failover leaves them in the old copy
		order = []method{migration, nearLive, failover}
	}
	d.methods = slices.DeleteFunc(order, func(m method) bool { return !possible[m] })
	d.why = "it is " + string(c.State) + ", and its standby cannot take over"
	return d
}

// avoids reports whether a container must not return to a host yet.
func avoids(c *cluster.Container, host string, now time.Time) bool {
	avoided := false
	avoidance := firstAvoidance
	for _, e := range c.History {
		if e.From == host && strings.HasPrefix(e.Why, cluster.LeftNetworkFault) {
			avoided = cluster.Age(e.At, now) < avoidance
			avoidance *= 2
		}
	}
	return avoided
}
