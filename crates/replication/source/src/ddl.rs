//! Turns a published schema change into the statements and row changes that repeat it on MySQL.
//!
//! The text is never the client's. It is derived from the definitions before and after the change, so that it
//! names every index, constraint and collation, and does not depend on the client's session.
//!
//! - `mysql_table` maps a table to the nearest definition that MySQL accepts.
//! - `create` logs new databases, tables and views, including those that appear with rows, as after RESTORE.
//! - `alter` logs ALTER TABLE, with the clauses that `clauses` finds by comparing two definitions.
//! - `old_server` adds the comments that MySQL 5.7 and MariaDB need after a cut-over.
//! - `partitions` logs partition operations.
//! - `programs` logs routines, triggers and events.
//!
//! Where MySQL would compute other values from the statement alone, the rows are logged as well. Sequences,
//! temporary tables and accounts are not logged.

mod alter;
mod clauses;
mod create;
mod mysql_table;
mod old_server;
mod partitions;
mod programs;

use ilmenite_alter::{DdlStatement, JobOrigin, TableName};
use ilmenite_binlog::QueryStatus;
use ilmenite_catalog::{Name, SchemaView, TableId, TableRef};
use ilmenite_ddl::{Job, published_job};
use ilmenite_error::{Error, Result};
use ilmenite_store::{StoreRef, Timestamp};
use ilmenite_types::{Collation, identifier};

use crate::schema_change::{LogAction, RowSet, SchemaChange};
pub(crate) use alter::converts_differently;
pub use create::{is_updatable_in_mysql, logged_view_query};

const UTC: &str = "+00:00";
/// The `sql_mode` of logged statements. The change has already passed Ilmenite's checks, so the replica must
/// accept the existing values, such as zero dates, and must not renumber a zero in an AUTO_INCREMENT column.
const SQL_MODE: &str = "NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES,NO_ENGINE_SUBSTITUTION";

/// Returns the log's entries for one commit that changed the schema version.
pub(crate) async fn log_actions(store: &StoreRef, change: &SchemaChange<'_>) -> Result<Vec<LogAction>> {
    let Some(job) = published_job(store, change.commit_ts, change.after.version()).await? else {
        return Ok(Vec::new());
    };
    let (before, after) = (change.before, change.after);
    let mut log = Script::default();
    match &job.statement {
        DdlStatement::CreateDatabase { .. }
        | DdlStatement::CreateTable(_)
        | DdlStatement::CreateTableLike { .. } => create::new_objects(&mut log, change, false),
        DdlStatement::AdoptTables(_)
        | DdlStatement::RecoverTable { .. }
        | DdlStatement::RecoverDatabase { .. } => {
            create::new_objects(&mut log, change, true);
        }
        DdlStatement::CreateView(_) => {
            create::view(&mut log, &Located::by_id(after, job.table_id)?, before, after)
        }
        DdlStatement::AlterDatabase {
            name,
            charset,
            collate,
        } => {
            let database = spelling(after, name);
            let name = identifier(&database);
            log.run(
                &database,
                format!("ALTER DATABASE {name} CHARACTER SET {charset} COLLATE {collate}"),
            );
        }
        DdlStatement::DropDatabase { name, .. } => {
            let database = spelling(before, name);
            log.run_on_database(
                &database,
                format!("DROP DATABASE IF EXISTS {}", identifier(&database)),
            );
        }
        DdlStatement::DropTables { tables, .. } => drop_objects(&mut log, "TABLE", tables, change),
        DdlStatement::DropViews { views, .. } => drop_objects(&mut log, "VIEW", views, change),
        DdlStatement::TruncateTable { table } => {
            let table = Located::named(after, table)?;
            log.run(&table.database, format!("TRUNCATE TABLE {}", table.quoted()));
        }
        DdlStatement::RenameTables { renames } => {
            // The old server of a migration must get the renames in its databases, and no others.
            let is_covered = |name: &TableName| {
                before
                    .reverse_stream()
                    .is_some_and(|stream| stream.covers(&name.schema.original))
            };
            let (covered, others): (Vec<_>, Vec<_>) =
                renames.iter().cloned().partition(|(from, _)| is_covered(from));
            rename(&mut log, &covered, before);
            rename(&mut log, &others, before);
        }
        DdlStatement::AlterTable { table, .. } => {
            let (old, new) = (
                Located::named(before, table)?,
                Located::by_id(after, job.table_id)?,
            );
            let reloads = converts_differently(&old.table, &new.table, &job.time_zone)
                && !alter::is_restored_in_place(&old.table, &new.table)
                && has_any_row(store, &new.table, change.commit_ts).await?;
            alter::alter_table(&mut log, change, &job, (&old, &new), reloads);
        }
        DdlStatement::AlterPartitions {
            table,
            change: operation,
            ..
        } => {
            partitions::alter_partitions(&mut log, change, table, operation)?;
        }
        DdlStatement::ReplaceTable(_) => replace_table(&mut log, change, job.table_id)?,
        DdlStatement::Program(program) if program.table().is_none() => {
            programs::changed_programs(&mut log, change, job.origin.is_client());
        }
        DdlStatement::Program(_) => {
            if let Some(old) = before.table_by_id(job.table_id) {
                programs::changed_triggers(&mut log, &old.triggers, &Located::by_id(after, job.table_id)?);
            }
        }
        DdlStatement::ImportInto(_) => import(&mut log, change, &job)?,
        DdlStatement::Script(_)
        | DdlStatement::Registered(_)
        | DdlStatement::CreateSequence { .. }
        | DdlStatement::AlterSequence { .. }
        | DdlStatement::DropSequences { .. }
        | DdlStatement::LockTables { .. }
        | DdlStatement::LockAllTables
        | DdlStatement::UnlockTables { .. }
        | DdlStatement::SetReadOnly { .. } => {}
    }
    Ok(old_server::adapt(log.actions, after))
}

/// The log entries of one schema change, in order.
#[derive(Default)]
struct Script {
    actions: Vec<LogAction>,
}

impl Script {
    /// Adds a statement that runs in UTC.
    fn run(&mut self, database: &str, sql: String) {
        self.run_with(database, sql, 0, UTC);
    }

    /// Adds a statement that runs in `time_zone`, with the `sql_mode` bits `modes` in addition to the usual.
    /// It runs without foreign key checks.
    fn run_with(&mut self, database: &str, sql: String, modes: u64, time_zone: &str) {
        let status = QueryStatus {
            flags2: Some(QueryStatus::NO_FOREIGN_KEY_CHECKS),
            time_zone: Some(time_zone.to_owned()),
            require_primary_key: Some(false),
            ..QueryStatus::utf8mb4(ilmenite_binlog::sql_mode_bits(SQL_MODE) | modes)
        };
        self.actions.push(LogAction::Statement {
            database: database.to_owned(),
            uses_database: true,
            sql,
            status: Box::new(status),
        });
    }

    /// Sets `collation_connection` for the statement that was added last.
    fn set_collation(&mut self, name: &str) {
        if let Some(LogAction::Statement { status, .. }) = self.actions.last_mut()
            && let Some((ids, collation)) = status.charsets.as_mut().zip(Collation::by_name(name))
        {
            ids.connection = collation.id();
        }
    }

    /// Adds CREATE DATABASE or DROP DATABASE.
    fn run_on_database(&mut self, database: &str, sql: String) {
        self.run(database, sql);
        if let Some(LogAction::Statement { uses_database, .. }) = self.actions.last_mut() {
            *uses_database = false;
        }
    }

    /// Adds the row changes that turn `old` into `new` in the table `target`.
    fn change_rows(&mut self, target: &Located, old: Option<RowSet>, new: Option<RowSet>) {
        self.actions.push(LogAction::Rows {
            database: target.database.clone(),
            table: target.table.clone(),
            old,
            new,
        });
    }

    fn insert_all(&mut self, table: &Located, ts: Timestamp) {
        self.change_rows(table, None, Some(table.rows(ts)));
    }
}

/// A table or view with the name of its database, spelled as in the catalog. MySQL's names are case-sensitive.
struct Located {
    database: String,
    table: TableRef,
}

impl Located {
    fn by_id(view: &SchemaView, id: TableId) -> Result<Located> {
        let found = view.schema_of(id).zip(view.table_by_id(id));
        let (schema, table) =
            found.ok_or_else(|| Error::bug(format!("table {id} is not in the logged schema")))?;
        view.check_usable(table)?;
        Ok(Located {
            database: schema.name.original.clone(),
            table: table.clone(),
        })
    }

    fn named(view: &SchemaView, name: &TableName) -> Result<Located> {
        let table = view.table(&name.schema.lower, &name.table.lower);
        let table = table.ok_or_else(|| Error::bug(format!("table {name} is not in the logged schema")))?;
        Located::by_id(view, table.id)
    }

    fn quoted(&self) -> String {
        qualified(&self.database, &self.table.name.original)
    }

    /// Returns all of the table's rows as of `ts`.
    fn rows(&self, ts: Timestamp) -> RowSet {
        self.rows_of(self.table.physical_ids().collect(), ts)
    }

    fn rows_of(&self, physical_ids: Vec<TableId>, ts: Timestamp) -> RowSet {
        RowSet {
            table: self.table.clone(),
            physical_ids,
            ts,
            converted_to: None,
        }
    }
}

async fn has_any_row(store: &StoreRef, table: &TableRef, ts: Timestamp) -> Result<bool> {
    for id in table.physical_ids().collect::<Vec<_>>() {
        if ilmenite_table::row_handles(store, id, ts).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

fn qualified(database: &str, table: &str) -> String {
    format!("{}.{}", identifier(database), identifier(table))
}

/// Returns a database's name as the catalog spells it.
fn spelling(view: &SchemaView, database: &Name) -> String {
    view.schema(&database.lower)
        .map_or(database, |schema| &schema.name)
        .original
        .clone()
}

/// Logs DROP TABLE or DROP VIEW for those of `names` that the statement has dropped. Each database gets its
/// own statement, because a replica filters a statement by one database.
fn drop_objects(log: &mut Script, kind: &str, names: &[TableName], change: &SchemaChange<'_>) {
    let mut dropped: Vec<Located> = Vec::new();
    for found in names
        .iter()
        .filter_map(|name| Located::named(change.before, name).ok())
    {
        let is_listed = dropped.iter().any(|known| known.table.id == found.table.id);
        if change.after.table_by_id(found.table.id).is_none() && !is_listed {
            dropped.push(found);
        }
    }
    dropped.sort_by(|a, b| a.database.cmp(&b.database));
    for group in dropped.chunk_by(|a, b| a.database == b.database) {
        let names: Vec<String> = group.iter().map(Located::quoted).collect();
        log.run(&group[0].database, format!("DROP {kind} {}", names.join(", ")));
    }
}

/// Logs RENAME TABLE without its sequences. A later pair can name the result of an earlier pair.
fn rename(log: &mut Script, renames: &[(TableName, TableName)], before: &SchemaView) {
    let (mut renamed, mut pairs): (Vec<(&TableName, bool)>, _) = (Vec::new(), Vec::new());
    let text = |name: &TableName, table: &Name| qualified(&spelling(before, &name.schema), &table.original);
    for (from, to) in renames {
        let is_from =
            |name: &TableName| name.schema.lower == from.schema.lower && name.table.lower == from.table.lower;
        let earlier = renamed.iter().rev().find(|(name, _)| is_from(name));
        let earlier = earlier.map(|(name, is_sequence)| (&name.table, *is_sequence));
        let stored = before.table(&from.schema.lower, &from.table.lower);
        let Some((name, is_sequence)) =
            earlier.or(stored.map(|table| (&table.name, table.sequence.is_some())))
        else {
            continue;
        };
        let (old, new) = (text(from, name), text(to, &to.table));
        if !is_sequence && old != new {
            pairs.push(format!("{old} TO {new}"));
        }
        renamed.push((to, is_sequence));
    }
    if let (Some((from, _)), false) = (renames.first(), pairs.is_empty()) {
        log.run(
            &spelling(before, &from.schema),
            format!("RENAME TABLE {}", pairs.join(", ")),
        );
    }
}

/// Logs a table whose copy has replaced it as a new table with all its rows.
fn replace_table(log: &mut Script, change: &SchemaChange<'_>, id: TableId) -> Result<()> {
    let table = Located::by_id(change.after, id)?;
    let name = TableName::new(&table.database, &table.table.name.original);
    log.run(
        &table.database,
        format!("DROP TABLE {}", Located::named(change.before, &name)?.quoted()),
    );
    create::table(log, &table, change.after);
    log.insert_all(&table, change.commit_ts);
    programs::changed_triggers(log, &[], &table);
    Ok(())
}

/// Logs the difference that an import made to its table, and the tables that it created.
fn import(log: &mut Script, change: &SchemaChange<'_>, job: &Job) -> Result<()> {
    let name = &job.statement.as_import()?.table;
    let has_rows = job.origin != JobOrigin::InitialCopy;
    create::new_objects(log, change, has_rows);
    if !has_rows {
        let message = format!(
            "A migration copied table {name} without logging its rows. Copy the data again, and start after this event."
        );
        log.actions.push(LogAction::Incident { message });
    } else if change
        .before
        .table(&name.schema.lower, &name.table.lower)
        .is_some()
    {
        let (old, new) = (
            Located::named(change.before, name)?,
            Located::named(change.after, name)?,
        );
        log.change_rows(
            &new,
            Some(old.rows(change.commit_ts.prev())),
            Some(new.rows(change.commit_ts)),
        );
    }
    Ok(())
}
