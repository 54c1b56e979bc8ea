//! Builds the SQL that hashes and identifies a table's rows in the same way on every kind of server.
//!
//! Each server computes the hashes from its own stored values, so nothing passes through the copy's conversion.
//! A row's hash is 60 bits of the SHA-256 of its values, and a chunk's hash is the sum of its rows' hashes.

use ilmenite_error::Result;

use super::sides::{Cell, Side, Sides, text};
use crate::job::{ObjectName, refused};
use crate::json_types::{SelectBuilder, TypeListing};
use crate::source_server::Flavor;
use crate::sql_text::{hex_literal, literal, name};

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
    /// Servers may print floating-point numbers and JSON documents differently, so equal values can have
    /// different hashes. Such rows are compared by value.
    Float,
    Json,
}

pub(super) struct Column {
    pub(super) name: String,
    kind: Kind,
    /// The expression that selects the value, without zero padding or rounding.
    value: String,
    /// The expression that stands for the value in a hash. It has no commas, and is never NULL.
    hashed: String,
    /// The expression that stands for a string in the comparison of single rows.
    digest: String,
    is_virtual: bool,
}

impl Column {
    /// Describes a column from its type in SHOW COLUMNS.
    fn new(column: String, type_text: &str, is_virtual: bool, flavor: Flavor) -> Column {
        let kind = match type_text.split(['(', ' ']).next().unwrap_or_default() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" => Kind::Number,
            "date" | "time" | "datetime" | "timestamp" => Kind::Temporal,
            "char" | "varchar" | "tinytext" | "text" | "mediumtext" | "longtext" | "uuid" | "inet4"
            | "inet6" => Kind::Text,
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
            // MariaDB stores a negative zero, but sends it without its sign.
            Kind::Float if flavor == Flavor::MariaDb => format!("{quoted} * 1e0 + 0e0"),
            Kind::Float => format!("{quoted} * 1e0"),
            _ => quoted,
        };
        // TiDB does not store text in the column's character set.
        let is_converted = kind == Kind::Json || (flavor == Flavor::TiDb && kind != Kind::Binary);
        let string = match is_converted {
            true => format!("CONVERT({value} USING utf8mb4)"),
            false => value.clone(),
        };
        let digest = match kind {
            // The text does not distinguish the error value from an empty member.
            Kind::Members => format!("CONCAT(CAST({value} AS UNSIGNED), ':', HEX(CONCAT({string})))"),
            _ => format!("SHA2({string}, 256)"),
        };
        let is_short = type_text.contains("char(") || type_text.contains("binary(");
        let hashed = match kind {
            Kind::Text | Kind::Binary if is_short => format!("HEX({string})"),
            Kind::Text | Kind::Binary | Kind::Members | Kind::Json => digest.clone(),
            _ => value.clone(),
        };
        Column {
            name: column,
            kind,
            value,
            hashed: format!("IFNULL({hashed}, 'N')"),
            digest,
            is_virtual,
        }
    }

    fn is_compared_by_value(&self) -> bool {
        matches!(self.kind, Kind::Float | Kind::Json)
    }

    /// Returns a selected value as a SQL literal.
    fn literal(&self, cell: &Cell) -> String {
        match (self.kind, cell) {
            (_, None) => "NULL".into(),
            (Kind::Binary, Some(bytes)) => hex_literal(bytes),
            (Kind::Number | Kind::Bit | Kind::Float, _) => text(cell),
            _ => literal(&text(cell)),
        }
    }

    /// Converts a value from [`Layout::select_values`] to a form that is the same on every server.
    fn normalize(&self, cell: &Cell, listing: TypeListing) -> Cell {
        let bytes = cell.as_ref()?;
        let normal = match self.kind {
            Kind::Float => text(cell)
                .parse()
                .ok()
                .map(|number: f64| number.to_le_bytes().to_vec()),
            Kind::Json if listing != TypeListing::JsonTable => {
                Some(normal_json(&text(cell), listing).into_bytes())
            }
            _ => None,
        };
        Some(normal.unwrap_or_else(|| bytes.clone()))
    }
}

/// Removes the peculiarities with which MySQL 5.7 and TiDB print a document. The former omits the `.0` of a double
/// and does not escape all control characters. The latter has other exponents, and no decimals.
fn normal_json(text: &str, listing: TypeListing) -> String {
    let (mut normal, mut rest, mut is_quoted) = (String::new(), text, false);
    while let Some(letter) = rest.chars().next() {
        let len = match letter {
            '\\' => rest.chars().take(2).map(char::len_utf8).sum(),
            '-' | '0'..='9' if !is_quoted => rest.find([',', ']', '}', ' ']).unwrap_or(rest.len()),
            _ => letter.len_utf8(),
        };
        let token;
        (token, rest) = rest.split_at(len);
        is_quoted ^= letter == '"';
        match (letter, token.parse::<f64>()) {
            ('\n', _) => normal += "\\n",
            ('\0'..' ', _) => normal += &format!("\\u{:04x}", u32::from(letter)),
            (_, Ok(number)) if listing == TypeListing::Unavailable && token.contains(['.', 'e']) => {
                normal += &number.to_string()
            }
            _ => normal += token.strip_suffix(".0").unwrap_or(token),
        }
    }
    normal
}

/// The columns of a table, and the key by which it is divided into chunks.
pub(super) struct Layout {
    table: String,
    /// The source's method of listing the types inside JSON.
    listing: TypeListing,
    pub(super) columns: Vec<Column>,
    /// The key's columns. Without a key that supports range scans, the rows are divided into hash buckets.
    key: Vec<usize>,
}

impl Layout {
    pub(super) async fn read(sides: &mut Sides<'_>, table: &ObjectName) -> Result<Layout> {
        let (table, flavor) = (table.quoted(), sides.job.source.flavor);
        let (source, local) = sides.both(|_| format!("SHOW COLUMNS FROM {table}")).await?;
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
        let column = |row: &Vec<Cell>| {
            Column::new(
                text(&row[0]),
                &text(&row[1]),
                text(&row[5]).contains("VIRTUAL"),
                flavor,
            )
        };
        let mut layout = Layout {
            table,
            listing: TypeListing::of(&sides.job.source),
            columns: source.iter().map(column).collect(),
            key: Vec::new(),
        };
        // MySQL 5.7 computes a virtual column in the collation of whichever session has opened the table. That
        // must not prevent a fall-back, for which the column's definition and inputs are compared.
        if sides.primary == Side::Local
            && flavor == Flavor::MySql
            && sides.job.source.version.0 < 8
            && !layout.columns.iter().all(|column| column.is_virtual)
        {
            layout.columns.retain(|column| !column.is_virtual);
        }
        let parts = sides
            .rows(Side::Source, &format!("SHOW INDEX FROM {}", layout.table))
            .await?;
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
            .position(|column| column.name == text(&part[4]) && !column.is_virtual)?;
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

    /// Builds a query on the rows that satisfy `condition`.
    fn select(&self, side: Side, condition: &str, list: impl FnOnce(&mut SelectBuilder) -> String) -> String {
        let listing = match (side, self.listing) {
            (Side::Local, TypeListing::Loop) => TypeListing::JsonTable,
            (_, listing) => listing,
        };
        let mut select = SelectBuilder::new(
            listing,
            self.columns.iter().any(|column| column.kind == Kind::Json),
        );
        let list = list(&mut select);
        select.finish(&list, &format!("{} WHERE {condition}", self.table), None)
    }

    /// Selects a row's key, or its bucket number if the table has no key.
    fn location(&self, select: &mut SelectBuilder) -> String {
        match self.has_key() {
            true => list(self.key_columns().map(|column| select.value(&column.value)), ", "),
            false => select.value(&self.bucket()),
        }
    }

    fn row_hash(&self, select: &mut SelectBuilder) -> String {
        let values = list(self.columns.iter().map(|column| column.hashed.clone()), ", ");
        let mut row = select.value(&format!("CONCAT_WS(',', {values})"));
        for column in self.columns.iter().filter(|column| column.kind == Kind::Json) {
            row = format!("CONCAT_WS(';', {row}, {})", select.json_types(&column.value));
        }
        format!("CAST(CONV(LEFT(SHA2({row}, 256), 15), 16, 10) AS UNSIGNED)")
    }

    fn bucket(&self) -> String {
        let stable = self
            .columns
            .iter()
            .filter(|column| !column.is_compared_by_value());
        let values = list(stable.map(|column| format!(", {}", column.hashed)), "");
        format!("CRC32(CONCAT_WS(',', 0{values})) % {BUCKETS}")
    }

    /// Returns a text that changes whenever the rows are divided into chunks or hashed differently.
    pub(super) fn chunking(&self) -> String {
        let kinds: Vec<Kind> = self.key_columns().map(|column| column.kind).collect();
        format!(
            "{:x} {kinds:?}",
            crate::sql_text::hash(&self.select_hashes(Side::Local, "TRUE"))
        )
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

    pub(super) fn select_digest(&self, side: Side, range: &str) -> String {
        self.select(side, range, |select| {
            format!("COUNT(*), SUM({})", self.row_hash(select))
        })
    }

    /// Selects the count, the hash and the number of each bucket.
    pub(super) fn select_bucket_digests(&self, side: Side) -> String {
        self.select(side, "TRUE", |select| {
            format!(
                "COUNT(*), SUM({}), {}",
                self.row_hash(select),
                self.location(select)
            )
        }) + " GROUP BY 3"
    }

    /// Selects the key and the hash of each row.
    pub(super) fn select_hashes(&self, side: Side, range: &str) -> String {
        self.select(side, range, |select| {
            format!("{}, {}", self.location(select), self.row_hash(select))
        })
    }

    /// Selects the rows at the given locations, which are keys, or bucket numbers if the table has no key.
    /// Each row has its location and then its values. Strings are represented by their hashes.
    pub(super) fn select_values(&self, side: Side, locations: &[&Vec<String>]) -> String {
        let firsts = || list(locations.iter().map(|location| location[0].clone()), ", ");
        let condition = match self.key[..] {
            [] => format!("{} IN ({})", self.bucket(), firsts()),
            [only] => format!("{} IN ({})", name(&self.columns[only].name), firsts()),
            _ => list(
                locations
                    .iter()
                    .map(|key| format!("({})", self.compare_key(key, "="))),
                " OR ",
            ),
        };
        self.select(side, &condition, |select| {
            let location = self.location(select);
            let values = self.columns.iter().map(|column| match column.kind {
                // Without a key, only the values can identify a row in a report.
                Kind::Text | Kind::Members if !self.has_key() => select.value(&format!(
                    "CONCAT(CONVERT(LEFT({}, 20) USING utf8mb4), ' #', {})",
                    column.value, column.digest
                )),
                Kind::Text | Kind::Members | Kind::Binary => select.value(&column.digest),
                Kind::Json => format!(
                    "CONCAT({}, ' #', IFNULL({}, ''))",
                    select.value(&column.value),
                    select.json_types(&column.value)
                ),
                _ => select.value(&column.value),
            });
            format!("{location}, {}", list(values, ", "))
        })
    }

    /// Splits a row from [`Layout::select_values`] into its location, its name in a report, and its values.
    pub(super) fn split(&self, row: &[Cell]) -> (Vec<String>, String, Vec<Cell>) {
        let cells = &row[self.key.len().max(1)..];
        let values = self
            .columns
            .iter()
            .zip(cells)
            .map(|(column, cell)| column.normalize(cell, self.listing))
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
                Kind::Json => text(cell).rsplit_once(" #").unwrap_or_default().0.to_owned(),
                _ => text(cell),
            });
        (
            vec![text(&row[0])],
            format!("({})", shortened(list(shown, ", "))),
            values,
        )
    }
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
            listing: TypeListing::JsonTable,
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
        let normal = |type_text: &str, text: &str| {
            column("c", type_text).normalize(&Some(text.into()), TypeListing::Loop)
        };
        assert_eq!(normal("double", "1.25e-5"), normal("double", "0.0000125"));
        assert_ne!(normal("double", "0.1"), normal("double", "0.10000000149011612"));
        assert_eq!(
            normal("json", "[1.0, {\"a\": 2}]"),
            normal("json", "[1, {\"a\": 2}]")
        );
        assert_ne!(normal("double", "0"), normal("double", "-0"));
        assert_ne!(normal("json", "19.90"), normal("json", "19.9"));
        assert_ne!(normal("json", "\"1.0\""), normal("json", "\"1\""));
        assert_ne!(normal("json", "[1]"), normal("json", "[\"1\"]"));
    }
}
