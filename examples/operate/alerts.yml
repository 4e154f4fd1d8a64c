# Prometheus alert rules for a scrape job named quorate. The thresholds suit hosts in one region.
groups:
  - name: quorate
    rules:
      # These two cover every kind of problem that `quorate health` reports.
      - alert: QuorateHealthCritical
        expr: max by (job, host, kind) (quorate_health_problems{level="critical"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} reports the critical problem {{ $labels.kind }}. Run `quorate health` against it for the remedy."
      - alert: QuorateHealthWarning
        expr: max by (job, kind, member) (quorate_health_problems{level="warning"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has the problem {{ $labels.kind }}{{ with $labels.member }} on host {{ . }}{{ end }}. Run `quorate health` for the remedy."
      - alert: QuorateHealthUnknown
        expr: up{job="quorate"} == 1 unless on (job, instance) quorate_health_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not report the cluster's health. Upgrade the host, or read its log."
      - alert: QuorateHostDown
        expr: up{job="quorate"} == 0
        for: 3m # a graceful stop closes the admin port, and then takes up to 45 s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes. Start the host, and run `quorate health` to see what the other hosts report."
      - alert: QuorateNoHost
        expr: absent(up{job="quorate"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No host responds to scrapes. Start the hosts, or check the token and CA certificate of the scrape job."
      - alert: QuorateLeaderChanges
        # In a rolling restart, each host can cause an election, and counts one more when it starts.
        expr: max by (job) (increase(quorate_leaders_total[15m])) > 2 * count by (job) (last_over_time(quorate_leaders_total[15m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader changes frequently. Check for slow disks, slow links and blocked event loops."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Disk syncs on host {{ $labels.host }} take over 250 ms. Give the host a dedicated disk."
      - alert: QuorateSlowCommits
        expr: histogram_quantile(0.99, rate(quorate_commit_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Strong writes on host {{ $labels.host }} take over 500 ms. Check disk sync latency, round-trip times and load."
      - alert: QuorateWritesFail
        expr: rate(quorate_group_proposer_ended_without_answer_total[5m]) / rate(quorate_group_proposer_submitted_total[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 5% of the strong writes on host {{ $labels.host }} get no response. Run `quorate health`."
      - alert: QuorateLoopLags
        expr: quorate_agents_health_loop_lag_seconds > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of host {{ $labels.host }} is lagging. Its log shows what blocks the loop."
      - alert: QuorateQueueStands
        expr: max by (job, queue) (quorate_agents_queues_oldest_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job has waited for 15 minutes in {{ $labels.queue }}. Start more workers."
      - alert: QuorateRunsFailed
        expr: increase(quorate_failed_runs_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Runs have failed on host {{ $labels.host }}. Run `quorate run list --status failed`."
      - alert: QuorateUndosFailed
        expr: increase(quorate_failed_undos_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "An undo has failed on host {{ $labels.host }}. Its log names the run; `quorate run cancel` retries the undo."
      - alert: QuorateJobsFailed
        expr: increase(quorate_failed_jobs_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} has counted new dead-lettered jobs. Run `quorate queue list`."
      - alert: QuorateDeadLetters
        expr: increase(quorate_failed_messages_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} has new dead letters. Run `quorate agent dead-letters` against that host, or `quorate topic dead-letters`."
      - alert: QuorateStoreBacklog
        expr: quorate_stores_replica_log_retained_bytes > 64 * 2 ^ 20
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} holds over 64 MiB of store updates for other hosts. Run `quorate store list` to see which host lacks them."
      - alert: QuorateOverloaded
        expr: sum by (job, host) (rate(quorate_overload_lines_refused_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} keeps refusing calls because of overload. Reduce the load, or add capacity."
      - alert: QuorateBackupOverdue
        expr: time() - max by (job) (quorate_last_backup_timestamp_seconds) > 25 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has had no complete backup for over a day. Run `quorate backup`, and check its schedule."
