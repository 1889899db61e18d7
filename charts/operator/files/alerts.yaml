# Prometheus alert rules. Server targets need the labels namespace, pod and nats_cluster.
# Each expression ends in one comparison: the tests remove it and check that the rest returns data.
# The runbook annotation is a path in the repository. The release workflow turns it into a runbook_url.
groups:
  - name: myelin-servers
    rules:
      - alert: MyelinServerDown
        expr: up{nats_cluster!=""} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot be scraped. Check the pod's events and log."
          runbook: docs/guides/runbooks.md#myelinserverdown
      - alert: MyelinServerUnhealthy
        expr: gnatsd_healthz_status{nats_cluster!=""} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} is unhealthy. See /healthz?details=1."
          runbook: docs/guides/runbooks.md#myelinserverunhealthy
      - alert: MyelinNoMetaLeader
        expr: myelin_jetstream_has_meta_leader == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} sees no JetStream meta leader. Check quorum."
          runbook: docs/guides/runbooks.md#myelinnometaleader
      - alert: MyelinLeaderlessStreams
        expr: myelin_jetstream_leaderless_groups > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} holds streams that have no leader."
          runbook: docs/guides/runbooks.md#myelinleaderlessstreams
      - alert: MyelinReplicasLagging
        expr: myelin_jetstream_lagging_replicas > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} leads streams whose replicas are behind."
          runbook: docs/guides/runbooks.md#myelinreplicaslagging
      - alert: MyelinReplicaDiverged
        expr: increase(myelin_jetstream_digest_mismatches_total[1h]) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} had a replica that differed from its peers."
          runbook: docs/guides/runbooks.md#myelinreplicadiverged
      - alert: MyelinClockSkew
        expr: abs(myelin_jetstream_clock_skew_seconds) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.namespace }}/{{ $labels.pod }} differs from the cluster's. Check NTP on its node."
          runbook: docs/guides/runbooks.md#myelinclockskew
      - alert: MyelinReloadFailed
        expr: myelin_config_reload_failed > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has refused a reload, and runs its earlier configuration. Its log has the reason."
          runbook: docs/guides/runbooks.md#myelinreloadfailed
      - alert: MyelinWalFailed
        expr: myelin_jetstream_log_failed > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot write its WAL. Check the volume."
          runbook: docs/guides/runbooks.md#myelinwalfailed
      - alert: MyelinStreamFault
        expr: myelin_jetstream_failed_streams + myelin_jetstream_damaged_streams > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has failed or damaged streams. See /healthz?details=1."
          runbook: docs/guides/runbooks.md#myelinstreamfault
      - alert: MyelinCopySetAside
        expr: myelin_jetstream_set_aside_copies > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} may hold messages that their stream lacks. Run myelin set-aside list."
          runbook: docs/guides/runbooks.md#myelincopysetaside
      - alert: MyelinStorageAlmostFull
        expr: gnatsd_varz_jetstream_stats_storage{nats_cluster!=""} / gnatsd_varz_jetstream_config_max_storage > 0.85
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} uses over 85% of its file storage. Grow the volume."
          runbook: docs/guides/runbooks.md#myelinstoragealmostfull
      - alert: MyelinLimitAlmostReached
        expr: myelin_jetstream_headroom_ratio <= 0.2
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: >-
            {{ $labels.namespace }}/{{ $labels.pod }} has {{ $value | humanizePercentage }} left of its limit for {{ $labels.limit }}.
            In account {{ $labels.account }}, stream {{ $labels.stream_name }} uses most.
            {{ if eq $labels.limit "message_ids" }}Shorten its duplicate_window{{ else }}Remove messages{{ end }}, or raise the limit.
          runbook: docs/guides/runbooks.md#myelinlimitalmostreached
      - alert: MyelinBackupLagging
        expr: myelin_backup_age_seconds - 2 * myelin_backup_interval_seconds > 60
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} leads streams whose backup is behind. See the NatsCluster's BackupHealthy condition."
          runbook: docs/guides/runbooks.md#myelinbackuplagging
      - alert: MyelinSlowDisk
        expr: increase(myelin_jetstream_slow_syncs_total[10m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "WAL syncs on {{ $labels.namespace }}/{{ $labels.pod }} repeatedly take over a second."
          runbook: docs/guides/runbooks.md#myelinslowdisk
      - alert: MyelinSlowConsumers
        expr: increase(myelin_slow_consumers_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} disconnected a slow {{ $labels.kind }}."
          runbook: docs/guides/runbooks.md#myelinslowconsumers
      - alert: MyelinConsumerBlocked
        expr: jetstream_consumer_is_blocked > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Consumer {{ $labels.consumer_name }} of stream {{ $labels.stream_name }} in {{ $labels.namespace }} holds back so many messages that new ordering keys wait. See subjects_ack_pending.busiest in its info."
          runbook: docs/guides/runbooks.md#myelinconsumerblocked
      - alert: MyelinMessagesRemovedUnread
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind=~"RemovedUnread"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Consumer {{ $labels.consumer_name }} of stream {{ $labels.stream_name }} in {{ $labels.namespace }} loses messages to the stream's limits ({{ $labels.kind }})."
          runbook: docs/guides/runbooks.md#myelinmessagesremovedunread
      - alert: MyelinJobsFailing
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind=~"Failing|Exhausted|Terminated|DeadLetters|DeadLettersPending"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Consumer {{ $labels.consumer_name }} of stream {{ $labels.stream_name }} in {{ $labels.namespace }} has failing jobs ({{ $labels.kind }})."
          runbook: docs/guides/runbooks.md#myelinjobsfailing
      - alert: MyelinConsumerStalled
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind=~"NoReaders|Stalled|AckLimitReached|KeyBlocked|FallingBehind|AheadOfStream"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Consumer {{ $labels.consumer_name }} of stream {{ $labels.stream_name }} in {{ $labels.namespace }} does not keep up ({{ $labels.kind }})."
          runbook: docs/guides/runbooks.md#myelinconsumerstalled
      - alert: MyelinStreamRejecting
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind=~"Full|Rejecting"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream_name }} in {{ $labels.namespace }} rejects publishes ({{ $labels.kind }})."
          runbook: docs/guides/runbooks.md#myelinstreamrejecting
      - alert: MyelinStreamAlmostFull
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind="NearlyFull"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream_name }} in {{ $labels.namespace }} is at 80% of its max_bytes or max_msgs, and rejects publishes when full. Raise the limit, or remove messages."
          runbook: docs/guides/runbooks.md#myelinstreamalmostfull
      - alert: MyelinDeadlineMissed
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind="DeadlineMissed"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Messages of consumer {{ $labels.consumer_name }} of stream {{ $labels.stream_name }} in {{ $labels.namespace }} wait longer than its deadline."
          runbook: docs/guides/runbooks.md#myelindeadlinemissed
      - alert: MyelinDeadLettersWaiting
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{kind="DeadLettersWaiting"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Stream {{ $labels.stream_name }} in {{ $labels.namespace }} holds dead letters. Replay or discard them."
          runbook: docs/guides/runbooks.md#myelindeadletterswaiting
      - alert: MyelinCriticalProblem
        expr: max by (namespace, nats_cluster, account, stream_name, consumer_name, kind) (myelin_jetstream_problem{severity="critical", kind!~"RemovedUnread|DeadLettersPending|DeadlineMissed|Full"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.kind }} in account {{ $labels.account }} in {{ $labels.namespace }}{{ with $labels.stream_name }}, stream {{ . }}{{ end }}. Request $JS.API.PROBLEMS for the details."
          runbook: docs/guides/runbooks.md#myelincriticalproblem
      - alert: MyelinGatewayDown
        expr: myelin_gateway_connected == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} has no gateway to {{ $labels.remote_gateway_name }}."
          runbook: docs/guides/runbooks.md#myelingatewaydown
      - alert: MyelinLeafnodeDown
        expr: myelin_leafnode_remote_connected == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.pod }} is not connected to the hub {{ $labels.remote }}."
          runbook: docs/guides/runbooks.md#myelinleafnodedown
  - name: myelin-operator
    rules:
      - alert: MyelinResourceNotReady
        expr: natsop_object_ready == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is not ready. See its conditions."
          runbook: docs/guides/runbooks.md#myelinresourcenotready
      - alert: MyelinCertificateExpiring
        expr: natsop_certificate_expiry_seconds / clamp_max(natsop_certificate_lifetime_seconds / 4, 14 * 86400) < 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.namespace }}/{{ $labels.name }} expires soon and has not been renewed."
          runbook: docs/guides/runbooks.md#myelincertificateexpiring
