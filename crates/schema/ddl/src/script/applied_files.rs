//! Keeps the history of migration files in step with rollbacks and restores.

use std::collections::BTreeSet;

use ilmenite_alter::Result;
use ilmenite_catalog::SchemaId;
use ilmenite_catalog::file_history::{AppliedFile, FileState, file_key, files_at};
use ilmenite_store::rows::decode;
use ilmenite_store::{Check, Transaction};

use crate::job::Job;

pub(super) async fn read(txn: &Transaction, history: SchemaId, name: &str) -> Result<Option<AppliedFile>> {
    let key = file_key(history, name);
    Ok(txn.get(&key).await?.map(|raw| decode(&key, &raw)).transpose()?)
}

/// Returns the row that lists the file of `job`, if there is one.
pub(super) async fn row_of(txn: &Transaction, job: &Job) -> Result<Option<AppliedFile>> {
    let Some(file) = job.statement.file() else {
        return Ok(None);
    };
    Ok(read(txn, job.schema_id, &file.name)
        .await?
        .filter(|row| row.job == job.id))
}

pub(crate) async fn set_file_state(txn: &mut Transaction, job: &Job, state: FileState) -> Result<()> {
    if let Some(row) = row_of(txn, job).await? {
        AppliedFile { state, ..row }.save(txn)?;
    }
    Ok(())
}

pub(crate) async fn forget_file(txn: &mut Transaction, job: &Job) -> Result<()> {
    if let Some(row) = row_of(txn, job).await? {
        txn.delete(row.key(), Check::Unchanged)?;
    }
    Ok(())
}

/// Gives a database the history of its backup. `has_other_tables` is whether it had tables before the restore.
pub(crate) async fn restore_history(
    txn: &mut Transaction,
    history: SchemaId,
    restored: Vec<AppliedFile>,
    has_other_tables: bool,
) -> Result<()> {
    let present = files_at(txn.store(), Some(history), txn.start_ts()).await?;
    let checksums = BTreeSet::from_iter(present.iter().map(|file| &file.checksum));
    // The files of an unrelated database stay applied to its tables.
    if !has_other_tables || restored.iter().any(|file| checksums.contains(&file.checksum)) {
        for file in present.iter().filter(|file| file.state != FileState::Running) {
            txn.delete(file.key(), Check::Unchanged)?;
        }
    }
    let mut has_running = false;
    for mut file in restored {
        if file.state == FileState::Running {
            // Files run in order, so only the first has begun.
            if std::mem::replace(&mut has_running, true) {
                continue;
            }
            file.state = FileState::Incomplete;
        }
        (file.schema_id, file.job) = (history, 0);
        file.save(txn)?;
    }
    Ok(())
}
