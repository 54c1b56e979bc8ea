//! DML on updatable views: maps view columns to base table columns, and checks privileges in each view's
//! security context.

use std::sync::Arc;

use ilmenite_catalog::Name;
use ilmenite_error::{Error, Result, code};
use ilmenite_parser::sql::ColumnRef;
use ilmenite_plan::{Privilege, PrivilegeExtent, ResolvedTable, RowCheck};
use ilmenite_types::{FieldFlags, TypeCode};

use super::assignment::own_column;
use super::check_option::checks_of_insert;
use crate::binder::Binder;
use crate::logical::source::{Source, SourceKind, ViewColumn};

impl Binder<'_> {
    /// Runs `f` in the security context of `view`, whose FROM entry is `source`.
    fn within<T>(&self, source: &Source, view: &ResolvedTable, f: impl FnOnce() -> Result<T>) -> Result<T> {
        let rights = view.view.as_ref().and_then(|view| view.rights.clone());
        self.env.acting.borrow_mut().push(rights);
        let result = f();
        self.env.acting.borrow_mut().pop();
        // The error must not reveal the view's base tables and columns to a user who cannot read them.
        result.map_err(|error| match error.code {
            code::table_access_denied | code::column_access_denied if !source.denied.is_empty() => {
                Error::view_invalid(name_of(view))
            }
            _ => error,
        })
    }

    /// Resolves a column that an UPDATE assigns, possibly through views, to the base table's FROM entry index
    /// and column index. Checks privileges at each view. If the statement names the base table directly, the
    /// caller must check the privilege.
    pub(super) fn changed_column(
        &self,
        level: usize,
        privilege: Privilege,
        source: usize,
        column: usize,
    ) -> Result<(usize, usize)> {
        let found = &self.blocks[level].sources[source];
        if let (SourceKind::View { columns }, Some(view)) = (&found.kind, &found.view) {
            self.env.check_columns(privilege, view, [column])?;
            let ViewColumn::Column(source, column) = columns[column].0 else {
                return Err(Error::column_not_updatable(found.column(column).0));
            };
            return self.within(found, view, || {
                self.changed_column(level, privilege, source, column)
            });
        }
        match found.table() {
            Some(table) if found.read_for.is_some() => self.env.check_columns(privilege, table, [column])?,
            Some(_) => {}
            None => {
                return Err(Error::non_updatable_table(&found.alias, privilege.as_str()));
            }
        }
        Ok((source, column))
    }

    /// Returns the FROM entry of the base table from which a DELETE on `source`, which may be a view, removes
    /// rows. Checks the DELETE privilege through any views.
    pub(super) fn deleted_source(&self, level: usize, source: usize) -> Result<usize> {
        let sources = &self.blocks[level].sources;
        let found = &sources[source];
        let Some(table) = found.named_table() else {
            return Err(Error::non_updatable_table(&found.alias, "DELETE"));
        };
        self.env
            .check(Privilege::Delete, &table.database, &table.info.name.original)?;
        match (&found.kind, &found.view) {
            (SourceKind::View { .. }, Some(view)) => {
                let mut own = (0..sources.len()).filter(|at| sources[*at].read_for == Some(source));
                match (own.next(), own.next()) {
                    (Some(only), None) => self.within(found, view, || self.deleted_source(level, only)),
                    _ => Err(Error::view_join_delete(name_of(view))),
                }
            }
            (SourceKind::Table(_), _) => Ok(source),
            _ => Err(Error::non_updatable_table(&found.alias, "DELETE")),
        }
    }
}

fn name_of(view: &ResolvedTable) -> String {
    format!("{}.{}", view.database, view.info.name)
}

/// The target of an INSERT, after any view has been resolved to its base table.
pub(super) struct InsertDestination {
    /// The base table that receives the rows.
    pub table: ResolvedTable,
    /// The base table with its columns renamed to the names that the statement uses. Columns that the view
    /// does not expose have empty names.
    pub named: ResolvedTable,
    /// The target columns to use if the statement has no column list.
    pub columns: Vec<usize>,
    pub checks: Vec<RowCheck>,
    /// Whether the view has a WHERE clause, and may therefore hide rows of the base table.
    pub hides_rows: bool,
}

impl InsertDestination {
    pub(super) fn of(
        binder: &mut Binder<'_>,
        table: &ResolvedTable,
        alias: &str,
        given: &[ColumnRef],
        updated: &[&ColumnRef],
        replaces: bool,
    ) -> Result<InsertDestination> {
        if table.info.view.is_some() {
            return through(binder, table, alias, given, updated, replaces);
        }
        Ok(InsertDestination {
            table: table.clone(),
            named: table.clone(),
            columns: table.info.listed_columns().map(|column| column.offset).collect(),
            checks: Vec::new(),
            hides_rows: false,
        })
    }
}

/// Resolves an INSERT into a view to the single base table that receives the rows. The table's columns are
/// given the view's column names.
fn through(
    binder: &mut Binder<'_>,
    view: &ResolvedTable,
    alias: &str,
    given: &[ColumnRef],
    updated: &[&ColumnRef],
    replaces: bool,
) -> Result<InsertDestination> {
    let not_insertable = || Error::not_insertable(alias, "INSERT");
    let level = binder.open_block(None);
    binder.blocks[level].is_write = true;
    let (tree, _) = binder.view(level, view.clone(), alias.to_owned(), PrivilegeExtent::Table)?;
    binder.blocks[level].is_write = false;
    let top = binder.blocks[level].sources.len() - 1;
    if !matches!(binder.blocks[level].sources[top].kind, SourceKind::View { .. }) {
        return Err(not_insertable());
    }
    let all = view.info.columns.len();
    let mut wanted = Vec::with_capacity(given.len());
    for name in given {
        wanted.push(own_column(view, alias, name)?);
    }
    let tables = &binder.blocks[level].sources;
    let joined = tables.iter().filter(|source| source.table().is_some()).count() > 1;
    if given.is_empty() {
        if joined {
            return Err(Error::view_join_without_fields(name_of(view)));
        }
        wanted = (0..all).collect();
    }
    let mut base = None;
    for column in wanted {
        let (source, _) = binder.changed_column(level, Privilege::Insert, top, column)?;
        if base.is_some_and(|base| base != source) {
            return Err(Error::view_multiple_update(name_of(view)));
        }
        base = Some(source);
    }
    if !updated.is_empty() {
        // The assignments can read any column of the existing row.
        let source = &binder.blocks[level].sources[top];
        binder.check_readable(source, 0..all)?;
    }
    for name in updated {
        binder.changed_column(level, Privilege::Update, top, own_column(view, alias, name)?)?;
    }
    if replaces {
        binder.deleted_source(level, top)?;
    }
    let block = &binder.blocks[level];
    let base = base.ok_or_else(not_insertable)?;
    let table = block.sources[base].table().ok_or_else(not_insertable)?.clone();
    // For the view to be insertable, each of its columns must be a plain table column, and no column of the
    // target table may appear twice.
    let mut columns = Vec::with_capacity(all);
    let mut info = (*table.info).clone();
    info.name = view.info.name.clone();
    info.columns
        .iter_mut()
        .for_each(|column| column.name = Name::new(""));
    for (at, column) in view.info.columns.iter().enumerate() {
        let (source, behind) = block.behind(top, at);
        if source == top || block.sources[source].table().is_none() {
            return Err(not_insertable());
        }
        if source == base {
            if columns.contains(&behind) {
                return Err(not_insertable());
            }
            columns.push(behind);
            info.columns[behind].name = column.name.clone();
        }
    }
    let hides_rows = !block.view_conditions.is_empty();
    let checks = checks_of_insert(binder, level, tree, base)?;
    binder.close_row_block()?;
    Ok(InsertDestination {
        named: ResolvedTable {
            database: view.database.clone(),
            info: Arc::new(info),
            ..table.clone()
        },
        table,
        columns,
        checks,
        hides_rows,
    })
}

/// Returns error 1423 if the base table has a NOT NULL column without a default for which the INSERT through
/// the view supplies no value. In non-strict mode or with IGNORE, the insert proceeds with an implicit
/// default and a warning.
pub(super) fn check_given(
    binder: &Binder<'_>,
    view: &ResolvedTable,
    destination: &InsertDestination,
    given: &[usize],
    ignore: bool,
) -> Result<()> {
    let mut columns = destination.table.info.public_columns().enumerate();
    let is_missing = columns.any(|(at, column)| {
        let ty = &column.field_type;
        let needed = ty.flags.has(FieldFlags::NOT_NULL) && !ty.flags.has(FieldFlags::AUTO_INCREMENT);
        needed && column.default.is_none() && ty.tp != TypeCode::Enum && !given.contains(&at)
    });
    let strict = binder.env.options.sql_mode.is_strict();
    match is_missing && strict && !ignore {
        true => Err(Error::no_default_for_view_field(name_of(view))),
        false => Ok(()),
    }
}
