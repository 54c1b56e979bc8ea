//! Binds INSERT and REPLACE.

use std::sync::Arc;

use ilmenite_catalog::{TableId, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_parser::sql::{
    self, Assignment, ColumnRef, Expr as Ast, Insert, PackedRows, PackedValue, Query, QueryBody,
};
use ilmenite_plan::{
    AssignmentPlan, InsertPlan, InsertSource, LiteralRows, OnDuplicatePlan, Privilege, PrivilegeExtent,
    ResolvedTable, RowCheck, ids_of, named_partitions,
};
use ilmenite_types::{Collation, Datum, Decimal};

use super::assignment::{
    add_on_update, own_column, own_source, refuse_generated, row_block, string_type, target, value,
    value_or_default,
};
use super::row_order::triggers_may_assign;
use super::source_columns::SourceColumns;
use super::updatable_view::{InsertDestination, check_given};
use crate::binder::defaults::{RowDefaults, row_defaults};
use crate::binder::query::QueryUse;
use crate::binder::{Binder, VisibleColumn};
use crate::logical::query::LogicalQuery;
use crate::logical::source::SourceKind;
use crate::logical::{Action, LogicalPlan};

pub(in crate::binder) fn bind_insert(mut binder: Binder<'_>, insert: &Insert) -> Result<LogicalPlan> {
    let env = binder.env;
    let Insert { replace, ignore, .. } = *insert;
    let alias = insert.table.name.name.as_str();
    let database = match &insert.table.name.database {
        Some(database) => database,
        None => env.current_database()?,
    };
    let (into, extent) = target(env, database, alias, replace)?;
    let updates = Some(&insert.on_duplicate).filter(|updates| !updates.is_empty());
    let updated = Vec::from_iter(insert.on_duplicate.iter().map(|update| &update.column));
    let destination = InsertDestination::of(&mut binder, into, alias, &insert.columns, &updated, replace)?;
    if replace && destination.hides_rows {
        // REPLACE could delete a conflicting row that the view's WHERE clause hides, so it is rejected.
        return Err(Error::not_supported_yet("REPLACE into a view with WHERE"));
    }
    let table = &destination.named;
    let given = given_columns(&insert.columns, table, alias)?;
    let columns = match &given[..] {
        [] => destination.columns.clone(),
        _ => given.clone(),
    };
    match extent {
        _ if into.info.view.is_some() => check_given(&binder, into, &destination, &columns, ignore)?,
        PrivilegeExtent::Table => {}
        PrivilegeExtent::Columns if given.is_empty() => env.check_all_columns(Privilege::Insert, table)?,
        PrivilegeExtent::Columns => env.check_columns(Privilege::Insert, table, given.iter().copied())?,
    }
    let row = InsertColumns {
        table,
        alias,
        columns: &columns,
        explicit: !given.is_empty(),
    };
    let new_row = new_row_names(insert, &row)?;
    let mut read = SourceColumns::default();
    let (source, query) = match &insert.source {
        sql::InsertSource::Rows { rows, packed } => (row.rows(&mut binder, rows, packed.as_ref())?, None),
        sql::InsertSource::Query(query) => {
            let own = [alias, &table.info.name.original, &new_row.0];
            read.collect(&binder, query, &insert.on_duplicate, table, &own);
            row.source(&mut binder, query, &mut read)?
        }
    };
    if let (Some(query), Some(_)) = (&query, updates) {
        read.find_namesakes(query, table, alias);
    }
    let checks: Arc<[RowCheck]> = destination.checks.into();
    let base = &*destination.table.info;
    let RowDefaults { defaults, late } = row_defaults(env, base, |at| columns.contains(&at))?;
    let on_duplicate = match updates {
        None => None,
        Some(assignments) => Some(on_duplicate(
            &mut binder,
            (table, base),
            alias,
            new_row,
            &read,
            assignments,
            checks.clone(),
        )?),
    };
    if into.info.view.is_some() && !insert.returning.is_empty() {
        return Err(Error::not_supported_yet("RETURNING with a view"));
    }
    let plan = Box::new(InsertPlan {
        returning: super::returning::bind_returning(&mut binder, table, alias, &insert.returning)?,
        triggers_assign_variables: env.variables.borrow().user
            && triggers_may_assign(env, &destination.table, None),
        partitions: partitions_of(insert, &destination.table)?,
        table: destination.table,
        checks,
        columns,
        source,
        on_duplicate,
        ignore,
        replace,
        defaults,
        late_defaults: late,
        subqueries: Vec::new(),
    });
    Ok(binder.finish(Action::Insert(plan), query))
}

/// Returns the IDs of the partitions named in `INSERT INTO t PARTITION (…)`. Rows may be inserted only into
/// these partitions.
fn partitions_of(insert: &Insert, table: &ResolvedTable) -> Result<Option<Arc<[TableId]>>> {
    let names = &insert.table.partitions;
    if names.is_empty() {
        return Ok(None);
    }
    let named = named_partitions(&table.info, names.iter().map(String::as_str))?;
    Ok(ids_of(&table.info, &Some(named)))
}

/// Resolves the columns named in the column list or SET clause of an INSERT, and rejects duplicates.
fn given_columns(names: &[ColumnRef], table: &ResolvedTable, alias: &str) -> Result<Vec<usize>> {
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        columns.push(own_column(table, alias, name)?);
    }
    for (at, column) in columns.iter().enumerate() {
        if columns[..at].contains(column) {
            return Err(Error::field_specified_twice(&table.info.columns[*column].name));
        }
    }
    Ok(columns)
}

/// The target table and columns of an INSERT.
struct InsertColumns<'i> {
    table: &'i ResolvedTable,
    alias: &'i str,
    columns: &'i [usize],
    /// Whether the statement lists its target columns explicitly.
    explicit: bool,
}

impl InsertColumns<'_> {
    /// Binds a source query. Unless it is a VALUES list, its plan later replaces the empty list that is returned.
    fn source(
        &self,
        binder: &mut Binder<'_>,
        query: &Query,
        read: &mut SourceColumns,
    ) -> Result<(InsertSource, Option<LogicalQuery>)> {
        if let Some(values) = bare_values(query) {
            return Ok((self.rows(binder, values, None)?, None));
        }
        self.columns
            .iter()
            .try_for_each(|column| refuse_generated(self.table, *column))?;
        let query = binder.query(query, None, QueryUse::WithColumns(&read.names))?;
        if query.columns.len() != self.columns.len() + read.names.len() {
            return Err(Error::column_count_mismatch(1));
        }
        let added = query.columns[self.columns.len()..].iter();
        read.types = added.map(|column| column.field_type.clone()).collect();
        Ok((InsertSource::Values(Vec::new(), None), Some(query)))
    }

    fn rows(
        &self,
        binder: &mut Binder<'_>,
        values: &[Vec<Ast>],
        packed: Option<&PackedRows>,
    ) -> Result<InsertSource> {
        let level = row_block(binder, self.table, self.alias)?;
        let mut rows = Vec::with_capacity(values.len());
        let (collation, columns) = (binder.env.options.collation, &self.table.info.columns);
        let literals = packed.map(|packed| {
            let text_type = |at: &usize| string_type(collation, &columns[*at].field_type);
            Box::new(LiteralRows {
                values: literal_values(packed.values(), collation),
                text_types: self.columns.iter().map(text_type).collect(),
            })
        });
        // `VALUES ()` uses the default for every column. The first row determines how many values each row
        // must have.
        let are_empty = !self.explicit && values.first().is_some_and(|row| row.is_empty());
        let width = if are_empty { 0 } else { self.columns.len() };
        for (at, row) in values.iter().enumerate() {
            if row.len() != width {
                return Err(Error::column_count_mismatch(at + 1));
            }
            rows.push(match are_empty {
                true => vec![None; self.columns.len()],
                false => self.values(binder, level, row.iter())?,
            });
        }
        binder.close_row_block()?;
        Ok(InsertSource::Values(rows, literals))
    }

    fn values<'v>(
        &self,
        binder: &mut Binder<'_>,
        level: usize,
        values: impl Iterator<Item = &'v Ast>,
    ) -> Result<Vec<Option<Expr>>> {
        values
            .zip(self.columns)
            .map(|(ast, column)| match refuse_generated(self.table, *column) {
                // MariaDB's dumps have the values of generated columns.
                Err(error) if binder.env.options.sql_mode.loads_dump() && !matches!(ast, Ast::Default) => {
                    binder.env.warn(error);
                    Ok(None)
                }
                _ => value(binder, level, self.table, *column, ast),
            })
            .collect()
    }
}

/// Returns the VALUES list if the query consists of nothing else, ignoring any enclosing parentheses.
fn bare_values(query: &Query) -> Option<&[Vec<Ast>]> {
    if !query.is_bare() {
        return None;
    }
    match &query.body {
        QueryBody::Values(values) => Some(values),
        QueryBody::Parenthesized(inner) => bare_values(inner),
        _ => None,
    }
}

/// Converts rows of literals, which the parser stores in compact form, to the values that they would have if
/// they were bound as expressions.
fn literal_values<'t>(packed: impl Iterator<Item = PackedValue<'t>>, collation: Collation) -> Vec<Datum> {
    let charset = collation.charset();
    let value = |literal| match literal {
        PackedValue::Null => Datum::Null,
        PackedValue::Integer(number) => Datum::Int(number),
        PackedValue::Decimal { digits, negative } => {
            let number = Decimal::parse_prefix(digits.as_bytes()).value;
            Datum::Decimal(if negative { number.negated() } else { number })
        }
        PackedValue::Text(text) if charset.is_kept() => Datum::text(text),
        PackedValue::Text(text) => Datum::Bytes(charset.narrow(text.as_bytes()).into_owned().into()),
    };
    packed.map(value).collect()
}

/// Returns the row alias of `INSERT … AS alias` and, if column aliases are given, the alias of each table
/// column.
fn new_row_names(insert: &Insert, row: &InsertColumns<'_>) -> Result<(String, Option<Vec<String>>)> {
    let Some(aliases) = &insert.row_alias else {
        // The INSERT has no row alias. Use an empty alias, which no identifier matches, so that only VALUES()
        // can access the new row.
        return Ok((String::new(), None));
    };
    let (row_alias, given) = (&aliases.name, &aliases.columns);
    if given.is_empty() {
        return Ok((row_alias.to_owned(), None));
    }
    if given.len() != row.columns.len() {
        return Err(Error::view_wrong_list());
    }
    let mut names = vec![String::new(); row.table.info.public_columns().count()];
    for (column, name) in row.columns.iter().zip(given) {
        names[*column].clone_from(name);
    }
    Ok((row_alias.to_owned(), Some(names)))
}

fn on_duplicate(
    binder: &mut Binder<'_>,
    (table, base): (&ResolvedTable, &TableInfo),
    alias: &str,
    (row_alias, names): (String, Option<Vec<String>>),
    read: &SourceColumns,
    assignments: &[Assignment],
    checks: Arc<[RowCheck]>,
) -> Result<OnDuplicatePlan> {
    let level = row_block(binder, table, alias)?;
    let public = table.info.public_columns().count();
    let mut visible: Vec<VisibleColumn> = (0..public).map(|column| VisibleColumn::new(0, column)).collect();
    if !row_alias.is_empty() {
        let is_named = |column: &usize| names.as_ref().is_none_or(|names| !names[*column].is_empty());
        let named = (0..public).filter(is_named);
        visible.extend(named.map(|column| VisibleColumn::new(1, column)));
    }
    let kind = SourceKind::NewRow {
        table: table.info.clone(),
        names,
    };
    let mut source = own_source(table, &row_alias, kind);
    source.database = None;
    binder.add_source(level, source)?;
    for column in 0..public {
        binder.blocks[level].slot(1, column);
    }
    read.add_sources(binder, level, table, &mut visible)?;
    binder.blocks[level].visible = Some(visible);
    let mut plan = Vec::with_capacity(assignments.len());
    for assignment in assignments {
        let column = own_column(table, alias, &assignment.column)?;
        let value = value_or_default(binder, level, (0, base), table, column, &assignment.value)?;
        plan.push(AssignmentPlan {
            target: 0,
            column,
            slot: Some(column),
            value,
            automatic: false,
        });
    }
    let mut read = Vec::new();
    for assignment in &plan {
        binder.blocks[level].columns_read(0, &assignment.value, &mut read);
    }
    let assigned = plan.iter().map(|assignment| assignment.column);
    binder.env.check_columns(Privilege::Update, table, assigned)?;
    if !read.is_empty() {
        binder.env.check_columns(Privilege::Select, table, read)?;
    }
    add_on_update(binder.env, table, 0, &mut plan, Some)?;
    let width = binder.blocks[level].width;
    binder.close_row_block()?;
    Ok(OnDuplicatePlan {
        assignments: plan,
        checks,
        width,
    })
}
