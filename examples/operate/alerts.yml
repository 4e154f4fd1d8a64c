# Alert rules for Prometheus, for a scrape job called quorate. The bounds suit hosts in one region.
groups:
  - name: quorate
    rules:
      - alert: QuorateHostDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus. Start it; `quorate health` says what the others see."
      - alert: QuorateNoHost
        expr: absent(up{job="quorate"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No host answers Prometheus. Start them, or check the token and the authority of the scrape."
      - alert: QuorateNoQuorum
        expr: quorate_partition_reaches_quorum == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} reaches no majority. Start the others, or mend the network."
      - alert: QuorateNoLeader
        expr: quorate_has_leader == 0 and quorate_partition_reaches_quorum == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.host }} knows no leader. `quorate health` says what it waits for."
      - alert: QuorateLinkDown
        expr: quorate_wire_links_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} cannot send to {{ $labels.peer }}. `quorate reachability` says why."
      - alert: QuorateLeaderChanges
        expr: max by (job) (increase(quorate_leaders_total[15m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The leader changes all the time. Look for slow disks, slow links and blocked loops."
      - alert: QuorateMemberBehind
        expr: quorate_member_lag_entries > 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.member }} does not keep up. Look at its disk and its link."
      - alert: QuorateDiskFull
        expr: quorate_raft_storage_full == 1 or quorate_stores_replica_log_full_now == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of host {{ $labels.host }} takes no writes. Make room; it goes on by itself."
      - alert: QuorateDiskLow
        expr: quorate_raft_state_store_engine_free_bytes < 2 ^ 30
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} has less than 1 GiB of disk left. Make room."
      - alert: QuorateSlowDisk
        expr: histogram_quantile(0.99, rate(quorate_sync_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Syncs of host {{ $labels.host }} take over 250 ms. Give it a disk of its own."
      - alert: QuorateSlowCommits
        expr: histogram_quantile(0.99, rate(quorate_commit_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Strong writes of host {{ $labels.host }} take over 500 ms. Compare syncs, round trips and load."
      - alert: QuorateWritesFail
        expr: rate(quorate_group_proposer_ended_without_answer_total[5m]) / rate(quorate_group_proposer_submitted_total[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Over 5 % of the strong writes of host {{ $labels.host }} get no answer. Ask `quorate health`."
      - alert: QuorateCertificateEnds
        expr: quorate_certificate_ends_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate ({{ $labels.certificate }}) of host {{ $labels.host }} ends within 14 days. See `quorate certs renew`."
      - alert: QuorateCertificateRefused
        expr: quorate_certificate_files_refused == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} does not use its new TLS files. Its log says why."
      - alert: QuorateLoopLags
        expr: quorate_agents_health_loop_lag_seconds > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The event loop of host {{ $labels.host }} lags. Its log names what blocks it."
      - alert: QuorateAgentsWait
        expr: quorate_agents_placing_placer_waiting > 0 and quorate_is_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Agents find no host. Add one that runs their class and has room."
      - alert: QuorateAgentGivenUp
        expr: increase(quorate_agents_given_up_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Host {{ $labels.host }} gave up an agent that broke too often. Its log names it."
      - alert: QuorateQueueStands
        expr: max by (job, queue) (quorate_agents_queues_oldest_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job has waited for 15 minutes in {{ $labels.queue }}. Start more workers."
