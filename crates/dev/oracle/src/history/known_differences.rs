//! Recognizes intended differences from MySQL. None of them affects the rows of a statement that succeeds on
//! both servers.

use super::server_pair::succeeded;
use super::table_definition::{Column, ParsedTableDefinition};
use crate::client::Outcome;

/// Returns an explanation if the error `code` means that Ilmenite rejects the statement by design. The
/// reference server then skips the statement, and the table must be unchanged.
pub(super) fn our_refusal(code: u16) -> Option<&'static str> {
    match code {
        1235 | 8200 => Some("Ilmenite does not support the change"),
        _ => None,
    }
}

/// Returns an explanation if a known difference makes a statement succeed on only one server. The test
/// sequence then ends, because the tables have diverged. `table` is Ilmenite's table definition after the
/// statement.
pub(super) fn different_outcome(
    sql: &str,
    table: &ParsedTableDefinition,
    ours: &Outcome,
    theirs: &Outcome,
) -> Option<&'static str> {
    let Outcome::Error { code, text } = (if succeeded(ours) { theirs } else { ours }) else {
        return None;
    };
    if *code == 3819 && succeeded(ours) && sql.starts_with("ALTER") && !sql.contains("CHECK") {
        return Some(REVALIDATES);
    }
    if [1832, 1846].contains(code) && succeeded(ours) && table.has_foreign_key {
        return Some("MySQL cannot change or rename a foreign key's column while it copies the table");
    }
    if [1048, 1138, 1265].contains(code) && sql.contains("timestamp NOT NULL") && !succeeded(ours) {
        return Some("MySQL replaces NULL with the current time when a TIMESTAMP becomes NOT NULL");
    }
    if !MISFITS.contains(code) {
        return None;
    }
    let is_named = |column: &&Column| text.contains(&format!("olumn '{}'", column.name));
    let named = table.columns.iter().find(is_named);
    let is_only_virtual =
        |column: &Column| column.definition.contains("VIRTUAL") && !table.is_indexed(column);
    let is_changed = |column: &Column| sql.split([' ', '(', ')', ',']).any(|word| word == column.name);
    let is_defined = |column: &Column| {
        ["ADD", "MODIFY"]
            .iter()
            .any(|verb| sql.contains(&format!("{verb} {} ", column.name)))
    };
    let has_generated = table.columns.iter().any(Column::is_generated);
    match named {
        Some(column) if sql.starts_with("UPDATE") && column.is_generated() => Some(RECOMPUTES),
        Some(column) if sql.starts_with("REPLACE") && is_only_virtual(column) && succeeded(ours) => {
            Some(RECOMPUTES)
        }
        None if sql.starts_with("UPDATE") && has_generated && *code == 1292 && succeeded(ours) => {
            Some(RECOMPUTES)
        }
        Some(column)
            if column.definition.contains("VIRTUAL")
                && is_changed(column)
                && sql.contains("INDEX")
                && *code == 1265
                && succeeded(theirs) =>
        {
            Some(
                "Ilmenite always rejects an index on a virtual column whose value does not fit its type; \
                 MySQL does so only sometimes",
            )
        }
        None if text.contains("incorrect DOUBLE") && !sql.starts_with("ALTER") && !succeeded(ours) => Some(
            "Ilmenite rejects a row whose CHECK or generated column converts a non-numeric string to a \
                 number",
        ),
        _ if !sql.starts_with("ALTER") || !succeeded(ours) => None,
        _ if text.contains("'0000-00-00") => Some("Ilmenite keeps a stored zero date in every sql_mode"),
        Some(column) if is_only_virtual(column) || !is_changed(column) => Some(REVALIDATES),
        Some(column) if column.is_generated() && !sql.contains("ADD ") => Some(REVALIDATES),
        Some(column) if column.definition.contains("STORED") && !is_defined(column) => Some(REVALIDATES),
        None if has_generated => Some(REVALIDATES),
        _ => None,
    }
}

/// The error codes for a value that does not fit its column.
const MISFITS: [u16; 6] = [1048, 1264, 1265, 1292, 1366, 1406];
const RECOMPUTES: &str =
    "the servers differ in which UPDATEs recompute a generated value that does not fit its column";
const REVALIDATES: &str = "MySQL revalidates all columns and constraints when it copies a table";
