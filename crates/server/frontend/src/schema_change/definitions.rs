//! Computes the table definitions before and after a schema change, which `EXPLAIN FORMAT = JSON` reports and
//! the console shows as a diff.

use ilmenite_catalog::{Name, SchemaView, TableRef};
use ilmenite_explain::preview::DefinitionChange;
use ilmenite_infoschema::show::create_table_text;
use ilmenite_session::SessionContext;
use ilmenite_session::simulation::changed_tables;

/// Returns the table definitions that differ between two schemas. A table is omitted unless the user may run
/// SHOW CREATE TABLE on it.
pub(super) fn definition_changes(
    ctx: &SessionContext,
    before: &SchemaView,
    after: &SchemaView,
) -> Vec<DefinitionChange> {
    let change = |database: &Name, old: Option<&TableRef>, new: Option<&TableRef>| {
        let name = &old
            .or(new)
            .filter(|table| table.view.is_none() && table.sequence.is_none())?
            .name;
        let text = |table: &TableRef| create_table_text(table, &database.original, None, &ctx.vars.time_zone);
        let (before, after) = (old.map(text), new.map(text));
        let may_see = ctx
            .privileges
            .grants
            .sees_all_of(&database.original, &name.original);
        (may_see && before != after).then(|| DefinitionChange {
            table: format!("{database}.{name}"),
            before,
            after,
        })
    };
    let (mut changes, mut created) = (Vec::new(), changed_tables(after, before));
    for (database, old) in changed_tables(before, after) {
        // A renamed table keeps its id, and a copied table keeps its name.
        let new = after
            .table_by_id(old.id)
            .or_else(|| after.table(&database.lower, &old.name.lower));
        created.retain(|(_, table)| new.is_none_or(|new| new.id != table.id));
        changes.extend(change(database, Some(old), new));
    }
    changes.extend(
        created
            .into_iter()
            .filter_map(|(database, new)| change(database, None, Some(new))),
    );
    changes
}
