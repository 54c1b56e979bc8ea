//! Starts a client's change to a table that follows a replication source. The change may affect only local
//! indexes, because the source's later statements expect every other object to be as the source left it.

use ilmenite_alter::schema::{SubJob, begin_alter};
use ilmenite_alter::{AlterAction, Result, TableName};
use ilmenite_catalog::{IndexId, TableInfo};

use crate::followed::followed_object_error;
use crate::job::Job;

/// Works like `begin_alter`, and marks the added indexes as local. Fails if an action changes anything other
/// than a local index.
pub(super) fn begin_local_change(
    table: &mut TableInfo,
    job: &Job,
    name: &TableName,
    actions: &[AlterAction],
) -> Result<(Vec<SubJob>, TableInfo)> {
    // A new index normally replaces the implicit index of a foreign key, but the source still has that index.
    let mut implicit: Vec<IndexId> = Vec::new();
    for index in &mut table.indexes {
        implicit.extend(std::mem::take(&mut index.implicit).then_some(index.id));
    }
    let (subjobs, preview) = begin_alter(table, job.id, actions, &job.time_zone)?;
    for index in &mut table.indexes {
        index.implicit = implicit.contains(&index.id);
        index.local |= subjobs
            .iter()
            .any(|subjob| subjob.added_index() == Some(index.id));
    }
    let is_allowed = |subjob: &SubJob| {
        let index = subjob.index_id.and_then(|id| table.index_by_id(id));
        subjob.skipped.is_some()
            || matches!(subjob.action, AlterAction::ForgetKept { .. })
            || index.is_some_and(|index| index.local && !index.primary)
    };
    match subjobs.iter().all(is_allowed) {
        true => Ok((subjobs, preview)),
        false => Err(followed_object_error(&name.to_string())),
    }
}
