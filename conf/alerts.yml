# Alerting rules for Prometheus. A job may have any name, and other targets too. The nodes with the same `job`,
# `namespace` and `group` are one Raft cluster. Only the targets of a sharded cluster need `group` (prometheus.yml).
# `critical`: the cluster does not serve clients, or soon will not. `warning`: look at it today. Each description says
# what to do. `make generate` copies the descriptions into docs/findings.md. It also sets the thresholds that alerts
# share with the findings of `respraft status` (tools/monitoring.py).
groups:
  - name: respraft
    rules:
      # 1 or 0 for each node. In this order: a node that cannot be scraped, one that answers, one that service discovery
      # has dropped, and a target that has never answered, which only the name of its job identifies.
      - record: respraft:up
        expr: >-
          (up == 0 and on (job, namespace, instance) last_over_time(respraft_has_leader[3d]))
          or on (job, namespace, instance) (respraft_has_leader * 0 + 1)
          or on (job, namespace, instance) (last_over_time(respraft_has_leader[1d]) * 0 unless on (namespace, instance) respraft_has_leader)
          or on (job, namespace, instance) (max_over_time(up{job=~".*respraft.*"}[3d]) == 0 and up)

      # 1 for each node that answers. The targets of one node have the same label `member`, unless its release is older.
      - record: respraft:member
        expr: >-
          respraft_member_info
          or on (job, namespace, instance) label_join(respraft_has_leader * 0 + 1, "member", "", "instance")

      # Exists for each member that answers and knows a leader. The next two rules must agree on that, so they do not ask
      # the metrics again: a scrape can end between two rules.
      - record: respraft:serving
        expr: >-
          respraft:member
          and on (job, namespace, instance) (respraft_has_leader == 1 and respraft:up == 1 unless respraft_is_removed == 1)

      # Exists while all members of a cluster answer and know a leader. If one node has two addresses, so may a node of an
      # older release. Its second address would then stand in for a member that is down.
      - record: respraft:complete
        expr: >-
          count by (job, namespace, group) (group by (job, namespace, group, member) (respraft:serving))
          == max by (job, namespace, group) (respraft_members and on (job, namespace, instance) respraft:serving)
          unless on (job, namespace, group) (
          count by (job, namespace, group, member) (group by (job, namespace, group, member, instance) (respraft:serving)) > 1
          and on (job, namespace, group) (respraft:serving unless on (job, namespace, instance) respraft_member_info))

      # 1: the node says that it was removed, or its cluster is complete without it. 0: it takes part. Absent: unknown.
      - record: respraft:removal
        expr: >-
          group by (job, namespace, group, instance) (respraft_is_removed == 1)
          or group by (job, namespace, group, instance) (respraft:serving) * 0
          or group by (job, namespace, group, instance) (
          (respraft:up unless respraft_members == 0) and on (job, namespace, group) respraft:complete)

      - record: respraft:removed
        expr: last_over_time(respraft:removal[3d]) == 1

      - alert: RespraftFinding
        expr: >-
          max by (job, namespace, group, name) (
          respraft_finding{severity="problem"} unless on (job, namespace, instance) respraft:removed) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }} has the problem {{ $labels.name }}"
          description: "`respraft status` and the logs of the nodes say what to do. `docs/findings.md` lists all names."

      - alert: RespraftSplitBrain
        expr: >-
          max by (job, namespace, group) (
          respraft_finding{name="split_brain"} unless on (job, namespace, instance) respraft_is_removed == 1) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: a second cluster runs with the same name or addresses"
          description: >-
            Both may accept writes and hand out the same locks. `respraft status` names the nodes. Stop one of the two
            clusters at once: see "End a split brain" in `docs/recovery.md`.

      - alert: RespraftNoLeader
        expr: max by (job, namespace, group) (respraft_has_leader unless on (job, namespace, instance) respraft:removed) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: no node knows a leader"
          description: >-
            All writes fail, and all reads except stale ones (READONLY). A majority of the nodes is down, or they cannot
            reach each other. Check which nodes are up, and look at respraft_peer_connected.

      - alert: RespraftQuorumLost
        expr: >-
          sum by (job, namespace, group) (max by (job, namespace, group, member) (
          (respraft:member or on (job, namespace, instance) respraft:up)
          and on (job, namespace, instance) (respraft:up unless respraft_is_learner == 1 unless respraft_members == 0)
          unless on (job, namespace, instance) respraft:removed))
          <= (max by (job, namespace, group) (respraft_voters unless on (job, namespace, instance) respraft:removed)
          or count by (job, namespace, group) (respraft:up unless on (job, namespace, instance) respraft:removed)) / 2
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: no majority of the nodes is up, only {{ $value }}"
          description: Start the other nodes again, with their data directories.

      - alert: RespraftNodeDown
        expr: (respraft:up unless on (job, namespace, instance) respraft:removed) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down or cannot be scraped"
          description: >-
            The other nodes continue, but if another one fails, there may be no majority. Read the log of this node. It
            says why the node has stopped, and what to do before you start it again.

      - alert: RespraftNodeWithoutLeader
        expr: (respraft_has_leader unless on (job, namespace, instance) respraft:removed) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows no leader"
          description: >-
            The node refuses its clients with CLUSTERDOWN. It cannot reach the other nodes, or it has not joined a
            cluster. Check its network, and look at RAFT.STATUS.

      - alert: RespraftNodeNotReady
        expr: (respraft_is_ready unless on (job, namespace, instance) respraft:removed) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but has served no clients for 2 minutes"
          description: "`respraft status` and /servez of this node say why. Stop no other node meanwhile."

      - alert: RespraftMembershipChangeStuck
        expr: >-
          max by (job, namespace, group) (respraft_membership_changing unless on (job, namespace, instance) respraft:removed) == 1
          unless on (job, namespace, group) (
          respraft_snapshots_under_way > 0 unless ignoring (outcome) increase(respraft_snapshots_total{outcome="failed"}[15m]) > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: a membership change has been running for 10 minutes"
          description: >-
            No other change is possible until it is complete. RAFT.NODE LIST shows which node has not caught up. Wait if its
            index approaches the leader's. Otherwise start that node, or cancel the change with RAFT.NODE REMOVE.

      - alert: RespraftManyLeaderChanges
        expr: max by (job, namespace, group) (increase(respraft_leader_changes_total[15m])) >= 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: {{ $value | printf \"%.0f\" }} leader changes in 15 minutes"
          description: >-
            Compare round trip times, fsync times and event loop lag with raft.election_timeout_ms. One of them is too
            long.

      - alert: RespraftWritesLost
        expr: sum by (job, namespace, group) (rate(respraft_proposals_total{outcome="lost"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: clients get TIMEOUT, and do not know the outcome of their writes"
          description: >-
            Commits take longer than client.request_timeout_ms. Look at the fsync times and the connections between
            the nodes.

      - alert: RespraftWritesRefused
        expr: sum by (job, namespace, group) (rate(respraft_proposals_total{outcome="refused"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: writes are refused"
          description: >-
            There was no leader for longer than client.park_ms, long commands have held up the writes, or clients send
            more than the nodes can take (client.in_flight_bytes_hard_max).

      - alert: RespraftWritesBlocked
        expr: max by (job, namespace, group, cause) (respraft_writes_blocked) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: writes are refused or held ({{ $labels.cause }})"
          description: >-
            `respraft status` names the node. With disk_full, commands that add data get OOM: make room on its disk, or
            delete keys. With client_pause, the writes of its clients wait: send it CLIENT UNPAUSE.

      - alert: RespraftSlowWrites
        expr: histogram_quantile(0.99, sum by (job, namespace, group, instance, le) (rate(respraft_command_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 latency of writes is over 0.5 s"
          description: >-
            Look for the cause in the dashboard: fsync times, apply times, round trip times and event loop lag.

      - alert: RespraftSlowCommands
        expr: histogram_quantile(0.99, sum by (job, namespace, group, instance, family, le) (rate(respraft_execution_seconds_bucket[5m]))) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 execution time of {{ $labels.family }} commands is over 10 ms"
          description: >-
            All clients of the node wait during this time. SLOWLOG GET on this node shows the commands. Read large collections
            in parts, and let scripts do less at once.

      - alert: RespraftLongCommand
        expr: max by (job, namespace, group, kind, command) (respraft_long_command_age_seconds) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: the long {{ $labels.kind }} {{ $labels.command }} has been running for over 5 s"
          description: >-
            During a long write, other writes get BUSY. A long read holds up nobody. RAFT.KILL ends the command and undoes
            it. See `docs/limits.md#long-commands`.

      - alert: RespraftLongCommandsFail
        expr: max by (job, namespace, group, outcome) (increase(respraft_long_commands_total{outcome=~"timed_out|out_of_memory|worker_died"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: a long command was stopped ({{ $labels.outcome }})"
          description: >-
            It has changed nothing, so a retry may fail again. SLOWLOG GET shows the command. Split it, or allow it more
            time or memory. See `docs/limits.md#long-commands`.

      - alert: RespraftSlowFsync
        expr: histogram_quantile(0.5, sum by (job, namespace, group, instance, le) (rate(respraft_log_fsync_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the disk takes over 0.05 s to sync most log writes"
          description: Each write takes at least this long. Another process loads the disk, or the disk is failing.

      - alert: RespraftDiskHangs
        expr: respraft_disk_stalled == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk hangs"
          description: >-
            The node cannot write its log or its state. The other nodes serve the clients if they are a majority, and
            the cluster tolerates one failure fewer. Check the disk (dmesg, iostat). The node comes back by itself.

      - alert: RespraftDiskNearlyFull
        expr: >-
          respraft_disk_free_bytes < 1073741824
          or respraft_disk_free_bytes < ignoring (part) respraft_disk_bytes{part="state"} / 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanize1024 }}B free on its disk"
          description: >-
            If a voter has less than storage.free_bytes_min, the whole cluster refuses commands that add data, with the
            error OOM. A learner stops when its disk is full. Delete data, or give the node a larger disk.

      - alert: RespraftLargeCollection
        expr: max by (job, namespace, group) (respraft_large_collections) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }} has {{ $value }} unusually large collections"
          description: >-
            RAFT.EVENTS and the logs of the nodes name them. Perhaps a queue has no consumer, or nothing trims old
            elements. If a collection should be so large, raise client.large_collection_elements and
            client.large_collection_bytes.

      - alert: RespraftPeerDisconnected
        expr: (respraft_peer_connected unless on (job, namespace, instance) respraft:removed) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not connected to peer {{ $labels.peer }}"
          description: >-
            `respraft status` names the cause. If there is none and the peer is up, check the network between the nodes.

      # A stopped container has no name. So DNS counts only if another node reaches that peer.
      - alert: RespraftPeerMisconfigured
        expr: >-
          ((respraft_peer_failing{cause!~"no_answer|port_closed|dns"}
          or respraft_peer_failing{cause="dns"} and on (job, namespace, group, peer) respraft_peer_connected == 1)
          unless on (job, namespace, instance) respraft:removed) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot connect to peer {{ $labels.peer }} ({{ $labels.cause }})"
          description: >-
            The cause is a setting, a name, a certificate, a version or DNS, and not a firewall. The cluster tolerates one
            failure fewer. `respraft status` says what to do.

      - alert: RespraftUpgradeUnfinished
        expr: max by (job, namespace, group) (respraft_feature_level{kind="supported"}) - max by (job, namespace, group) (respraft_feature_level{kind="used"}) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: an upgrade has been unfinished for 6 hours"
          description: >-
            A member is down or runs an older release, or the level is held. So new commands and fixes are not in
            effect. `respraft status` says which.

      # This needs kube-state-metrics. A StatefulSet is known by its name, or by the label `pod` of its nodes.
      - alert: RespraftPodsOutdated
        expr: >-
          max by (namespace, statefulset) (kube_statefulset_status_replicas - kube_statefulset_status_replicas_updated) > 0
          and on (namespace, statefulset) (kube_statefulset_status_replicas{statefulset=~".*respraft.*"}
          or label_replace(respraft_has_leader, "statefulset", "$1", "pod", "(.+)-[0-9]+"))
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.statefulset }}: {{ $value }} pods have an old image or old settings"
          description: Applying a change restarts no pod. Replace the pods with `conf/helm/roll.sh`.

      - alert: RespraftSnapshotFails
        # With much data, one attempt takes an hour.
        expr: >-
          increase(respraft_snapshots_total{outcome="failed"}[15m]) > 2
          or increase(respraft_snapshots_total{outcome="failed"}[6h]) > 2.5 and ignoring (outcome) respraft_snapshots_under_way > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: snapshot transfers to a lagging follower keep failing"
          description: >-
            The follower cannot catch up, so the cluster tolerates one failure fewer. `respraft status` says why: a full
            disk, a port that cannot be reached, or a raft.keep_bytes_max below what is written during the transfer.

      - alert: RespraftDataDiffers
        expr: max by (job, namespace, group) (increase(respraft_state_comparisons_total{outcome="different"}[2h]) + ignoring (outcome) increase(respraft_fingerprint_mismatches_total[2h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: the nodes have different data"
          description: >-
            The logs say which node has wrong data. This node serves no clients until it has copied the data of the
            leader, which it does by itself. Check the memory and the disk of its host. If they are sound, report a
            bug. If the logs say that no majority has the same data, you must act: see "When nodes have different data"
            in `docs/recovery.md`.

      - alert: RespraftInternalError
        expr: increase(respraft_internal_errors_total[2h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: a command has failed because of a bug in respraft"
          description: >-
            RAFT.EVENTS on this node names the command, and its log has a traceback. Report both.

      - alert: RespraftBadEntry
        expr: max by (job, namespace, group, entry, command, user) (respraft_bad_entry) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: log entry {{ $labels.entry }} ({{ $labels.command }}{{ with $labels.user }}, user {{ . }}{{ end }}) has hung or crashed nodes"
          description: >-
            `respraft status` says whether the cluster has got past it, or what it waits for. Stop the client that
            sends the command, and report the defect.

      - alert: RespraftIndexFailed
        expr: max by (job, namespace, group) (respraft_failed_indexes) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: the upkeep of a search index has failed"
          description: >-
            Its searches get an error, and no key has changed. FT.INFO has the reason. Remove the cause, and create the index anew.

      - alert: RespraftItemCannotBeLoaded
        expr: max by (job, namespace, group) (respraft_unloadable_items) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: a stored user, setting or function library cannot be loaded"
          description: >-
            Only this item is affected. RAFT.EVENTS names it. Set it again, or delete it.

      - alert: RespraftBackupFails
        expr: >-
          increase(respraft_backups_total{outcome="failed"}[15m]) > 2
          or increase(respraft_backups_total{outcome="failed"}[6h]) > 2.5
          unless ignoring (outcome) increase(respraft_backups_total{outcome="completed"}[6h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot make its backups"
          description: >-
            The log of the node says why: the disk of backup.directory or of the data is full, or the node may not write
            there. The node tries again each minute.

      - alert: RespraftBackupTooOld
        expr: >-
          min by (job, namespace, group) (respraft_backup_age_seconds)
          > min by (job, namespace, group) (respraft_backup_age_limit_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: the newest point that can be restored is too old"
          description: >-
            No node has saved the later writes. `respraft status` says why. Check backup.directory.

      - alert: RespraftLogNotCut
        expr: respraft_applied_index - respraft_state_durable_index > 1000000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the state has not been flushed for {{ $value }} entries"
          description: >-
            The Raft log is not compacted, so it grows and the next start takes longer. The disk is too slow, or raft.compact_bytes and
            raft.compact_entries are too high.

      - alert: RespraftApplyBehind
        expr: respraft_commit_index - respraft_applied_index > 1000
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} committed entries that are not applied"
          description: >-
            The clients of the node wait. It replays its log after a start, or its CPU is too slow for the load.

      # Each node has an upper bound, so the least one counts.
      - alert: RespraftLearnerLags
        expr: >-
          min by (job, namespace, group, learner) (
          respraft_learner_lag_seconds unless on (job, namespace, instance) respraft:removed) > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: learner {{ $labels.learner }} lags by over 10 s"
          description: >-
            A failover to it would lose the writes of that time. The voters do not wait for it. `respraft status` says
            whether it is down, cut off or still copying the data. Otherwise its link or its disk is too slow for the writes.

      - alert: RespraftEventLoopLag
        expr: histogram_quantile(0.99, sum by (job, namespace, group, instance, le) (rate(respraft_loop_lag_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the event loop is over 0.1 s late"
          description: The host is overloaded, or single commands take too long.

      - alert: RespraftNodeFreezes
        expr: increase(respraft_loop_lag_seconds_count[15m]) - ignoring (le) increase(respraft_loop_lag_seconds_bucket{le="0.5"}[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stalled for over 0.5 s, {{ $value | printf \"%.0f\" }} times in 15 minutes"
          description: >-
            A leader that stalls loses its leadership. If SLOWLOG GET shows no slow command, the host has paused the
            process: it swaps, its CPU is overloaded, or the virtual machine is suspended for backups.

      - alert: RespraftClockSkew
        expr: abs(respraft_log_clock_skew_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the clock of a node differs from the time of the cluster by {{ $value | printf \"%.1f\" }} s"
          description: Absolute times become wrong if most clocks are. `respraft status` names the node. Synchronise its clock.

      - alert: RespraftConnectionsRejected
        expr: rate(respraft_rejected_connections_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses client connections"
          description: Raise client.max_clients and the limit for open files, or find out who opens so many connections.

      - alert: RespraftHostProblem
        expr: respraft_host_problem == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The host of {{ $labels.instance }} puts it at risk ({{ $labels.cause }})"
          description: >-
            dns: lookups fail or are slow, so check the names and the name servers. memory: the node can be killed, so
            raise the memory limit or lower node.memory_bytes. hard_links: backups and snapshots can fail, so move the
            data directory to ext4 or XFS.

      - alert: RespraftGroupSilent
        expr: >-
          min by (job, namespace, group, of_group) ((respraft_shard_ready_nodes and respraft_shard_own == 0) and respraft_shard_slots > 0) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }} gets no answer from group {{ $labels.of_group }}"
          description: The slots of that group may be unavailable. `respraft shard status` says what is wrong.

      # A node that is cut off may still have a move or a plan that has ended.
      - alert: RespraftMoveStuck
        expr: >-
          max by (job, namespace, group, phase, source, target, slots) (
          respraft_shard_move_age_seconds and on (job, namespace, instance) respraft:serving) > 60
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.job }}: the move of slots {{ $labels.slots }} from group {{ $labels.source }} to group
            {{ $labels.target }} is stuck ({{ $labels.phase }})
          description: >-
            Its slots may be unavailable. Both groups need a leader and must reach each other: see
            `respraft shard status`. The move then ends by itself.

      # resets() counts how often the number has fallen.
      - alert: RespraftPlanStalled
        expr: >-
          max by (job, namespace, group) (
          respraft_shard_planned_slots and resets(respraft_shard_planned_slots[5m]) == 0
          and on (job, namespace, instance) respraft:serving) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}{{ with $labels.group }} group {{ . }}{{ end }}: {{ $value }} slots wait for their move"
          description: "`respraft shard status` says why. Remove the cause, or run `respraft shard cancel`."

      - alert: RespraftMessagesDropped
        expr: increase(respraft_shard_dropped_messages_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not relay messages of PUBLISH to another group"
          description: A group is down, or slower than the publishers. SPUBLISH stays in one group.

      - alert: RespraftCertificateExpires
        expr: respraft_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate in tls.{{ $labels.file }} of {{ $labels.instance }} expires within 30 days, or has expired"
          description: >-
            Replace the file; that needs no restart. With an expired certificate, open connections stay, so the cluster
            loses its quorum only when nodes restart.

      - alert: RespraftFileDescriptorsLow
        expr: (process_open_fds and on (job, namespace, instance) respraft:up) / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: Raise the limit (LimitNOFILE, ulimit -n), or connections will fail.
