//! Formats result rows as an aligned text table or as JSON.

use mysql_async::consts::ColumnType;
use mysql_async::{Column, Row, Value};
use serde_json::{Map, Value as Json};

/// Formats `rows` as a text table in which each column is as wide as its longest cell.
pub(crate) fn grid(head: &[&str], rows: &[Vec<String>]) -> String {
    let width = |at: usize| {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(at))
            .map(|cell| cell.chars().count());
        cells.chain([head[at].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let padded = cells
            .zip(&widths)
            .map(|(cell, &width)| format!("{cell:<width$}  "));
        let line: String = padded.collect();
        line.trim_end().to_owned() + "\n"
    };
    let mut text = line(&mut head.iter().copied());
    for row in rows {
        text += &line(&mut row.iter().map(String::as_str));
    }
    text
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
