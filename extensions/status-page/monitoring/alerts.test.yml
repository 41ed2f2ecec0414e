# Tests of alerts.yml, for `promtool test rules`. Each check lists all alerts that fire, so a false alert fails it, too.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: healthy leaderless cluster under load
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x30 }
      - { series: 'quorate_is_leader{cluster="kv",node="1"}', values: 0x30 }
      - { series: 'quorate_failures_tolerated{cluster="kv",node="2"}', values: 1x30 }
      - { series: 'quorate_is_leader{cluster="kv",node="2"}', values: 0x30 }
      - { series: 'quorate_failures_tolerated{cluster="kv",node="3"}', values: 1x30 }
      - { series: 'quorate_is_leader{cluster="kv",node="3"}', values: 0x30 }
      - { series: 'quorate_peer_connected{cluster="kv",node="1",peer="2"}', values: 1x30 }
      - { series: 'quorate_stopped{cluster="kv",node="1"}', values: 0x30 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="no_leader",severity="error"}', values: 0x30 }
      - { series: 'quorate_lag_entries{cluster="kv",node="1"}', values: 0x30 }
      - { series: 'quorate_last_index{cluster="kv",node="1"}', values: 900+1000x30 }
      - { series: 'quorate_commit_index{cluster="kv",node="1"}', values: 500+1000x30 }
      - { series: 'quorate_applied_index{cluster="kv",node="1"}', values: 0+1000x30 }
      - { series: 'quorate_snapshot_index{cluster="kv",node="1"}', values: 0x30 }
      - { series: 'quorate_failed_total{cluster="kv",node="1",kind="refused"}', values: 0+5x30 }
    promql_expr_test:
      - eval_time: 30m
        expr: &firing count by (alertname, node, kind, instance) (ALERTS{alertstate="firing"})
        exp_samples: []

  - name: single member
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 0x30 }
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples: []

  - name: majority lost, and back
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1 -1x4 1x5 }
      - { series: 'quorate_peer_connected{cluster="kv",node="1",peer="2"}', values: 1 0x4 1x5 }
    promql_expr_test:
      - eval_time: 1m
        expr: *firing
        exp_samples: []
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateNoQuorum"}', value: 1 }
      - eval_time: 7m
        expr: *firing
        exp_samples: []

  - name: member cut off, and back
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1 0x9 1x5 }
      - { series: 'quorate_failures_tolerated{cluster="kv",node="2"}', values: 1 0x9 1x5 }
      - { series: 'quorate_failures_tolerated{cluster="kv",node="3"}', values: 1 -1x9 1x5 }
      - { series: 'quorate_peer_connected{cluster="kv",node="1",peer="3"}', values: 1 0x9 1x5 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateMemberCutOff",node="3"}', value: 1 }
      - eval_time: 8m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateMemberCutOff",node="3"}', value: 1 }
          - { labels: '{alertname="QuorateNoFailureTolerated"}', value: 1 }
      - eval_time: 12m
        expr: *firing
        exp_samples: []

  - name: healthy cluster does not hide another cluster without a majority
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: -1x5 }
      - { series: 'quorate_failures_tolerated{cluster="other",node="1"}', values: 1x5 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateNoQuorum"}', value: 1 }

  - name: stopped member is not called cut off
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_failures_tolerated{cluster="kv",node="3"}', values: -1x5 }
      - { series: 'quorate_stopped{cluster="kv",node="3"}', values: 1x5 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateMemberStopped",node="3"}', value: 1 }

  - name: member down, beside a target of another service
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_term{cluster="kv",node="1",job="kv",instance="a"}', values: 0x90 }
      - { series: 'quorate_term{cluster="kv",node="2",job="kv",instance="b"}', values: 0 stale }
      - { series: 'up{job="kv",instance="b"}', values: 1 0x30 }
      - { series: 'up{job="web",instance="c"}', values: 1 0x30 }
    promql_expr_test:
      - eval_time: 30m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateMemberDown",instance="b"}', value: 1 }

  # The targets of `kv` are down for 25 hours. The targets of `gone` vanish.
  - name: clusters wholly down beside a healthy cluster
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="other",node="1"}', values: 1x1510 }
      - { series: 'quorate_term{cluster="other",node="1",job="other",instance="z"}', values: 1x1510 }
      - { series: 'quorate_term{cluster="kv",node="1",job="kv",instance="a"}', values: 1 stale _x1500 1x10 }
      - { series: 'quorate_term{cluster="kv",node="2",job="kv",instance="b"}', values: 1 stale _x1500 1x10 }
      - { series: 'up{job="kv",instance="a"}', values: 1 0x1500 1x10 }
      - { series: 'up{job="kv",instance="b"}', values: 1 0x1500 1x10 }
      - { series: 'quorate_term{cluster="gone",node="1",job="gone",instance="c"}', values: 1 stale }
      - { series: 'up{job="gone",instance="c"}', values: 1 stale }
    promql_expr_test:
      - eval_time: 3m
        expr: &firing_by_cluster count by (alertname, cluster, severity) (ALERTS{alertstate="firing"})
        exp_samples: &both_down
          - { labels: '{alertname="QuorateClusterDown",cluster="kv",severity="critical"}', value: 1 }
          - { labels: '{alertname="QuorateClusterDown",cluster="gone",severity="critical"}', value: 1 }
          - { labels: '{alertname="QuorateMemberDown",severity="warning"}', value: 2 }
      - eval_time: 23h
        expr: *firing_by_cluster
        exp_samples: *both_down
      - eval_time: 25h
        expr: *firing_by_cluster
        exp_samples:
          - { labels: '{alertname="QuorateClusterDown",cluster="kv",severity="critical"}', value: 1 }
          - { labels: '{alertname="QuorateMemberDown",severity="warning"}', value: 2 }
      - eval_time: 25h5m
        expr: *firing_by_cluster
        exp_samples: []

  - name: member that moves to another target is not down
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 0x30 }
      - { series: 'quorate_term{cluster="kv",node="1",job="kv",instance="a"}', values: 1 stale }
      - { series: 'up{job="kv",instance="a"}', values: 1 stale }
      - { series: 'quorate_term{cluster="kv",node="1",job="kv",instance="b"}', values: _ _ 1x30 }
      - { series: 'up{job="kv",instance="b"}', values: _ _ 1x30 }
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []

  - name: nothing scraped
    interval: 1m
    input_series:
      - { series: 'up{job="kv",instance="a"}', values: 0x10 }
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateNoMetrics"}', value: 1 }

  - name: problems alert once for each kind, and clear
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="disk_full",severity="error"}', values: 1x15 0x5 }
      - { series: 'quorate_problems{cluster="kv",node="2",kind="disk_full",severity="error"}', values: 1x15 0x5 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="clock_skew",severity="warning"}', values: 1x15 0x5 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateError",kind="disk_full"}', value: 1 }
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateError",kind="disk_full"}', value: 1 }
          - { labels: '{alertname="QuorateWarning",kind="clock_skew"}', value: 1 }
      - eval_time: 17m
        expr: *firing
        exp_samples: []

  - name: lasting lag alerts, and a short catch-up does not
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_lag_entries{cluster="kv",node="2"}', values: 900 50 0x10 }
      - { series: 'quorate_lag_entries{cluster="kv",node="3"}', values: 834x10 }
      - { series: 'quorate_commit_index{cluster="kv",node="1"}', values: 0+20000x10 }
      - { series: 'quorate_applied_index{cluster="kv",node="1"}', values: 0+1000x10 }
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateReplicationLag",node="3"}', value: 1 }
          - { labels: '{alertname="QuorateApplyLag",node="1"}', value: 1 }

  - name: dead archiver
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="archive_lag",severity="warning"}', values: 1x5 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateArchiveLag"}', value: 1 }

  - name: stuck outbox, late timers and evicted sessions
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="outbox_stuck",severity="warning"}', values: 0x9 1x5 }
      - { series: 'quorate_timer_overdue_seconds{cluster="kv",node="1"}', values: 0x9 90x5 }
      - { series: 'quorate_timer_overdue_seconds{cluster="kv",node="2"}', values: 90x15 }
      - { series: 'quorate_sessions_removed_total{cluster="kv",node="1",reason="expired"}', values: 0+5x15 }
      - { series: 'quorate_sessions_removed_total{cluster="kv",node="1",reason="evicted"}', values: 0x9 3x5 }
    promql_expr_test:
      - eval_time: 9m
        expr: *firing
        exp_samples: []
      - eval_time: 13m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateOutboxStuck"}', value: 1 }
          - { labels: '{alertname="QuorateTimerOverdue"}', value: 1 }
          - { labels: '{alertname="QuorateSessionsEvicted"}', value: 1 }

  - name: disk nearly full
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_disk_free_bytes{cluster="kv",node="1"}', values: 9x10 }
      - { series: 'quorate_disk_capacity_bytes{cluster="kv",node="1"}', values: 100x10 }
      - { series: 'quorate_disk_free_bytes{cluster="kv",node="2"}', values: 11x10 }
      - { series: 'quorate_disk_capacity_bytes{cluster="kv",node="2"}', values: 100x10 }
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateDiskSpaceLow",node="1"}', value: 1 }

  - name: slow disk
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_write_seconds_bucket{cluster="kv",node="1",le="0.1"}', values: 0+90x15 }
      - { series: 'quorate_write_seconds_bucket{cluster="kv",node="1",le="0.5"}', values: 0+100x15 }
      - { series: 'quorate_write_seconds_bucket{cluster="kv",node="1",le="+Inf"}', values: 0+100x15 }
      - { series: 'quorate_write_seconds_bucket{cluster="kv",node="2",le="0.1"}', values: 0+100x15 }
      - { series: 'quorate_write_seconds_bucket{cluster="kv",node="2",le="0.5"}', values: 0+100x15 }
      - { series: 'quorate_write_seconds_bucket{cluster="kv",node="2",le="+Inf"}', values: 0+100x15 }
    promql_expr_test:
      - eval_time: 12m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateSlowDisk",node="1"}', value: 1 }

  - name: certificate with 13 days left, beside one with 15 days
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{cluster="kv",node="1"}', values: 1123200x10 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{cluster="kv",node="2"}', values: 1296000x10 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="certificate_expiry",severity="warning"}', values: 1x10 }
      - { series: 'quorate_problems{cluster="kv",node="2",kind="certificate_expiry",severity="warning"}', values: 1x10 }
    promql_expr_test:
      - eval_time: 6m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateCertificateExpiry",node="1"}', value: 1 }

  - name: short-lived certificate that is renewed in time
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_certificate_expiry_timestamp_seconds{cluster="kv",node="1"}', values: 86400x10 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="certificate_expiry",severity="warning"}', values: 0x10 }
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples: []

  - name: frequent elections, and a single failover
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_elections_total{cluster="kv",node="1"}', values: 0+1x10 }
      - { series: 'quorate_elections_total{cluster="kv",node="2"}', values: 0x5 1x5 }
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateFrequentElections",node="1"}', value: 1 }

  - name: snapshots missing or repeated
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_last_index{cluster="kv",node="1"}', values: 400000x60 }
      - { series: 'quorate_snapshot_index{cluster="kv",node="1"}', values: 0x60 }
      - { series: 'quorate_problems{cluster="kv",node="1",kind="snapshot_failed",severity="warning"}', values: 0x52 1x8 }
      - { series: 'quorate_last_index{cluster="kv",node="2"}', values: 400000x60 }
      - { series: 'quorate_snapshot_index{cluster="kv",node="2"}', values: 0x60 }
      - { series: 'quorate_snapshots_received_total{cluster="kv",node="2"}', values: 0x10 1x10 2x10 3x10 4x20 }
      - { series: 'quorate_snapshots_received_total{cluster="kv",node="3"}', values: 0x10 1x50 }
    promql_expr_test:
      - eval_time: 60m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateNoSnapshots",node="1"}', value: 1 }
          - { labels: '{alertname="QuorateSnapshotLoop",node="2"}', value: 1 }

  - name: unknown outcome
    interval: 1m
    input_series:
      - { series: 'quorate_failures_tolerated{cluster="kv",node="1"}', values: 1x90 }
      - { series: 'quorate_failed_total{cluster="kv",node="1",kind="unknown"}', values: 0 0 1x20 }
    promql_expr_test:
      - eval_time: 3m
        expr: *firing
        exp_samples:
          - { labels: '{alertname="QuorateUnknownOutcomes",node="1",kind="unknown"}', value: 1 }
      - eval_time: 15m
        expr: *firing
        exp_samples: []
