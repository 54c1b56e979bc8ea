//! Statements over a real node.

mod alter;
mod analyses;
mod backup;
mod cardinalities;
mod defaults;
mod destructive;
mod estimates;
mod exports;
mod foreign_keys;
mod import_conflicts;
mod import_faults;
mod import_for_insert;
mod import_for_load;
mod import_in_place;
mod import_previews;
mod import_sources;
mod imports;
mod large;
mod locking_reads;
mod long_inserts;
mod methods;
mod nesting;
mod objects;
mod optimizer;
mod partitions;
mod prepared;
mod previews;
mod pruning;
mod random;
mod select;
mod skipping;
mod slt;
mod snapshots;
mod still;
mod transactions;
mod undo;
mod unusable;
mod values;
mod waits;
mod writes;

use crate::context::SessionContext;
use crate::testing::{Captured, run};
use ilmenite_error::Result;

/// Runs a statement that must succeed.
async fn ok(ctx: &mut SessionContext, text: &str) -> Captured {
    match run(ctx, text).await {
        Ok(captured) => captured,
        Err(e) => panic!("{text}: {e}"),
    }
}

/// Rows of a query, columns by `|`, rows by line.
async fn rows(ctx: &mut SessionContext, text: &str) -> Vec<String> {
    ok(ctx, text)
        .await
        .text()
        .into_iter()
        .map(|row| row.join("|"))
        .collect()
}

/// The number of the error a statement must end with.
async fn fails(ctx: &mut SessionContext, text: &str) -> u16 {
    match run(ctx, text).await {
        Ok(_) => panic!("{text} should have failed"),
        Err(e) => e.code,
    }
}

async fn affected(ctx: &mut SessionContext, text: &str) -> u64 {
    ok(ctx, text).await.outcome.affected
}

/// The access objects and operators of a plan, in one line.
async fn plan(ctx: &mut SessionContext, text: &str) -> Result<String> {
    let captured = run(ctx, &format!("EXPLAIN FORMAT='brief' {text}")).await?;
    let rows = captured.text();
    Ok(rows
        .iter()
        .map(|row| format!("{} {} {}", row[0], row[3], row[4]))
        .collect::<Vec<_>>()
        .join("\n"))
}

/// A table `numbers` whose `n` are 0 to 9999.
async fn numbers(ctx: &mut SessionContext) {
    ok(ctx, "CREATE TABLE numbers (n INT PRIMARY KEY)").await;
    let sql = "INSERT INTO numbers WITH RECURSIVE h (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM h WHERE n < 99) \
               SELECT a.n * 100 + b.n FROM h a, h b";
    ok(ctx, sql).await;
}
