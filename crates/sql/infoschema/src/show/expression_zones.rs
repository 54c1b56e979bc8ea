//! Spells out the time zone of table expressions in UTC, which a dump would otherwise give the server's zone.

use std::borrow::Cow;

use ilmenite_catalog::TableInfo;
use ilmenite_parser::with_time_zone;
use ilmenite_session::SessionContext;
use ilmenite_table::TableExpr;
use ilmenite_types::is_utc_name;

pub fn with_explicit_zones<'t>(ctx: &SessionContext, table: &'t TableInfo) -> Cow<'t, TableInfo> {
    if !table.has_row_expressions() || is_utc_name(&ctx.engine.globals.get("time_zone")) {
        return Cow::Borrowed(table);
    }
    let mut shown = table.clone();
    let columns = shown.columns.iter_mut();
    let columns = columns.map(|column| (&mut column.generated.expression, Some(&column.field_type)));
    let checks = shown.checks.list.iter_mut().map(|check| &mut check.condition);
    let conditions = checks.chain(shown.indexes.iter_mut().map(|index| &mut index.condition));
    for (text, column) in columns.chain(conditions.map(|text| (text, None))) {
        if !text.is_empty() && TableExpr::lacks_zone(table, text, column) {
            *text = with_time_zone(text, Some("UTC"));
        }
    }
    Cow::Owned(shown)
}
