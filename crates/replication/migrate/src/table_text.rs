//! Reads a table's CREATE statement from the source, with the characters that SHOW CREATE TABLE loses.
//!
//! MySQL and MariaDB build that text in utf8mb3. Literals in expressions and binary defaults survive if the
//! result is not converted. Characters such as emoji in members and defaults have already become `?`, so those
//! strings are read from a temporary table with the same column.

use std::ops::Range;

use ilmenite_error::Result;
use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, source_tokens};
use mysql_async::Conn;

use crate::job::{ObjectName, refused};
use crate::source_server::{cell, execute, query, value};
use crate::sql_text::{hex_literal, literal, name, split_unquoted};

const PROBE_TABLE: &str = "ilmenite_migration_probe";

/// Returns the statement. The connection's database must be the table's.
pub(crate) async fn read(source: &mut Conn, table: &ObjectName) -> Result<String> {
    let show = format!("SHOW CREATE TABLE {}", name(&table.name));
    let shown = query(source, &show).await?.first().map(|row| cell(row, 1));
    if let Some(text) = shown.filter(|text| !text.is_empty() && !text.contains('?')) {
        return Ok(text);
    }
    execute(source, "SET character_set_results = binary").await?;
    let shown = query(source, &show).await;
    execute(source, "SET character_set_results = utf8mb4").await?;
    let bytes = shown?.first().and_then(|row| row.get_opt::<Vec<u8>, _>(1)?.ok());
    let text = bytes.and_then(with_hex_literals).ok_or_else(|| refused("an expression has a string that is not UTF-8; define it again on the source after SET NAMES utf8mb4"))?;
    let version = value(source, "SELECT VERSION()").await?;
    if version.contains("Ilmenite") || version.contains("TiDB") {
        return Ok(text);
    }
    let shows_defaults = !version.contains("MariaDB") && source.server_version() >= (8, 0, 29);
    let mut lines: Vec<String> = split_unquoted(&text, '\n')
        .into_iter()
        .map(str::to_owned)
        .collect();
    let columns = query(source, &format!("SHOW FULL COLUMNS FROM {}", table.quoted())).await?;
    for (line, column) in lines.iter_mut().skip(1).zip(&columns) {
        let collation = cell(column, "Collation");
        let is_wide = ["utf8mb4", "utf16", "utf32", "gb18030"]
            .iter()
            .any(|charset| collation.starts_with(charset));
        let doubtful = doubtful_strings(line, shows_defaults);
        if !is_wide || doubtful.is_empty() {
            continue;
        }
        let column = cell(column, "Field");
        let strings = probe(source, table, &name(&column), &doubtful).await.map_err(|mut error| {
error.message = format!(
                "a '?' in the definition of the column {column} may stand for another character, and reading it \
                 needs the CREATE TEMPORARY TABLES privilege on the source: {}", error.message);
error
})?;
        for ((range, _), string) in doubtful.into_iter().zip(strings).rev() {
            line.replace_range(range, &literal(&string));
        }
    }
    Ok(lines.join("\n"))
}

/// Writes the strings that are not UTF-8 in hexadecimal. Returns `None` if the character set of one is unknown.
fn with_hex_literals(mut text: Vec<u8>) -> Option<String> {
    for pair in source_tokens(&text, LexMode::default()).windows(2).rev() {
        let quoted = &text[pair[1].range.clone()];
        if str::from_utf8(quoted).is_err() && (pair[0].is("DEFAULT") || pair[0].text.starts_with('_')) {
            let hex = format!(" {}", hex_literal(&unquote(quoted)?));
            text.splice(pair[1].range.clone(), hex.into_bytes());
        }
    }
    String::from_utf8(text).ok()
}

fn unquote(quoted: &[u8]) -> Option<Vec<u8>> {
    let mut rest = quoted.strip_prefix(b"'")?.strip_suffix(b"'")?.iter().copied();
    let mut bytes = Vec::new();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'\\' | b'\'' => match rest.next()? {
                b'0' => 0,
                b'n' => b'\n',
                b'r' => b'\r',
                b'Z' => 0x1a,
                other => other,
            },
            other => other,
        });
    }
    Some(bytes)
}

/// Returns the range of each member or default with a `?` in a column's definition, and the value that stores
/// that string in the column. A server that `shows_defaults` prints a default in hexadecimal if necessary.
fn doubtful_strings(line: &str, shows_defaults: bool) -> Vec<(Range<usize>, String)> {
    let tokens = source_tokens(line.as_bytes(), LexMode::default());
    let is_doubtful = |token: &SourceToken| token.kind == SourceTokenKind::String && token.text.contains('?');
    let mut doubtful = Vec::new();
    if let [_, kind, _, rest @ ..] = &tokens[..]
        && (kind.is("enum") || kind.is("set"))
    {
        let members = (0_u32..).zip(rest.iter().take_while(|token| !token.is(")")).step_by(2));
        for (at, member) in members.filter(|(_, member)| is_doubtful(member)) {
            let number = if kind.is("set") {
                1_u64.wrapping_shl(at)
            } else {
                u64::from(at) + 1
            };
            doubtful.push((member.range.clone(), number.to_string()));
        }
    }
    let default = tokens
        .windows(2)
        .find(|pair| pair[0].is("DEFAULT") && is_doubtful(&pair[1]) && !shows_defaults);
    doubtful.extend(default.map(|pair| (pair[1].range.clone(), "DEFAULT".to_owned())));
    doubtful
}

/// Stores the values in a temporary copy of the column, and returns their strings.
async fn probe(
    source: &mut Conn,
    table: &ObjectName,
    column: &str,
    doubtful: &[(Range<usize>, String)],
) -> Result<Vec<String>> {
    let create = format!(
        "CREATE TEMPORARY TABLE {PROBE_TABLE} (PRIMARY KEY (ilmenite_row)) \
         SELECT 0 AS ilmenite_row, {column} FROM {} LIMIT 0",
        table.quoted()
    );
    let rows = doubtful
        .iter()
        .map(|(range, value)| format!("({}, {value})", range.start));
    let insert = format!(
        "INSERT INTO {PROBE_TABLE} (ilmenite_row, {column}) VALUES {}",
        rows.collect::<Vec<_>>().join(", ")
    );
    execute(source, &create).await?;
    let read = async {
        execute(source, &insert).await?;
        query(
            source,
            &format!("SELECT {column} FROM {PROBE_TABLE} ORDER BY ilmenite_row"),
        )
        .await
    };
    let rows = read.await;
    execute(source, &format!("DROP TEMPORARY TABLE {PROBE_TABLE}")).await?;
    Ok(rows?.iter().map(|row| cell(row, 0)).collect())
}
