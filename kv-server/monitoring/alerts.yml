# Alert rules for Prometheus (docs/guides/monitoring.md). A cluster is one `job`, within its `namespace` if it has that label.
# The Helm chart replaces the selector of the job, so write it in the same way in each rule.
groups:
  - name: kv-server
    rules:
      # Dead nodes report nothing, and service discovery may drop their targets. So this asks which clusters existed.
      - alert: KvClusterDown
        expr: |
          count by (job, namespace) (present_over_time(up{job=~".*kv-etcd.*"}[1d]))
          unless count by (job, namespace) (up{job=~".*kv-etcd.*"} == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped."
          description: All nodes are down or cut off from Prometheus, or their targets have vanished.

      # It takes over when KvClusterDown has forgotten the last cluster.
      - alert: KvNoTargets
        expr: absent_over_time(up{job=~".*kv-etcd.*"}[1d])
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Prometheus has no targets of kv-server."
          description: Check the name of the job and its service discovery. No other alert of this group can fire.

      - alert: KvNoQuorum
        expr: |
          count by (job, namespace) (up{job=~".*kv-etcd.*"} == 1)
          unless count by (job, namespace) (kv_ready{job=~".*kv-etcd.*"} == 1)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no quorum."
          description: No node has a leader, so writes and linearizable reads fail. Start the missing members or repair the network.

      - alert: KvNodeDown
        expr: up{job=~".*kv-etcd.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot be scraped."
          description: The node is down or cut off from Prometheus. Run `kv-client status`.

      # A node without a leader may not know that members were removed.
      - alert: KvTargetsMissing
        expr: |
          max by (job, namespace) (
            (kv_raft_voters{job=~".*kv-etcd.*"} + kv_raft_learners{job=~".*kv-etcd.*"})
            and kv_ready{job=~".*kv-etcd.*"} == 1
          ) > count by (job, namespace) (up{job=~".*kv-etcd.*"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has more members than targets."
          description: The target of a node has vanished, or was never configured.

      # A node that is opening its data has no kv_ready yet.
      - alert: KvNoLeader
        expr: up{job=~".*kv-etcd.*"} == 1 unless kv_ready{job=~".*kv-etcd.*"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} runs, but has no leader."
          description: The node is still starting, is not a member, or is cut off from the others. See its log.

      - alert: KvMemberUnreachable
        expr: |
          max by (job, namespace, member) (
            kv_raft_member_contact_seconds{job=~".*kv-etcd.*"}
            and on (job, namespace, instance) kv_ready{job=~".*kv-etcd.*"} == 1
          ) > 10
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.member }} of {{ $labels.job }} does not answer its leader."
          description: The member is down, or UDP traffic to it is blocked. Run `kv-client status`.

      - alert: KvMemberLagging
        expr: max by (job, namespace, member) (kv_raft_member_lag_entries{job=~".*kv-etcd.*"}) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Member {{ $labels.member }} of {{ $labels.job }} lags behind."
          description: It lacks more than 10,000 entries. Check its disk and its network.

      - alert: KvManyElections
        expr: max by (job, namespace) (increase(kv_raft_leader_changes_total{job=~".*kv-etcd.*"}[15m])) > 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader of {{ $labels.job }} changes often."
          description: Nodes restart, or their disks, processors or network are overloaded.

      - alert: KvSlowDisk
        expr: histogram_quantile(0.99, rate(kv_fsync_seconds_bucket{job=~".*kv-etcd.*"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow."
          description: The p99 of its syncs is above 100 ms.

      - alert: KvDiskStalled
        expr: kv_disk_stalled{job=~".*kv-etcd.*"} == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} does not complete its syncs."
          description: The node stores nothing and counts for no quorum. Repair its volume before you restart another member.

      - alert: KvDiskDamage
        # A start counts its repairs before the first scrape, so `increase` would miss them.
        expr: kv_disk_repairs_total{job=~".*kv-etcd.*"} + kv_disk_damaged_items{job=~".*kv-etcd.*"} > 0 or kv_disk_lost_versions{job=~".*kv-etcd.*"} > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} has returned damaged data."
          description: The node's log names each repair. Check or replace the disk. A restart of the node ends this alert, unless it has rebuilt itself within the last day.

      - alert: KvDiskLow
        expr: kv_disk_free_bytes{job=~".*kv-etcd.*"} < 2 * kv_disk_reserve_bytes{job=~".*kv-etcd.*"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full."
          description: Enlarge the volume or delete keys before writes are refused.

      - alert: KvDiskFull
        expr: kv_disk_free_bytes{job=~".*kv-etcd.*"} < kv_disk_reserve_bytes{job=~".*kv-etcd.*"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full."
          description: The node refuses writes that need space. Enlarge the volume or delete keys.

      - alert: KvIndexAlmostFull
        expr: kv_index_used_ratio{job=~".*kv-etcd.*"} > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The index of {{ $labels.instance }} uses more than 80% of its memory."
          description: Run `kv-client du`. Delete keys or give the nodes more memory before new keys are refused.

      - alert: KvQuotaAlmostFull
        expr: max by (job, namespace, prefix, resource) (kv_quota_used_ratio{job=~".*kv-etcd.*"}) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The prefix '{{ $labels.prefix }}' uses more than 80% of its quota of {{ $labels.resource }}."
          description: Run `kv-client du` on the prefix. Delete keys or raise the quota before writes are refused.

      # `for` is longer than the range, so a single election does not fire it.
      - alert: KvUnknownOutcomes
        expr: sum by (job, namespace) (rate(kv_requests_total{job=~".*kv-etcd.*", outcome="unknown"}[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Writes to {{ $labels.job }} end with an unknown outcome."
          description: They are not committed in time. Look for overload, slow disks and elections.

      - alert: KvHistoryCutShort
        expr: max by (job, namespace) (kv_history_cut_short{job=~".*kv-etcd.*"}) == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The history of {{ $labels.job }} is shorter than 10 minutes."
          description: Watches that fall behind fail as compacted. Give the nodes more memory or disk space.

      - alert: KvBackupStale
        expr: min by (job, namespace) (kv_backup_age_seconds{job=~".*kv-etcd.*"}) > 300
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The backups of {{ $labels.job }} lack more than the last 5 minutes."
          description: Run `kv-client status` for the reason. Check the target, its credentials and its free space.

      # Only nodes with `backup_to` count failures, and only the one that uploads reports an age.
      - alert: KvBackupNotRunning
        expr: >
          count by (job, namespace) (kv_backup_failures_total{job=~".*kv-etcd.*"})
          and max by (job, namespace) (kv_ready{job=~".*kv-etcd.*"}) == 1
          unless count by (job, namespace) (kv_backup_age_seconds{job=~".*kv-etcd.*"})
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} uploads backups."
          description: Only the leader uploads. Set `backup_to` on every node.

      - alert: KvBackupFailing
        expr: sum by (job, namespace) (rate(kv_backup_failures_total{job=~".*kv-etcd.*"}[10m])) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Backups of {{ $labels.job }} keep failing."
          description: The leader's log has the reason.

      - alert: KvBackupUnverified
        expr: >
          max by (job, namespace) (
            kv_backup_verified_age_seconds{job=~".*kv-etcd.*"} and on (job, instance) kv_ready{job=~".*kv-etcd.*"} == 1
          ) > 1800
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A node of {{ $labels.job }} could not verify the backups for 30 minutes."
          description: Run `kv-client status` for the reason. A piece may be damaged, or the target may not be shared.

      - alert: KvStandbyBehind
        expr: min by (job, namespace) (kv_follow_lag_seconds{job=~".*kv-etcd.*"}) > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The standby {{ $labels.job }} is more than a minute behind its source."
          description: "`kv-client follow status` has the reason."

      - alert: KvStandbyHalted
        expr: max by (job, namespace) (kv_follow_halted{job=~".*kv-etcd.*"}) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The standby {{ $labels.job }} has stopped following its source."
          description: "`kv-client follow status` says why, and what to do."

      - alert: KvCertificateExpiring
        expr: kv_certificate_expiry_timestamp_seconds{job=~".*kv-etcd.*"} - time() < 14 * 86400
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A certificate in {{ $labels.file }} of {{ $labels.instance }} expires within 14 days."
          description: Replace the file. The node reads it again without a restart.

      - alert: KvCertificateExpired
        expr: kv_certificate_expiry_timestamp_seconds{job=~".*kv-etcd.*"} - time() < 86400
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A certificate in {{ $labels.file }} of {{ $labels.instance }} expires within a day, or has expired."
          description: Replace the file. The node reads it again without a restart.

      - alert: KvFlowsStuck
        expr: max by (job, namespace) (kv_flows_stuck{job=~".*kv-etcd.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Flows in {{ $labels.job }} are stuck."
          description: They wait for an operator. Run `kv-client flow list`.

      - alert: KvVersionsDiffer
        expr: count by (job, namespace) (count by (job, namespace, version) (kv_build_info{job=~".*kv-etcd.*"})) > 1
        for: 6h
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.job }} run different versions."
          description: Finish the update.
