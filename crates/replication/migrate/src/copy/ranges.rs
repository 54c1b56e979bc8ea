//! Divides a source table into key ranges, and builds the queries that read a range page by page.
//!
//! Keys are compared only by the source, so its collations decide which range a row belongs to. A table whose
//! key cannot be written exactly as a literal, or compares differently from its index order as an ENUM does,
//! is read by a single query.

use ilmenite_error::Result;
use ilmenite_types::Datum;
use mysql_async::{Conn, Row, Value};

use super::has_snapshots;
use super::values::ValueFormat;
use crate::job::{ObjectName, refused};
use crate::json_types::{SelectBuilder, TypeListing};
use crate::object::MigrationObject;
use crate::source_server::{SourceServer, cell, query};
use crate::sql_text::{hex_literal, literal, name};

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
            KeyKind::Binary => hex_literal(value),
        }
    }
}

struct SourceColumn {
    name: String,
    is_generated: bool,
    format: ValueFormat,
    kind: Option<KeyKind>,
}

/// The columns and the primary key of a source table.
pub(super) struct TableLayout {
    table: String,
    listing: TypeListing,
    columns: Vec<SourceColumn>,
    /// The position and kind of each key column. It is empty if the table cannot be read in key order.
    key: Vec<(usize, KeyKind)>,
}

impl TableLayout {
    pub(super) async fn read(
        server: &SourceServer,
        source: &mut Conn,
        table: &ObjectName,
    ) -> Result<TableLayout> {
        let table = table.quoted();
        let shown = query(source, &format!("SHOW FULL COLUMNS FROM {table}")).await?;
        let column = |row: &Row| {
            let [column_type, collation, extra] =
                ["Type", "Collation", "Extra"].map(|column| cell(row, column));
            SourceColumn {
                name: cell(row, "Field"),
                is_generated: extra.contains("VIRTUAL") || extra.contains("STORED"),
                format: match extra.contains("VIRTUAL") {
                    true => ValueFormat::Omitted,
                    false => ValueFormat::of(&column_type, &collation, server.flavor),
                },
                kind: KeyKind::of(&column_type, &collation),
            }
        };
        let columns: Vec<SourceColumn> = shown.iter().map(column).collect();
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
            listing: TypeListing::of(server),
            columns,
            key: key.unwrap_or_default(),
        })
    }

    /// Returns the columns that the import's statement names.
    pub(super) fn column_names(&self) -> Vec<String> {
        let assignable = self.columns.iter().filter(|column| !column.is_generated);
        assignable.map(|column| column.name.clone()).collect()
    }

    pub(super) fn has_json(&self) -> bool {
        self.columns
            .iter()
            .any(|column| column.format == ValueFormat::Json)
    }

    /// Converts a row of a page to a record for the import.
    pub(super) fn decode(&self, row: Row) -> Result<Vec<Datum>> {
        let mut fields = row.unwrap().into_iter().map(|value| match value {
            Value::Bytes(bytes) => Some(bytes),
            // The text protocol has no other kind of value.
            _ => None,
        });
        let mut record = Vec::with_capacity(self.columns.len());
        for SourceColumn { name, format, .. } in &self.columns {
            record.push(format.decode(&mut fields).ok_or_else(|| refused(format!(
                    "the column {name} has a value that Ilmenite cannot store exactly; correct it on the source, or \
                     give the column a binary type"
)))?);
        }
        Ok(record)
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
        // The table may be locked for its copy, and this connection could queue behind a writer.
        if threads == 1 && !has_snapshots(source, &table.name).await? {
            return Ok(Vec::new());
        }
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
        let mut select = SelectBuilder::new(self.listing, self.has_json());
        let field = |column: &SourceColumn| column.format.select(&name(&column.name), &mut select);
        let fields = self.columns.iter().map(field).collect::<Vec<_>>().join(", ");
        let key: Vec<String> = self
            .key
            .iter()
            .map(|(at, _)| name(&self.columns[*at].name))
            .collect();
        let Some(first) = key.first() else {
            return select.finish(&fields, &self.table, None);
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
        let rows = format!("{} WHERE {lower}{upper} ORDER BY {}", self.table, key.join(", "));
        select.finish(&fields, &rows, Some(PAGE_ROWS))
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
        let column = |name: &str, format| SourceColumn {
            name: name.into(),
            is_generated: false,
            format,
            kind: None,
        };
        let layout = TableLayout {
            table: "t".into(),
            listing: TypeListing::JsonTable,
            columns: vec![
                column("f", ValueFormat::Float),
                column("a", ValueFormat::Plain),
                column("b", ValueFormat::Plain),
            ],
            key: vec![(1, KeyKind::Text), (2, KeyKind::Binary)],
        };
        let after = layout.key_of(|at| [&b"1.5"[..], b"it's", b"\0\xff"][at]);
        assert_eq!(
            layout.page(Some(&"'a'".into()), Some(&"'z'".into()), &after),
            "SELECT /* ilmenite migrate */ `f` * 1e0, `a`, `b` FROM t WHERE `a` >= 'it''s' AND (`a` > 'it''s' OR `a` = 'it''s' AND \
             `b` > X'00FF') AND `a` < 'z' ORDER BY `a`, `b` LIMIT 50000"
        );
    }
}
