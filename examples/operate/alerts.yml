# Prometheus alert rules for a scrape job named quorate. The thresholds suit hosts in one region.
groups:
  - name: quorate
    rules:
      - alert: QuorateHostDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes. Start the host, and run `quorate health` to see what the other hosts report."
      - alert: QuorateNoHost
        expr: absent(up{job="quorate"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No host responds to scrapes. Start the hosts, or check the token and CA certificate of the scrape job."
      - alert: QuorateNoQuorum
        expr: quorate_partition_reaches_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} cannot reach a majority. Start the other hosts, or repair the network."
      - alert: QuorateNoLeader
        expr: quorate_has_leader == 0 and quorate_partition_reaches_quorum == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} has no leader. Run `quorate health` to see what it is waiting for."
      - alert: QuorateLinkDown
        expr: quorate_wire_links_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} cannot send to {{ $labels.peer }}. Run `quorate reachability` for details."
      - alert: QuorateLeaderChanges
        expr: max by (job) (increase(quorate_leaders_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader changes frequently. Check for slow disks, slow links and blocked event loops."
      - alert: QuorateMemberBehind
        expr: quorate_member_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.member }} is falling behind the leader. Check its disk and network."
      - alert: QuorateDiskFull
        expr: quorate_raft_storage_full == 1 or quorate_stores_replica_log_full_now == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of host {{ $labels.host }} is not accepting writes. Free some space; the host then recovers automatically."
      - alert: QuorateDiskLow
        expr: quorate_raft_state_store_engine_free_bytes < 2 ^ 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} has less than 1 GiB of free disk space. Free some space."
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
      - alert: QuorateCertificateEnds
        expr: quorate_certificate_ends_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate ({{ $labels.certificate }}) of host {{ $labels.host }} expires within 14 days. Run `quorate certs renew`."
      - alert: QuorateCertificateRefused
        expr: quorate_certificate_files_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} rejected its new TLS files. See its log for the reason."
      - alert: QuorateLoopLags
        expr: quorate_agents_health_loop_lag_seconds > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of host {{ $labels.host }} is lagging. Its log shows what blocks the loop."
      - alert: QuorateAgentsWait
        expr: quorate_agents_placing_placer_waiting > 0 and quorate_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Some agents cannot be placed. Add a host that has their class and free capacity."
      - alert: QuorateAgentGivenUp
        expr: increase(quorate_agents_given_up_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} marked an agent as failed after repeated errors. See its log for the name."
      - alert: QuorateQueueStands
        expr: max by (job, queue) (quorate_agents_queues_oldest_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job has waited for 15 minutes in {{ $labels.queue }}. Start more workers."
      - alert: QuorateRunsSuspended
        expr: max by (job) (quorate_runs_suspended) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The current code cannot replay some runs. Run `quorate health` for the reasons, and deploy compatible code."
      - alert: QuorateAgentClassMissing
        expr: max by (job) (quorate_agents_without_class) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No host has the class of some agents. Run `quorate health` for its name, and deploy it."
      - alert: QuorateLastingErrors
        expr: quorate_lasting_errors > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Background work on host {{ $labels.host }} keeps failing. Run `quorate health` for the error."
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
