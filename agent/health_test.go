package agent

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
)

// impatientCluster returns a cluster of n hosts that notices faults within seconds.
func impatientCluster(t *testing.T, n int, failpoint func(host, point string)) *testCluster {
	l := &testCluster{t: t, engines: map[string]*fakeEngine{}, patience: 2 * time.Second, failpoint: failpoint}
	l.grow(n)
	eventually(t, "three voters", func() error { return threeVoters(l.hosts[0]) })
	return l
}

func requestOn(name, host string) api.CreateRequest {
	return api.CreateRequest{Name: name, Template: "tiny", Limits: cluster.Limits{RAM: 64 << 20}, Start: true, Host: host}
}

// runHere runs a container on h, and repeats the request if a busy machine makes it fail.
func (h *testHost) runHere(name string) {
	h.t.Helper()
	eventually(h.t, "create "+name, func() error {
		_, err := h.Create(h.t.Context(), requestOn(name, h.cfg.Name))
		if api.CodeOf(err) == api.CodeConflict {
			return nil
		}
		return err
	})
}

// waitForHealth waits until every host reports h with the reason, or as healthy if that is empty, and shows the
// container on h accordingly.
func (l *testCluster) waitForHealth(h *testHost, reason, container string) {
	l.t.Helper()
	state := cluster.Unknown
	if reason == "" {
		state = cluster.Running
	}
	for _, asked := range l.hosts {
		eventually(l.t, fmt.Sprintf("%s reports %s with %q", asked.cfg.Name, h.cfg.Name, reason), func() error {
			st, err := asked.Status(l.t.Context())
			if err != nil {
				return err
			}
			var host api.Host
			var ct api.Container
			for _, x := range st.Hosts {
				if x.Name == h.cfg.Name {
					host = x
				}
			}
			for _, c := range st.Containers {
				if c.Name == container {
					ct = c
				}
			}
			if !host.Alive || host.Healthy != (reason == "") || !strings.Contains(host.Unhealthy, reason) || ct.State != state {
				return fmt.Errorf("alive %v, healthy %v (%s), and %s is %q", host.Alive, host.Healthy, host.Unhealthy, container, ct.State)
			}
			return nil
		})
	}
}

// other returns a host that is not h.
func (l *testCluster) other(h *testHost) *testHost {
	if l.hosts[0] == h {
		return l.hosts[1]
	}
	return l.hosts[0]
}

func TestLeaderWithStalledDisk(t *testing.T) {
	t.Parallel()
	l := impatientCluster(t, 4, nil)
	sick := l.leader()
	other := l.other(sick)
	sick.runHere("web")
	l.waitForHealth(sick, "", "web")
	sick.disk.Lock()
	resume := sync.OnceFunc(sick.disk.Unlock)
	defer resume()
	l.waitForHealth(sick, "disk is stalled", "web")
	eventually(t, "a new leader gives the vote to the fourth host", func() error {
		if h := other.node().store.State().Host(sick.cfg.Name); h.Voter {
			return fmt.Errorf("%s votes", h.Name)
		}
		return threeVoters(other)
	})
	other.runHere("during")
	for what, c := range map[string]struct {
		try  func() error
		code api.Code
	}{
		"create": {func() error { _, err := other.Create(t.Context(), requestOn("no", sick.cfg.Name)); return err }, api.CodeNoFit},
		"migrate to": {func() error {
			_, err := other.Migrate(t.Context(), "during", api.MigrateRequest{To: sick.cfg.Name})
			return err
		}, api.CodeNoFit},
		"migrate from": {func() error { _, err := other.Migrate(t.Context(), "web", api.MigrateRequest{}); return err }, api.CodeConflict},
	} {
		eventually(t, what+" is refused", func() error {
			if err := c.try(); api.CodeOf(err) != c.code || !strings.Contains(fmt.Sprint(err), "unhealthy") {
				return fmt.Errorf("got %v", err)
			}
			return nil
		})
	}
	resume()
	l.waitForHealth(sick, "", "web")
	sick.runHere("after")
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
	sick := l.leader()
	sick.runHere("web")
	l.waitForHealth(sick, "", "web")
	hangs.Store(sick.cfg.Name)
	other := l.other(sick)
	eventually(t, "another leader commits", func() error {
		_, err := other.CreateToken(t.Context(), time.Hour)
		return err
	})
	l.waitForHealth(sick, "does not apply", "web")
	resume()
	l.waitForHealth(sick, "", "web")
}

// A host whose log still has reserved space accepts nothing, but its containers can be migrated away.
func TestFullHostCanBeEmptied(t *testing.T) {
	t.Parallel()
	l := impatientCluster(t, 3, nil)
	full := l.followers()[0]
	other := l.other(full)
	full.runHere("web")
	full.diskFull.Store(true)
	eventually(t, "the leader knows", func() error {
		if c := l.leader().node().peers.Condition(full.cfg.Name); !strings.Contains(c, "disk is full") {
			return fmt.Errorf("it is %s", c)
		}
		return nil
	})
	eventually(t, "create is refused", func() error {
		if _, err := other.Create(t.Context(), requestOn("no", full.cfg.Name)); !strings.Contains(fmt.Sprint(err), "out of disk space") {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
	eventually(t, "the container leaves", func() error {
		c, err := other.Container(t.Context(), "web")
		if err == nil && c.Host == full.cfg.Name {
			_, err = other.Migrate(t.Context(), "web", api.MigrateRequest{})
			return fmt.Errorf("it is still there: %v", err)
		}
		return err
	})
}
