//! Tests that run SQL statements against a real node, and the helpers that these tests share.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]

mod accounts;
mod admin;
mod alter;
mod background_jobs;
mod backup;
mod backup_submission;
mod backup_subtasks;
mod blocking_functions;
mod cardinalities;
mod chunked_writes;
mod coexisting_definitions;
mod column_attributes;
mod data_preservation;
mod ddl_with_locks_and_backups;
mod defaults;
mod destructive;
mod distributed_analyze;
mod dropped_values;
mod early_end;
mod empty_triggers;
mod estimates;
mod execution_methods;
mod explain_ddl;
mod explain_script;
mod exports;
mod expression_zones;
mod foreign_keys;
mod fulltext_indexes;
mod fulltext_search;
mod function_calls;
mod gated_store;
mod hash_placement;
mod import_conflicts;
mod import_dialects;
mod import_edge_cases;
mod import_in_place;
mod import_prechecks;
mod import_sources;
mod imports;
mod insert_select_as_import;
mod introspection;
mod isolation;
mod job_control;
mod job_privileges;
mod known_bugs;
mod large_queries;
mod load_data_as_import;
mod lock_free_changes;
mod locking_reads;
mod multi_row_inserts;
mod nested_statements;
mod nesting;
mod online_copy;
mod optimizer;
mod partitions;
mod prepared;
mod procedures;
mod program_objects;
mod program_privileges;
mod program_transfer;
mod pruning;
mod queued_jobs;
mod random_queries;
mod replicated_ddl;
mod returning_objects;
mod row_expiry;
mod row_validity;
mod script_validation;
mod select;
mod set;
mod show;
mod skip_scans;
mod snapshots;
mod spatial_indexes;
mod table_checksums;
mod testing;
mod transactions;
mod undo;
mod undo_definitions;
mod undo_objects;
mod undo_values;
mod unsupported_tables;
mod vector_indexes;
mod vector_recall;
mod views_and_temporary_tables;
mod writes;

use ilmenite_error::Result;
use ilmenite_session::SessionContext;

use crate::testing::{Captured, run};

/// Runs a statement and returns its result. Panics if the statement fails.
async fn ok(ctx: &mut SessionContext, text: &str) -> Captured {
    match run(ctx, text).await {
        Ok(captured) => captured,
        Err(e) => panic!("{text}: {e}"),
    }
}

/// Runs a query and returns one string per row, with the columns separated by `|`.
async fn rows(ctx: &mut SessionContext, text: &str) -> Vec<String> {
    ok(ctx, text)
        .await
        .text()
        .into_iter()
        .map(|row| row.join("|"))
        .collect()
}

/// Runs a statement that must fail and returns its error code.
async fn fails(ctx: &mut SessionContext, text: &str) -> u16 {
    match run(ctx, text).await {
        Ok(_) => panic!("{text} should have failed"),
        Err(e) => e.code,
    }
}

async fn affected(ctx: &mut SessionContext, text: &str) -> u64 {
    ok(ctx, text).await.outcome.affected
}

/// Returns the query's plan as text, with each operator's name, access object and details on one line.
async fn plan(ctx: &mut SessionContext, text: &str) -> Result<String> {
    let captured = run(ctx, &format!("EXPLAIN FORMAT='brief' {text}")).await?;
    let rows = captured.text();
    Ok(rows
        .iter()
        .map(|row| format!("{} {} {}", row[0], row[3], row[4]))
        .collect::<Vec<_>>()
        .join("\n"))
}

/// Creates the table `numbers`, whose column `n` holds the values 0 to 9999.
async fn numbers(ctx: &mut SessionContext) {
    ok(ctx, "CREATE TABLE numbers (n INT PRIMARY KEY)").await;
    let sql = "INSERT INTO numbers WITH RECURSIVE h (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM h WHERE n < 99) \
               SELECT a.n * 100 + b.n FROM h a, h b";
    ok(ctx, sql).await;
}
