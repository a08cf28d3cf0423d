package agent_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// impatientCluster returns a cluster of n hosts that notices faults within seconds.
func impatientCluster(t *testing.T, n int, failpoint func(host, point string)) *agenttest.Cluster {
	l := &agenttest.Cluster{T: t, Unhealthy: 2 * time.Second, Failpoint: failpoint}
	l.Grow(n)
	l.Hosts[0].WaitForThreeVoters()
	return l
}

func requestOn(name, host string) api.CreateRequest {
	return api.CreateRequest{
		Spec: cluster.Spec{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}}, Start: true,
		Host: host,
	}
}

// runHere runs a container on h, and repeats the request if a busy machine makes it fail.
func runHere(h *agenttest.Host, name string) {
	h.T.Helper()
	agenttest.Eventually(h.T, "create "+name, func() error {
		_, err := h.Create(h.T.Context(), requestOn(name, h.Config.Name))
		if api.CodeOf(err) == api.CodeConflict {
			return nil
		}
		return err
	})
}

// waitForHealth waits until every host reports h with the reason, or as healthy if that is empty, and shows the
// container on h accordingly.
func waitForHealth(l *agenttest.Cluster, h *agenttest.Host, reason, container string) {
	l.T.Helper()
	state := cluster.Unknown
	if reason == "" {
		state = cluster.Running
	}
	for _, asked := range l.Hosts {
		agenttest.Eventually(l.T,
			fmt.Sprintf("%s reports %s with %q", asked.Config.Name, h.Config.Name, reason), func() error {
				st, err := asked.Status(l.T.Context())
				if err != nil {
					return err
				}
				var host api.Host
				var ct api.Container
				for _, x := range st.Hosts {
					if x.Name == h.Config.Name {
						host = x
					}
				}
				for _, c := range st.Containers {
					if c.Name == container {
						ct = c
					}
				}
				if !host.Alive || host.Healthy != (reason == "") || !strings.Contains(host.Unhealthy, reason) ||
					ct.State != state {
					return fmt.Errorf("alive %v, healthy %v (%s), and %s is %q", host.Alive, host.Healthy,
						host.Unhealthy,
						container, ct.State)
				}
				return nil
			})
	}
}

// otherHost returns a host that is not h.
func otherHost(l *agenttest.Cluster, h *agenttest.Host) *agenttest.Host {
	if l.Hosts[0] == h {
		return l.Hosts[1]
	}
	return l.Hosts[0]
}

func TestLeaderWithStalledDisk(t *testing.T) {
	t.Parallel()
	l := impatientCluster(t, 4, nil)
	sick := l.Leader()
	other := otherHost(l, sick)
	runHere(sick, "web")
	waitForHealth(l, sick, "", "web")
	sick.StateDisk.Lock()
	resume := sync.OnceFunc(sick.StateDisk.Unlock)
	defer resume()
	waitForHealth(l, sick, "disk is stalled", "web")
	agenttest.Eventually(t, "a new leader gives the vote to the fourth host", func() error {
		if h := other.Node().Store.State().Host(sick.Config.Name); h.Voter {
			return fmt.Errorf("%s votes", h.Name)
		}
		return other.CheckThreeVoters()
	})
	runHere(other, "during")
	for what, c := range map[string]struct {
		try  func() error
		code api.Code
	}{
		"create": {
			func() error { _, err := other.Create(t.Context(), requestOn("no", sick.Config.Name)); return err },
			api.CodeNoFit,
		},
		"migrate to": {func() error {
			_, err := other.Migrate(t.Context(), "during", api.MigrateRequest{To: sick.Config.Name})
			return err
		}, api.CodeNoFit},
		"migrate from": {
			func() error { _, err := other.Migrate(t.Context(), "web", api.MigrateRequest{}); return err },
			api.CodeConflict,
		},
	} {
		agenttest.Eventually(t, what+" is refused", func() error {
			if err := c.try(); api.CodeOf(err) != c.code || !strings.Contains(fmt.Sprint(err), "unhealthy") {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
	}
	resume()
	waitForHealth(l, sick, "", "web")
	runHere(sick, "after")
}

func TestHostIsHealthyOnceTheCauseIsRemoved(t *testing.T) {
	t.Parallel()
	const decade = 10 * 365 * 24 * time.Hour
	failDisk := func(h *agenttest.Host) { h.DiskFails.Store(true) }
	repairDisk := func(h *agenttest.Host) { h.DiskFails.Store(false) }
	shiftClock := func(by time.Duration) func(*agenttest.Host) {
		return func(h *agenttest.Host) { h.ClockError.Store(int64(by)) }
	}
	for name, c := range map[string]struct {
		reason        string
		cause, remedy func(*agenttest.Host)
	}{
		"failing disk": {"its disk fails", failDisk, repairDisk},
		"wrong clock":  {"its clock is wrong", shiftClock(-decade), shiftClock(0)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := impatientCluster(t, 3, nil)
			sick := l.Leader()
			web := sick.RunWithData("web")
			waitForHealth(l, sick, "", "web")

			c.cause(sick)
			waitForHealth(l, sick, c.reason, "web")
			runHere(otherHost(l, sick), "during")

			c.remedy(sick)
			waitForHealth(l, sick, "", "web")
			knowsRunning(sick, "during")
			sick.WantData(&web, "web")
			if starts := sick.Engine.StartCount(); starts != 1 {
				t.Errorf("web was started %d times", starts)
			}
			runHere(sick, "after")
		})
	}
}

// A leader whose state machine hangs still writes its log and sends heartbeats.
func TestLeaderThatDoesNotApply(t *testing.T) {
	t.Parallel()
	var hangs atomic.Value
	release := make(chan struct{})
	l := impatientCluster(t, 3, func(host, point string) {
		if hangs.Load() == host && point == "raft.committed.AddToken" {
			<-release
		}
	})
	resume := sync.OnceFunc(func() { close(release) })
	defer resume()
	sick := l.Leader()
	runHere(sick, "web")
	waitForHealth(l, sick, "", "web")
	hangs.Store(sick.Config.Name)
	other := otherHost(l, sick)
	agenttest.Eventually(t, "another leader commits", func() error {
		_, err := other.CreateToken(t.Context(), time.Hour)
		return err
	})
	waitForHealth(l, sick, "does not apply", "web")
	resume()
	waitForHealth(l, sick, "", "web")
}

// A host whose log still has reserved space accepts nothing, but its containers can be migrated away.
func TestFullHostCanBeEmptied(t *testing.T) {
	t.Parallel()
	l := impatientCluster(t, 3, nil)
	full := l.Followers()[0]
	other := otherHost(l, full)
	runHere(full, "web")
	full.DiskFull.Store(true)
	agenttest.Eventually(t, "the leader knows", func() error {
		if c := l.Leader().Node().Peers.Condition(full.Config.Name); !strings.Contains(c, "disk is full") {
			return fmt.Errorf("it is %s", c)
		}
		return nil
	})
	agenttest.Eventually(t, "create is refused", func() error {
		if _, err := other.Create(t.Context(), requestOn("no", full.Config.Name)); !strings.Contains(fmt.Sprint(err),
			"out of disk space") {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
	agenttest.Eventually(t, "the container leaves", func() error {
		c, err := other.Container(t.Context(), "web")
		if err == nil && c.Host == full.Config.Name {
			_, err = other.Migrate(t.Context(), "web", api.MigrateRequest{})
			return fmt.Errorf("it is still there: %v", err)
		}
		return err
	})
}
