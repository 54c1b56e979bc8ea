//! Binds LOAD DATA: maps the fields of each input record to columns and user variables.

use super::assignment::{find_column, row_block, target, value_or_default};
use super::updatable_view::{InsertDestination, check_given};
use crate::binder::Binder;
use crate::binder::defaults::{RowDefaults, row_defaults};
use crate::context::PlanEnv;
use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::ColumnRef;
use ilmenite_parser::{LoadData, LoadTarget, OnDuplicate};
use ilmenite_plan::{
    AssignmentPlan, LoadItem, LoadPlan, Privilege, PrivilegeExtent, ids_of, named_partitions,
};
use ilmenite_types::{Charset, Collation, FieldType, TypeCode};

pub(crate) fn bind_load(env: &PlanEnv<'_>, load: &LoadData) -> Result<LoadPlan> {
    let database = match &load.table.database {
        Some(database) => database.as_str(),
        None => env.current_database()?,
    };
    let charset = match &load.charset {
        Some(name) => Charset::by_name(name).ok_or_else(|| Error::unknown_charset(name))?,
        None => Collation::UTF8MB4_BIN.charset(),
    };
    let replace = load.on_duplicate == OnDuplicate::Replace;
    let alias = load.table.name.as_str();
    let (into, extent) = target(env, database, alias, replace)?;
    let fields = load.columns.iter().filter_map(|item| match item {
        LoadTarget::Column(name) => Some(name),
        LoadTarget::Variable(_) => None,
    });
    let assigned = load.assignments.iter().map(|(name, _)| name);
    let given = fields.chain(assigned.filter(|_| !load.columns.is_empty()));
    let given = Vec::from_iter(given.map(ColumnRef::unqualified));
    let mut of_view = Binder::new(env, None);
    let destination = InsertDestination::of(&mut of_view, into, alias, &given, &[], replace)?;
    if replace && destination.hides_rows {
        return Err(Error::not_supported_yet("REPLACE into a view with WHERE"));
    }
    let (table, base) = (&destination.named, &*destination.table.info);
    let mut items = Vec::with_capacity(load.columns.len());
    for item in &load.columns {
        items.push(match item {
            LoadTarget::Column(name) => LoadItem::Column(find_column(table, name)?),
            LoadTarget::Variable(name) => LoadItem::Variable(name.to_lowercase()),
        });
    }
    if items.is_empty() {
        items.extend(destination.columns.iter().copied().map(LoadItem::Column));
    }
    // The variables hold text in the file's character set, whatever they held before the statement.
    let mut text = FieldType::new(TypeCode::LongBlob);
    text.collation = charset.collation_beside(env.options.utf8mb4_collation);
    for item in items.iter().filter(|_| !charset.is_kept()) {
        if let LoadItem::Variable(name) = item {
            env.assigned.borrow_mut().push((name.clone(), Some(text.clone())));
        }
    }
    let mut binder = Binder::new(env, None);
    let level = row_block(&mut binder, table, &load.table.name)?;
    let mut assignments = Vec::with_capacity(load.assignments.len());
    for (name, ast) in &load.assignments {
        let column = find_column(table, name)?;
        let value = value_or_default(&mut binder, level, (0, base), table, column, ast)?;
        assignments.push(AssignmentPlan {
            target: 0,
            column,
            slot: Some(column),
            value,
            automatic: false,
        });
    }
    binder.close_block()?;
    if binder.subquery_count > 0 || (of_view.subquery_count > 0 && !destination.checks.is_empty()) {
        return Err(Error::not_supported_yet("subqueries in LOAD DATA"));
    }
    let fields = items.iter().filter_map(|item| match item {
        LoadItem::Column(column) => Some(*column),
        LoadItem::Variable(_) => None,
    });
    let given = Vec::from_iter(fields.chain(assignments.iter().map(|assignment| assignment.column)));
    // With LOCAL, the client's file transfer cannot be stopped when a row fails, so failing rows are skipped
    // with a warning.
    let ignore = load.on_duplicate == OnDuplicate::Ignore || (load.local && !replace);
    if into.info.view.is_some() {
        check_given(&of_view, into, &destination, &given, ignore)?;
    } else if extent == PrivilegeExtent::Columns {
        env.check_columns(Privilege::Insert, table, given.iter().copied())?;
    }
    let named = match load.partitions.is_empty() {
        true => None,
        false => Some(named_partitions(
            &table.info,
            load.partitions.iter().map(String::as_str),
        )?),
    };
    let RowDefaults { defaults, late } = row_defaults(env, base, |at| given.contains(&at))?;
    Ok(LoadPlan {
        partitions: ids_of(base, &named),
        table: destination.table,
        checks: destination.checks,
        items,
        assignments,
        defaults,
        late_defaults: late,
        charset,
        collation: charset.collation_beside(env.options.utf8mb4_collation),
        replace,
        ignore,
    })
}
