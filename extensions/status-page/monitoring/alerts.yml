# Prometheus alert rules for the metrics of the status page. They hold for every engine.
# Test a change with `promtool test rules alerts.test.yml`.
groups:
  - name: quorate-availability
    rules:
      # The targets that are or were members, so that the job may have any name. A target that serves no metrics of quorate
      # stays recorded for as long as Prometheus tries to scrape it. The window of a day bridges a restart of Prometheus.
      - record: instance:quorate_member:known
        expr: >-
          group by (cluster, job, instance) (quorate_term)
          or (last_over_time(instance:quorate_member:known[1d]) and on (job, instance) up unless on (job, instance) quorate_term)
      # Fires while the targets are down, and for a day after they have left the service discovery.
      - alert: QuorateClusterDown
        expr: group by (cluster) (last_over_time(instance:quorate_member:known[1d])) unless on (cluster) quorate_term
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No member of cluster {{ $labels.cluster }} can be scraped. Check its processes, and the targets of Prometheus."
      # `quorate_is_leader` would not do: leaderless Paxos has no leader.
      - alert: QuorateNoQuorum
        expr: max by (cluster) (quorate_failures_tolerated) < 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no majority of working voters. `quorate status` names the cause."
      # A cluster of a single member has no peers, and never tolerates a failure.
      - alert: QuorateNoFailureTolerated
        expr: max by (cluster) (quorate_failures_tolerated) == 0 and on (cluster) quorate_peer_connected
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The next failure stops cluster {{ $labels.cluster }}. Stop no member, and see `quorate status`."
      - alert: QuorateMemberCutOff
        expr: quorate_failures_tolerated < 0 and on (cluster) quorate_failures_tolerated >= 0 unless on (cluster, node) quorate_stopped == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.cluster }} runs, but is cut off from the majority. Check its network and credentials."
      - alert: QuorateMemberStopped
        expr: quorate_stopped == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.cluster }} has stopped. Its /health names the cause."
      - alert: QuorateMemberDown
        expr: up == 0 and on (job, instance) instance:quorate_member:known
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The member at {{ $labels.instance }} cannot be scraped. Check its process, and the password of the scrape job."
      - alert: QuorateNoMetrics
        expr: absent(quorate_failures_tolerated)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No member is scraped, so the other alerts cannot fire. See the targets of Prometheus."

  # Every member reports the problems of the whole cluster, so these rules also cover members that are not scraped.
  - name: quorate-problems
    rules:
      - alert: QuorateError
        expr: max by (cluster, kind) (quorate_problems{severity="error"}) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the problem {{ $labels.kind }}. `quorate status` names the remedy."
      - alert: QuorateWarning
        expr: max by (cluster, kind) (quorate_problems{severity="warning", kind!="insecure"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the problem {{ $labels.kind }}. `quorate status` names the remedy."

  - name: quorate-members
    rules:
      - alert: QuorateReplicationLag
        expr: quorate_lag_entries > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.cluster }} does not catch up. Check its disk and network."
      - alert: QuorateApplyLag
        expr: quorate_commit_index - quorate_applied_index > 10000
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The state machine of node {{ $labels.node }} of {{ $labels.cluster }} is too slow. Reduce the load."
      - alert: QuorateArchiveLag
        expr: max by (cluster) (quorate_problems{kind="archive_lag"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "An archive of {{ $labels.cluster }} lacks recent writes. Start its archiver, or read the archiver's output."
      - alert: QuorateOutboxStuck
        expr: max by (cluster) (quorate_problems{kind="outbox_stuck"}) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The outbox of {{ $labels.cluster }} delivers no events. `quorate status` shows the last error."
      # A member that lags also has overdue timers, so the member that is furthest decides.
      - alert: QuorateTimerOverdue
        expr: min by (cluster, group) (quorate_timer_overdue_seconds) > 60
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The timers of {{ $labels.cluster }} are over 1 min late. `quorate status` shows a timer that loops or cannot fire."
      - alert: QuorateSessionsEvicted
        expr: max by (cluster) (increase(quorate_sessions_removed_total{reason="evicted"}[10m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "The session table of {{ $labels.cluster }} is full, so retries may end with unknown outcomes. Reuse and close clients."
      - alert: QuorateDiskSpaceLow
        expr: quorate_disk_free_bytes / quorate_disk_capacity_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of node {{ $labels.node }} of {{ $labels.cluster }} has less than 10 % free. Free space, or enlarge the disk."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_write_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Log writes of node {{ $labels.node }} of {{ $labels.cluster }} take over 100 ms. Check whether its disk is shared or failing."
      # The problem exists only in the last quarter of a certificate's lifetime, which exempts short-lived certificates that are renewed.
      - alert: QuorateCertificateExpiry
        expr: >-
          quorate_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          and on (cluster, node) quorate_problems{kind="certificate_expiry"} > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "A certificate of node {{ $labels.node }} of {{ $labels.cluster }} expires within 14 days, or has expired. Renew it."
      - alert: QuorateFrequentElections
        expr: increase(quorate_elections_total[10m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.cluster }} starts many elections. Look for stalls of disks, processes or the network."
      # A large state has long intervals between its snapshots, so the length of the log alone is no fault.
      - alert: QuorateNoSnapshots
        expr: >-
          quorate_last_index - quorate_snapshot_index > 300000
          and on (cluster, node) quorate_problems{kind="snapshot_failed"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The log of node {{ $labels.node }} of {{ $labels.cluster }} grows without a snapshot. Its log lines name the cause."
      - alert: QuorateSnapshotLoop
        expr: increase(quorate_snapshots_received_total[1h]) > 3
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.node }} of {{ $labels.cluster }} receives snapshot after snapshot. Raise keep_bytes_max, or reduce the load."
      - alert: QuorateUnknownOutcomes
        expr: increase(quorate_failed_total{kind="unknown"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Commands on node {{ $labels.node }} of {{ $labels.cluster }} ended with an unknown outcome. Look for a member that failed."
