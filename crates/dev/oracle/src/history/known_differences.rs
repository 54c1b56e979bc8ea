//! Recognizes intended differences from MySQL. None of them affects the rows of a statement that succeeds on
//! both servers.

use super::server_pair::succeeded;
use super::table_definition::{Column, ParsedTableDefinition};
use crate::client::{Client, Outcome};

/// Returns an explanation if a known difference makes a statement succeed on only one server. The test
/// sequence then ends, because the tables have diverged. `table` is Ilmenite's table definition after the
/// statement.
pub(super) async fn different_outcome(
    sql: &str,
    table: &ParsedTableDefinition,
    (ours, theirs): (&Outcome, &Outcome),
    reference: &mut Client,
) -> Option<&'static str> {
    match (ours, theirs) {
        (
            Outcome::Error {
                code: 1048 | 1138 | 1265,
                ..
            },
            _,
        ) if sql.contains("timestamp NOT NULL") => {
            Some("MySQL replaces NULL with the current time when a TIMESTAMP becomes NOT NULL")
        }
        (Outcome::Error { code: 1292, text }, _) if has_two_bytes_after_its_number(text) => {
            Some("MySQL takes a VARCHAR as a number without a warning if exactly two bytes follow the number")
        }
        (Outcome::Error { .. }, _) => None,
        (_, Outcome::Error { code: 1101, .. }) if sql.contains("SET DEFAULT NULL") => {
            Some("MySQL refuses SET DEFAULT NULL for a TEXT column, whose default is NULL anyway")
        }
        (_, Outcome::Error { code: 1292, .. })
            if sql.starts_with("DELETE") && table.columns.iter().any(Column::is_virtual) =>
        {
            Some("MySQL cannot delete a row for which a virtual column raises a warning")
        }
        (_, Outcome::Error { code, .. })
            if sql.starts_with("UPDATE")
                && MISFITS.contains(code)
                && table.columns.iter().any(Column::is_virtual) =>
        {
            update_of_misfit_row(sql, table, reference).await
        }
        (_, Outcome::Error { code: 1067, text }) if has_position_as_default(sql, table, text) => {
            Some("Ilmenite accepts a member's position as the default of an ENUM or SET column")
        }
        (_, Outcome::Error { code, text }) if sql.starts_with("ALTER") => {
            if !succeeded(&reference.run("ALTER TABLE t ALGORITHM = COPY, FORCE").await) {
                return Some(
                    "MySQL cannot copy the unchanged table either, because it revalidates every row",
                );
            }
            only_their_alter_fails(sql, table, *code, text)
        }
        _ => None,
    }
}

/// Returns whether MySQL accepts statements that write to `empty_copy`, which is `t` without its old rows.
async fn succeed_on_empty_copy(statements: &[&str], reference: &mut Client) -> bool {
    let mut succeeds = succeeded(&reference.run("CREATE TABLE empty_copy LIKE t").await);
    for statement in statements {
        succeeds &= succeeded(&reference.run(statement).await);
    }
    reference.run("DROP TABLE IF EXISTS empty_copy, updated").await;
    succeeds
}

/// Returns an explanation if MySQL rejects an UPDATE only because of a virtual column that did not fit before.
async fn update_of_misfit_row(
    sql: &str,
    table: &ParsedTableDefinition,
    reference: &mut Client,
) -> Option<&'static str> {
    if succeeds_without_row_images(sql, reference).await {
        return Some("MySQL's binary log revalidates a virtual column that an UPDATE does not affect");
    }
    let condition = sql
        .rsplit_once(" WHERE ")
        .map_or("TRUE", |(_, condition)| condition);
    let (generated, base): (Vec<_>, Vec<_>) = table.columns.iter().partition(|column| column.is_generated());
    let columns = Vec::from_iter(base.iter().map(|column| column.name.as_str())).join(", ");
    let statements: [&str; 3] = [
        &format!("CREATE TABLE updated SELECT {columns} FROM t WHERE {condition}"),
        &sql.replacen("UPDATE t ", "UPDATE updated ", 1),
        &format!("INSERT INTO empty_copy ({columns}) SELECT * FROM updated"),
    ];
    if succeed_on_empty_copy(&statements, reference).await {
        return Some("MySQL cannot change a row whose virtual column does not fit, even to a valid row");
    }
    let assigned = format!("`{}`", sql.strip_prefix("UPDATE t SET ")?.split(' ').next()?);
    let is_input = generated
        .iter()
        .any(|column| column.definition.contains(&assigned));
    (!is_input && succeed_on_empty_copy(&statements[..2], reference).await)
        .then_some("MySQL recomputes an indexed virtual column that an UPDATE does not affect")
}

/// Returns whether the string in a truncation error has exactly two bytes after its leading digits.
fn has_two_bytes_after_its_number(error: &str) -> bool {
    let value = error.strip_prefix("Truncated incorrect DOUBLE value: '");
    let rest = value.and_then(|value| {
        value
            .trim_start_matches(|c: char| c.is_ascii_digit())
            .strip_suffix('\'')
    });
    rest.is_some_and(|rest| rest.len() == 2)
}

/// Returns whether MySQL accepts a statement if it needs no row images for its binary log.
async fn succeeds_without_row_images(sql: &str, reference: &mut Client) -> bool {
    // The variable cannot change in a transaction.
    reference.run("COMMIT").await;
    reference.run("SET binlog_format = STATEMENT").await;
    let succeeds = succeeded(&reference.run(sql).await);
    reference.run("SET binlog_format = ROW").await;
    succeeds
}

/// Returns an explanation if MySQL's definition has something that no generated statement asks for.
pub(super) fn in_definition(their_create_table: &str) -> Option<&'static str> {
    const BUGS: [(&str, &str); 2] = [
        (
            "`(1)",
            "MySQL turns the key length of a latin1 SET into an index prefix when the type changes",
        ),
        (
            "` tinytext",
            "MySQL makes a TEXT column TINYTEXT if its statement also converts the character set",
        ),
    ];
    let bug = BUGS
        .into_iter()
        .find(|(text, _)| their_create_table.contains(text));
    bug.map(|(_, reason)| reason)
}

/// The error codes for a value that does not fit its column.
const MISFITS: [u16; 6] = [1048, 1264, 1265, 1292, 1366, 1406];

/// Returns the column that an error about a value names.
fn misfit_column<'a>(table: &'a ParsedTableDefinition, code: u16, text: &str) -> Option<&'a Column> {
    let is_named = |column: &&Column| text.contains(&format!("olumn '{}'", column.name));
    table
        .columns
        .iter()
        .find(is_named)
        .filter(|_| MISFITS.contains(&code))
}

/// Returns whether the statement gives a default of digits to the ENUM or SET column that an error names.
fn has_position_as_default(sql: &str, table: &ParsedTableDefinition, text: &str) -> bool {
    let name = text.split('\'').nth(1).unwrap_or_default();
    let has_members = |definition: &str| definition.starts_with("enum(") || definition.starts_with("set(");
    let is_listed = table
        .columns
        .iter()
        .any(|column| column.name == name && has_members(&column.definition));
    sql.split(&format!(" {name} ")).skip(1).any(|clause| {
        let clause = clause.split(", ").next().unwrap_or_default();
        let default = clause.split_once("DEFAULT ").map_or("", |(_, default)| default);
        (has_members(clause) || clause.starts_with("SET DEFAULT") && is_listed)
            && default
                .trim_start_matches('\'')
                .starts_with(|c: char| c.is_ascii_digit())
    })
}

fn only_their_alter_fails(
    sql: &str,
    table: &ParsedTableDefinition,
    code: u16,
    text: &str,
) -> Option<&'static str> {
    if [1832, 1846].contains(&code) && table.has_foreign_key {
        return Some("MySQL cannot change or rename a foreign key's column while it copies the table");
    }
    let column = misfit_column(table, code, text)?;
    let is_added = sql.contains(&format!("ADD {} ", column.name));
    (is_added && column.is_virtual() && !table.is_indexed(column) && !sql.contains("WITH VALIDATION"))
        .then_some("MySQL validates a new virtual column if another clause makes it copy the table")
}
