package metrics

import (
	"strconv"
	"strings"

	"github.com/vzcluster/vzcluster/agent/worker/usage/monitor"
	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/runtime"
)

// containerLabels identify a container. With the label host, a migration begins new series, so no counter mixes the
// values of two hosts.
const containerLabels = "id name project"

// containerScrape emits the metrics of one container.
type containerScrape struct {
	*scrape
	c      *cluster.Container
	labels []string // the values of containerLabels
}

func (s *scrape) containers(samples map[int]monitor.Sample) {
	if s.Worker == nil {
		return
	}
	hits := s.Worker.Hits()
	for _, c := range s.state.On(s.Host) {
		if c.InTrash() {
			continue
		}
		cs := containerScrape{s, c, []string{strconv.Itoa(c.ID), c.Name, cluster.ProjectName(c.Project)}}
		cs.record()
		cs.backup()
		cs.hits(hits[c.ID])
		if sample, ok := samples[c.ID]; ok {
			cs.usage(sample)
		}
		if c.HighlyAvailable() {
			cs.standby()
		}
	}
}

func (cs containerScrape) value(name, help string, value float64) {
	cs.emit(metric{name, containerLabels, help}, value, cs.labels...)
}

func (cs containerScrape) record() {
	c := cs.c
	state := cs.recordedState(cs.c)
	if cs.leader == "" {
		state, _ = cs.Worker.Observe(c)
	}
	if c.State == cluster.Running && cs.Worker.Fenced(c.ID) {
		state = cluster.Fenced
	}
	cs.emit(metric{
		"container_state", containerLabels + " state desired", "The container's state and its desired state; always 1.",
	},
		1, append(cs.labels, string(state), string(c.Desired))...)
	if cs.replayed {
		cs.value("container_restarts_total", "Restarts after a fault or by the restart policy, on any host.",
			float64(c.Restarted))
		if c.SleepAfter > 0 || c.Sleep.Wakes > 0 {
			cs.value("container_wakes_total", "Wakes from sleep, on any host.", float64(c.Sleep.Wakes))
		}
		if w := c.Sleep.Last; c.Sleep.Wakes > 0 {
			cause, _, _ := strings.Cut(w.Cause, " from ") // a label must not take the values of all clients
			cs.emit(metric{
				"container_last_wake_seconds", containerLabels + " cause",
				"The time from the cause of the last wake until it ran.",
			}, w.MS/1000, append(cs.labels, cause)...)
		}
	}
	limit := func(name, help string, value float64) {
		if value > 0 {
			cs.value(name, help, value)
		}
	}
	limit("container_cpu_limit_cores", "The CPU limit.", float64(c.Limits.MilliCPU)/1000)
	limit("container_memory_limit_bytes", "The memory limit.", float64(c.Limits.RAM))
	limit("container_disk_limit_bytes", "The limit of the private layer.", float64(c.Limits.Disk))
	limit("container_processes_limit", "The limit of processes and threads.", float64(c.Limits.PIDs))
}

func (cs containerScrape) hits(hits map[string]monitor.Hits) {
	// The cgroup's own counter would be lost when the OOM killer ends the whole container.
	cs.value("container_oom_kills_total", "Processes that were killed for lack of memory.",
		float64(hits[runtime.BeanOOM].Failures))
	for resource, h := range hits {
		cs.emit(metric{"container_limit_events_total", containerLabels + " resource", "Events of the type limit.hit."},
			float64(h.Events), append(cs.labels, resource)...)
	}
}

func (cs containerScrape) usage(u monitor.Sample) {
	cs.value("container_cpu_seconds_total", "CPU time used.", float64(u.CPUUsec)/1e6)
	cs.value("container_memory_used_bytes", "Memory in use, without inactive page cache.", float64(u.RAM))
	cs.value("container_processes", "Processes and threads.", float64(u.PIDs))
	cs.value("container_disk_read_bytes_total", "Bytes read from disk.", float64(u.Read))
	cs.value("container_disk_written_bytes_total", "Bytes written to disk.", float64(u.Written))
	cs.value("container_network_received_bytes_total", "Bytes received on all network interfaces.", float64(u.Received))
	cs.value("container_network_sent_bytes_total", "Bytes sent on all network interfaces.", float64(u.Sent))
	for _, d := range u.Drops {
		if nic, exists := cs.c.NICAt(d.Index); exists {
			cs.emit(metric{
				"container_network_dropped_frames_total", containerLabels + " interface reason setting",
				"Frames that the source filter has dropped; the label setting names what would allow them.",
			}, float64(d.Frames), append(cs.labels, nic.Name, string(d.Reason), monitor.SettingFor(d.Reason))...)
		}
	}
	if u.Disk != nil {
		cs.value("container_disk_used_bytes", "Used space of the private layer.", float64(u.Disk.Used))
		cs.value("container_disk_available_bytes", "Space that the container can still use in its private layer.",
			float64(u.Disk.Available))
	}
}

func (cs containerScrape) standby() {
	ha := cs.c.HA
	cs.value("container_rpo_seconds", "The RPO of a highly available container.", cs.c.RPO().Seconds())
	cs.value("container_standby_ready",
		"Whether a standby with a complete copy within the maximum lag is on a host that could take over.",
		oneIf(ha.Ready && !ha.Stale && cs.Peers.Follows(ha.Standby)))
	if lag, known := cs.Worker.Lag(cs.c); known {
		cs.value("container_replication_lag_seconds", "The age of the oldest write that the standby may lack.",
			lag.Seconds())
	}
}

// recordedState returns the state of c according to the replica and to gossip.
func (s *scrape) recordedState(c *cluster.Container) cluster.ContainerState {
	switch {
	case !c.Waiting() && c.Host != s.Host && !s.Peers.Follows(c.Host):
		return cluster.Unknown
	case c.State == cluster.Running && s.state.ActiveMigration(c.ID) != nil:
		return cluster.Migrating
	}
	return c.State
}

// wholeCluster counts the containers on the leader. That includes those which no host reports, because they have no
// host or it is down.
func (s *scrape) wholeCluster() {
	if !s.leads {
		return
	}
	states := map[cluster.ContainerState]float64{
		cluster.Running: 0, cluster.Sleeping: 0, cluster.Stopped: 0, cluster.Failed: 0, cluster.Unknown: 0,
	}
	var waiting float64
	for _, c := range s.state.Containers() {
		if !c.InTrash() {
			states[s.recordedState(c)]++
			waiting += oneIf(c.Waiting())
		}
	}
	for state, n := range states {
		s.emit(metric{"cluster_containers", "state", "Containers of the whole cluster; only the leader reports it."}, n,
			string(state))
	}
	s.emit(metric{"cluster_containers_waiting", "", "Containers that wait for capacity; only the leader reports it."},
		waiting)
}
