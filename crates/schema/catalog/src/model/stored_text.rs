//! Migrates views, stored programs and table expressions to the current syntax when their definitions are decoded.
//!
//! Definitions of earlier releases arrive from the store, from backups and logs, and from the records of jobs and dropped
//! tables. Decoding is the one step that all of these share. The next write of a definition stores the result.

use ilmenite_parser::{LexMode, upgraded_body, upgraded_expression, upgraded_query};
use serde::{Deserialize, Deserializer};

use super::{ColumnInfo, ProgramContext, TriggerInfo, ViewInfo, null_as_empty};

/// Only 0.1.0 stored expressions that are now refused, such as `DATETIME'2020-01-01'`.
pub(super) fn expression<'de, D: Deserializer<'de>>(stored: D) -> Result<String, D::Error> {
    let text = String::deserialize(stored)?;
    Ok(if text.is_empty() {
        text
    } else {
        upgraded_expression(&text)
    })
}

pub(super) fn columns<'de, D: Deserializer<'de>>(stored: D) -> Result<Vec<ColumnInfo>, D::Error> {
    let mut columns: Vec<ColumnInfo> = null_as_empty(stored)?;
    for column in columns.iter_mut().filter(|column| column.default_is_expr) {
        column.default = column.default.as_deref().map(upgraded_expression);
    }
    Ok(columns)
}

pub(super) fn view<'de, D: Deserializer<'de>>(stored: D) -> Result<Option<Box<ViewInfo>>, D::Error> {
    let mut view = Option::<Box<ViewInfo>>::deserialize(stored)?;
    if let Some(view) = view.as_mut().filter(|view| !view.has_current_syntax) {
        view.select = upgraded_query(&view.select, LexMode::of_sql_mode(view.sql_mode));
        view.has_current_syntax = true;
    }
    Ok(view)
}

pub(super) fn triggers<'de, D: Deserializer<'de>>(stored: D) -> Result<Vec<TriggerInfo>, D::Error> {
    let mut triggers = Vec::<TriggerInfo>::deserialize(stored)?;
    for trigger in &mut triggers {
        upgrade_program(&mut trigger.body, &mut trigger.context);
    }
    Ok(triggers)
}

pub(super) fn upgrade_program(body: &mut String, context: &mut ProgramContext) {
    if !context.has_current_syntax {
        *body = upgraded_body(body, LexMode::of_sql_mode(context.sql_mode));
        context.has_current_syntax = true;
    }
}

#[cfg(test)]
mod tests {
    use crate::TableInfo;

    #[test]
    fn expressions_of_a_table_are_migrated() {
        let old = "(`d` > DATETIME'2020-01-01 00:00:00')";
        let mut table = TableInfo::default();
        let mut column = crate::ColumnInfo::new(
            "d",
            ilmenite_types::FieldType::new(ilmenite_types::TypeCode::Long),
        );
        (column.default, column.default_is_expr) = (Some(old.into()), true);
        column.generated.expression = old.into();
        table.columns.push(column);
        let table: TableInfo = serde_json::from_slice(&serde_json::to_vec(&table).unwrap()).unwrap();
        let column = &table.columns[0];
        for text in [&column.generated.expression, column.default.as_ref().unwrap()] {
            assert!(ilmenite_parser::parse_expression(old).is_err());
            assert!(
                ilmenite_parser::parse_expression(text).is_ok() && text.contains("2020-01-01"),
                "{text}"
            );
        }
    }
}
