//! `ilmenite apply --status`: lists the state of each file.

use ilmenite_migration_files::{History, MigrationFiles, Plan};
use serde_json::{Value, json};

use super::ApplyArgs;
use crate::client::grid::{grid, printable};

/// Prints the table, and appends its rows to `listed`. Fails if a problem would stop `apply`.
pub(super) fn print(
    args: &ApplyArgs,
    files: &MigrationFiles,
    history: &History,
    listed: &mut Vec<Value>,
) -> Result<(), String> {
    let plan = Plan::new(&files.scripts, history, args.out_of_order)?;
    let mut rows = Vec::with_capacity(plan.entries.len());
    for entry in &plan.entries {
        let (job, state) = (entry.row.and_then(|row| row.job), entry.state.as_str());
        listed.push(json!({"file": entry.label, "job_id": job, "state": state, "problem": entry.problem}));
        rows.push(vec![
            printable(entry.label),
            state.to_owned(),
            job.map_or(String::new(), |job| job.to_string()),
        ]);
    }
    args.say(&grid(&["FILE", "STATE", "JOB"], &rows))?;
    for skipped in &files.skipped {
        args.say(&format!("skipped {}\n", printable(skipped)))?;
    }
    plan.verdict()
}
