//! Archives a schema change as the new definitions of its objects, and decides which tables to copy.

use std::collections::BTreeSet;

use ilmenite_alter::{DdlStatement, PartitionChange};
use ilmenite_backup::TableBackup;
use ilmenite_backup::log_archive::{DefinitionChange, SegmentWriter};
use ilmenite_catalog::{
    ColumnInfo, DatabaseProgram, MetaReader, ProgramId, SchemaId, SchemaState, SchemaView, TableId, TableInfo,
};
use ilmenite_ddl::{Job, published_job};
use ilmenite_error::Result;
use ilmenite_session::backup_error::archive_error;
use ilmenite_store::StoreRef;

use crate::ddl::converts_differently;
use crate::schema_change::SchemaChange;

/// Adds the changed definitions to the segment, and returns the tables that it has copied.
pub(super) async fn archive_change(
    store: &StoreRef,
    change: &SchemaChange<'_>,
    segment: &mut SegmentWriter,
) -> Result<Vec<TableId>> {
    let (after, ts, touched) = (change.after, change.commit_ts, TouchedObjects::of(change));
    for id in touched.databases {
        let change = match after
            .schema_by_id(id)
            .filter(|info| info.state == SchemaState::Public)
        {
            Some(info) => DefinitionChange::Database((**info).clone()),
            None => DefinitionChange::DropDatabase(id),
        };
        segment.add_change(ts, change);
    }
    for id in touched.programs {
        let change = match after.program_by_id(id) {
            Some((database, program)) => DefinitionChange::Program(database.id, program.clone()),
            None => DefinitionChange::DropProgram(id),
        };
        segment.add_change(ts, change);
    }
    let (job, mut copied) = (published_job(store, ts, after.version()).await?, Vec::new());
    for id in touched.tables {
        let old = public_table(change.before, id);
        let Some((database, new)) = public_table(after, id) else {
            segment.add_change(ts, DefinitionChange::DropTable(id));
            continue;
        };
        // Most versions only move a column or an index through its hidden states.
        if old
            .as_ref()
            .is_some_and(|old| (old.0, &old.1) == (database, &new))
        {
            continue;
        }
        let mut copy = None;
        if !new.has_rows() || old.is_none_or(|(_, old)| !keeps_rows(&old, &new, job.as_ref())) {
            copy = Some(segment.copy_table(store, ts, &new).await.map_err(archive_error)?);
            copied.push(id);
        }
        let table = TableBackup::read(&MetaReader::at(store, ts), database, new).await;
        let table = Box::new(table.map_err(archive_error)?);
        segment.add_change(
            ts,
            DefinitionChange::Table {
                database,
                table,
                copy,
            },
        );
    }
    Ok(copied)
}

/// The objects that a schema change may have created, changed or dropped.
#[derive(Default)]
struct TouchedObjects {
    databases: BTreeSet<SchemaId>,
    tables: BTreeSet<TableId>,
    programs: BTreeSet<ProgramId>,
}

impl TouchedObjects {
    fn of(change: &SchemaChange<'_>) -> TouchedObjects {
        let (mut touched, views) = (TouchedObjects::default(), [change.before, change.after]);
        for diff in change.diffs {
            touched.programs.extend(&diff.programs);
            for (database, table) in diff.touched() {
                match table {
                    0 => touched.databases.insert(database),
                    _ => touched.tables.insert(table),
                };
            }
            if diff.everything {
                touched
                    .databases
                    .extend(views.iter().flat_map(|view| view.schemas()).map(|info| info.id));
            }
        }
        for view in views {
            for database in touched.databases.iter().filter_map(|id| view.schema_by_id(*id)) {
                touched
                    .tables
                    .extend(view.tables_of(database.id).map(|table| table.id));
                touched
                    .programs
                    .extend(view.programs(&database.name.lower).map(DatabaseProgram::id));
            }
        }
        touched
    }
}

/// Returns a table's database, and its definition as a backup has it.
fn public_table(view: &SchemaView, id: TableId) -> Option<(SchemaId, TableInfo)> {
    let (database, table) = view.schema_of(id).zip(view.table_by_id(id))?;
    let settled = TableInfo {
        update_ts: 0,
        ..TableInfo::clone(table).without_pending_changes()
    };
    ([database.state, table.state] == [SchemaState::Public; 2]).then_some((database.id, settled))
}

/// Returns whether the rows that a restore has stored under `old` are the table's rows under `new`, apart from
/// those of removed partitions. A needless copy only costs space, so every doubtful case returns false.
fn keeps_rows(old: &TableInfo, new: &TableInfo, job: Option<&Job>) -> bool {
    if let Some(DdlStatement::AlterPartitions { change, .. }) = job.map(|job| &job.statement) {
        return matches!(
            change,
            PartitionChange::Add(_) | PartitionChange::Drop(_) | PartitionChange::Truncate(_)
        );
    }
    let handle = |table: &TableInfo| {
        (
            table.handle_column().map(|column| column.id),
            table.is_common_handle,
            table.common_handle_version,
        )
    };
    // An undo brings back values that the log has not carried since the column was dropped.
    let adds_columns = job.is_some_and(|job| job.undoes().is_none());
    let has_values = |column: &ColumnInfo| match old.column_by_id(column.id) {
        _ if column.is_virtual() => true,
        Some(was) => !was.is_virtual(),
        None => adds_columns && column.first_id.is_none() && !column.is_generated(),
    };
    old.rows_since == new.rows_since
        && old.physical_ids().eq(new.physical_ids())
        && handle(old) == handle(new)
        && new.columns.iter().all(has_values)
        // The log repeats all rows of such a table.
        && !job.is_some_and(|job| converts_differently(old, new, &job.time_zone))
}
