# promtool test rules alerts_test.yml
# Each alert is tested with 30 healthy minutes followed by 30 minutes of the fault.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'quorate_health_problems{job="quorate",host="a",kind="no_space",level="critical",member="b"}', values: 0x30 1x30}
    alert_rule_test:
      - {alertname: QuorateHealthCritical, eval_time: 30m}
      - alertname: QuorateHealthCritical
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, host: a, kind: no_space}
            exp_annotations: {summary: "Host a reports the critical problem no_space. Run `quorate health` against it for the remedy."}
  - interval: 1m
    input_series:
      - {series: 'quorate_health_problems{job="quorate",host="a",kind="down",level="warning",member="c"}', values: 0x30 1x30}
      - {series: 'quorate_health_problems{job="quorate",host="b",kind="down",level="warning",member="c"}', values: 0x30 1x30}
      - {series: 'quorate_health_problems{job="quorate",host="a",kind="paused",level="warning"}', values: 0x30 1x30}
    alert_rule_test:
      - {alertname: QuorateHealthWarning, eval_time: 30m}
      - alertname: QuorateHealthWarning
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, kind: down, member: c}
            exp_annotations: {summary: "The cluster has the problem down on host c. Run `quorate health` for the remedy."}
          - exp_labels: {severity: warning, job: quorate, kind: paused}
            exp_annotations: {summary: "The cluster has the problem paused. Run `quorate health` for the remedy."}
  - interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a:7501"}', values: 1x60}
      - {series: 'quorate_health_problems{job="quorate",instance="a:7501",kind="down",level="warning"}', values: 0+0x30}
    alert_rule_test:
      - {alertname: QuorateHealthUnknown, eval_time: 30m}
      - alertname: QuorateHealthUnknown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: "a:7501"}
            exp_annotations: {summary: "a:7501 does not report the cluster's health. Upgrade the host, or read its log."}
  - interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a:7501"}', values: 1x30 0x30}
    alert_rule_test:
      - {alertname: QuorateHostDown, eval_time: 30m}
      - alertname: QuorateHostDown
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, instance: "a:7501"}
            exp_annotations: {summary: "a:7501 does not respond to scrapes. Start the host, and run `quorate health` to see what the other hosts report."}
  - interval: 1m
    input_series:
      - {series: 'up{job="quorate",host="a"}', values: 1x30 0x30}
    alert_rule_test:
      - {alertname: QuorateNoHost, eval_time: 30m}
      - alertname: QuorateNoHost
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No host responds to scrapes. Start the hosts, or check the token and CA certificate of the scrape job."}
  - interval: 1m
    input_series:
      - {series: 'quorate_leaders_total{job="quorate",host="a"}', values: 0x30 1+1x30}
    alert_rule_test:
      - {alertname: QuorateLeaderChanges, eval_time: 30m}
      - alertname: QuorateLeaderChanges
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations: {summary: "The leader changes frequently. Check for slow disks, slow links and blocked event loops."}
  - interval: 1m
    input_series:
      - {series: 'quorate_sync_seconds_bucket{job="quorate",host="a",le="0.01"}', values: 0+100x30 3000x30}
      - {series: 'quorate_sync_seconds_bucket{job="quorate",host="a",le="5.0"}', values: 0+100x61}
      - {series: 'quorate_sync_seconds_bucket{job="quorate",host="a",le="+Inf"}', values: 0+100x61}
    alert_rule_test:
      - {alertname: QuorateSlowDisk, eval_time: 30m}
      - alertname: QuorateSlowDisk
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Disk syncs on host a take over 250 ms. Give the host a dedicated disk."}
  - interval: 1m
    input_series:
      - {series: 'quorate_commit_seconds_bucket{job="quorate",host="a",le="0.01"}', values: 0+100x30 3000x30}
      - {series: 'quorate_commit_seconds_bucket{job="quorate",host="a",le="5.0"}', values: 0+100x61}
      - {series: 'quorate_commit_seconds_bucket{job="quorate",host="a",le="+Inf"}', values: 0+100x61}
    alert_rule_test:
      - {alertname: QuorateSlowCommits, eval_time: 30m}
      - alertname: QuorateSlowCommits
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Strong writes on host a take over 500 ms. Check disk sync latency, round-trip times and load."}
  - interval: 1m
    input_series:
      - {series: 'quorate_group_proposer_ended_without_answer_total{job="quorate",host="a"}', values: 0x30 10+10x30}
      - {series: 'quorate_group_proposer_submitted_total{job="quorate",host="a"}', values: 0x30 100+100x30}
    alert_rule_test:
      - {alertname: QuorateWritesFail, eval_time: 30m}
      - alertname: QuorateWritesFail
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Over 5% of the strong writes on host a get no response. Run `quorate health`."}
  - interval: 1m
    input_series:
      - {series: 'quorate_agents_health_loop_lag_seconds{job="quorate",host="a"}', values: 0x30 1x30}
    alert_rule_test:
      - {alertname: QuorateLoopLags, eval_time: 30m}
      - alertname: QuorateLoopLags
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "The event loop of host a is lagging. Its log shows what blocks the loop."}
  - interval: 1m
    input_series:
      - {series: 'quorate_agents_queues_oldest_seconds{job="quorate",host="a",queue="ocr"}', values: 1x30 1000x30}
    alert_rule_test:
      - {alertname: QuorateQueueStands, eval_time: 30m}
      - alertname: QuorateQueueStands
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, queue: ocr}
            exp_annotations: {summary: "A job has waited for 15 minutes in ocr. Start more workers."}
  - interval: 1m
    input_series:
      - {series: 'quorate_failed_messages_total{job="quorate",host="a"}', values: 0x30 1+1x30}
    alert_rule_test:
      - {alertname: QuorateDeadLetters, eval_time: 30m}
      - alertname: QuorateDeadLetters
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Host a has new dead letters. Run `quorate agent dead-letters` against that host, or `quorate topic dead-letters`."}
  - interval: 1m
    input_series:
      - {series: 'quorate_stores_replica_log_retained_bytes{job="quorate",host="a"}', values: 1000x30 100000000x30}
    alert_rule_test:
      - {alertname: QuorateStoreBacklog, eval_time: 30m}
      - alertname: QuorateStoreBacklog
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Host a holds over 64 MiB of store updates for other hosts. Run `quorate store list` to see which host lacks them."}
  - interval: 1m
    input_series:
      - {series: 'quorate_overload_lines_refused_total{job="quorate",host="a"}', values: 0x30 10+10x30}
    alert_rule_test:
      - {alertname: QuorateOverloaded, eval_time: 30m}
      - alertname: QuorateOverloaded
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Host a keeps refusing calls because of overload. Reduce the load, or add capacity."}
  - interval: 1m
    input_series:
      - {series: 'quorate_failed_runs_total{job="quorate",host="a"}', values: 0x30 1+1x30}
    alert_rule_test:
      - {alertname: QuorateRunsFailed, eval_time: 30m}
      - alertname: QuorateRunsFailed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Runs have failed on host a. Run `quorate run list --status failed`."}
  - interval: 1m
    input_series:
      - {series: 'quorate_failed_undos_total{job="quorate",host="a"}', values: 0x30 1+1x30}
    alert_rule_test:
      - {alertname: QuorateUndosFailed, eval_time: 30m}
      - alertname: QuorateUndosFailed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: critical, job: quorate, host: a}
            exp_annotations: {summary: "An undo has failed on host a. Its log names the run; `quorate run cancel` retries the undo."}
  - interval: 1m
    input_series:
      - {series: 'quorate_failed_jobs_total{job="quorate",host="a"}', values: 0x30 1+1x30}
    alert_rule_test:
      - {alertname: QuorateJobsFailed, eval_time: 30m}
      - alertname: QuorateJobsFailed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate, host: a}
            exp_annotations: {summary: "Host a has counted new dead-lettered jobs. Run `quorate queue list`."}
  - interval: 1m
    input_series:
      - {series: 'quorate_last_backup_timestamp_seconds{job="quorate",host="a"}', values: 60x1620}
    alert_rule_test:
      - {alertname: QuorateBackupOverdue, eval_time: 25h}
      - alertname: QuorateBackupOverdue
        eval_time: 27h
        exp_alerts:
          - exp_labels: {severity: warning, job: quorate}
            exp_annotations: {summary: "The cluster has had no complete backup for over a day. Run `quorate backup`, and check its schedule."}
