//! Divides a source table into key ranges, and builds the queries that read a range page by page.
//!
//! Keys are compared only by the source, so its collations decide which range a row belongs to. A table whose
//! key cannot be written exactly as a literal, or compares differently from its index order as an ENUM does,
//! is read by a single query.

use ilmenite_error::Result;
use mysql_async::{Conn, Row, Value};

use crate::job::ObjectName;
use crate::object::MigrationObject;
use crate::source_server::{cell, query};
use crate::sql_text::{literal, name};

/// The target size of a range. A range is the unit of work that a restart loses.
const RANGE_BYTES: u64 = 32 << 20;
/// The minimum number of rows that justify a range of their own for the sake of parallelism.
const LEAST_RANGE_ROWS: u64 = 2000;
const MAX_RANGES: u64 = 256;
/// The maximum number of rows that one query reads, which bounds the length of transactions on the source.
pub(super) const PAGE_ROWS: u64 = 50_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum KeyKind {
    Integer,
    Decimal,
    /// A character string or a temporal value.
    Text,
    Binary,
}

impl KeyKind {
    /// Returns the kind of a column with the given `Type` and `Collation` in SHOW FULL COLUMNS.
    fn of(column_type: &str, collation: &str) -> Option<KeyKind> {
        // Other character sets have characters that do not survive the conversion to UTF-8 and back.
        let is_lossless = ["utf8", "latin1", "ascii"]
            .iter()
            .any(|set| collation.starts_with(set));
        match column_type.split(['(', ' ']).next()? {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" => Some(KeyKind::Integer),
            "decimal" => Some(KeyKind::Decimal),
            "date" | "datetime" | "timestamp" => Some(KeyKind::Text),
            "char" | "varchar" if is_lossless => Some(KeyKind::Text),
            "binary" | "varbinary" => Some(KeyKind::Binary),
            _ => None,
        }
    }

    fn literal(self, value: &[u8]) -> String {
        match self {
            KeyKind::Integer | KeyKind::Decimal => String::from_utf8_lossy(value).into_owned(),
            KeyKind::Text => literal(&String::from_utf8_lossy(value)),
            KeyKind::Binary => {
                let digits: Vec<String> = value.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("x'{}'", digits.concat())
            }
        }
    }
}

struct SourceColumn {
    name: String,
    is_float: bool,
    kind: Option<KeyKind>,
}

/// The stored columns and the primary key of a source table.
pub(super) struct TableLayout {
    table: String,
    columns: Vec<SourceColumn>,
    /// The position and kind of each key column. It is empty if the table cannot be read in key order.
    key: Vec<(usize, KeyKind)>,
}

impl TableLayout {
    pub(super) async fn read(source: &mut Conn, table: &ObjectName) -> Result<TableLayout> {
        let table = table.quoted();
        let shown = query(source, &format!("SHOW FULL COLUMNS FROM {table}")).await?;
        let is_stored = |row: &&Row| {
            !["VIRTUAL", "STORED"]
                .iter()
                .any(|word| cell(row, "Extra").contains(word))
        };
        let column = |row: &Row| {
            let column_type = cell(row, "Type");
            SourceColumn {
                name: cell(row, "Field"),
                is_float: column_type.starts_with("float") || column_type.starts_with("double"),
                kind: KeyKind::of(&column_type, &cell(row, "Collation")),
            }
        };
        let columns: Vec<SourceColumn> = shown.iter().filter(is_stored).map(column).collect();
        let parts = query(source, &format!("SHOW INDEX FROM {table}")).await?;
        let key_part = |row: &Row| {
            let at = columns
                .iter()
                .position(|column| column.name == cell(row, "Column_name"))?;
            let is_ordered = cell(row, "Sub_part").is_empty() && cell(row, "Collation") == "A";
            columns[at].kind.filter(|_| is_ordered).map(|kind| (at, kind))
        };
        let parts = parts.iter().filter(|row| cell(row, "Key_name") == "PRIMARY");
        let key: Option<Vec<_>> = parts.map(key_part).collect();
        Ok(TableLayout {
            table,
            columns,
            key: key.unwrap_or_default(),
        })
    }

    pub(super) fn column_names(&self) -> Vec<String> {
        self.columns.iter().map(|column| column.name.clone()).collect()
    }

    pub(super) fn is_paged(&self) -> bool {
        !self.key.is_empty()
    }

    /// Returns the ascending values of the first key column at which the second and later ranges start.
    pub(super) async fn bounds(
        &self,
        source: &mut Conn,
        table: &MigrationObject,
        threads: u32,
    ) -> Result<Vec<String>> {
        let for_threads = u64::from(threads).min(table.estimated_rows / LEAST_RANGE_ROWS);
        let count = (table.estimated_bytes / RANGE_BYTES)
            .max(for_threads)
            .min(MAX_RANGES);
        let Some(&(at, kind)) = self.key.first().filter(|_| count > 1) else {
            return Ok(Vec::new());
        };
        let (column, from) = (name(&self.columns[at].name), &self.table);
        if kind == KeyKind::Integer {
            let rows = query(
                source,
                &format!("SELECT MIN({column}), MAX({column}) FROM {from}"),
            )
            .await?;
            let number = |at: usize| cell(rows.first()?, at).parse::<i128>().ok();
            let ends = number(0).zip(number(1));
            return Ok(ends.map_or(Vec::new(), |(least, greatest)| {
                even_bounds(least, greatest, count)
            }));
        }
        let (mut bounds, step) = (Vec::<String>::new(), table.estimated_rows / count);
        while (bounds.len() as u64) < count - 1 {
            let after = bounds
                .last()
                .map_or(String::new(), |last| format!("WHERE {column} > {last}"));
            let sql = format!("SELECT {column} FROM {from} {after} ORDER BY {column} LIMIT 1 OFFSET {step}");
            let rows = query(source, &sql).await?;
            match rows.first().and_then(|row| row.as_ref(0)) {
                Some(Value::Bytes(value)) => bounds.push(kind.literal(value)),
                _ => break,
            }
        }
        Ok(bounds)
    }

    /// Returns the key of a row as SQL literals. `field` returns the text of the column at a position.
    pub(super) fn key_of<'r>(&self, field: impl Fn(usize) -> &'r [u8]) -> Vec<String> {
        self.key
            .iter()
            .map(|(at, kind)| kind.literal(field(*at)))
            .collect()
    }

    /// Returns the query for the page of the range `start..end` that follows the key `after`. An empty key
    /// selects the first page.
    pub(super) fn page(&self, start: Option<&String>, end: Option<&String>, after: &[String]) -> String {
        // The text of a FLOAT has only six digits, but the text of a DOUBLE is exact.
        let field = |column: &SourceColumn| name(&column.name) + if column.is_float { " * 1e0" } else { "" };
        let fields: Vec<String> = self.columns.iter().map(field).collect();
        let select = format!("SELECT {} FROM {}", fields.join(", "), self.table);
        let key: Vec<String> = self
            .key
            .iter()
            .map(|(at, _)| name(&self.columns[*at].name))
            .collect();
        let Some(first) = key.first() else {
            return select;
        };
        // MySQL does not use an index for a row comparison, so the comparison is written out.
        let mut conditions = Vec::new();
        for length in 0..after.len() {
            let equal = (0..length).map(|at| format!("{} = {} AND ", key[at], after[at]));
            conditions.push(format!(
                "{}{} > {}",
                equal.collect::<String>(),
                key[length],
                after[length]
            ));
        }
        let lower = match (after.first(), start) {
            (Some(value), _) => format!("{first} >= {value} AND ({})", conditions.join(" OR ")),
            (None, Some(start)) => format!("{first} >= {start}"),
            (None, None) => "TRUE".to_owned(),
        };
        let upper = end.map_or(String::new(), |end| format!(" AND {first} < {end}"));
        format!(
            "{select} WHERE {lower}{upper} ORDER BY {} LIMIT {PAGE_ROWS}",
            key.join(", ")
        )
    }
}

/// Divides the integers from `least` to `greatest` into at most `count` ranges of equal width.
fn even_bounds(least: i128, greatest: i128, count: u64) -> Vec<String> {
    let width = (greatest - least) / i128::from(count) + 1;
    let bounds = (1..count).map(|number| least + width * i128::from(number));
    bounds
        .filter(|bound| *bound <= greatest)
        .map(|bound| bound.to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_stay_within_the_keys() {
        assert_eq!(even_bounds(1, 100, 4), ["26", "51", "76"]);
        assert_eq!(even_bounds(7, 8, 4), ["8"]);
        assert!(even_bounds(7, 7, 4).is_empty());
        assert_eq!(even_bounds(0, u64::MAX.into(), 2), ["9223372036854775808"]);
    }

    #[test]
    fn keys_that_compare_unlike_their_index_are_not_used() {
        for (column_type, collation) in [
            ("enum('b','a')", "utf8mb4_bin"),
            ("float", ""),
            ("char(3)", "sjis_bin"),
        ] {
            assert_eq!(KeyKind::of(column_type, collation), None, "{column_type}");
        }
        assert_eq!(KeyKind::of("int unsigned", ""), Some(KeyKind::Integer));
    }

    #[test]
    fn page_continues_after_a_composite_key() {
        let column = |name: &str, is_float| SourceColumn {
            name: name.into(),
            is_float,
            kind: None,
        };
        let layout = TableLayout {
            table: "t".into(),
            columns: vec![column("f", true), column("a", false), column("b", false)],
            key: vec![(1, KeyKind::Text), (2, KeyKind::Binary)],
        };
        let after = layout.key_of(|at| [&b"1.5"[..], b"it's", b"\0\xff"][at]);
        assert_eq!(
            layout.page(Some(&"'a'".into()), Some(&"'z'".into()), &after),
            "SELECT `f` * 1e0, `a`, `b` FROM t WHERE `a` >= 'it''s' AND (`a` > 'it''s' OR `a` = 'it''s' AND \
             `b` > x'00ff') AND `a` < 'z' ORDER BY `a`, `b` LIMIT 50000"
        );
    }
}
