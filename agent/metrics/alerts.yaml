# Alert rules for vzcluster. docs/monitoring.md says what to do about each alert.
#
# Scrape every host of a cluster in one job whose name starts with "vzcluster", and use one job per cluster.
groups:
  - name: vzcluster-hosts
    rules:
      - alert: VzclusterHostDown
        # One host that is cut off sees all others as down, so the alert needs all reporting hosts to agree.
        expr: |
          max by (job, peer) (vzcluster_peer_up) == 0
          and min by (job, peer) (vzcluster_peer_expected_up) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.peer }} is down."
      - alert: VzclusterScrapeFailing
        expr: |
          up{job=~"vzcluster.*"} == 0
          unless on (job, instance)
          label_replace(max by (job, address) (vzcluster_peer_up) == 0, "instance", "$1", "address", "(.*)")
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
      - alert: VzclusterHostUnhealthy
        expr: vzcluster_host_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} is unhealthy."
      - alert: VzclusterHostNetworkFault
        expr: vzcluster_host_network_fault == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} cannot repair its network."
      - alert: VzclusterHostShort
        # A host near the threshold crosses it often, so the alert asks for most of the time.
        expr: avg_over_time(vzcluster_host_short[5m]) > 0.5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} uses more than 90% of its overcommitted {{ $labels.resource }}."
      - alert: VzclusterNoLeader
        expr: max by (job) (vzcluster_raft_has_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader. It accepts no changes, and nothing can fail over."
      - alert: VzclusterHostWithoutLeader
        expr: vzcluster_raft_has_leader == 0 and on (job) max by (job) (vzcluster_raft_has_leader) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} is cut off from the leader."
      - alert: VzclusterQuorumAtRisk
        expr: |
          max by (job) (
            vzcluster_raft_is_leader == 1
            and vzcluster_raft_voters_up <= vzcluster_raft_quorum_size
            and vzcluster_raft_voters_up < vzcluster_raft_voters
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster loses its quorum if one more voter fails."
      - alert: VzclusterFrequentElections
        expr: max by (job) (changes(vzcluster_raft_term[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The cluster has had more than three elections in 15 minutes."
      - alert: VzclusterCertificateExpiring
        # A host renews its own certificate 30 days before it expires.
        expr: vzcluster_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate on {{ $labels.host }} expires within 14 days."
      - alert: VzclusterScrapeTokenExpiring
        expr: min by (job) (vzcluster_scrape_token_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The API token of Prometheus expires within 14 days."

  - name: vzcluster-containers
    rules:
      - alert: VzclusterContainersWaiting
        expr: max by (job) (vzcluster_cluster_containers_waiting) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Containers wait for capacity: {{ $value }}."
      - alert: VzclusterContainerNotRunning
        # After a failover, a former owner that is cut off still reports its fenced copy.
        expr: |
          max by (job, project, name) (vzcluster_container_state{desired="running", state!~"running|migrating"})
          unless on (job, project, name) vzcluster_container_state{state=~"running|migrating"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Container {{ $labels.project }}/{{ $labels.name }} should run, but does not."
      - alert: VzclusterContainerRestarting
        expr: sum by (job, project, name) (changes(vzcluster_container_restarts_total[15m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "Container {{ $labels.project }}/{{ $labels.name }} keeps restarting."
      - alert: VzclusterContainerOutOfMemory
        expr: sum by (job, project, name) (increase(vzcluster_container_oom_kills_total[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A process of container {{ $labels.project }}/{{ $labels.name }} was killed for lack of memory."
      - alert: VzclusterStoragePoolFault
        expr: vzcluster_storage_pool_fault == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The storage pool {{ $labels.pool }} cannot be used on {{ $labels.host }}."
      - alert: VzclusterStoragePoolWarning
        expr: vzcluster_storage_pool_warning == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The storage pool {{ $labels.pool }} on {{ $labels.host }} is nearly full or degraded."
      - alert: VzclusterContainerDiskAlmostFull
        expr: |
          min by (job, project, name) (
            vzcluster_container_disk_available_bytes
            / (vzcluster_container_disk_available_bytes + vzcluster_container_disk_used_bytes)
          ) < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of container {{ $labels.project }}/{{ $labels.name }} is more than 90% full."

  - name: vzcluster-availability
    rules:
      - alert: VzclusterStandbyMissing
        expr: max by (job, project, name) (vzcluster_container_standby_ready) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Container {{ $labels.project }}/{{ $labels.name }} has no standby that could take over."
      - alert: VzclusterReplicationLagging
        expr: max by (job, project, name) (vzcluster_container_replication_lag_seconds > vzcluster_container_rpo_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The standby of container {{ $labels.project }}/{{ $labels.name }} lags behind its RPO."
      - alert: VzclusterFailover
        expr: increase(vzcluster_failovers_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A container has failed over to {{ $labels.host }}."
      - alert: VzclusterMigrationFailed
        expr: sum by (job, host) (increase(vzcluster_migrations_total{result=~"failed|restarted"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A migration to {{ $labels.host }} has failed, or has restarted its container."

  - name: vzcluster-backups
    rules:
      - alert: VzclusterBackupFailed
        expr: max by (job, project, name) (vzcluster_container_backup_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "The last backup of container {{ $labels.project }}/{{ $labels.name }} has failed."
      - alert: VzclusterBackupScheduleFailed
        expr: max by (job, schedule) (vzcluster_backup_schedule_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "The last run of backup schedule {{ $labels.schedule }} has failed."
      - alert: VzclusterSnapshotScheduleFailed
        expr: max by (job, schedule) (vzcluster_snapshot_schedule_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "The last run of snapshot schedule {{ $labels.schedule }} has failed."
      - alert: VzclusterBackupOverdue
        expr: max by (job, schedule) (vzcluster_backup_schedule_overdue) == 1
        labels: {severity: critical}
        annotations:
          summary: "Backup schedule {{ $labels.schedule }} has had no successful run for two intervals."
