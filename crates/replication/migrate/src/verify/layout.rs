//! Builds the SQL that hashes and identifies a table's rows in the same way on every kind of server.
//!
//! A row's hash is the CRC32 of its values as text, and a chunk's hash is their sum. An exclusive or would
//! miss values that were swapped between rows, because CRC32 is linear.

use ilmenite_error::Result;
use ilmenite_types::Json;

use super::sides::{Cell, Sides, source_rows, text};
use crate::job::{ObjectName, refused};
use crate::source_server::Flavor;
use crate::sql_text::{literal, name};

/// The number of chunks in a table without a usable key.
pub(super) const BUCKETS: u64 = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Number,
    Temporal,
    Text,
    Binary,
    /// An ENUM or SET. Its index sorts by number, but comparisons use the text.
    Members,
    Bit,
    /// Servers print floating-point numbers and JSON documents differently, so equal values can have
    /// different hashes. Such rows are compared by value.
    Float,
    Json,
}

pub(super) struct Column {
    pub(super) name: String,
    kind: Kind,
    /// The expression that selects the value, without zero padding or rounding.
    value: String,
    /// The expression that stands for the value in a hash. It is short, and never NULL.
    hashed: String,
}

impl Column {
    /// Describes a column from its type in SHOW COLUMNS.
    fn new(column: String, type_text: &str, is_nullable: bool, flavor: Flavor) -> Column {
        let kind = match type_text.split(['(', ' ']).next().unwrap_or_default() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => Kind::Number,
            "date" | "time" | "datetime" | "timestamp" => Kind::Temporal,
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" => Kind::Text,
            "enum" | "set" => Kind::Members,
            "bit" => Kind::Bit,
            "float" | "double" => Kind::Float,
            "json" => Kind::Json,
            _ => Kind::Binary,
        };
        let quoted = name(&column);
        let value = match kind {
            Kind::Number if type_text.contains("zerofill") || type_text.starts_with("year") => {
                format!("{quoted} + 0")
            }
            Kind::Bit => format!("CAST({quoted} AS UNSIGNED)"),
            Kind::Float => format!("{quoted} * 1e0"),
            _ => quoted,
        };
        let hashed = match kind {
            // TiDB does not store text in the column's character set.
            Kind::Text | Kind::Members if flavor == Flavor::TiDb => {
                format!("CRC32(CONVERT({value} USING utf8mb4))")
            }
            Kind::Json => format!("CRC32(CONVERT({value} USING utf8mb4))"),
            Kind::Text | Kind::Members | Kind::Binary => format!("CRC32({value})"),
            _ => value.clone(),
        };
        let hashed = if is_nullable {
            format!("IFNULL({hashed}, 'N')")
        } else {
            hashed
        };
        Column {
            name: column,
            kind,
            value,
            hashed,
        }
    }

    fn is_compared_by_value(&self) -> bool {
        matches!(self.kind, Kind::Float | Kind::Json)
    }

    /// Returns a selected value as a SQL literal.
    fn literal(&self, cell: &Cell) -> String {
        match (self.kind, cell) {
            (_, None) => "NULL".into(),
            (Kind::Binary, Some(bytes)) => {
                let digits: Vec<String> = bytes.iter().map(|byte| format!("{byte:02X}")).collect();
                format!("X'{}'", digits.concat())
            }
            (Kind::Number | Kind::Bit | Kind::Float, _) => text(cell),
            _ => literal(&text(cell)),
        }
    }

    /// Converts a value from [`Layout::select_values`] to a form that is the same on every server.
    fn normalize(&self, cell: &Cell) -> Cell {
        let bytes = cell.as_ref()?;
        let normal = match self.kind {
            // Adding zero turns -0 into 0, as storing the value does.
            Kind::Float => text(cell)
                .parse()
                .ok()
                .map(|number: f64| (number + 0.0).to_le_bytes().to_vec()),
            Kind::Json => Json::parse(bytes).ok().map(|document| {
                let mut key = Vec::new();
                document.root().append_equal_key(&mut key);
                key
            }),
            _ => None,
        };
        Some(normal.unwrap_or_else(|| bytes.clone()))
    }
}

/// The stored columns of a table, and the key by which it is divided into chunks.
pub(super) struct Layout {
    table: String,
    pub(super) columns: Vec<Column>,
    /// The key's columns. Without a key that supports range scans, the rows are divided into hash buckets.
    key: Vec<usize>,
}

impl Layout {
    pub(super) async fn read(sides: &mut Sides<'_>, table: &ObjectName, flavor: Flavor) -> Result<Layout> {
        let table = table.quoted();
        let (source, local) = sides.both(&format!("SHOW COLUMNS FROM {table}")).await?;
        let names = |rows: &[Vec<Cell>]| {
            rows.iter()
                .map(|row| text(&row[0]))
                .collect::<Vec<_>>()
                .join(", ")
        };
        if names(&source) != names(&local) {
            let (source, local) = (names(&source), names(&local));
            return Err(refused(format!(
                "the table has the columns ({source}) on the source and ({local}) here"
            )));
        }
        let stored = source.iter().filter(|row| !text(&row[5]).contains("VIRTUAL"));
        let column =
            |row: &Vec<Cell>| Column::new(text(&row[0]), &text(&row[1]), text(&row[2]) == "YES", flavor);
        let mut layout = Layout {
            table,
            columns: stored.map(column).collect(),
            key: Vec::new(),
        };
        let parts = source_rows(sides.source, &format!("SHOW INDEX FROM {}", layout.table)).await?;
        // The primary key is listed first, and each index has one row for each of its columns.
        let mut indexes = parts.chunk_by(|a, b| a[2] == b[2]);
        let key = indexes.find_map(|parts| parts.iter().map(|part| layout.key_column(part)).collect());
        layout.key = key.unwrap_or_default();
        Ok(layout)
    }

    /// Returns the column of a row of SHOW INDEX, if it can be part of the key.
    fn key_column(&self, part: &[Cell]) -> Option<usize> {
        let (is_unique, has_prefix, is_nullable) =
            (text(&part[1]) == "0", part[7].is_some(), text(&part[9]) == "YES");
        let at = self
            .columns
            .iter()
            .position(|column| column.name == text(&part[4]))?;
        let has_ranges = matches!(
            self.columns[at].kind,
            Kind::Number | Kind::Temporal | Kind::Text | Kind::Binary
        );
        (is_unique && !has_prefix && !is_nullable && has_ranges).then_some(at)
    }

    pub(super) fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.key.iter().map(|at| &self.columns[*at])
    }

    fn key_values(&self) -> String {
        list(self.key_columns().map(|column| column.value.clone()), ", ")
    }

    fn row_hash(&self) -> String {
        hash(self.columns.iter())
    }

    fn bucket(&self) -> String {
        let stable = self
            .columns
            .iter()
            .filter(|column| !column.is_compared_by_value());
        format!("{} % {BUCKETS}", hash(stable))
    }

    /// Returns a text that changes whenever the rows are divided into chunks differently.
    pub(super) fn chunking(&self) -> String {
        match self.has_key() {
            true => list(
                self.key_columns()
                    .map(|column| format!("{} {:?}", column.name, column.kind)),
                ", ",
            ),
            false => format!("{:x}", crate::sql_text::hash(&self.bucket())),
        }
    }

    /// Returns the literals of the key at the start of a selected row.
    pub(super) fn key_of(&self, row: &[Cell]) -> Vec<String> {
        self.key_columns()
            .zip(row)
            .map(|(column, cell)| column.literal(cell))
            .collect()
    }

    /// Returns the condition for the keys after `after`, up to and including `last`.
    pub(super) fn key_range(&self, after: Option<&[String]>, last: Option<&[String]>) -> String {
        let bounds =
            [(after, ">", ">"), (last, "<", "<=")]
                .into_iter()
                .filter_map(|(key, before_last, at_last)| {
                    // MySQL does not scan a range for a comparison of rows, so the comparison is spelled out.
                    let key = key?;
                    let alternatives = (1..=key.len()).map(|len| {
                        let last_operator = if len == key.len() { at_last } else { before_last };
                        format!("({})", self.compare_key(&key[..len], last_operator))
                    });
                    Some(format!("({})", list(alternatives, " OR ")))
                });
        Some(list(bounds, " AND "))
            .filter(|range| !range.is_empty())
            .unwrap_or_else(|| "TRUE".into())
    }

    /// Compares the last of `values` with `operator`, and the others for equality.
    fn compare_key(&self, values: &[String], operator: &str) -> String {
        let comparisons = self
            .key_columns()
            .zip(values)
            .enumerate()
            .map(|(at, (column, value))| {
                format!(
                    "{} {} {value}",
                    name(&column.name),
                    if at + 1 == values.len() { operator } else { "=" }
                )
            });
        list(comparisons, " AND ")
    }

    /// Selects the key of the row with the given number, counted from 1, in a range.
    pub(super) fn select_boundary(&self, range: &str, number: u64) -> String {
        let order = list(self.key_columns().map(|column| name(&column.name)), ", ");
        let (key, table) = (self.key_values(), &self.table);
        format!(
            "SELECT {key} FROM {table} WHERE {range} ORDER BY {order} LIMIT 1 OFFSET {}",
            number - 1
        )
    }

    pub(super) fn select_digest(&self, range: &str) -> String {
        format!(
            "SELECT COUNT(*), SUM({}) FROM {} WHERE {range}",
            self.row_hash(),
            self.table
        )
    }

    /// Selects the count, the hash and the number of each bucket.
    pub(super) fn select_bucket_digests(&self) -> String {
        format!(
            "SELECT COUNT(*), SUM({}), {} FROM {} GROUP BY 3",
            self.row_hash(),
            self.bucket(),
            self.table
        )
    }

    /// Selects the key and the hash of each row.
    pub(super) fn select_hashes(&self, range: &str) -> String {
        format!(
            "SELECT {}, {} FROM {} WHERE {range}",
            self.key_values(),
            self.row_hash(),
            self.table
        )
    }

    /// Selects the rows at the given locations, which are keys, or bucket numbers if the table has no key.
    /// Each row has its location and then its values. Strings are represented by their hashes.
    pub(super) fn select_values(&self, locations: &[&Vec<String>]) -> String {
        let firsts = || list(locations.iter().map(|location| location[0].clone()), ", ");
        let (location, condition) = match self.key[..] {
            [] => (self.bucket(), format!("{} IN ({})", self.bucket(), firsts())),
            [only] => (
                self.key_values(),
                format!("{} IN ({})", name(&self.columns[only].name), firsts()),
            ),
            _ => {
                let keys = locations
                    .iter()
                    .map(|key| format!("({})", self.compare_key(key, "=")));
                (self.key_values(), list(keys, " OR "))
            }
        };
        let values = self.columns.iter().map(|column| match column.kind {
            // Without a key, only the values can identify a row in a report.
            Kind::Text | Kind::Members if !self.has_key() => {
                format!("CONCAT(LEFT({}, 20), ' #', {})", column.value, column.hashed)
            }
            Kind::Text | Kind::Members | Kind::Binary => column.hashed.clone(),
            _ => column.value.clone(),
        });
        format!(
            "SELECT {location}, {} FROM {} WHERE {condition}",
            list(values, ", "),
            self.table
        )
    }

    /// Splits a row from [`Layout::select_values`] into its location, its name in a report, and its values.
    pub(super) fn split(&self, row: &[Cell]) -> (Vec<String>, String, Vec<Cell>) {
        let cells = &row[self.key.len().max(1)..];
        let values = self
            .columns
            .iter()
            .zip(cells)
            .map(|(column, cell)| column.normalize(cell))
            .collect();
        if self.has_key() {
            let key = self.key_of(row);
            let label = shortened(self.compare_key(&key, "=").replace('`', ""));
            return (key, label, values);
        }
        let shown = self
            .columns
            .iter()
            .zip(cells)
            .map(|(column, cell)| match column.kind {
                _ if cell.is_none() => "NULL".into(),
                Kind::Text | Kind::Members => literal(text(cell).rsplit_once(" #").unwrap_or_default().0),
                Kind::Binary => "...".into(),
                _ => text(cell),
            });
        (
            vec![text(&row[0])],
            format!("({})", shortened(list(shown, ", "))),
            values,
        )
    }
}

fn hash<'a>(columns: impl Iterator<Item = &'a Column>) -> String {
    let values = list(columns.map(|column| column.hashed.clone()), ", ");
    format!(
        "CRC32(CONCAT_WS(',', {}))",
        if values.is_empty() { "0" } else { &values }
    )
}

fn list(items: impl Iterator<Item = String>, separator: &str) -> String {
    items.collect::<Vec<_>>().join(separator)
}

fn shortened(text: String) -> String {
    match text.char_indices().nth(120) {
        Some((at, _)) => format!("{}...", &text[..at]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(name: &str, type_text: &str) -> Column {
        Column::new(name.into(), type_text, false, Flavor::MySql)
    }

    #[test]
    fn a_range_of_a_composite_key_excludes_its_start_and_includes_its_end() {
        let columns = vec![column("b", "varbinary(4)"), column("a", "int")];
        let layout = Layout {
            table: "t".into(),
            columns,
            key: vec![1, 0],
        };
        let key = layout.key_of(&[Some(b"7".to_vec()), Some(vec![0, 255])]);
        assert_eq!(
            layout.key_range(Some(&key), Some(&key)),
            "((`a` > 7) OR (`a` = 7 AND `b` > X'00FF')) AND ((`a` < 7) OR (`a` = 7 AND `b` <= X'00FF'))"
        );
        assert_eq!(layout.key_range(None, None), "TRUE");
    }

    #[test]
    fn values_that_servers_print_differently_are_equal() {
        let normal = |type_text: &str, text: &str| column("c", type_text).normalize(&Some(text.into()));
        assert_eq!(normal("double", "1.25e-5"), normal("double", "0.0000125"));
        assert_ne!(normal("double", "0.1"), normal("double", "0.10000000149011612"));
        assert_eq!(
            normal("json", "[1.0, {\"a\": 2}]"),
            normal("json", "[1, {\"a\": 2}]")
        );
        assert_ne!(normal("json", "[1]"), normal("json", "[\"1\"]"));
    }
}
