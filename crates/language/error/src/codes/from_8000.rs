//! The errors with codes from 8000, which are TiDB's and Ilmenite's own.

codes! {
    not_on_temporary_table(what) = 8006 b"HY000" User "`{what}` is unsupported on temporary tables.",
        "Drop the temporary table and create it again with the new definition.";
    entry_too_large(what, bytes, limit) = 8025 b"HY000" User "entry too large: {what} has {bytes} bytes, the limit is {limit}; write fewer rows in one transaction, or smaller values",
        "Split the statement or its transaction, or store smaller values.";
    lease_lost() = 8027 b"HY000" Transient "Information schema is out of date: this node has lost its lease, and other nodes may have changed the schema since",
        "Retry the transaction. Use another node if this node still cannot reach the store.";
    schema_changed() = 8028 b"HY000" Transient "Information schema is changed during the execution of the statement(for example, table definition may be updated by other DDL ran in parallel). If you see this error often, try increasing `tidb_max_delta_schema_count`. [try again later]",
        "Retry the transaction.";
    hint_ignored(hint) = 8061 b"HY000" User "Optimizer hint {hint} is not supported by Ilmenite and is ignored",
        "This is a warning. Remove the hint to avoid it.";
    backup_failed(detail) = 8124 b"HY000" Permanent "Backup failed: {detail}",
        "The partial backup was deleted. Fix the reported problem and run BACKUP again.";
    export_failed(detail) = 8124 b"HY000" Permanent "Export failed: {detail}",
        "An export without a SHA256SUMS file is incomplete. Fix the reported problem and run EXPORT again.";
    restore_failed(detail) = 8125 b"HY000" Permanent "Restore failed: {detail}",
        "Nothing was restored. Fix the reported problem and run RESTORE again.";
    variable_without_effect(name) = 8144 b"HY000" User "setting {name} has no effect in Ilmenite",
        "This is a warning. The value is stored and can be read back, but is otherwise ignored. You can omit the setting.";
    expiry_column_type(column) = 8148 b"HY000" User "The TTL column '{column}' must be a DATE, DATETIME or TIMESTAMP",
        "Name another column, or remove the TTL before you change the column's type.";
    expiry_column_dropped(column) = 8149 b"HY000" User "Cannot drop column '{column}', because the table's TTL uses it",
        "Add REMOVE TTL to the statement, or a TTL on another column.";
    import_format_unsupported(format) = 8157 b"HY000" User "The FORMAT '{format}' is not supported",
        "IMPORT INTO and EXPORT support the formats 'csv', 'sql' and 'parquet'.";
    import_invalid_uri(reason) = 8158 b"HY000" User "The URI of the data source is invalid. Reason: {reason}",
        "Use file:///directory/name or s3://bucket/prefix/name. The name may contain the wildcards `*` and `[ ]`.";
    import_cannot_read(reason) = 8160 b"HY000" User "Failed to read source files. Reason: {reason}",
        "Make sure that the files exist, are readable, and do not change until the import finishes.";
    import_lost_nanoseconds() = 8160 b"HY000" User "Time values were truncated to microsecond precision",
        "This is a warning. No column type can store nanoseconds.";
    import_notice(text) = 8160 b"HY000" User "{text}",
        "This is a warning or a note. It reports how an import has read its input. Specify the option that it names to choose the reading yourself.";
    import_records_skipped(count) = 8160 b"HY000" User "{count} records were skipped",
        "This is a warning. The warnings that follow it give the reasons for the first skipped records.";
    import_option_unknown(name) = 8163 b"HY000" User "Unknown option {name}",
        "Check the option names in the WITH clause.";
    import_option_value(name) = 8164 b"HY000" User "Invalid option value for {name}",
        "Specify a valid value for the option.";
    import_option_twice(name) = 8165 b"HY000" User "Option {name} specified more than once",
        "Specify the option only once.";
    import_option_unsupported(name, of) = 8166 b"HY000" User "Unsupported option {name} for {of}",
        "Remove the option.";
    import_rows_conflicted(count, fate) = 8167 b"HY000" User "{count} rows were {fate} ones with the same unique key",
        "This is a warning. The duplicates were handled as the on_duplicate_key option specifies.";
    import_conflicts_chained(table) = 8167 b"HY000" User "Cannot resolve duplicates in table '{table}': a row that is skipped as a duplicate on one unique key would also exclude other rows on another unique key",
        "The result would depend on the order of the rows. Use LOAD DATA … IGNORE, or on_duplicate_key = 'replace'.";
    import_job_not_found(id) = 8170 b"HY000" User "Job ID {id} doesn't exist",
        "List the import jobs with SHOW IMPORT JOBS.";
    import_precheck_failed(reason) = 8173 b"HY000" User "PreCheck failed: {reason}",
        "Fix the reported problem and run IMPORT INTO again.";
    query_memory_exceeded(conn) = 8175 b"HY000" Resource "Your query has been cancelled due to exceeding the allowed memory limit for a single SQL query. Please try narrowing your query scope or increase the tidb_mem_quota_query limit and try again.[conn={conn}]",
        "Narrow the query or raise tidb_mem_quota_query. The quota is capped at half of the server's --memory-limit.";
    server_memory_exceeded(conn) = 8175 b"HY000" Resource "Your query has been cancelled: the server has reached its memory limit, and this query was using a large share of it. Please try narrowing your query scope, or start the server with a higher --memory-limit.[conn={conn}]",
        "Narrow the query, run it when the server is less busy, or raise --memory-limit.";
    unsupported_ddl(what) = 8200 b"HY000" User "Unsupported {what}",
        "Make the schema change without the unsupported operation.";
    ddl_job_cancelled() = 8214 b"HY000" Cancelled "Cancelled DDL job",
        "The job was cancelled. Run the statement again if the change is still needed.";
    data_inconsistent(table, index, detail) = 8223 b"HY000" Permanent "data inconsistency in table: {table}, index: {index}, {detail}",
        "Save the error details for a bug report, then drop the index and add it again.";
    ddl_job_not_found(id) = 8224 b"HY000" User "DDL Job:{id} not found",
        "List the jobs with ADMIN SHOW DDL JOBS.";
    cancel_finished_job(id) = 8225 b"HY000" User "This job:{id} is finished, so can't be cancelled",
        "The job has already finished, so there is nothing to cancel.";
    cannot_cancel_job(id) = 8226 b"HY000" User "This job:{id} is almost finished, can't be cancelled now",
        "Wait for the job to finish, then reverse the change with another statement.";
    ingest_env(detail) = 8256 b"HY000" Resource "Check ingest environment failed: {detail}",
        "Make sure that the sort directory is writable and has enough free space.";
    cannot_pause_job(id, reason) = 8260 b"HY000" User "Job [{id}] can't be paused: {reason}",
        "Only a job that is running or queued can be paused.";
    cannot_resume_job(id, reason) = 8261 b"HY000" User "Job [{id}] can't be resumed: {reason}",
        "Only a paused job can be resumed.";
    job_paused(id) = 8262 b"HY000" User "Job [{id}] has already been paused",
        "Resume the job with ADMIN RESUME DDL JOBS.";
    cannot_alter_job(id, reason) = 8265 b"HY000" User "Job [{id}] can't be altered: {reason}",
        "See the reason in the message, and check the job's type and state with ADMIN SHOW DDL JOBS.";
    cannot_undo_job(id, reason) = 8290 b"HY000" User "Job [{id}] can't be undone: {reason}",
        "Undo the later change that conflicts with it, or reverse the change with another statement.";
    ddl_postponed(id) = 8291 b"HY000" User "Job [{id}] has built and verified its change; run ADMIN COMPLETE DDL JOBS {id} to make it visible",
        "This note appears when ilmenite_ddl_postpone_publish is on. To discard the change, run ADMIN CANCEL DDL JOBS.";
    no_dropped_table(what) = 8292 b"HY000" User "Can't find dropped or truncated table {what}",
        "A dropped table is retained for ilmenite_ddl_undo_hours, or less if the store runs low on space.";
    foreign_key_not_recovered(table, clause) = 8293 b"HY000" User "A foreign key was not recovered with table '{table}': {clause}",
        "This is only a note. Add the key again with ALTER TABLE … ADD FOREIGN KEY, which validates the rows.";
    program_not_recovered(kind, name, reason) = 8293 b"HY000" User "{kind} {name} was not recovered, because {reason}",
        "This is only a note. Create the object again.";
    constraint_not_restored(name, reason) = 8294 b"HY000" User "The column was restored without constraint '{name}': {reason}",
        "Correct the rows inserted since the drop of the column, then add the constraint again.";
    cannot_purge_job(id, reason) = 8295 b"HY000" User "Job [{id}] can't be purged: {reason}",
        "Only a finished job whose undo window is open can be purged. See its COMMENTS in ADMIN SHOW DDL JOBS.";
    values_retained(table, jobs) = 8296 b"HY000" User "Table '{table}' still holds the values that are retained for the undo of {jobs}",
        "This is only a note. To erase the values, run ADMIN PURGE DDL JOBS, and then OPTIMIZE TABLE again.";
    gc_too_early(start, safe_point) = 9006 b"HY000" Permanent "GC life time is shorter than transaction duration, transaction starts at {start}, GC safe point is {safe_point}",
        "Retry the transaction, and keep it shorter than the GC life time.";
    write_conflict(start, conflict) = 9007 b"HY000" Transient "Write conflict, txnStartTS={start}, conflictCommitTS={conflict} [try again later]",
        "Retry the transaction.";
}
