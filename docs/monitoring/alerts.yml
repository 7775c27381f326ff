# Alert rules for Prometheus, on the figures of `aspen node --metrics-file` and node_exporter's textfile collector.
# Their test is alerts.test.yml: `promtool test rules alerts.test.yml`.
groups:
  - name: aspen
    rules:
      - alert: AspenNodeSilent
        expr: time() - node_textfile_mtime_seconds{file=~".*aspen.*"} > 60
        for: 1m
        labels: {severity: page}
        annotations:
          summary: An Aspen node has not written its figures for a minute.
          remedy: Look at its log and start it again. A stopped node removes the file, so this is a crash or a full disk.
      - alert: AspenNoLeader
        expr: max by (shard) (aspen_shard_has_leader) == 0
        for: 30s
        labels: {severity: page}
        annotations:
          summary: Shard {{ $labels.shard }} has no leader, so it takes no writes.
          remedy: A majority of its replicas must run. `aspen status` names those that do not.
      - alert: AspenReplicaFailed
        expr: aspen_replica_failed == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: The replica of shard {{ $labels.shard }} on node {{ $labels.node }} has stopped.
          remedy: "`aspen status` has the reason and the remedy."
      - alert: AspenReplicaBehind
        expr: aspen_replica_lag_entries > 100000
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Node {{ $labels.node }} does not keep up with shard {{ $labels.shard }}.
          remedy: Its CPU or disk is slower than those of the others, or a function is heavy (`aspen stats`).
      - alert: AspenSlowDisk
        expr: histogram_quantile(0.99, rate(aspen_log_commit_duration_seconds_bucket[5m])) > 0.1
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: One commit of the log in a hundred takes more than 0.1 s on node {{ $labels.node }}.
          remedy: Every write waits for this disk. Look for other programs that use it.
      - alert: AspenClockWrong
        expr: abs(aspen_clock_ahead_seconds) > 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: The clock of node {{ $labels.node }} is {{ $value }} s off those of most nodes.
          remedy: Set it, for instance by NTP.
      - alert: AspenBackupBehind
        expr: time() - aspen_backup_saved_timestamp_seconds > 300
        labels: {severity: page}
        annotations:
          summary: The followed backup lacks more than five minutes.
          remedy: Start `aspen backup follow` again before the cluster forgets the changes (`aspen retention`).
      - alert: AspenCheckFails
        expr: aspen_check_problems > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The check {{ $labels.check }} of `aspen status` fails.
          remedy: Run `aspen status`. It names the nodes, and what to do.
