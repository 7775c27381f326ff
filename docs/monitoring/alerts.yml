# Prometheus alert rules for the metrics from `aspen node --metrics-file`, as exported by
# node_exporter's textfile collector. Test them with `promtool test rules alerts.test.yml`.
groups:
  - name: aspen
    rules:
      - alert: AspenNodeSilent
        expr: time() - node_textfile_mtime_seconds{file=~".*aspen.*"} > 60
        for: 1m
        labels: {severity: page}
        annotations:
          summary: An Aspen node has not written its metrics for a minute.
          remedy: The node has crashed or its disk is full. Check its log and restart it.
      - alert: AspenNoLeader
        expr: max by (shard) (aspen_shard_has_leader) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: Shard {{ $labels.shard }} has no leader and cannot accept writes.
          remedy: Restore a quorum. `aspen status` lists the replicas that are down.
      - alert: AspenReplicaFailed
        expr: aspen_replica_failed == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: The replica of shard {{ $labels.shard }} on node {{ $labels.node }} has stopped.
          remedy: Run `aspen status` for the cause and the recommended action.
      - alert: AspenReplicaBehind
        expr: aspen_replica_lag_entries > 100000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.node }} is lagging on shard {{ $labels.shard }}.
          remedy: Check CPU and disk load, and `aspen function stats` for expensive functions.
      - alert: AspenDiskFilling
        expr: predict_linear(aspen_disk_free_bytes[6h], 86400) < aspen_disk_reserve_bytes
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.node }} will run out of disk space within a day.
          remedy: Add disk space or nodes, or delete data.
      - alert: AspenDiskFull
        expr: aspen_disk_alarm == 1
        labels: {severity: page}
        annotations:
          summary: The shards on node {{ $labels.node }} refuse writes that add data.
          remedy: Add disk space, or reduce `aspen cluster retention` and then delete data.
      - alert: AspenSlowDisk
        expr: histogram_quantile(0.99, rate(aspen_log_commit_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The p99 log commit latency exceeds 100 ms on node {{ $labels.node }}.
          remedy: Every write waits for this disk. Check for other processes using it.
      - alert: AspenClockWrong
        expr: abs(aspen_clock_ahead_seconds) > 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The clock on node {{ $labels.node }} is {{ $value }} s off from the majority.
          remedy: Synchronize the clock, for example with NTP.
      - alert: AspenBackupBehind
        expr: time() - aspen_backup_saved_timestamp_seconds > 300
        labels: {severity: page}
        annotations:
          summary: The continuous backup is more than five minutes behind.
          remedy: Restart `aspen backup follow` before change log retention expires.
      - alert: AspenJobFailed
        expr: aspen_jobs_failed > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: A schema change has failed and was undone.
          remedy: Run `aspen table jobs`. Deploy again, or dismiss it with `aspen table cancel`.
      - alert: AspenJobStalled
        expr: aspen_jobs_stalled_seconds > 300
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A schema change has made no progress for five minutes.
          remedy: Run `aspen cluster doctor` for the error that the job is retrying.
      - alert: AspenTimersFailing
        expr: aspen_timers_failed > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The last run of some timers failed.
          remedy: Run `aspen function timer list --failed`.
      - alert: AspenTimersOverdue
        expr: aspen_timers_overdue_seconds > 300
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: Timers are more than five minutes overdue.
          remedy: Check whether they are paused, or their authors have exceeded a budget.
      - alert: AspenCheckFails
        expr: aspen_check_problems > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Health check {{ $labels.check }} is failing.
          remedy: Run `aspen status` for the affected nodes and the recommended action.
