# Tests of the alert rules, for "promtool test rules". Series have one value per minute.
rule_files: [../alerts.yaml]
evaluation_interval: 1m
tests:
  - name: c dies, d is parked, and only the host e, which is cut off, misses b
    interval: 1m
    input_series:
      - series: 'vzcluster_peer_up{job="vzcluster",host="a",peer="c",address="c:7443"}'
        values: 1x4 0x25
      - series: 'vzcluster_peer_expected_up{job="vzcluster",host="a",peer="c"}'
        values: 1x30
      - series: 'vzcluster_peer_up{job="vzcluster",host="b",peer="c",address="c:7443"}'
        values: 1x4 0x25
      - series: 'vzcluster_peer_expected_up{job="vzcluster",host="b",peer="c"}'
        values: 1x30
      - series: 'vzcluster_peer_up{job="vzcluster",host="a",peer="d",address="d:7443"}'
        values: 0x30
      - series: 'vzcluster_peer_expected_up{job="vzcluster",host="a",peer="d"}'
        values: 0x30
      - series: 'vzcluster_peer_up{job="vzcluster",host="a",peer="b",address="b:7443"}'
        values: 1x30
      - series: 'vzcluster_peer_expected_up{job="vzcluster",host="a",peer="b"}'
        values: 1x30
      - series: 'vzcluster_peer_up{job="vzcluster",host="e",peer="b",address="b:7443"}'
        values: 0x30
      - series: 'vzcluster_peer_expected_up{job="vzcluster",host="e",peer="b"}'
        values: 1x30
    alert_rule_test:
      - {alertname: VzclusterHostDown, eval_time: 5m}
      - alertname: VzclusterHostDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical, peer: c}
            exp_annotations: {summary: "Host c is down."}

  - name: b is up but refuses the scrape, and c is known to be down
    interval: 1m
    input_series:
      - series: 'up{job="vzcluster",instance="a:7443"}'
        values: 1x30
      - series: 'up{job="vzcluster",instance="b:7443"}'
        values: 1x4 0x25
      - series: 'up{job="vzcluster",instance="c:7443"}'
        values: 0x30
      - series: 'up{job="other",instance="x"}'
        values: 0x30
      - series: 'vzcluster_peer_up{job="vzcluster",host="a",peer="b",address="b:7443"}'
        values: 1x30
      - series: 'vzcluster_peer_up{job="vzcluster",host="a",peer="c",address="c:7443"}'
        values: 0x30
    alert_rule_test:
      - {alertname: VzclusterScrapeFailing, eval_time: 6m}
      - alertname: VzclusterScrapeFailing
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical, instance: "b:7443"}
            exp_annotations: {summary: "Prometheus cannot scrape b:7443."}

  - name: a stays unhealthy, and b recovers
    interval: 1m
    input_series:
      - series: 'vzcluster_host_healthy{job="vzcluster",host="a"}'
        values: 1x4 0x25
      - series: 'vzcluster_host_healthy{job="vzcluster",host="b"}'
        values: 1x6 0 1x20
    alert_rule_test:
      - {alertname: VzclusterHostUnhealthy, eval_time: 6m}
      - alertname: VzclusterHostUnhealthy
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical, host: a}
            exp_annotations: {summary: "Host a is unhealthy."}

  - name: the network of a keeps its fault
    interval: 1m
    input_series:
      - series: 'vzcluster_host_network_fault{job="vzcluster",host="a"}'
        values: 0x4 1x25
    alert_rule_test:
      - {alertname: VzclusterHostNetworkFault, eval_time: 5m}
      - alertname: VzclusterHostNetworkFault
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical, host: a}
            exp_annotations: {summary: "Host a cannot repair its network."}

  - name: a is short of memory for a minute, and later for most of the time
    interval: 1m
    input_series:
      - series: 'vzcluster_host_short{job="vzcluster",host="a",resource="memory"}'
        values: 0x5 1 0x5 1x5 0 1x10
    alert_rule_test:
      - {alertname: VzclusterHostShort, eval_time: 8m}
      - alertname: VzclusterHostShort
        eval_time: 18m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, host: a, resource: memory}
            exp_annotations: {summary: "Host a uses more than 90% of its overcommitted memory."}

  - name: first one host has no leader, then none has
    interval: 1m
    input_series:
      - series: 'vzcluster_raft_has_leader{job="vzcluster",host="a"}'
        values: 0x30
      - series: 'vzcluster_raft_has_leader{job="vzcluster",host="b"}'
        values: 1x4 0x25
    alert_rule_test:
      - {alertname: VzclusterNoLeader, eval_time: 4m}
      - alertname: VzclusterNoLeader
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical}
            exp_annotations: {summary: "The cluster has no leader. It accepts no changes, and nothing can fail over."}

  - name: first no host has a leader, then only a lacks one
    interval: 1m
    input_series:
      - series: 'vzcluster_raft_has_leader{job="vzcluster",host="a"}'
        values: 0x30
      - series: 'vzcluster_raft_has_leader{job="vzcluster",host="b"}'
        values: 0x4 1x25
    alert_rule_test:
      - {alertname: VzclusterHostWithoutLeader, eval_time: 4m}
      - alertname: VzclusterHostWithoutLeader
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, host: a}
            exp_annotations: {summary: "Host a is cut off from the leader."}

  - name: two of three voters are a risk, and four of five or one of one are not
    interval: 1m
    input_series:
      - series: 'vzcluster_raft_is_leader{job="vzcluster",host="a"}'
        values: 1x30
      - series: 'vzcluster_raft_voters_up{job="vzcluster",host="a"}'
        values: 2x30
      - series: 'vzcluster_raft_voters{job="vzcluster",host="a"}'
        values: 3x30
      - series: 'vzcluster_raft_quorum_size{job="vzcluster",host="a"}'
        values: 2x30
      - series: 'vzcluster_raft_is_leader{job="vzcluster-five",host="a"}'
        values: 1x30
      - series: 'vzcluster_raft_voters_up{job="vzcluster-five",host="a"}'
        values: 4x30
      - series: 'vzcluster_raft_voters{job="vzcluster-five",host="a"}'
        values: 5x30
      - series: 'vzcluster_raft_quorum_size{job="vzcluster-five",host="a"}'
        values: 3x30
      - series: 'vzcluster_raft_is_leader{job="vzcluster-five",host="b"}'
        values: 0x30
      - series: 'vzcluster_raft_voters_up{job="vzcluster-five",host="b"}'
        values: 1x30
      - series: 'vzcluster_raft_voters{job="vzcluster-five",host="b"}'
        values: 5x30
      - series: 'vzcluster_raft_quorum_size{job="vzcluster-five",host="b"}'
        values: 3x30
      - series: 'vzcluster_raft_is_leader{job="vzcluster-one",host="a"}'
        values: 1x30
      - series: 'vzcluster_raft_voters_up{job="vzcluster-one",host="a"}'
        values: 1x30
      - series: 'vzcluster_raft_voters{job="vzcluster-one",host="a"}'
        values: 1x30
      - series: 'vzcluster_raft_quorum_size{job="vzcluster-one",host="a"}'
        values: 1x30
    alert_rule_test:
      - {alertname: VzclusterQuorumAtRisk, eval_time: 4m}
      - alertname: VzclusterQuorumAtRisk
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning}
            exp_annotations: {summary: "The cluster loses its quorum if one more voter fails."}

  - name: the fourth election is too many
    interval: 1m
    input_series:
      - series: 'vzcluster_raft_term{job="vzcluster",host="a"}'
        values: 2 3 4 5 5 5 6x10
    alert_rule_test:
      - {alertname: VzclusterFrequentElections, eval_time: 5m}
      - alertname: VzclusterFrequentElections
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning}
            exp_annotations: {summary: "The cluster has had more than three elections in 15 minutes."}

  - name: 13 days are left of one certificate, and 30 of the other
    interval: 1m
    input_series:
      - series: 'vzcluster_certificate_expiry_timestamp_seconds{job="vzcluster",host="a",certificate="installed"}'
        values: 1123200x30
      - series: 'vzcluster_certificate_expiry_timestamp_seconds{job="vzcluster",host="a",certificate="host"}'
        values: 2592000x30
    alert_rule_test:
      - {alertname: VzclusterCertificateExpiring, eval_time: 5m}
      - alertname: VzclusterCertificateExpiring
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, host: a, certificate: installed}
            exp_annotations: {summary: "The installed certificate on a expires within 14 days."}

  - name: the last 14 days begin after ten minutes
    interval: 1m
    input_series:
      - series: 'vzcluster_scrape_token_expiry_timestamp_seconds{job="vzcluster",host="a"}'
        values: 1210200x30
      - series: 'vzcluster_scrape_token_expiry_timestamp_seconds{job="vzcluster",host="b"}'
        values: 1210200x30
    alert_rule_test:
      - {alertname: VzclusterScrapeTokenExpiring, eval_time: 15m}
      - alertname: VzclusterScrapeTokenExpiring
        eval_time: 22m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning}
            exp_annotations: {summary: "The API token of Prometheus expires within 14 days."}

  - name: the wait continues under a new leader
    interval: 1m
    input_series:
      - series: 'vzcluster_cluster_containers_waiting{job="vzcluster",host="a"}'
        values: 0x4 2x4 stale
      - series: 'vzcluster_cluster_containers_waiting{job="vzcluster",host="b"}'
        values: _x10 2x20
    alert_rule_test:
      - {alertname: VzclusterContainersWaiting, eval_time: 19m}
      - alertname: VzclusterContainersWaiting
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning}
            exp_annotations: {summary: "Containers wait for capacity: 2."}

  - name: web fails and starts in turn, db migrates, mail has failed over, and old is meant to be stopped
    interval: 1m
    input_series:
      - series: 'vzcluster_container_state{job="vzcluster",host="a",id="104",project="default",name="mail",state="fenced",desired="running"}'
        values: 1x30
      - series: 'vzcluster_container_state{job="vzcluster",host="b",id="104",project="default",name="mail",state="running",desired="running"}'
        values: 1x30
      - series: 'vzcluster_container_state{job="vzcluster",host="a",id="101",project="default",name="web",state="failed",desired="running"}'
        values: 1x2 stale
      - series: 'vzcluster_container_state{job="vzcluster",host="a",id="101",project="default",name="web",state="starting",desired="running"}'
        values: _x3 1x20
      - series: 'vzcluster_container_state{job="vzcluster",host="a",id="102",project="default",name="db",state="migrating",desired="running"}'
        values: 1x30
      - series: 'vzcluster_container_state{job="vzcluster",host="a",id="103",project="default",name="old",state="stopped",desired="stopped"}'
        values: 1x30
    alert_rule_test:
      - {alertname: VzclusterContainerNotRunning, eval_time: 4m}
      - alertname: VzclusterContainerNotRunning
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "Container default/web should run, but does not."}

  - name: web restarts three times, and db brings its earlier restarts to another host
    interval: 1m
    input_series:
      - series: 'vzcluster_container_restarts_total{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 0 1 2 2 2 3x10
      - series: 'vzcluster_container_restarts_total{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 9x2 stale
      - series: 'vzcluster_container_restarts_total{job="vzcluster",host="b",id="102",project="default",name="db"}'
        values: _x3 9x10
    alert_rule_test:
      - {alertname: VzclusterContainerRestarting, eval_time: 4m}
      - alertname: VzclusterContainerRestarting
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "Container default/web keeps restarting."}

  - name: web has a kill, and the counter of db is only reset
    interval: 1m
    input_series:
      - series: 'vzcluster_container_oom_kills_total{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 0x4 1x10
      - series: 'vzcluster_container_oom_kills_total{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 3x2 0x10
    alert_rule_test:
      - {alertname: VzclusterContainerOutOfMemory, eval_time: 4m}
      - alertname: VzclusterContainerOutOfMemory
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "A process of container default/web was killed for lack of memory."}

  - name: web is 95% full, and db 85%
    interval: 1m
    input_series:
      - series: 'vzcluster_container_disk_used_bytes{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 95x30
      - series: 'vzcluster_container_disk_available_bytes{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 5x30
      - series: 'vzcluster_container_disk_used_bytes{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 85x30
      - series: 'vzcluster_container_disk_available_bytes{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 15x30
    alert_rule_test:
      - {alertname: VzclusterContainerDiskAlmostFull, eval_time: 9m}
      - alertname: VzclusterContainerDiskAlmostFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "The disk of container default/web is more than 90% full."}

  - name: one storage pool is not mounted, and another one fills up
    interval: 1m
    input_series:
      - series: 'vzcluster_storage_pool_fault{job="vzcluster",host="a",pool="fast"}'
        values: 0x2 1x20
      - series: 'vzcluster_storage_pool_warning{job="vzcluster",host="a",pool="thin"}'
        values: 1x20
    alert_rule_test:
      - {alertname: VzclusterStoragePoolFault, eval_time: 2m}
      - alertname: VzclusterStoragePoolFault
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical, host: a, pool: fast}
            exp_annotations: {summary: "The storage pool fast cannot be used on a."}
      - {alertname: VzclusterStoragePoolWarning, eval_time: 9m}
      - alertname: VzclusterStoragePoolWarning
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, host: a, pool: thin}
            exp_annotations: {summary: "The storage pool thin on a is nearly full or degraded."}

  - name: web gets no standby, and db finishes its first sync
    interval: 1m
    input_series:
      - series: 'vzcluster_container_standby_ready{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 0x30
      - series: 'vzcluster_container_standby_ready{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 0x10 1x20
    alert_rule_test:
      - {alertname: VzclusterStandbyMissing, eval_time: 14m}
      - alertname: VzclusterStandbyMissing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "Container default/web has no standby that could take over."}

  - name: the same lag exceeds only the RPO of web
    interval: 1m
    input_series:
      - series: 'vzcluster_container_replication_lag_seconds{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 1x4 30x20
      - series: 'vzcluster_container_replication_lag_seconds{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 1x4 30x20
      - series: 'vzcluster_container_rpo_seconds{job="vzcluster",host="a",id="101",project="default",name="web"}'
        values: 5x30
      - series: 'vzcluster_container_rpo_seconds{job="vzcluster",host="a",id="102",project="default",name="db"}'
        values: 60x30
    alert_rule_test:
      - {alertname: VzclusterReplicationLagging, eval_time: 9m}
      - alertname: VzclusterReplicationLagging
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "The standby of container default/web lags behind its RPO."}

  - name: only the failover to b is recent
    interval: 1m
    input_series:
      - series: 'vzcluster_failovers_total{job="vzcluster",host="a"}'
        values: 4x30
      - series: 'vzcluster_failovers_total{job="vzcluster",host="b"}'
        values: 0x4 1x25
    alert_rule_test:
      - {alertname: VzclusterFailover, eval_time: 4m}
      - alertname: VzclusterFailover
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, host: b}
            exp_annotations: {summary: "A container has failed over to b."}

  - name: finished and refused migrations are no failures
    interval: 1m
    input_series:
      - series: 'vzcluster_migrations_total{job="vzcluster",host="a",mode="live",result="done"}'
        values: 0+1x30
      - series: 'vzcluster_migrations_total{job="vzcluster",host="a",mode="live",result="refused"}'
        values: 0+1x30
      - series: 'vzcluster_migrations_total{job="vzcluster",host="a",mode="live",result="failed"}'
        values: 0x4 1x25
    alert_rule_test:
      - {alertname: VzclusterMigrationFailed, eval_time: 4m}
      - alertname: VzclusterMigrationFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, host: a}
            exp_annotations: {summary: "A migration to a has failed, or has restarted its container."}

  - name: a schedule fails, and becomes overdue under another leader
    interval: 1m
    input_series:
      - series: 'vzcluster_container_backup_failed{job="vzcluster",host="a",project="default",name="web"}'
        values: 0x4 1x25
      - series: 'vzcluster_backup_schedule_failed{job="vzcluster",host="a",schedule="nightly",target="nas"}'
        values: 0x4 1x25
      - series: 'vzcluster_snapshot_schedule_failed{job="vzcluster",host="a",schedule="hourly"}'
        values: 0x4 1x25
      - series: 'vzcluster_backup_schedule_overdue{job="vzcluster",host="a",schedule="nightly",target="nas"}'
        values: 0x9 stale
      - series: 'vzcluster_backup_schedule_overdue{job="vzcluster",host="b",schedule="nightly",target="nas"}'
        values: _x10 1x20
    alert_rule_test:
      - {alertname: VzclusterBackupFailed, eval_time: 4m}
      - {alertname: VzclusterBackupScheduleFailed, eval_time: 4m}
      - {alertname: VzclusterBackupOverdue, eval_time: 6m}
      - alertname: VzclusterBackupFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, project: default, name: web}
            exp_annotations: {summary: "The last backup of container default/web has failed."}
      - alertname: VzclusterBackupScheduleFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, schedule: nightly}
            exp_annotations: {summary: "The last run of backup schedule nightly has failed."}
      - {alertname: VzclusterSnapshotScheduleFailed, eval_time: 4m}
      - alertname: VzclusterSnapshotScheduleFailed
        eval_time: 6m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: warning, schedule: hourly}
            exp_annotations: {summary: "The last run of snapshot schedule hourly has failed."}
      - alertname: VzclusterBackupOverdue
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: vzcluster, severity: critical, schedule: nightly}
            exp_annotations: {summary: "Backup schedule nightly has had no successful run for two intervals."}
