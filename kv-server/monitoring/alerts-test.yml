# Tests of alerts.yml: `promtool test rules alerts-test.yml`. A series has one value for each minute. Each check lists all
# alerts that fire at its time, so an unexpected one fails it too.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_raft_voters{job="kv-etcd", instance="a"}', values: '3x500' }
      - { series: 'kv_raft_learners{job="kv-etcd", instance="a"}', values: '0x500' }
      - { series: 'kv_raft_member_contact_seconds{job="kv-etcd", instance="a", member="2"}', values: '0.05x500' }
      - { series: 'kv_raft_member_lag_entries{job="kv-etcd", instance="a", member="2"}', values: '20x500' }
      - { series: 'kv_raft_leader_changes_total{job="kv-etcd", instance="a"}', values: '1x500' }
      - { series: 'kv_fsync_seconds_bucket{job="kv-etcd", instance="a", le="0.004"}', values: '0+60x500' }
      - { series: 'kv_fsync_seconds_bucket{job="kv-etcd", instance="a", le="+Inf"}', values: '0+60x500' }
      - { series: 'kv_disk_free_bytes{job="kv-etcd", instance="a"}', values: '5000x500' }
      - { series: 'kv_disk_reserve_bytes{job="kv-etcd", instance="a"}', values: '1000x500' }
      - { series: 'kv_requests_total{job="kv-etcd", instance="a", outcome="unknown"}', values: '0x500' }
      - { series: 'kv_history_cut_short{job="kv-etcd", instance="a"}', values: '0x500' }
      - { series: 'kv_flows_stuck{job="kv-etcd", instance="a"}', values: '0x500' }
      - { series: 'kv_certificate_expiry_timestamp_seconds{job="kv-etcd", instance="a", file="http_tls_cert"}', values: '7776000x500' }
      - { series: 'kv_build_info{job="kv-etcd", instance="a", version="1"}', values: '1x500' }
      - { series: 'kv_build_info{job="kv-etcd", instance="b", version="1"}', values: '1x500' }
      - { series: 'kv_build_info{job="kv-etcd", instance="c", version="1"}', values: '1x500' }
      - { series: 'up{job="tikv", instance="x"}', values: '0x500' }
    promql_expr_test:
      - expr: &firing count without (alertstate, severity) (ALERTS{alertstate="firing"})
        eval_time: 8h
        exp_samples: []

  - name: a short restart with one election
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x9 0 1x60' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x9 stale 0 1x60' }
      - { series: 'kv_raft_leader_changes_total{job="kv-etcd", instance="a"}', values: '1x9 2x60' }
      - { series: 'kv_requests_total{job="kv-etcd", instance="a", outcome="unknown"}', values: '0x9 3x60' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples: []
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 21m
        exp_samples: []

  - name: one node is dead
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x9 0x1590' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x9 stale' }
      - { series: 'kv_raft_member_contact_seconds{job="kv-etcd", instance="a", member="3"}', values: '0x9 60+60x60' }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="KvNodeDown", job="kv-etcd", instance="c"}', value: 1 }
          - { labels: '{alertname="KvMemberUnreachable", job="kv-etcd", member="3"}', value: 1 }

  - name: the target of one node has vanished
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x9 stale' }
      - { series: 'kv_raft_voters{job="kv-etcd", instance="a"}', values: '3x60' }
      - { series: 'kv_raft_learners{job="kv-etcd", instance="a"}', values: '0x60' }
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="KvTargetsMissing", job="kv-etcd"}', value: 1 }

  - name: two nodes are dead
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x9 0x1590' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x9 0x1590' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x9 0x1590' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x9 stale' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="KvNoQuorum", job="kv-etcd"}', value: 1 }
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - { labels: '{alertname="KvNoQuorum", job="kv-etcd"}', value: 1 }
          - { labels: '{alertname="KvNoLeader", job="kv-etcd", instance="a"}', value: 1 }
          - { labels: '{alertname="KvNodeDown", job="kv-etcd", instance="b"}', value: 1 }
          - { labels: '{alertname="KvNodeDown", job="kv-etcd", instance="c"}', value: 1 }

  - name: all nodes are dead
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x9 0x1590' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x9 0x1590' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x9 0x1590' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x9 stale' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="KvClusterDown", job="kv-etcd"}', value: 1 }
      - expr: *firing
        eval_time: 26h
        exp_samples:
          - { labels: '{alertname="KvClusterDown", job="kv-etcd"}', value: 1 }
          - { labels: '{alertname="KvNodeDown", job="kv-etcd", instance="a"}', value: 1 }
          - { labels: '{alertname="KvNodeDown", job="kv-etcd", instance="b"}', value: 1 }
          - { labels: '{alertname="KvNodeDown", job="kv-etcd", instance="c"}', value: 1 }

  - name: all targets have vanished
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x9 stale' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x9 stale' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x9 stale' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x9 stale' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="KvClusterDown", job="kv-etcd"}', value: 1 }
      - expr: *firing
        eval_time: 23h
        exp_samples:
          - { labels: '{alertname="KvClusterDown", job="kv-etcd"}', value: 1 }
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - { labels: '{alertname="KvNoTargets"}', value: 1 }

  - name: all targets of one cluster have vanished, and another cluster runs
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd-2", instance="a"}', values: '1x9 stale' }
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="KvClusterDown", job="kv-etcd-2"}', value: 1 }

  - name: there never was a target
    interval: 1m
    input_series:
      - { series: 'up{job="other", instance="x"}', values: '1x10' }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="KvNoTargets"}', value: 1 }

  - name: a node does not finish its start
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - { labels: '{alertname="KvNoLeader", job="kv-etcd", instance="c"}', value: 1 }

  - name: a slow disk, a member that lags, elections and unknown outcomes
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_fsync_seconds_bucket{job="kv-etcd", instance="a", le="0.1"}', values: '0+30x60' }
      - { series: 'kv_fsync_seconds_bucket{job="kv-etcd", instance="a", le="0.5"}', values: '0+60x60' }
      - { series: 'kv_fsync_seconds_bucket{job="kv-etcd", instance="a", le="+Inf"}', values: '0+60x60' }
      - { series: 'kv_raft_member_lag_entries{job="kv-etcd", instance="a", member="2"}', values: '20000x60' }
      - { series: 'kv_raft_leader_changes_total{job="kv-etcd", instance="a"}', values: '0+1x60' }
      - { series: 'kv_requests_total{job="kv-etcd", instance="a", outcome="unknown"}', values: '0+1x60' }
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="KvSlowDisk", job="kv-etcd", instance="a"}', value: 1 }
          - { labels: '{alertname="KvMemberLagging", job="kv-etcd", member="2"}', value: 1 }
          - { labels: '{alertname="KvManyElections", job="kv-etcd"}', value: 1 }
          - { labels: '{alertname="KvUnknownOutcomes", job="kv-etcd"}', value: 1 }

  - name: a disk stalls
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x10' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x10' }
      - { series: 'kv_disk_stalled{job="kv-etcd", instance="a"}', values: '0x10' }
      - { series: 'kv_disk_stalled{job="kv-etcd", instance="b"}', values: '0 1x9' }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="KvDiskStalled", job="kv-etcd", instance="b"}', value: 1 }

  - name: a disk returns damaged data
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x10' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x10' }
      - { series: 'kv_disk_repairs_total{job="kv-etcd", instance="a"}', values: '0x10' }
      - { series: 'kv_disk_damaged_items{job="kv-etcd", instance="a"}', values: '0x10' }
      - { series: 'kv_disk_repairs_total{job="kv-etcd", instance="b"}', values: '1x10' }
      - { series: 'kv_disk_damaged_items{job="kv-etcd", instance="b"}', values: '0x10' }
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="KvDiskDamage", job="kv-etcd", instance="b"}', value: 1 }

  - name: a disk fills up
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_disk_free_bytes{job="kv-etcd", instance="a"}', values: '1500x19 900x40' }
      - { series: 'kv_disk_reserve_bytes{job="kv-etcd", instance="a"}', values: '1000x60' }
      - { series: 'kv_history_cut_short{job="kv-etcd", instance="a"}', values: '0x19 1x40' }
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="KvDiskLow", job="kv-etcd", instance="a"}', value: 1 }
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="KvDiskLow", job="kv-etcd", instance="a"}', value: 1 }
          - { labels: '{alertname="KvDiskFull", job="kv-etcd", instance="a"}', value: 1 }
          - { labels: '{alertname="KvHistoryCutShort", job="kv-etcd"}', value: 1 }

  - name: the target of the backups fails once, and from minute 60 for good
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x120' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x120' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x120' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x120' }
      - { series: 'kv_backup_age_seconds{job="kv-etcd", instance="a"}', values: '1x60 60+60x60' }
      - { series: 'kv_backup_failures_total{job="kv-etcd", instance="a"}', values: '0x9 1x50 10+10x60' }
      - { series: 'kv_backup_failures_total{job="kv-etcd", instance="b"}', values: '0x120' }
    promql_expr_test:
      - expr: *firing
        eval_time: 45m
        exp_samples: []
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="KvBackupStale", job="kv-etcd"}', value: 1 }
      - expr: *firing
        eval_time: 100m
        exp_samples:
          - { labels: '{alertname="KvBackupStale", job="kv-etcd"}', value: 1 }
          - { labels: '{alertname="KvBackupFailing", job="kv-etcd"}', value: 1 }

  - name: one follower does not see the backups
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x60' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x60' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x60' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x60' }
      - { series: 'kv_backup_verified_age_seconds{job="kv-etcd", instance="a"}', values: '5x60' }
      - { series: 'kv_backup_verified_age_seconds{job="kv-etcd", instance="b"}', values: '0+60x60' }
    promql_expr_test:
      - expr: *firing
        eval_time: 25m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="KvBackupUnverified", job="kv-etcd"}', value: 1 }

  - name: a node without backup_to becomes the leader
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x120' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x120' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x120' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x120' }
      - { series: 'kv_backup_age_seconds{job="kv-etcd", instance="a"}', values: '1x10 stale' }
      - { series: 'kv_backup_failures_total{job="kv-etcd", instance="a"}', values: '0x120' }
    promql_expr_test:
      - expr: *firing
        eval_time: 13m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="KvBackupNotRunning", job="kv-etcd"}', value: 1 }

  - name: a standby loses its source after ten minutes, and halts after twenty
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x30' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x30' }
      - { series: 'kv_follow_lag_seconds{job="kv-etcd", instance="a"}', values: '0x9 1+60x20' }
      - { series: 'kv_follow_halted{job="kv-etcd", instance="a"}', values: '0x19 1x10' }
    promql_expr_test:
      - expr: *firing
        eval_time: 14m
        exp_samples: []
      - expr: *firing
        eval_time: 23m
        exp_samples:
          - { labels: '{alertname="KvStandbyBehind", job="kv-etcd"}', value: 1 }
          - { labels: '{alertname="KvStandbyHalted", job="kv-etcd"}', value: 1 }

  - name: a certificate expires in 25 hours
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_certificate_expiry_timestamp_seconds{job="kv-etcd", instance="a", file="http_tls_cert"}', values: '90000x180' }
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="KvCertificateExpiring", job="kv-etcd", instance="a", file="http_tls_cert"}', value: 1 }
      - expr: *firing
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="KvCertificateExpiring", job="kv-etcd", instance="a", file="http_tls_cert"}', value: 1 }
          - { labels: '{alertname="KvCertificateExpired", job="kv-etcd", instance="a", file="http_tls_cert"}', value: 1 }

  - name: a prefix and the index approach their limits
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x60' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x60' }
      - { series: 'kv_index_used_ratio{job="kv-etcd", instance="a"}', values: '0.7x20 0.9x40' }
      - { series: 'kv_quota_used_ratio{job="kv-etcd", instance="a", prefix="app/", resource="keys"}', values: '0.7x20 0.9x40' }
      - { series: 'kv_quota_used_ratio{job="kv-etcd", instance="a", prefix="app/", resource="bytes"}', values: '0.1x60' }
    promql_expr_test:
      - expr: *firing
        eval_time: 23m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="KvIndexAlmostFull", job="kv-etcd", instance="a"}', value: 1 }
          - { labels: '{alertname="KvQuotaAlmostFull", job="kv-etcd", prefix="app/", resource="keys"}', value: 1 }

  - name: a stuck flow, and an update that is not finished
    interval: 1m
    input_series:
      - { series: 'up{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'up{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="a"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="b"}', values: '1x1600' }
      - { series: 'kv_ready{job="kv-etcd", instance="c"}', values: '1x1600' }
      - { series: 'kv_flows_stuck{job="kv-etcd", instance="a"}', values: '1x500' }
      - { series: 'kv_build_info{job="kv-etcd", instance="a", version="2"}', values: '1x500' }
      - { series: 'kv_build_info{job="kv-etcd", instance="b", version="1"}', values: '1x500' }
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples:
          - { labels: '{alertname="KvFlowsStuck", job="kv-etcd"}', value: 1 }
      - expr: *firing
        eval_time: 7h
        exp_samples:
          - { labels: '{alertname="KvFlowsStuck", job="kv-etcd"}', value: 1 }
          - { labels: '{alertname="KvVersionsDiffer", job="kv-etcd"}', value: 1 }
