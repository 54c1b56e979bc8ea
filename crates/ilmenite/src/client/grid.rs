//! Formats result rows as an aligned text table or as JSON.

use comfy_table::{Table, presets};
use mysql_async::consts::ColumnType;
use mysql_async::{Column, Row, Value};
use serde_json::{Map, Value as Json};

/// Formats `rows` as a text table in which each column is as wide as its longest cell.
pub(crate) fn grid(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(head).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt() + "\n"
}

/// Returns a column's value as printable text, or an empty string for NULL.
pub(crate) fn cell(row: &Row, column: &str) -> String {
    match row.get_opt::<Option<String>, _>(column) {
        Some(Ok(Some(text))) => printable(&text),
        _ => String::new(),
    }
}

/// Replaces control characters with spaces, so that they cannot affect the terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Converts a row to a JSON object keyed by the lower-case column names. Numeric columns become JSON numbers.
pub(super) fn object(row: Row) -> Json {
    let columns = row.columns();
    let values = row.unwrap();
    let members = columns.iter().zip(values);
    let members = members.map(|(column, value)| (column.name_str().to_lowercase(), json(column, &value)));
    Json::Object(members.collect::<Map<_, _>>())
}

fn json(column: &Column, value: &Value) -> Json {
    let Value::Bytes(bytes) = value else {
        return Json::Null;
    };
    let text = String::from_utf8_lossy(bytes).into_owned();
    let is_number = matches!(
        column.column_type(),
        ColumnType::MYSQL_TYPE_LONG | ColumnType::MYSQL_TYPE_LONGLONG | ColumnType::MYSQL_TYPE_DOUBLE
    );
    let number = is_number
        .then(|| text.parse::<serde_json::Number>().ok())
        .flatten();
    number.map_or(Json::String(text), Json::Number)
}

#[cfg(test)]
#[test]
fn columns_are_aligned_by_their_displayed_width() {
    let rows = [["注文", "done"], ["t", ""]].map(|row| row.map(String::from).to_vec());
    assert_eq!(grid(&["TABLE", "STATE"], &rows), "TABLE  STATE\n注文   done\nt\n");
}
