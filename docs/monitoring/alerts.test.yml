rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      # Node 2 is isolated; the other nodes have a leader until the second minute.
      - {series: 'aspen_shard_has_leader{node="1",shard="3"}', values: '1x8 0x20'}
      - {series: 'aspen_shard_has_leader{node="2",shard="3"}', values: '0x30'}
      - {series: 'aspen_replica_failed{node="1",shard="3"}', values: '1x40'}
      - {series: 'aspen_replica_lag_entries{node="1",shard="3"}', values: '0+20000x40'}
      - {series: 'aspen_clock_ahead_seconds{node="1"}', values: '-90x40'}
      - {series: 'node_textfile_mtime_seconds{file="aspen.prom"}', values: '0x40'}
      - {series: 'aspen_log_commit_duration_seconds_bucket{node="1",le="0.131072"}', values: '0+0x60'}
      - {series: 'aspen_log_commit_duration_seconds_bucket{node="1",le="0.524288"}', values: '0+100x60'}
      - {series: 'aspen_log_commit_duration_seconds_bucket{node="1",le="+Inf"}', values: '0+100x60'}
    alert_rule_test:
      - {eval_time: 90s, alertname: AspenNoLeader}
      - eval_time: 3m
        alertname: AspenNoLeader
        exp_alerts:
          - exp_labels: {severity: page, shard: "3"}
            exp_annotations:
              summary: Shard 3 has no leader and cannot accept writes.
              remedy: Restore a quorum. `aspen status` lists the replicas that are down.
      - {eval_time: 4m, alertname: AspenReplicaFailed}
      - eval_time: 6m
        alertname: AspenReplicaFailed
        exp_alerts:
          - exp_labels: {severity: page, shard: "3", node: "1"}
            exp_annotations:
              summary: The replica of shard 3 on node 1 has stopped.
              remedy: Run `aspen status` for the cause and the recommended action.
      - eval_time: 8m
        alertname: AspenReplicaBehind
        exp_alerts:
          - exp_labels: {severity: ticket, shard: "3", node: "1"}
            exp_annotations:
              summary: Node 1 is lagging on shard 3.
              remedy: Check CPU and disk load, and `aspen function stats` for expensive functions.
      - eval_time: 2m
        alertname: AspenClockWrong
        exp_alerts:
          - exp_labels: {severity: ticket, node: "1"}
            exp_annotations:
              summary: The clock on node 1 is 90 s off from the majority.
              remedy: Synchronize the clock, for example with NTP.
      - eval_time: 3m
        alertname: AspenNodeSilent
        exp_alerts:
          - exp_labels: {severity: page, file: aspen.prom}
            exp_annotations:
              summary: An Aspen node has not written its metrics for a minute.
              remedy: The node has crashed or its disk is full. Check its log and restart it.
      - eval_time: 12m
        alertname: AspenSlowDisk
        exp_alerts:
          - exp_labels: {severity: ticket, node: "1"}
            exp_annotations:
              summary: The p99 log commit latency exceeds 100 ms on node 1.
              remedy: Every write waits for this disk. Check for other processes using it.
  - interval: 1m
    input_series:
      - series: aspen_backup_saved_timestamp_seconds
        values: 0+60x10 600x10
    alert_rule_test:
      - eval_time: 14m
        alertname: AspenBackupBehind
      - eval_time: 16m
        alertname: AspenBackupBehind
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: The continuous backup is more than five minutes behind.
              remedy: Restart `aspen backup follow` before change log retention expires.
  - interval: 1m
    input_series:
      - series: aspen_check_problems{check="replica_stalled"}
        values: 0 1 0 1 1 1
    alert_rule_test:
      - eval_time: 4m
        alertname: AspenCheckFails
      - eval_time: 5m
        alertname: AspenCheckFails
        exp_alerts:
          - exp_labels: {severity: page, check: replica_stalled}
            exp_annotations:
              summary: Health check replica_stalled is failing.
              remedy: Run `aspen status` for the affected nodes and the recommended action.
  - interval: 1m
    input_series:
      - series: aspen_jobs_failed
        values: 0 0 1 1
    alert_rule_test:
      - eval_time: 2m
        alertname: AspenJobFailed
      - eval_time: 3m
        alertname: AspenJobFailed
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: A schema change has failed and was undone.
              remedy: Run `aspen table jobs`. Deploy again, or dismiss it with `aspen table cancel`.
  - interval: 1m
    input_series:
      - series: aspen_jobs_stalled_seconds
        values: 300 300 301 301
    alert_rule_test:
      - eval_time: 2m
        alertname: AspenJobStalled
      - eval_time: 3m
        alertname: AspenJobStalled
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: A schema change has made no progress for five minutes.
              remedy: Run `aspen cluster doctor` for the error that the job is retrying.
  - interval: 1m
    input_series:
      - series: aspen_timers_failed
        values: 0 0 1 1
    alert_rule_test:
      - eval_time: 2m
        alertname: AspenTimersFailing
      - eval_time: 3m
        alertname: AspenTimersFailing
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: The last run of some timers failed.
              remedy: Run `aspen function timer list --failed`.
  - interval: 1m
    input_series:
      - series: aspen_timers_overdue_seconds
        values: 300 300 301 301
    alert_rule_test:
      - eval_time: 2m
        alertname: AspenTimersOverdue
      - eval_time: 3m
        alertname: AspenTimersOverdue
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              summary: Timers are more than five minutes overdue.
              remedy: Check whether they are paused, or their authors have exceeded a budget.
  - interval: 1m
    input_series:
      # Within a day, node 1 reaches its reserve but not zero. Node 2 stays above its reserve.
      - {series: 'aspen_disk_free_bytes{node="1"}', values: '2000-1x70'}
      - {series: 'aspen_disk_free_bytes{node="2"}', values: '3000-1x70'}
      - {series: 'aspen_disk_reserve_bytes{node="1"}', values: '1000x70'}
      - {series: 'aspen_disk_reserve_bytes{node="2"}', values: '1000x70'}
    alert_rule_test:
      - {eval_time: 59m, alertname: AspenDiskFilling}
      - eval_time: 65m
        alertname: AspenDiskFilling
        exp_alerts:
          - exp_labels: {severity: ticket, node: "1"}
            exp_annotations:
              summary: Node 1 will run out of disk space within a day.
              remedy: Add disk space or nodes, or delete data.
  - interval: 1m
    input_series:
      - {series: 'aspen_disk_alarm{node="1"}', values: '0 1 0'}
    alert_rule_test:
      - {eval_time: 0m, alertname: AspenDiskFull}
      - eval_time: 1m
        alertname: AspenDiskFull
        exp_alerts:
          - exp_labels: {severity: page, node: "1"}
            exp_annotations:
              summary: The shards on node 1 refuse writes that add data.
              remedy: Add disk space, or reduce `aspen cluster retention` and then delete data.
      - {eval_time: 2m, alertname: AspenDiskFull}
