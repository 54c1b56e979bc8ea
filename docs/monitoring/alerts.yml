# Prometheus alert rules for Ilmenite. Load them with `rule_files: [alerts.yml]`.
# Comments mark the thresholds that depend on your application.
groups:
  - name: ilmenite
    rules:
      - alert: IlmeniteLeaseLost
        expr: increase(ilmenite_catalog_leases_lost_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} lost its lease and rejected writes until it rejoined the cluster"
          description: "The node could not reach the store for 15 seconds, or was stalled. Check the store, the network and the machine's load."

      - alert: IlmeniteNodesApart
        expr: max(ilmenite_catalog_schema_version) - min(ilmenite_catalog_schema_version) > 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A node is not loading the latest schema version"
          description: "Schema changes wait for this node. Check its log for the reason why it cannot load the schema."

      - alert: IlmeniteBuildFailed
        expr: increase(ilmenite_task_tasks_ended_total{state=~"failed|reverted"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "A background task, such as an index build, failed or was cancelled"
          description: "ADMIN SHOW DDL JOBS shows the error. A failed schema change is rolled back."

      - alert: IlmeniteBuildRetries
        expr: rate(ilmenite_task_subtask_retries_total[10m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Subtasks on {{ $labels.instance }} are being retried frequently"
          description: "information_schema.ddl_subtasks shows the error that causes the retries."

      - alert: IlmeniteNoWorker
        expr: max by (service_scope) (ilmenite_task_backlog_subtasks{state="pending"}) > 0 unless max by (service_scope) (ilmenite_task_backlog_subtasks{state="running"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "No node runs the subtasks of the service scope '{{ $labels.service_scope }}'"
          description: "Start a worker with this --service-scope, or check the autoscaler. ADMIN SHOW DDL JOBS shows the waiting jobs."

      - alert: IlmeniteBuildsWaitForMemory
        expr: ilmenite_sort_memory_waiters > 0
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "Index builds on {{ $labels.instance }} are waiting for memory"
          description: "Raise ilmenite_ddl_memory_budget with SET GLOBAL to give builds more memory."

      - alert: IlmeniteTransactionsInTheWay
        expr: histogram_quantile(0.99, sum by (le) (rate(ilmenite_catalog_mdl_wait_seconds_bucket[15m]))) > 5
        labels: { severity: info }
        annotations:
          summary: "Open transactions are blocking schema changes"
          description: "The p99 metadata lock wait is above 5 seconds. information_schema.ddl_blockers lists the blocking transactions."

      # Set this threshold to the time for which a schema change may stand still, in seconds.
      - alert: IlmeniteSchemaChangeStalled
        expr: ilmenite_ddl_job_stalled_seconds > 600
        labels: { severity: warning }
        annotations:
          summary: "A schema change has not advanced for ten minutes, and the reason is '{{ $labels.reason }}'"
          description: "The COMMENTS of ADMIN SHOW DDL JOBS name the cause. ADMIN FORCE DDL JOBS ends blocking transactions, ADMIN RESUME DDL JOBS continues a paused job, and ADMIN CANCEL DDL JOBS abandons the change."

      - alert: IlmeniteMemoryShort
        expr: increase(ilmenite_memory_stopped_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cancelled statements to stay within its memory limit"
          description: "The node stopped the sessions that held the most memory. Review the statements that ran at that time, or raise --memory-limit."

      - alert: IlmeniteSlowDisk
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(ilmenite_store_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 time to sync commits on {{ $labels.instance }} is above 100 ms"
          description: "Every commit waits for this sync. Check the disk's health and its other users."

      # Set this threshold to your application's latency target, in seconds.
      - alert: IlmeniteSlowStatements
        expr: histogram_quantile(0.99, sum by (le) (rate(ilmenite_statement_seconds_bucket{type=~"insert|update|delete"}[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 latency of writes is above 500 ms"
          description: "Check the Statements page of the console. To throttle index builds, set ilmenite_ddl_target_p99_ms."

      # Set this threshold to your recovery point objective, in milliseconds. A lag of -1 means that nothing
      # can be restored yet.
      - alert: IlmeniteLogNotShipped
        expr: ilmenite_log_lag_ms > 60000 or ilmenite_log_lag_ms < 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Log shipping on {{ $labels.instance }} is behind, so a disk failure would lose commits"
          description: "SHOW BACKUP LOGS STATUS shows the last error. Check the object storage and its credentials."

      - alert: IlmeniteLogGap
        expr: increase(ilmenite_log_gaps_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "An object has disappeared from the log archive of {{ $labels.instance }}"
          description: "SHOW BACKUP LOGS STATUS names it. Remove any expiry rule from the archive's prefix."

      - alert: IlmeniteStandbyMissing
        expr: ilmenite_log_standbys{state="missing"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A standby of {{ $labels.instance }} has stopped reporting, and cannot take over"
          description: "ADMIN SHOW STANDBYS names it. Check its process, and its access to the log archive."

      # Set this threshold to the lag that a failover may have to catch up on, in milliseconds.
      - alert: IlmeniteStandbyBehind
        expr: ilmenite_log_standby_lag_ms > 60000 or ilmenite_log_standbys{state=~"loading|failing"} > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A standby of {{ $labels.instance }} is behind, so a failover would be slow or impossible"
          description: "ADMIN SHOW STANDBYS shows its state, lag and last error."

      - alert: IlmeniteStandbyDiffers
        expr: increase(ilmenite_log_standby_differences_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The data of a standby has differed from that of {{ $labels.instance }}"
          description: "The standby reloads automatically. Check both disks, and run ADMIN CHECK TABLE on the leader."

      # Set this threshold to your recovery point objective, in seconds.
      - alert: IlmeniteBinlogNotArchived
        expr: ilmenite_binlog_archive_lag_seconds > 60
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "The archived binary log is behind, so the loss of the cluster would lose commits"
          description: "SHOW BACKUP LOGS STATUS shows the last error. Check the object storage and its credentials."

      - alert: IlmeniteBinlogArchiveNeedsBackup
        expr: ilmenite_binlog_archive_needs_backup > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "No backup can be rolled forward to the end of the archived binary log"
          description: "SHOW BACKUP LOGS STATUS shows the gap. Take a backup to the archive's destination."

      # A migration pauses the replica during its copy, and has an alert of its own.
      - alert: IlmeniteReplicaStopped
        expr: ilmenite_replica_failed > 0 or (ilmenite_replica_lag_seconds < 0 unless ilmenite_migration_replicating > 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The replica on {{ $labels.instance }} is stopped or disconnected"
          description: "SHOW REPLICA STATUS shows the error. If the source is no longer needed, run RESET REPLICA ALL."

      - alert: IlmeniteMigrationStopped
        expr: ilmenite_migration_stopped > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A migration or its replication has stopped"
          description: "ilmenite migrate status shows the error. After a cut-over, the old server lacks the latest writes until its replication runs again."

      # Set this threshold to the lag that you can tolerate, in seconds.
      - alert: IlmeniteReplicationLag
        expr: ilmenite_replica_lag_seconds > 60 or ilmenite_migration_lag_seconds > 60 or ilmenite_binlog_lag_seconds > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Replication to or from {{ $labels.instance }} is more than a minute behind"
          description: "Check the Replication and Migrations pages of the console, and the DDL owner's log."

      - alert: IlmeniteSemiSyncDegraded
        expr: ilmenite_binlog_semi_sync_degraded > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Commits on {{ $labels.instance }} no longer wait for a semisynchronous replica"
          description: "The loss of this server could lose acknowledged commits. Check that the replica is connected and has caught up."
