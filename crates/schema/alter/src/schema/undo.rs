//! Plans the statement that undoes a job.
//!
//! 1. When a job publishes an ALTER TABLE, `identities::track_identities` carries the identities of rebuilt
//!    objects over, and [`TableChange::new`] records the objects that differ before and after it.
//! 2. [`plan_undo`] makes a three-way merge of those two definitions and the current one (`merge`). An
//!    attribute that the job changed gets its old value, and every other attribute keeps its current value.
//! 3. The differences between the current and the merged definition become ordinary clauses (`columns`,
//!    `indexes`, `constraints`). The undo is therefore validated, logged and recorded like any other job.
//!
//! `renames` undoes RENAME TABLE, `partitions` a change of partitions, and `objects` any other ALTER.
//! `released` converts the records of earlier releases.

mod columns;
mod constraints;
mod identities;
mod indexes;
mod merge;
mod objects;
mod partitions;
mod plan;
mod record;
mod released;
mod renames;
mod snapshot;

use ilmenite_catalog::{SchemaView, TableId};

use crate::error::Result;
use crate::statement::AlterAction;
use crate::statement::undo::UndoTarget;
pub use identities::track_identities;
pub use objects::ObjectDefinition;
pub use partitions::{PartitionExchange, PartitioningChange};
pub use plan::UndoPlan;
use plan::find_table;
use record::RenamedTable;
pub use record::ReversibleChange;
pub use renames::net_renames;
pub use snapshot::{TableChange, index_spec};

/// Plans the undo of `changes`, which a job on the table `table` has recorded. Fails with `CannotUndo` if a
/// later change conflicts with it. The planned statement has yet to be validated.
pub fn plan_undo(
    view: &SchemaView,
    target: &UndoTarget,
    table: TableId,
    changes: &[ReversibleChange],
) -> Result<UndoPlan> {
    match changes {
        [ReversibleChange::AlterTable(change), layout @ ..] => plan_alter(view, target, change, layout),
        [ReversibleChange::Partitioning(change)] => change.plan(view, target.job),
        [ReversibleChange::Exchange(exchange)] => exchange.plan(view, target.job),
        [ReversibleChange::Object { before, after }] => objects::plan(view, target.job, before, after),
        [ReversibleChange::RenameTables(tables)] => renames::plan(view, target.job, tables),
        [ReversibleChange::RenameTable { from, to }] => {
            let (from, to) = (from.clone(), to.clone());
            renames::plan(view, target.job, &[RenamedTable { table, from, to }])
        }
        _ => {
            let (_, table) = find_table(view, target.job, table)?;
            plan_alter(
                view,
                target,
                &released::convert(view, target.job, table, changes)?,
                &[],
            )
        }
    }
}

fn plan_alter(
    view: &SchemaView,
    target: &UndoTarget,
    change: &TableChange,
    layout: &[ReversibleChange],
) -> Result<UndoPlan> {
    let (name, table) = find_table(view, target.job, change.table)?;
    let mut rename = None;
    if let Some((from, to)) = change
        .renamed
        .as_ref()
        .filter(|(from, to)| from != to && *from != name)
    {
        renames::check_name(target.job, &name, to)?;
        rename = Some(AlterAction::RenameTable(from.clone()));
    }
    merge::plan(view, target, (name, table), (change, layout), rename)
}
