//! Refuses a new table expression that mixes a binary string with text in a character set such as `latin1`.
//!
//! A table's expressions use the UTF-8 bytes of such text, because stored keys depend on their values. A query and MySQL
//! use the bytes of the text's own character set.

use ilmenite_alter::DdlStatement;
use ilmenite_alter::schema::altered_table;
use ilmenite_catalog::TableInfo;
use ilmenite_error::{Error, Result};
use ilmenite_table::{ExprOwner, TableExpr};

fn mixes_encodings(table: &TableInfo, text: &str) -> bool {
    TableExpr::new(table, text, ExprOwner::Index("")).is_ok_and(|expr| expr.mixes_encodings)
}

fn mixed_expressions(table: &TableInfo) -> Vec<&str> {
    let defaults = table
        .public_columns()
        .filter_map(|column| column.default_kind().expression());
    let texts = table.row_expressions().map(|(text, _)| text).chain(defaults);
    texts.filter(|text| mixes_encodings(table, text)).collect()
}

fn refusal(text: &str) -> Error {
    Error::unsupported_ddl(format!(
        "expression {text}, which mixes a binary string with text that is not in UTF-8: convert one of them with \
         CAST(… AS BINARY) or CONVERT(… USING …)"
    ))
}

/// Returns a CREATE TABLE statement unless it has such an expression.
pub(crate) fn checked_new_table(mut statement: DdlStatement) -> Result<DdlStatement> {
    if let DdlStatement::CreateTable(create) = &statement {
        let table = create.table.clone();
        // The expressions of the indexes are not in the table yet.
        let texts = statement
            .row_expressions_mut()
            .into_iter()
            .map(|(text, _)| &text[..]);
        let mut mixed = texts
            .filter(|text| mixes_encodings(&table, text))
            .chain(mixed_expressions(&table));
        mixed.next().map_or(Ok(()), |text| Err(refusal(text)))?;
    }
    Ok(statement)
}

/// Fails if an ALTER TABLE of `before` adds such an expression, or changes a type so that one arises.
pub(crate) fn check_alter(statement: &DdlStatement, before: &TableInfo) -> Result<()> {
    let DdlStatement::AlterTable { actions, .. } = statement else {
        return Ok(());
    };
    // The job reports an invalid clause.
    let after = altered_table(before, actions).unwrap_or_default();
    let (old, new) = (mixed_expressions(before), mixed_expressions(&after));
    // A renamed column changes the texts, so they are counted.
    match new.iter().find(|text| !old.contains(text)).or(new.last()) {
        Some(text) if new.len() > old.len() => Err(refusal(text)),
        _ => Ok(()),
    }
}
