//! Follows an ALTER TABLE by copying the rows into a new table, as MySQL does.
//!
//! An online schema change converts values in the same way under every `sql_mode`, and rejects some changes.
//! The copy instead converts them under the source's `sql_mode`, time zone and timestamp. It needs no lock,
//! because only the replica writes to a followed table. The new table is private until one job swaps it in, so
//! a crash leaves the old table unchanged.

use std::sync::Arc;

use ilmenite_alter::schema::{RebuiltTable, rebuilt_table};
use ilmenite_alter::{AdoptTable, AlterAction, DdlStatement, JobRequest, TableName};
use ilmenite_catalog::{ColumnInfo, TableInfo, TableRef};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{LexMode, Statement, parse_single};
use ilmenite_session::SessionContext;
use ilmenite_session::statement::{DiscardSink, run_query_or_dml};
use ilmenite_types::{FieldFlags, TypeCode, identifier};

use super::conversion::{converted, differs_in_mariadb, unreproducible};
use super::settings::is_substitute;
use super::steps::ENGINE_OPTION;
use super::{Follower, cannot_follow};

/// The name of the new table while it is private. No other table has it, because it ends with a space.
const COPY_NAME: &str = "#copy ";

/// Returns whether the actions change how rows are stored, so that a copy can succeed where a job has failed.
pub(super) fn changes_rows(actions: &[AlterAction]) -> bool {
    actions.iter().any(|action| match action {
        AlterAction::AddColumn { .. }
        | AlterAction::ModifyColumn { .. }
        | AlterAction::DropColumn { .. }
        | AlterAction::DropPrimaryKey => true,
        AlterAction::Charset { columns, .. } => *columns,
        AlterAction::AddIndex(spec) => spec.primary,
        _ => false,
    })
}

fn is_numbered(column: &ColumnInfo) -> bool {
    column.field_type.flags.has(FieldFlags::AUTO_INCREMENT)
}

fn quoted(name: &TableName) -> String {
    format!(
        "{}.{}",
        identifier(&name.schema.original),
        identifier(&name.table.original)
    )
}

/// Runs a query or DML statement, and returns the number of rows in its result.
async fn run(ctx: &mut SessionContext, sql: &str) -> Result<u64> {
    let Statement::Query(statement) = parse_single(sql.as_bytes(), LexMode::default())?.statement else {
        return Err(Error::bug("a generated statement is neither a query nor DML"));
    };
    let outcome = run_query_or_dml(ctx, &statement, &[], &mut DiscardSink).await?;
    Ok(outcome.rows_sent.unwrap_or(0))
}

impl Follower<'_> {
    /// Returns whether an online change would succeed, but give some rows other values than on the source.
    pub(super) async fn needs_copy(
        &self,
        name: &TableName,
        table: &TableRef,
        actions: &[AlterAction],
    ) -> Result<bool> {
        let condition = |action: &AlterAction| match action {
            AlterAction::AddColumn { column, .. } if is_numbered(column) => Some("TRUE".to_owned()),
            AlterAction::ModifyColumn { name, column, .. } => {
                let old = table.column(&name.lower)?;
                let (was, is) = (&old.field_type, &column.field_type);
                let is_date = matches!(is.tp, TypeCode::Date | TypeCode::DateTime | TypeCode::Timestamp);
                let has_seconds =
                    |tp| matches!(tp, TypeCode::DateTime | TypeCode::Timestamp | TypeCode::Duration);
                let keeps_fraction =
                    was.tp == TypeCode::Date || (has_seconds(was.tp) && was.decimal <= is.decimal);
                let truncates = has_seconds(is.tp) && !keeps_fraction && self.settings.truncates_fractions();
                let name = identifier(&name.original);
                if is_numbered(column) && !is_numbered(old) {
                    return Some(self.is_unnumbered(old));
                }
                // The source combines a TIME with the statement's date.
                let dates_a_time = was.tp == TypeCode::Duration && is_date;
                let differs = self.settings.is_mariadb() && differs_in_mariadb(was, is, &self.settings);
                (truncates || dates_a_time || differs).then(|| format!("{name} IS NOT NULL"))
            }
            _ => None,
        };
        let conditions: Vec<String> = actions.iter().filter_map(condition).collect();
        Ok(!conditions.is_empty() && self.has_row(name, &conditions.join(" OR ")).await?)
    }

    /// Returns the condition for the rows that get a new number when `column` becomes AUTO_INCREMENT.
    fn is_unnumbered(&self, column: &ColumnInfo) -> String {
        let name = identifier(&column.name.original);
        match self.settings.has_mode("NO_AUTO_VALUE_ON_ZERO") {
            true => format!("{name} IS NULL"),
            false => format!("{name} IS NULL OR {name} = 0"),
        }
    }

    pub(super) async fn has_row(&self, table: &TableName, condition: &str) -> Result<bool> {
        let sql = format!("SELECT 1 FROM {} WHERE {condition} LIMIT 1", quoted(table));
        Ok(run(&mut self.settings.session(self.engine, &sql)?, &sql).await? > 0)
    }

    /// Returns the INSERT ... SELECT that fills the copy.
    async fn copy_statement(
        &self,
        name: &TableName,
        old: &TableInfo,
        rebuilt: &RebuiltTable,
    ) -> Result<String> {
        let (mut targets, mut values, mut order) = (Vec::new(), Vec::new(), String::new());
        for (column, source) in rebuilt.table.columns.iter().zip(&rebuilt.sources) {
            let value = match source {
                _ if column.is_generated() => continue,
                Some(source) => {
                    if is_numbered(column)
                        && !is_numbered(source)
                        && self.has_row(name, &self.is_unnumbered(source)).await?
                    {
                        order = self.numbering_order(name, old).await?;
                    }
                    self.copied_value(name, source, column).await?
                }
                None if is_numbered(column) => {
                    // InnoDB then starts with another value if it changes the table in place, which the log does not say.
                    if self.settings.auto_increment != (1, 1) && self.has_row(name, "TRUE").await? {
                        return Err(cannot_follow(format!(
                            "The source's AUTO_INCREMENT values are unknown, because auto_increment_increment or \
                             auto_increment_offset is not 1. Copy table {name} again"
                        )));
                    }
                    order = self.numbering_order(name, old).await?;
                    "NULL".to_owned()
                }
                None => continue,
            };
            targets.push(identifier(&column.name.original));
            values.push(value);
        }
        Ok(format!(
            "INSERT INTO {}.{} ({}) SELECT {} FROM {} USE INDEX (){order}",
            identifier(&name.schema.original),
            identifier(COPY_NAME),
            targets.join(", "),
            values.join(", "),
            quoted(name),
        ))
    }

    async fn copied_value(&self, table: &TableName, old: &ColumnInfo, new: &ColumnInfo) -> Result<String> {
        let (name, was, is) = (identifier(&old.name.original), &old.field_type, &new.field_type);
        let value = match converted(&name, was, is, &self.settings) {
            Some(value) => value,
            None if self.has_row(table, &format!("{name} IS NOT NULL")).await? => {
                return Err(unreproducible(&name, table));
            }
            None => name,
        };
        // The source stores the statement's time for a NULL that becomes a TIMESTAMP NOT NULL.
        Ok(
            match is.tp == TypeCode::Timestamp && is.is_not_null() && !was.is_not_null() {
                true => format!("COALESCE({value}, NOW({}))", is.decimal.max(0)),
                false => value,
            },
        )
    }

    /// Returns the ORDER BY clause under which the rows get the source's AUTO_INCREMENT values.
    async fn numbering_order(&self, name: &TableName, table: &TableInfo) -> Result<String> {
        let is_innodb = table.options.iter().all(|(name, _)| name != ENGINE_OPTION);
        if let Some(key) = clustered_key(table).filter(|_| is_innodb && table.partition.is_none()) {
            return Ok(format!(" ORDER BY {key}"));
        }
        let sql = format!("SELECT 1 FROM {} LIMIT 2", quoted(name));
        match run(&mut self.settings.session(self.engine, &sql)?, &sql).await? {
            0 | 1 => Ok(String::new()),
            _ => Err(cannot_follow(format!(
                "The order in which the source gave AUTO_INCREMENT values to the rows of table {name} is \
                 unknown, because the table has partitions, another engine than InnoDB, or no key that sorts \
                 as on the source. Copy the table again"
            ))),
        }
    }

    pub(super) async fn rebuild(
        &self,
        id: &str,
        request: &JobRequest,
        (name, old): (&TableName, &TableRef),
        actions: &[AlterAction],
    ) -> Result<()> {
        // An earlier attempt that was rolled back has given the table a new `update_ts`.
        let view = self.engine.catalog.view();
        let old = view.table_by_id(old.id).unwrap_or(old);
        let rebuilt = rebuilt_table(&name.schema, old, actions)?;
        let sql = self.copy_statement(name, old, &rebuilt).await?;
        let mut ctx = self.settings.session(self.engine, &sql)?;
        // The source keeps the zeros of a column that already had AUTO_INCREMENT.
        let mut columns = rebuilt.table.columns.iter().zip(&rebuilt.sources);
        if columns.any(|(column, source)| is_numbered(column) && source.as_ref().is_some_and(is_numbered)) {
            ctx.vars
                .set_by_name("sql_mode", &self.settings.sql_mode(&["NO_AUTO_VALUE_ON_ZERO"]));
        }
        let mut table = rebuilt.table;
        let database = &name.schema.original;
        table.id = ctx
            .add_own(
                database,
                COPY_NAME,
                loadable(TableInfo {
                    partition: None,
                    ..table.clone()
                }),
            )
            .await?
            .id;
        let mut partition_ids = None;
        if let Some(partition) = &mut table.partition {
            let claimed = ctx.claim_tables(partition.definitions.len(), None).await?;
            for (definition, id) in partition.definitions.iter_mut().zip(claimed.ids.clone()) {
                definition.id = id;
            }
            partition_ids = Some(claimed);
        }
        for private in &mut ctx.temp_tables.tables {
            private.info = Arc::new(loadable(table.clone()));
        }
        // If this fails or is dropped, the background cleanup deletes the private table.
        run(&mut ctx, &sql).await?;
        let (last_number, row_ids) = self.engine.catalog.private_counters(table.id);
        self.engine.catalog.forget_private_counters(table.id);
        if table.columns.iter().any(is_numbered) {
            table.auto_inc_id = last_number.saturating_add(1) as i64;
        }
        for column in &mut table.columns {
            column.origin_default = None;
        }
        let copy = AdoptTable {
            schema: name.schema.clone(),
            table,
            row_ids,
        };
        let replace = JobRequest {
            statement: DdlStatement::ReplaceTable(Box::new(copy)),
            ..request.clone()
        };
        let replaced = self.submit(id, &replace, Vec::new()).await;
        drop((ctx, partition_ids));
        replaced
    }
}

/// Returns the definition under which the copy is filled. The source has checked the constraints, and a new
/// column gets the value that the source gave the existing rows, even if the column has no default. The copy
/// fires no triggers.
fn loadable(mut table: TableInfo) -> TableInfo {
    (table.foreign_keys, table.checks, table.triggers) = Default::default();
    for column in &mut table.columns {
        // The source's value for a new NOT NULL vector or geometry is unknown, so the copy must fail.
        let is_known = column.field_type.has_implicit_default() || column.default.is_some();
        if let Some(value) = column
            .origin_default
            .take()
            .filter(|_| is_known && !is_numbered(column))
        {
            (column.default, column.default_is_expr) = (Some(value), false);
            column.field_type.flags.set(FieldFlags::NO_DEFAULT_VALUE, false);
        }
    }
    table
}

/// Returns the columns by which InnoDB orders the rows: those of the primary key, or else of the first unique
/// key without NULLs. Returns `None` if there is no such key, or if it may sort differently on the source.
fn clustered_key(table: &TableInfo) -> Option<String> {
    if let Some(column) = table.handle_column() {
        return Some(identifier(&column.name.original));
    }
    let is_whole = |part: &ilmenite_catalog::IndexColumn| {
        let column = &table.columns[part.offset];
        part.length < 0 && column.field_type.is_not_null() && !column.is_virtual()
    };
    let mut unique = table.indexes.iter().filter(|index| index.unique && !index.local);
    let key = table
        .primary_index()
        .or_else(|| unique.find(|index| index.columns.iter().all(is_whole)))?;
    let is_reordered =
        |part: &ilmenite_catalog::IndexColumn| is_substitute(table.columns[part.offset].field_type.collation);
    if key.columns.iter().any(is_reordered) {
        return None;
    }
    let parts = key.columns.iter().map(|part| {
        let (name, direction) = (
            identifier(&part.name.original),
            if part.descending { " DESC" } else { "" },
        );
        match part.length {
            ..0 => format!("{name}{direction}"),
            length => format!("LEFT({name}, {length}){direction}"),
        }
    });
    Some(parts.collect::<Vec<_>>().join(", "))
}
