# Rules for Prometheus: `rule_files: [alerts.yml]`. Thresholds that depend on the application are marked.
groups:
  - name: ilmenite
    rules:
      - alert: IlmeniteLeaseLost
        expr: increase(ilmenite_catalog_leases_lost_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} lost its lease, and refused writes until it had joined again"
          description: "It could not reach its store for 15 s, or stood still. Look at the store, the network, and the machine's load."

      - alert: IlmeniteNodesApart
        expr: max(ilmenite_catalog_schema_version) - min(ilmenite_catalog_schema_version) > 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A node does not get the newest schema"
          description: "Schema changes wait for it. Its log says why it cannot read the schema."

      - alert: IlmeniteBuildFailed
        expr: increase(ilmenite_task_tasks_ended_total{state=~"failed|reverted"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "The work of a schema change failed or was cancelled"
          description: "ADMIN SHOW DDL JOBS says why; the table is as it was."

      - alert: IlmeniteBuildRetries
        expr: rate(ilmenite_task_subtask_retries_total[10m]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Builds on {{ $labels.instance }} keep trying again"
          description: "information_schema.ddl_subtasks has the error that is retried."

      - alert: IlmeniteBuildsWaitForMemory
        expr: ilmenite_sort_memory_waiters > 0
        for: 30m
        labels: { severity: info }
        annotations:
          summary: "Index builds on {{ $labels.instance }} wait for memory"
          description: "SET GLOBAL ilmenite_ddl_memory_budget gives them more."

      - alert: IlmeniteTransactionsInTheWay
        expr: histogram_quantile(0.99, sum by (le) (rate(ilmenite_catalog_mdl_wait_seconds_bucket[15m]))) > 5
        labels: { severity: info }
        annotations:
          summary: "Schema changes wait long for open transactions"
          description: "information_schema.ddl_blockers names them."

      - alert: IlmeniteMemoryShort
        expr: increase(ilmenite_memory_stopped_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} ended statements for want of memory"
          description: "Who held the most was ended. Look at the statements of that time, or raise --memory-limit."

      - alert: IlmeniteSlowDisk
        expr: histogram_quantile(0.99, sum by (le, instance) (rate(ilmenite_store_fsync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Commits on {{ $labels.instance }} take long to reach the disk"
          description: "Every commit waits for that. Look at what else uses the disk."

      # By the application: half a second is long for a shop, and short for reports.
      - alert: IlmeniteSlowStatements
        expr: histogram_quantile(0.99, sum by (le) (rate(ilmenite_statement_seconds_bucket{type=~"insert|update|delete"}[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One of a hundred writes takes longer than half a second"
          description: "The console's page Statements shows what runs. Index builds give way by SET GLOBAL ilmenite_ddl_target_p99_ms."

      # By the application: how much it can afford to lose.
      - alert: IlmeniteLogNotShipped
        expr: ilmenite_log_lag_ms > 60000 or ilmenite_log_lag_ms < 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "Commits on {{ $labels.instance }} would be lost with its disk"
          description: "SHOW BACKUP LOGS STATUS has the last error. Look at the object store and its credentials."
