package metrics

import (
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/trust"
	"github.com/vzcluster/vzcluster/scheduler"
)

func (s *scrape) host() {
	s.emit(metric{"build_info", "version goversion", "The agent's version; always 1."}, 1, s.Version, runtime.Version())
	s.emit(metric{"host_feature_level", "", "The feature level that the agent supports."}, float64(s.Peers.Level))
	s.emit(metric{"used_feature_level", "", "The highest feature level that the cluster has used."},
		float64(s.state.Level()))
	s.emit(metric{"mixed_versions", "", "Whether the hosts have different versions, including those that are off."},
		oneIf(s.state.DescribeUpgrade() != ""))
	s.emit(metric{"host_healthy", "", "Whether the host is healthy."}, oneIf(s.Peers.Healthy(s.Host)))
	if w := s.Worker; w != nil {
		s.emit(metric{"host_network_fault", "", "Whether the host's network has a fault that the agent cannot repair."},
			oneIf(w.NetworkFault().Exists()))
		s.emit(metric{"host_network_repairs_total", "", "Objects of the host's network that the agent has repaired."},
			float64(w.NetworkRepairs()))
	}
	h := s.state.Host(s.Host)
	if h == nil { // it has just joined
		return
	}
	s.emit(metric{"host_state", "state", "The host's state; always 1."}, 1, string(h.State))
	if h.Witness {
		return
	}
	s.emit(metric{"host_orphans", "", "Orphans on the host."}, float64(h.Orphans))
	for _, amount := range []struct {
		name, help string
		cluster.Resources
	}{
		{"capacity", "that the host has for containers.", h.Capacity},
		{
			"allocatable", "that containers may reserve, with overcommit and without the host's reserve.",
			s.state.Policy().Offer(h),
		},
		{"reserved", "that containers, standbys and incoming migrations reserve.", s.state.Reserved(h.Name)},
	} {
		s.emit(metric{"host_cpu_" + amount.name + "_cores", "", "CPUs " + amount.help}, float64(amount.MilliCPU)/1000)
		s.emit(metric{"host_memory_" + amount.name + "_bytes", "", "Memory " + amount.help}, float64(amount.RAM))
		s.emit(metric{"host_disk_" + amount.name + "_bytes", "", "Disk space " + amount.help}, float64(amount.Disk))
	}
	s.fills()
	s.storagePools(h)
}

// storagePools reports the storage pools other than local.
func (s *scrape) storagePools(h *cluster.Host) {
	for _, own := range h.Storage {
		emit := func(name, help string, value float64) {
			s.emit(metric{"storage_pool_" + name, "pool", help}, value, own.Name)
		}
		emit("fault", "Whether the storage pool cannot be used.", oneIf(own.Fault != ""))
		emit("warning", "Whether the storage pool has a warning, as when it is nearly full.", oneIf(own.Warning != ""))
		emit("size_bytes", "The size of the storage pool.", float64(own.Size))
		emit("available_bytes", "Space that disks can still take in the storage pool.", float64(own.Available))
		emit("allocatable_bytes", "Space that disks may reserve in the storage pool, with overcommit.",
			float64(s.state.Policy().Offer(h).Pools.In(own.Name)))
		emit("reserved_bytes", "Space that is reserved in the storage pool.",
			float64(s.state.ReservedIn(h.Name, own.Name)))
	}
}

// fills reports the memory and the disk space that the containers really use.
func (s *scrape) fills() {
	if s.Worker == nil {
		return
	}
	promised := scheduler.PromisedTo(s.state.On(s.Host), s.state.Reserved(s.Host))
	emit := func(resource, what string, f scheduler.Fill, promised int64) {
		s.emit(metric{"host_" + resource + "_used_bytes", "", what + " that the containers use."}, float64(f.Used))
		s.emit(metric{"host_" + resource + "_usable_bytes", "", what + " that the containers can use at most."},
			float64(f.Size))
		s.emit(metric{"host_short", "resource", "Whether little is left, although the containers' limits allow more."},
			oneIf(f.Short() && promised > f.Size), resource)
	}
	emit("memory", "Memory", s.Worker.Memory().Fill, promised.Memory)
	emit("disk", "Disk space", s.Worker.Space().Fill, promised.Disk)
}

// peers reports the other hosts, so that a dead host does not merely vanish from the metrics.
func (s *scrape) peers() {
	for _, h := range s.state.Hosts() {
		if h.Name == s.Host {
			continue
		}
		s.emit(metric{"peer_up", "peer address", "Whether this host sees another host as up."},
			oneIf(s.Peers.Alive(h.Name)), h.Name, h.Address)
		s.emit(metric{
			"peer_expected_up", "peer",
			"Whether another host should be up; 0 while it is parked, parking, waking or leaving.",
		},
			oneIf(h.State.Awake()), h.Name)
	}
}

func (s *scrape) raft() {
	var voters, following, votes float64
	for _, h := range s.state.Hosts() {
		voters += oneIf(h.Voter)
		following += oneIf(h.Voter && s.Peers.Follows(h.Name))
		votes += oneIf(h.Voter && h.Name == s.Host)
	}
	p := s.Store.Progress()
	s.emit(metric{"raft_has_leader", "", "Whether the host knows a leader."}, oneIf(s.leader != ""))
	s.emit(metric{"raft_is_leader", "", "Whether the host is the leader."}, oneIf(s.leads))
	s.emit(metric{"raft_is_voter", "", "Whether the host is a voter."}, votes)
	s.emit(metric{"raft_term", "", "The host's raft term, which grows with every election."}, float64(p.Term))
	s.emit(metric{"raft_commit_index", "", "The last log entry that the host knows to be committed."},
		float64(p.Committed))
	s.emit(metric{"raft_applied_index", "", "The last log entry that the host has applied."}, float64(p.Applied))
	s.emit(metric{"raft_voters", "", "Voters of the cluster, as this host sees them."}, voters)
	s.emit(metric{"raft_voters_up", "", "Voters that are up and follow the log, as this host sees them."}, following)
	s.emit(metric{"raft_quorum_size", "", "Voters that a quorum needs, as this host sees them."},
		float64(int(voters)/2+1))
}

func (s *scrape) expiries(token time.Time) {
	certificate := metric{
		"certificate_expiry_timestamp_seconds", "certificate", "When a certificate that the host uses expires.",
	}
	_, expires := s.Peers.Credentials.Validity()
	s.emit(certificate, float64(expires.Unix()), "host")
	if settings := s.state.Settings(); settings != nil {
		for name, pem := range map[string][]byte{"ca": settings.CACert, "installed": s.state.Trust().InstalledCert} {
			if d, err := trust.Describe(pem); err == nil { // otherwise none is installed
				s.emit(certificate, float64(d.Expires.Unix()), name)
			}
		}
	}
	if !token.IsZero() {
		s.emit(metric{"scrape_token_expiry_timestamp_seconds", "", "When the API token of this scrape expires."},
			float64(token.Unix()))
	}
}

// totals reports the migrations and failovers to this host. Every series exists from the start, because increase()
// misses the first value of a new one.
func (s *scrape) totals() {
	if !s.replayed || s.Worker == nil {
		return
	}
	totals := s.state.Timeline().Totals(s.Host)
	s.emit(metric{"failovers_total", "", "Failovers to this host."}, float64(totals.Failovers))
	finished := metric{"migrations_total", "mode result", "Finished migrations to this host."}
	downtime := metric{"migration_downtime_seconds", "mode", "Downtime of the migrations to this host."}
	for i, mode := range cluster.Modes() {
		m := totals.Migrations[i]
		for result, n := range map[string]uint64{
			"done": m.Done, "restarted": m.Restarted, "refused": m.Refused, "failed": m.Failed,
		} {
			s.emit(finished, float64(n), mode, result)
		}
		count := uint64(0)
		buckets := map[float64]uint64{}
		for i, bound := range cluster.DowntimeBoundsMS() {
			count += m.Downtimes[i]
			buckets[bound/1000] = count
		}
		count += m.Downtimes[len(buckets)]
		s.out <- prometheus.MustNewConstHistogram(s.desc(downtime), count, m.DowntimeMS/1000, buckets, mode)
	}
	var active float64
	for _, op := range s.state.Operations() {
		active += oneIf(op.Kind == cluster.OpMigrate && op.To == s.Host && !op.Final())
	}
	s.emit(metric{"migrations_in_progress", "", "Migrations to this host that have not finished."}, active)
}
