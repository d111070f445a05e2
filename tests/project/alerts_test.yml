# For `promtool test rules`: a cluster of three nodes loses one node, and then its majority and its leader.
rule_files:
  - ../../conf/alerts.yml
evaluation_interval: 15s
tests:
  - name: outdated pods are reported, unless they are being replaced or belong to another program
    interval: 1m
    input_series:
      - {series: 'respraft_has_leader{job="r", namespace="a", pod="orders-g1-0"}', values: 1x40}
      - {series: 'kube_statefulset_status_replicas{namespace="a", statefulset="orders-g1"}', values: 3x40}
      - {series: 'kube_statefulset_status_replicas_updated{namespace="a", statefulset="orders-g1"}', values: 1x40}
      - {series: 'kube_statefulset_status_replicas{namespace="a", statefulset="respraft"}', values: 3x40}
      - {series: 'kube_statefulset_status_replicas_updated{namespace="a", statefulset="respraft"}', values: 0x20 3x20}
      - {series: 'kube_statefulset_status_replicas{namespace="a", statefulset="other"}', values: 3x40}
      - {series: 'kube_statefulset_status_replicas_updated{namespace="a", statefulset="other"}', values: 0x40}
    alert_rule_test:
      - eval_time: 35m
        alertname: RespraftPodsOutdated
        exp_alerts:
          - exp_labels: {namespace: a, statefulset: orders-g1, severity: warning}
            exp_annotations:
              summary: "a/orders-g1: 2 pods have an old image or old settings"
              description: Applying a change restarts no pod. Replace the pods with `conf/helm/roll.sh`.

  - name: a lasting problem is reported once, unlike a note, a restart, or the view of a removed node
    interval: 15s
    input_series:
      - {series: 'respraft_finding{job="r", instance="a", name="started_empty", severity="problem"}', values: 1x20}
      - {series: 'respraft_finding{job="r", instance="b", name="started_empty", severity="problem"}', values: 1x20}
      - {series: 'respraft_finding{job="r", instance="a", name="two_voters", severity="note"}', values: 1x20}
      - {series: 'respraft_finding{job="r", instance="a", name="node_stopped", severity="problem"}', values: 0x9 1x4 0x5}
      - {series: 'respraft_finding{job="r", instance="c", name="no_quorum", severity="problem"}', values: 1x20}
      - {series: 'respraft_is_removed{job="r", instance="c"}', values: 1x20}
    alert_rule_test:
      - eval_time: 3m
        alertname: RespraftFinding
        exp_alerts:
          - exp_labels: {job: r, name: started_empty, severity: warning}
            exp_annotations:
              summary: r has the problem started_empty
              description: "`respraft status` and the logs of the nodes say what to do. `docs/findings.md` lists all names."

  - name: a learner lags when no node knows better, whichever site is left
    interval: 15s
    input_series:
      - {series: 'respraft_learner_lag_seconds{job="r", instance="a", learner="4"}', values: 0.2x8 15+15x12}
      - {series: 'respraft_learner_lag_seconds{job="r", instance="b", learner="4"}', values: +Inf+0x21}
      - {series: 'respraft_learner_lag_seconds{job="r", instance="a", learner="5"}', values: 0.2x12 30 30 0.2x6}
    alert_rule_test:
      - {eval_time: 2m, alertname: RespraftLearnerLags, exp_alerts: []}
      - eval_time: 3m30s
        alertname: RespraftLearnerLags
        exp_alerts:
          - exp_labels: {job: r, learner: "4", severity: warning}
            exp_annotations:
              summary: "r: learner 4 lags by over 10 s"
              description: >-
                A failover to it would lose the writes of that time. The voters do not wait for it. `respraft status` says
                whether it is down, cut off or still copying the data. Otherwise its link or its disk is too slow for the writes.

  - name: a split brain is critical, and is reported once
    interval: 15s
    input_series:
      - {series: 'respraft_finding{job="r", instance="a", name="split_brain", severity="problem"}', values: 0x4 1x8}
      - {series: 'respraft_finding{job="r", instance="b", name="split_brain", severity="problem"}', values: 0x4 1x8}
      - {series: 'respraft_finding{job="r", instance="a", name="disk_low", severity="problem"}', values: 1x13}
    alert_rule_test:
      - {eval_time: 1m, alertname: RespraftSplitBrain, exp_alerts: []}
      - eval_time: 2m
        alertname: RespraftSplitBrain
        exp_alerts:
          - exp_labels: {job: r, severity: critical}
            exp_annotations:
              summary: "r: a second cluster runs with the same name or addresses"
              description: >-
                Both may accept writes and hand out the same locks. `respraft status` names the nodes. Stop one of the two
                clusters at once: see "End a split brain" in `docs/recovery.md`.

  - name: a long write is reported once for all nodes while it runs, and then its timeout
    interval: 15s
    input_series:
      - series: 'respraft_long_command_age_seconds{job="respraft", instance="a", kind="write", command="eval"}'
        values: "_ _ _ 2 17 stale"
      - series: 'respraft_long_command_age_seconds{job="respraft", instance="b", kind="write", command="eval"}'
        values: "_ _ _ 2 17 stale"
      - series: 'respraft_long_commands_total{job="respraft", instance="a", kind="write", outcome="timed_out"}'
        values: "0x4 1x10"
      - series: 'respraft_long_commands_total{job="respraft", instance="a", kind="write", outcome="completed"}'
        values: "0+1x15"
    alert_rule_test:
      - {eval_time: 45s, alertname: RespraftLongCommand, exp_alerts: []}
      - {eval_time: 1m, alertname: RespraftLongCommandsFail, exp_alerts: []}
      - {eval_time: 2m, alertname: RespraftLongCommand, exp_alerts: []}
      - eval_time: 1m
        alertname: RespraftLongCommand
        exp_alerts:
          - exp_labels: {job: respraft, kind: write, command: eval, severity: warning}
            exp_annotations:
              summary: "respraft: the long write eval has been running for over 5 s"
              description: >-
                During a long write, other writes get BUSY. A long read holds up nobody. RAFT.KILL ends the command and
                undoes it. See `docs/limits.md#long-commands`.
      - eval_time: 2m
        alertname: RespraftLongCommandsFail
        exp_alerts:
          - exp_labels: {job: respraft, outcome: timed_out, severity: warning}
            exp_annotations:
              summary: "respraft: a long command was stopped (timed_out)"
              description: >-
                It has changed nothing, so a retry may fail again. SLOWLOG GET shows the command. Split it, or allow it
                more time or memory. See `docs/limits.md#long-commands`.

  - interval: 15s
    input_series:
      - series: 'up{job="respraft", instance="a"}'
        values: "1x60"
      - series: 'up{job="respraft", instance="b"}'
        values: "1x20 0x40"
      - series: 'up{job="respraft", instance="c"}'
        values: "1x40 0x20"
      - series: 'respraft_has_leader{job="respraft", instance="a"}'
        values: "1x40 0x20"
      - series: 'respraft_has_leader{job="respraft", instance="b"}'
        values: "1x20 stale"
      - series: 'respraft_has_leader{job="respraft", instance="c"}'
        values: "1x40 stale"
    alert_rule_test:
      - {eval_time: 4m, alertname: RespraftNodeDown, exp_alerts: []}
      - {eval_time: 8m, alertname: RespraftQuorumLost, exp_alerts: []}
      - {eval_time: 8m, alertname: RespraftNoLeader, exp_alerts: []}
      - eval_time: 8m
        alertname: RespraftNodeDown
        exp_alerts:
          - exp_labels: {job: respraft, instance: b, severity: warning}
            exp_annotations:
              summary: b is down or cannot be scraped
              description: >-
                The other nodes continue, but if another one fails, there may be no majority. Read the log of this node. It
                says why the node has stopped, and what to do before you start it again.
      - eval_time: 14m
        alertname: RespraftQuorumLost
        exp_alerts:
          - exp_labels: {job: respraft, severity: critical}
            exp_annotations:
              summary: "respraft: no majority of the nodes is up, only 1"
              description: Start the other nodes again, with their data directories.
      - eval_time: 14m
        alertname: RespraftNoLeader
        exp_alerts:
          - exp_labels: {job: respraft, severity: critical}
            exp_annotations:
              summary: "respraft: no node knows a leader"
              description: >-
                All writes fail, and all reads except stale ones (READONLY). A majority of the nodes is down, or they cannot
                reach each other. Check which nodes are up, and look at respraft_peer_connected.

  - name: group 1 is stuck in a move, group 2 advances, and a node of it that is cut off has an old map
    interval: 1m
    input_series:
      - {series: 'respraft_has_leader{job="kv", group="1", instance="a"}', values: "1x20"}
      - {series: 'respraft_has_leader{job="kv", group="2", instance="b"}', values: "1x20"}
      - {series: 'respraft_has_leader{job="kv", group="2", instance="c"}', values: "0x20"}
      - {series: 'respraft_shard_planned_slots{job="kv", group="1", instance="a"}', values: "500x20"}
      - {series: 'respraft_shard_planned_slots{job="kv", group="2", instance="b"}', values: "500-1x20"}
      - {series: 'respraft_shard_planned_slots{job="kv", group="2", instance="c"}', values: "500x20"}
      - series: 'respraft_shard_move_age_seconds{job="kv", group="1", instance="a", phase="given", source="1", target="3", slots="7-9"}'
        values: "10+60x20"
      - series: 'respraft_shard_move_age_seconds{job="kv", group="2", instance="c", phase="frozen", source="2", target="4", slots="0-1"}'
        values: "10+60x20"
    alert_rule_test:
      - {eval_time: 30s, alertname: RespraftMoveStuck, exp_alerts: []}
      - {eval_time: 9m, alertname: RespraftPlanStalled, exp_alerts: []}
      - eval_time: 1m
        alertname: RespraftMoveStuck
        exp_alerts:
          - exp_labels: {job: kv, group: "1", phase: given, source: "1", target: "3", slots: 7-9, severity: critical}
            exp_annotations:
              summary: "kv: the move of slots 7-9 from group 1 to group 3 is stuck (given)"
              description: >-
                Its slots may be unavailable. Both groups need a leader and must reach each other: see
                `respraft shard status`. The move then ends by itself.
      - eval_time: 16m
        alertname: RespraftPlanStalled
        exp_alerts:
          - exp_labels: {job: kv, group: "1", severity: warning}
            exp_annotations:
              summary: "kv group 1: 500 slots wait for their move"
              description: "`respraft shard status` says why. Remove the cause, or run `respraft shard cancel`."

  - name: a bad entry is one alert with its command and user
    interval: 1m
    input_series:
      - {series: 'respraft_bad_entry{job="kv", instance="a", entry="812", command="APPEND", user="app", state="drop"}', values: "1x5"}
      - {series: 'respraft_bad_entry{job="kv", instance="b", entry="812", command="APPEND", user="app", state="waiting"}', values: "1x5"}
      - {series: 'respraft_failed_indexes{job="kv", instance="a"}', values: "0 0 1x3"}
    alert_rule_test:
      - eval_time: 1m
        alertname: RespraftBadEntry
        exp_alerts:
          - exp_labels: {job: kv, entry: "812", command: APPEND, user: app, severity: critical}
            exp_annotations:
              summary: "kv: log entry 812 (APPEND, user app) has hung or crashed nodes"
              description: >-
                `respraft status` says whether the cluster has got past it, or what it waits for. Stop the client that
                sends the command, and report the defect.
      - {eval_time: 1m, alertname: RespraftIndexFailed, exp_alerts: []}
      - eval_time: 3m
        alertname: RespraftIndexFailed
        exp_alerts:
          - exp_labels: {job: kv, severity: warning}
            exp_annotations:
              summary: "kv: the upkeep of a search index has failed"
              description: >-
                Its searches get an error, and no key has changed. FT.INFO has the reason. Remove the cause, and create the index anew.

  - name: the newest point is too old only if no node has a newer one
    interval: 1m
    input_series:
      - {series: 'respraft_backup_age_seconds{job="kv", instance="a", kind="archive"}', values: "0+60x40"}
      - {series: 'respraft_backup_age_seconds{job="kv", instance="b", kind="archive"}', values: "2x20 62+60x19"}
      - {series: 'respraft_backup_age_limit_seconds{job="kv", instance="a", kind="archive"}', values: "60x40"}
    alert_rule_test:
      - {eval_time: 20m, alertname: RespraftBackupTooOld, exp_alerts: []}
      - eval_time: 35m
        alertname: RespraftBackupTooOld
        exp_alerts:
          - exp_labels: {job: kv, severity: warning}
            exp_annotations:
              summary: "kv: the newest point that can be restored is too old"
              description: No node has saved the later writes. `respraft status` says why. Check backup.directory.

  - name: a node that stays unready is reported, but not one that catches up or was removed
    interval: 1m
    input_series:
      - {series: 'respraft_is_ready{job="kv", instance="a"}', values: "1 0x4 1x4"}
      - {series: 'respraft_has_leader{job="kv", instance="a"}', values: "1x10"}
      - {series: 'respraft_is_ready{job="kv", instance="b"}', values: "1x3 0 1x5"}
      - {series: 'respraft_is_ready{job="kv", instance="c"}', values: "0x10"}
      - {series: 'respraft_is_removed{job="kv", instance="c"}', values: "1x10"}
    alert_rule_test:
      - {eval_time: 2m, alertname: RespraftNodeNotReady, exp_alerts: []}
      - {eval_time: 7m, alertname: RespraftNodeNotReady, exp_alerts: []}
      - eval_time: 4m30s
        alertname: RespraftNodeNotReady
        exp_alerts:
          - exp_labels: {job: kv, instance: a, severity: warning}
            exp_annotations:
              summary: a runs, but has served no clients for 2 minutes
              description: "`respraft status` and /servez of this node say why. Stop no other node meanwhile."

  - name: with much data, a long copy is no alarm, but slow failures and a tenth of free space are
    interval: 1m
    input_series:
      - {series: 'respraft_membership_changing{job="copies", instance="a"}', values: "1x200"}
      - {series: 'respraft_snapshots_under_way{job="copies", instance="a"}', values: "1x200"}
      - {series: 'respraft_backups_total{job="copies", instance="a", outcome="failed"}', values: "0x50 1x50 2x50 3x50"}
      - {series: 'respraft_backups_total{job="copies", instance="a", outcome="completed"}', values: "0x190 1x10"}
      - {series: 'respraft_membership_changing{job="stuck", instance="a"}', values: "1x200"}
      - {series: 'respraft_snapshots_under_way{job="fails", instance="a"}', values: "1x200"}
      - {series: 'respraft_snapshots_total{job="fails", instance="a", outcome="failed"}', values: "0x50 1x50 2x50 3x50"}
      - {series: 'respraft_backups_total{job="fails", instance="a", outcome="failed"}', values: "0x50 1x50 2x50 3x50"}
      - {series: 'respraft_disk_free_bytes{job="fails", instance="a"}', values: "9000000000x200"}
      - {series: 'respraft_disk_bytes{job="fails", instance="a", part="state"}', values: "100000000000x200"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 200m
        exp_samples:
          - {labels: '{alertname="RespraftMembershipChangeStuck", job="stuck"}', value: 1}
          - {labels: '{alertname="RespraftSnapshotFails", job="fails"}', value: 1}
          - {labels: '{alertname="RespraftBackupFails", job="fails"}', value: 1}
          - {labels: '{alertname="RespraftDiskNearlyFull", job="fails"}', value: 1}

  - name: lag, clock skew and slow syncs are reported above the thresholds of their findings
    interval: 1m
    input_series:
      - {series: 'respraft_commit_index{job="at"}', values: "1000x20"}
      - {series: 'respraft_applied_index{job="at"}', values: "0x20"}
      - {series: 'respraft_log_clock_skew_seconds{job="at"}', values: "1x20"}
      - {series: 'respraft_log_fsync_seconds_bucket{job="at", le="0.05"}', values: "0+51x20"}
      - {series: 'respraft_log_fsync_seconds_bucket{job="at", le="0.1"}', values: "0+100x20"}
      - {series: 'respraft_log_fsync_seconds_bucket{job="at", le="+Inf"}', values: "0+100x20"}
      - {series: 'respraft_commit_index{job="over"}', values: "1001x20"}
      - {series: 'respraft_applied_index{job="over"}', values: "0x20"}
      - {series: 'respraft_log_clock_skew_seconds{job="over"}', values: "1.1x20"}
      - {series: 'respraft_log_fsync_seconds_bucket{job="over", le="0.05"}', values: "0+49x20"}
      - {series: 'respraft_log_fsync_seconds_bucket{job="over", le="0.1"}', values: "0+100x20"}
      - {series: 'respraft_log_fsync_seconds_bucket{job="over", le="+Inf"}', values: "0+100x20"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RespraftApplyBehind", job="over"}', value: 1}
          - {labels: '{alertname="RespraftClockSkew", job="over"}', value: 1}
          - {labels: '{alertname="RespraftSlowFsync", job="over"}', value: 1}

  - name: the name of a stopped container is no wrong setting, but that of a peer which others reach is
    interval: 1m
    input_series:
      - {series: 'respraft_peer_failing{job="stopped", instance="a", peer="3", cause="dns"}', values: "1x5"}
      - {series: 'respraft_peer_connected{job="stopped", instance="a", peer="2"}', values: "1x5"}
      - {series: 'respraft_peer_connected{job="stopped", instance="b", peer="3"}', values: "0x5"}
      - {series: 'respraft_peer_failing{job="runs", instance="a", peer="3", cause="dns"}', values: "1x5"}
      - {series: 'respraft_peer_connected{job="runs", instance="b", peer="3"}', values: "1x5"}
      - {series: 'respraft_peer_failing{job="secret", instance="a", peer="3", cause="secret"}', values: "1x5"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="RespraftPeerMisconfigured", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{job="runs"}', value: 1}
          - {labels: '{job="secret"}', value: 1}
