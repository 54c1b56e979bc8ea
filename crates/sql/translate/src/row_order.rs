//! Decides whether ALTER TABLE … ORDER BY sorts the rows. As in InnoDB, it does so only if no key determines
//! their order. Also plans the jobs that give the rows new keys before a statement runs.

use ilmenite_alter::schema::begin_alter;
use ilmenite_alter::{AlterAction as Action, DdlStatement, JobRequest, JobSettings, TableName};
use ilmenite_catalog::{IndexColumn, Name, SchemaView, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_parser::AlterAction;
use ilmenite_session::Warnings;
use ilmenite_types::{FieldFlags, identifier};

/// Returns the action that sorts the rows of `table`, if `clauses` have an ORDER BY. `actions` are the
/// translated other clauses. Adds a warning instead if the ORDER BY has no effect.
pub(crate) fn row_order(
    table: Option<&TableInfo>,
    (clauses, actions): (&[AlterAction], &[Action]),
    warnings: &mut Warnings,
) -> Result<Option<Action>> {
    let Some(AlterAction::OrderBy(columns)) = clauses
        .iter()
        .rfind(|clause| matches!(clause, AlterAction::OrderBy(_)))
    else {
        return Ok(None);
    };
    let order = columns
        .iter()
        .map(|(name, descending)| (Name::new(name), *descending));
    let sort = Some(Action::OrderRows(order.collect()));
    // The job reports a missing table, a view and an invalid clause.
    let Some(before) = table.filter(|table| table.view.is_none() && table.sequence.is_none()) else {
        return Ok(sort);
    };
    let Ok((_, after)) = begin_alter(&mut before.clone().without_pending_changes(), 0, actions, "UTC") else {
        return Ok(sort);
    };
    if before.has_clustered_key() || has_ordering_key(&after) {
        warnings.warn(&Error::unknown(format!(
            "ORDER BY ignored as there is a user-defined clustered index in the table '{}'",
            before.name
        )));
        return Ok(None);
    }
    if before.row_id_layout().is_some() {
        warnings.warn(&Error::unknown(
            "ORDER BY removes SHARD_ROW_ID_BITS, because the rows get new keys",
        ));
    }
    let is_known = |name: &str| before.column(name).is_some_and(|column| column.is_shown());
    match columns.iter().find(|(name, _)| !is_known(name)) {
        Some((name, _)) => Err(Error::unknown_column(name, "order clause")),
        None => Ok(sort),
    }
}

/// Returns the job that must sort the table before `request` runs, if `request` both sorts and numbers the rows.
/// MySQL numbers the sorted rows, whereas a job numbers the rows before it copies them.
pub fn preceding_sort(request: &JobRequest) -> Option<JobRequest> {
    let DdlStatement::AlterTable { table, actions } = &request.statement else {
        return None;
    };
    let numbers_rows = actions.iter().any(|action| match action {
        Action::AddColumn { column, .. } => column.field_type.flags.has(FieldFlags::AUTO_INCREMENT),
        Action::ModifyColumn { column, .. } => column.generated.pending_rules.numbers_nulls,
        _ => false,
    });
    let order = actions.iter().find_map(|action| match action {
        Action::OrderRows(order) if numbers_rows => Some(order),
        _ => None,
    })?;
    let columns = Vec::from_iter(
        order
            .iter()
            .map(|(name, descending)| identifier(&name.original) + if *descending { " DESC" } else { "" }),
    );
    let clause = format!("ORDER BY {}", columns.join(", "));
    Some(preceding_job(
        request,
        table,
        &clause,
        Action::OrderRows(order.clone()),
    ))
}

/// Returns the job that must rebuild the table before `request` runs, if `request` combines FORCE or ENGINE with other
/// clauses. Only a job of its own can give the rows new keys.
pub fn preceding_rebuild(schema: &SchemaView, request: &JobRequest) -> Option<JobRequest> {
    let DdlStatement::AlterTable { table, actions } = &request.statement else {
        return None;
    };
    let (database, name) = (&table.schema.original, &table.table.original);
    let is_combined = actions.len() > 1 && actions.contains(&Action::REBUILD);
    (is_combined && schema.table(database, name)?.may_have_expired_keys())
        .then(|| preceding_job(request, table, "FORCE", Action::REBUILD))
}

fn preceding_job(request: &JobRequest, table: &TableName, clause: &str, action: Action) -> JobRequest {
    JobRequest {
        query: format!(
            "ALTER TABLE {}.{} {clause}",
            identifier(&table.schema.original),
            identifier(&table.table.original)
        ),
        settings: JobSettings {
            postpones: false,
            session_settings: None,
            ..request.settings.clone()
        },
        statement: DdlStatement::AlterTable {
            table: table.clone(),
            actions: vec![action],
        },
    }
}

/// Returns whether the table has a primary key, or a unique key that InnoDB would use as one.
fn has_ordering_key(table: &TableInfo) -> bool {
    let is_whole = |part: &IndexColumn| {
        let column = &table.columns[part.offset];
        part.length < 0 && column.field_type.is_not_null() && !column.is_virtual()
    };
    table.has_clustered_key()
        || table
            .indexes
            .iter()
            .any(|index| index.primary || (index.unique && index.columns.iter().all(is_whole)))
}
