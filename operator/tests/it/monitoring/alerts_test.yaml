# For `promtool test rules`. Every series is healthy for 30 minutes and faulty afterwards.
rule_files: [../../../../charts/operator/files/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{nats_cluster="demo"}', values: 1x30 0x90 }
      - { series: 'gnatsd_healthz_status{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_config_reload_failed{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_jetstream_log_failed{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_jetstream_failed_streams{nats_cluster="demo"}', values: 0x121 }
      - { series: 'myelin_jetstream_damaged_streams{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_jetstream_set_aside_copies{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'gnatsd_varz_jetstream_stats_storage{nats_cluster="demo"}', values: 80x30 90x90 }
      - { series: 'gnatsd_varz_jetstream_config_max_storage{nats_cluster="demo"}', values: 100x121 }
      - series: 'myelin_jetstream_headroom_ratio{namespace="n", pod="demo-0", account="APP", limit="message_ids", stream_name="orders"}'
        values: 0.21x30 0.2x90
      - { series: 'myelin_jetstream_slow_syncs_total{nats_cluster="demo"}', values: 3x30 4+1x90 }
      - { series: 'myelin_slow_consumers_total{nats_cluster="demo"}', values: 3x30 4+1x90 }
      - { series: 'natsop_object_ready{nats_cluster="demo"}', values: 1x30 0x90 }
      - { series: 'natsop_certificate_expiry_seconds{nats_cluster="demo"}', values: 28800x30 18000x90 }
      - { series: 'natsop_certificate_lifetime_seconds{nats_cluster="demo"}', values: 86400x121 }
      - { series: 'myelin_jetstream_has_meta_leader{nats_cluster="demo"}', values: 1x30 0x90 }
      - { series: 'myelin_jetstream_leaderless_groups{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_jetstream_lagging_replicas{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_jetstream_digest_mismatches_total{nats_cluster="demo"}', values: 0x30 1+1x90 }
      - { series: 'myelin_jetstream_clock_skew_seconds{nats_cluster="demo"}', values: 0.5x30 -3x90 }
      - { series: 'jetstream_consumer_is_blocked{nats_cluster="demo"}', values: 0x30 1x90 }
      - { series: 'myelin_gateway_connected{nats_cluster="demo"}', values: 1x30 0x90 }
      - { series: 'myelin_leafnode_remote_connected{nats_cluster="demo"}', values: 1x30 0x90 }
      - { series: 'myelin_backup_age_seconds{nats_cluster="demo"}', values: 3700x30 7300+60x90 }
      - { series: 'myelin_backup_interval_seconds{nats_cluster="demo"}', values: 3600x121 }
      - { series: 'myelin_jetstream_problem{kind="RemovedUnread"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="Exhausted"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="Stalled"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="Full"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="DeadlineMissed"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="DeadLettersWaiting"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="SourceFailing", severity="critical"}', values: _x31 1x90 }
      - { series: 'myelin_jetstream_problem{kind="NearlyFull"}', values: _x31 1x90 }
    alert_rule_test:
      - alertname: MyelinLimitAlmostReached
        eval_time: 2h
        exp_alerts:
          - exp_labels: { severity: warning, namespace: "n", pod: demo-0, account: APP, limit: message_ids, stream_name: orders }
            exp_annotations:
              summary: n/demo-0 has 20% left of its limit for message_ids. In account APP, stream orders uses most. Shorten its duplicate_window, or raise the limit.
              runbook: docs/guides/runbooks.md#myelinlimitalmostreached
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="MyelinServerDown"}', value: 1 }
          - { labels: '{alertname="MyelinServerUnhealthy"}', value: 1 }
          - { labels: '{alertname="MyelinReloadFailed"}', value: 1 }
          - { labels: '{alertname="MyelinWalFailed"}', value: 1 }
          - { labels: '{alertname="MyelinStreamFault"}', value: 1 }
          - { labels: '{alertname="MyelinCopySetAside"}', value: 1 }
          - { labels: '{alertname="MyelinStorageAlmostFull"}', value: 1 }
          - { labels: '{alertname="MyelinLimitAlmostReached"}', value: 1 }
          - { labels: '{alertname="MyelinStreamAlmostFull"}', value: 1 }
          - { labels: '{alertname="MyelinBackupLagging"}', value: 1 }
          - { labels: '{alertname="MyelinSlowDisk"}', value: 1 }
          - { labels: '{alertname="MyelinSlowConsumers"}', value: 1 }
          - { labels: '{alertname="MyelinResourceNotReady"}', value: 1 }
          - { labels: '{alertname="MyelinCertificateExpiring"}', value: 1 }
          - { labels: '{alertname="MyelinNoMetaLeader"}', value: 1 }
          - { labels: '{alertname="MyelinLeaderlessStreams"}', value: 1 }
          - { labels: '{alertname="MyelinReplicasLagging"}', value: 1 }
          - { labels: '{alertname="MyelinReplicaDiverged"}', value: 1 }
          - { labels: '{alertname="MyelinClockSkew"}', value: 1 }
          - { labels: '{alertname="MyelinConsumerBlocked"}', value: 1 }
          - { labels: '{alertname="MyelinMessagesRemovedUnread"}', value: 1 }
          - { labels: '{alertname="MyelinJobsFailing"}', value: 1 }
          - { labels: '{alertname="MyelinConsumerStalled"}', value: 1 }
          - { labels: '{alertname="MyelinStreamRejecting"}', value: 1 }
          - { labels: '{alertname="MyelinDeadlineMissed"}', value: 1 }
          - { labels: '{alertname="MyelinDeadLettersWaiting"}', value: 1 }
          - { labels: '{alertname="MyelinCriticalProblem"}', value: 1 }
          - { labels: '{alertname="MyelinGatewayDown"}', value: 1 }
          - { labels: '{alertname="MyelinLeafnodeDown"}', value: 1 }
