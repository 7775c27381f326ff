rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 15s
    input_series:
      # Node 2 reaches nobody; the others have a leader until the second minute.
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
              summary: Shard 3 has no leader, so it takes no writes.
              remedy: A majority of its replicas must run. `aspen status` names those that do not.
      - {eval_time: 4m, alertname: AspenReplicaFailed}
      - eval_time: 6m
        alertname: AspenReplicaFailed
        exp_alerts:
          - exp_labels: {severity: page, shard: "3", node: "1"}
            exp_annotations:
              summary: The replica of shard 3 on node 1 has stopped.
              remedy: "`aspen status` has the reason and the remedy."
      - eval_time: 8m
        alertname: AspenReplicaBehind
        exp_alerts:
          - exp_labels: {severity: ticket, shard: "3", node: "1"}
            exp_annotations:
              summary: Node 1 does not keep up with shard 3.
              remedy: Its CPU or disk is slower than those of the others, or a function is heavy (`aspen stats`).
      - eval_time: 2m
        alertname: AspenClockWrong
        exp_alerts:
          - exp_labels: {severity: ticket, node: "1"}
            exp_annotations:
              summary: The clock of node 1 is 90 s off those of most nodes.
              remedy: Set it, for instance by NTP.
      - eval_time: 3m
        alertname: AspenNodeSilent
        exp_alerts:
          - exp_labels: {severity: page, file: aspen.prom}
            exp_annotations:
              summary: An Aspen node has not written its figures for a minute.
              remedy: Look at its log and start it again. A stopped node removes the file, so this is a crash or a full disk.
      - eval_time: 12m
        alertname: AspenSlowDisk
        exp_alerts:
          - exp_labels: {severity: ticket, node: "1"}
            exp_annotations:
              summary: One commit of the log in a hundred takes more than 0.1 s on node 1.
              remedy: Every write waits for this disk. Look for other programs that use it.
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
              summary: The followed backup lacks more than five minutes.
              remedy: Start `aspen backup follow` again before the cluster forgets the changes (`aspen retention`).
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
              summary: The check replica_stalled of `aspen status` fails.
              remedy: Run `aspen status`. It names the nodes, and what to do.
