package agent_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/agent/agenttest"
	"github.com/vzcluster/vzcluster/agent/api"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/state"
	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/testenv"
)

// sumOf adds up the series of a metric whose lines contain all the given labels.
func sumOf(text, name string, labels ...string) (sum float64, series int) {
	for line := range strings.Lines(text) {
		if strings.HasPrefix(line, "vzcluster_"+name+"{") &&
			!slices.ContainsFunc(labels, func(l string) bool { return !strings.Contains(line, l) }) {
			value, _ := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndexByte(line, ' '):]), 64)
			sum, series = sum+value, series+1
		}
	}
	return sum, series
}

// scraper scrapes all running hosts of a cluster, as Prometheus does.
type scraper struct {
	l     *agenttest.Cluster
	token string
}

func (s scraper) scrape() (all string) {
	for _, h := range s.l.Hosts {
		if h.Agent != nil {
			u := h.As(s.token)
			_, text := u.Call(api.RouteMetrics, "")
			u.HTTP.CloseIdleConnections()
			all += text
		}
	}
	return all
}

// want waits until a metric exists, and has a sum over all hosts.
func (s scraper) want(want float64, name string, labels ...string) {
	s.l.T.Helper()
	agenttest.Eventually(s.l.T, fmt.Sprint(name, labels), func() error {
		if got, series := sumOf(s.scrape(), name, labels...); got != want || series == 0 {
			return fmt.Errorf("%d series add up to %v, want %v", series, got, want)
		}
		return nil
	})
}

func TestMetricsCountEverythingOnce(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewLeaseCluster(t, 3)
	h := hosts[0]
	s := scraper{l, h.NewUser("prometheus", cluster.RoleViewer, "")}
	runHere(h, "web")
	s.want(0, "migrations_total")
	_, err := h.Migrate(t.Context(), "web", api.MigrateRequest{To: "host2"})
	agenttest.Must(t, err)
	check := func() {
		t.Helper()
		s.want(1, "migrations_total", `host="host2"`, `mode="live"`, `result="done"`)
		s.want(1, "migrations_total")
		s.want(1, "migration_downtime_seconds_count")
		s.want(1, "migration_downtime_seconds_bucket", `le="0.05"`)
		s.want(0.042, "migration_downtime_seconds_sum")
		s.want(1, "container_state", `host="host2"`, `name="web"`, `project="default"`, `state="running"`)
		s.want(1, "container_state")
		s.want(0.005, "container_cpu_seconds_total")
		s.want(1, "cluster_containers")
		s.want(1, "raft_is_leader")
		s.want(3<<30, "host_memory_capacity_bytes")
		s.want(6, "peer_up")
	}
	check()
	hosts[1].Stop()
	hosts[1].Start()
	check()

	r := hosts[1].Replicate("db", time.Second)
	s.want(1, "container_standby_ready")
	r.Owner.Stop()
	s.want(0, "peer_up", `peer="host2"`)
	s.want(1, "failovers_total")
	s.want(1, "cluster_containers", `state="unknown"`)
	s.want(1, "container_restarts_total", `name="db"`)
}

func TestMetricsAndHealthWithoutALeader(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	leader, h := hosts[0], hosts[1]
	token, revoked := leader.NewUser("prometheus", cluster.RoleViewer, ""), leader.NewUser("former",
		cluster.RoleViewer, "")
	confined := leader.NewUser("ann", cluster.RoleAdmin, cluster.DefaultProject)
	expired, err := leader.CreateAPIToken(t.Context(), "prometheus", time.Millisecond)
	agenttest.Must(t, err)
	agenttest.Must(t, leader.RevokeAPIToken(t.Context(), api.APITokenID(revoked)))
	h.As(revoked).Want(http.StatusUnauthorized, api.RouteMetrics, "")
	runHere(h, "web") // its replica has all earlier changes then
	health := func(host *agenttest.Host, wantStatus int, want string) {
		t.Helper()
		agenttest.Eventually(t, "the health of "+host.Config.Name, func() error {
			if status, text := host.As("").Call(api.RouteHealth, ""); status != wantStatus || text != want {
				return fmt.Errorf("got %d %q", status, text)
			}
			return nil
		})
	}
	health(h, http.StatusOK, "ok\n")

	leader.Stop()
	s := scraper{l, token}
	for range 2 {
		s.want(0, "raft_has_leader")
		s.want(1, "container_state", `state="running"`)
		health(h, http.StatusServiceUnavailable, "unavailable\n")
		for _, bad := range []string{"", revoked, expired.Token, token[:len(token)-16] + strings.Repeat("0", 16)} {
			h.As(bad).Want(http.StatusUnauthorized, api.RouteMetrics, "")
		}
		h.As(confined).Want(http.StatusForbidden, api.RouteMetrics, "")
		h.Stop()
		h.Start()
	}
	h.As(token).Want(http.StatusServiceUnavailable, api.RouteHosts, "")
}

// TestMetricsMatchTheGuideAndTheRules makes every metric appear.
func TestMetricsMatchTheGuideAndTheRules(t *testing.T) {
	t.Parallel()
	l, hosts := agenttest.NewCluster(t, 2)
	h := hosts[0]
	s := scraper{l, h.NewUser("prometheus", cluster.RoleViewer, "")}
	h.Replicate("db", time.Second)
	_, err := h.Create(t.Context(), api.CreateRequest{
		Spec: cluster.Spec{
			Name: "web", Template: "tiny",
			Limits: cluster.Limits{RAM: 64 << 20, MilliCPU: 500, Disk: 1 << 30, PIDs: 100},
		}, Host: "host1", Start: true,
	})
	agenttest.Must(t, err)
	h.Engine.With(func(e *agenttest.Engine) {
		e.Counters = []runtime.Bean{{Name: runtime.BeanOOM, Failures: 3}}
		e.CPU = map[int]int64{101: 1, 102: 1}
	})
	now := time.Now().UTC()
	later := cluster.Schedule{
		Name: "later", EveryMS: (24 * time.Hour).Milliseconds(), Created: now, At: now.Add(time.Hour).Format("15:04"),
	}
	for _, c := range []state.Command{
		state.AddBackupTarget{
			Target: cluster.BackupTarget{Name: "nas", URL: "/mnt/nas", Secrets: cluster.BackupSecrets{Password: "p"}},
		},
		state.AddBackupSchedule{Schedule: cluster.BackupSchedule{Schedule: later}},
		state.AddStoragePool{
			Pool:  cluster.StoragePool{Name: "fast", ID: "1", Kind: cluster.StorageDir, Source: "/mnt/fast"},
			Hosts: map[string]cluster.HostStorage{"host1": {Capacity: 1 << 30}},
		},
		state.AddSnapshotSchedule{Schedule: later},
	} {
		_, err := l.Leader().Node().Store.Commit(t.Context(), c)
		agenttest.Must(t, err)
	}
	s.want(0, "snapshot_schedule_failed", `schedule="later"`)
	s.want(0, "backup_schedule_overdue", `schedule="later"`)
	s.want(3, "container_oom_kills_total", `name="web"`)
	s.want(1, "container_limit_events_total", `name="web"`)
	s.want(0.5, "container_cpu_limit_cores", `name="web"`)
	s.want(8192, "container_disk_available_bytes", `name="web"`)
	agenttest.Eventually(t, "a wake is recorded", func() error {
		store := l.Leader().Node().Store
		c := store.State().Container(102)
		report := state.ReportSleep{ID: c.ID, Host: c.Host, Generation: c.Generation, Epoch: c.Epoch}
		for _, report.Woke = range []*cluster.Wake{nil, {Cause: "exec", MS: 250}} {
			if _, err := store.Commit(t.Context(), report); err != nil {
				return err
			}
		}
		if store.State().Container(102).Sleep.Wakes == 0 {
			return errors.New("the host reported its own state in between")
		}
		return nil
	})
	s.want(0.25, "container_last_wake_seconds", `name="web"`, `cause="exec"`)
	var text string
	agenttest.Eventually(t, "the lag is known", func() error {
		if text = h.As(s.token).Want(http.StatusOK, api.RouteMetrics, ""); !strings.Contains(text, "replication_lag") {
			return fmt.Errorf("got %s", text)
		}
		return nil
	})

	names := func(text string) []string {
		found := regexp.MustCompile(`\bvzcluster_\w+`).FindAllString(text, -1)
		slices.Sort(found)
		return slices.Compact(found)
	}
	served := names(text)
	for _, file := range []string{"metrics/alerts.yaml", "../docs/monitoring.md"} {
		content, err := os.ReadFile(file)
		agenttest.Must(t, err)
		used := names(string(content))
		for _, name := range used {
			if !slices.Contains(served, name) {
				t.Errorf("%s names %s, which the agent does not serve", file, name)
			}
		}
		for _, m := range regexp.MustCompile(`# TYPE (vzcluster_\w+)`).FindAllStringSubmatch(text, -1) {
			if strings.HasSuffix(file, ".md") && !slices.Contains(used, m[1]) {
				t.Errorf("%s does not describe %s", file, m[1])
			}
		}
	}
	t.Run("promtool", func(t *testing.T) {
		cmd := exec.CommandContext(t.Context(), testenv.NeedTool(t, "promtool"), "check", "metrics")
		cmd.Stdin = strings.NewReader(text)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("promtool check metrics: %v\n%s", err, out)
		}
	})
}

// TestScrapeTime is a benchmark. It scrapes a follower with 1,000 running containers, with an
// API token, TLS and gzip. The kernel is a fake, which hides at most the 50 ms that a scrape waits for samples.
func TestScrapeTime(t *testing.T) {
	testenv.NeedLong(t)
	const containers, scrapes = 1000, 50
	l := &agenttest.Cluster{T: t, RAM: 1 << 40, RealTiming: true}
	l.Grow(2)
	var batch api.CreateManyRequest
	for i := range containers {
		batch.Containers = append(batch.Containers, api.CreateRequest{
			Spec: cluster.Spec{
				Name: fmt.Sprint("web-", i), Template: "tiny",
				Limits: cluster.Limits{RAM: 64 << 20, MilliCPU: 1, Disk: 16 << 20, PIDs: 100},
			}, Host: "host2", Start: true,
		})
	}
	_, err := l.Hosts[0].UpdateSettings(t.Context(), api.Settings{Policy: cluster.Policy{DiskPercent: 200}})
	agenttest.Must(t, err)
	_, err = l.Hosts[0].CreateMany(t.Context(), batch)
	agenttest.Must(t, err)
	s := scraper{l, l.Hosts[0].NewUser("prometheus", cluster.RoleViewer, "")}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	agenttest.Must(t, l.Hosts[1].Node().Store.WaitFor(ctx, func(state *state.State) bool {
		return state.Count() == containers && !slices.ContainsFunc(state.Containers(),
			func(c *cluster.Container) bool { return c.State != cluster.Running })
	}))
	s.want(containers*4096, "container_disk_used_bytes")
	cpuTime := func() time.Duration {
		var usage unix.Rusage
		agenttest.Must(t, unix.Getrusage(unix.RUSAGE_SELF, &usage))
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	var took []time.Duration
	var size int64
	u, before := l.Hosts[1].As(s.token), cpuTime()
	for range scrapes {
		start := time.Now()
		res := u.Open(api.RouteMetrics, "")
		size, err = io.Copy(io.Discard, res.Body)
		agenttest.Must(t, err)
		res.Body.Close()
		took = append(took, time.Since(start))
	}
	slices.Sort(took)
	t.Logf("%d containers, %d bytes: median %s, longest %s, CPU time %s per scrape",
		containers, size, took[scrapes/2], took[scrapes-1], (cpuTime()-before)/scrapes)
}
