//! Builds the EXPLAIN row for the rows that a new or changed TTL deletes.

use ilmenite_alter::{AlterAction, DdlStatement};
use ilmenite_catalog::SchemaView;
use ilmenite_error::Result;
use ilmenite_explain::preview::{FindingKind, PreviewRow};
use ilmenite_plan::Privilege;
use ilmenite_script::ExpiredRows;
use ilmenite_session::SessionContext;

/// Returns the row for a `statement` that turns the schema `before` into `after`, if it leaves a TTL enabled.
pub(super) async fn expiry_row(
    ctx: &SessionContext,
    statement: &DdlStatement,
    (before, after): (&SchemaView, &SchemaView),
) -> Result<Option<PreviewRow>> {
    let DdlStatement::AlterTable { table: name, actions } = statement else {
        return Ok(None);
    };
    let sets_expiry = actions
        .iter()
        .any(|action| matches!(action, AlterAction::SetExpiry(_)));
    let Some(old) = before
        .table(&name.schema.lower, &name.table.lower)
        .filter(|_| sets_expiry)
    else {
        return Ok(None);
    };
    let name = actions
        .iter()
        .rev()
        .find_map(AlterAction::new_name)
        .unwrap_or(name);
    let new = after.table(&name.schema.lower, &name.table.lower);
    let Some((expiry, column)) = new.and_then(|new| new.enabled_expiry().zip(new.expiry_column())) else {
        return Ok(None);
    };
    let lifetime = format!(
        "{} {}",
        expiry.lifetime.value_text(),
        expiry.lifetime.unit.as_str()
    );
    let what = format!(
        "deletes the rows whose {} is older than {lifetime}, every {}",
        column.name, expiry.job_interval
    );
    let view = ctx.engine.catalog.view();
    // A table that the same file creates has no rows yet.
    let Some((database, stored)) = view.schema_of(old.id).zip(view.table_by_id(old.id)) else {
        return Ok(Some(PreviewRow::new("expire rows", "online", what)));
    };
    let may_read = ctx
        .check(Privilege::Select, &database.name.original, &stored.name.original)
        .is_ok();
    let stored_column = stored
        .public_columns()
        .find(|stored| stored.lineage() == column.lineage() && stored.field_type.tp == column.field_type.tp);
    let Some(stored_column) = stored_column.filter(|_| may_read) else {
        let info = format!("{what}; rows affected: unknown; it cannot be undone");
        return Ok(Some(
            PreviewRow::destructive(info).found(FindingKind::Destructive),
        ));
    };
    let own = &mut *ExpiredRows::session(&ctx.engine);
    let count = match ExpiredRows::new(
        own,
        (&database.name, stored),
        &stored_column.name,
        expiry.lifetime,
    ) {
        Some(rows) => ctx.statement.until_stopped(rows.count(own)).await?,
        None => 0,
    };
    let info = format!("{what}; rows affected: {count}; it cannot be undone");
    let row = match count {
        0 => PreviewRow::new("expire rows", "online", info),
        _ => PreviewRow::destructive(info).found(FindingKind::Destructive),
    };
    Ok(Some(PreviewRow {
        rows: Some(count),
        ..row
    }))
}
