//! Builds virtual tables from text definitions that have one line per column, with the name and type as in
//! MySQL's documentation.

use futures::future::BoxFuture;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Row, VirtualFilter};
use ilmenite_plan::{ResultColumn, VirtualColumn, VirtualTable};
use ilmenite_session::SessionContext;
use ilmenite_types::{Collation, Datum, FieldFlags, FieldType, Time, TimeKind, TypeCode};

use crate::sys::{self, ColumnFormat};

/// The number of tables or partitions whose regions are fetched concurrently. Each fetch takes round trips if
/// the store is remote.
pub(crate) const MEASURED_AT_ONCE: usize = 8;

/// The case-insensitive collation of text columns in virtual tables. It matches MySQL's, because clients
/// write COLLATE clauses that assume MySQL's character set.
pub(crate) const COLLATION: Collation = Collation::UTF8MB3_GENERAL_CI;

/// The `information_schema` tables that MySQL implements as views.
const VIEWS: &[&str] = &[
    "APPLICABLE_ROLES",
    "CHARACTER_SETS",
    "CHECK_CONSTRAINTS",
    "COLLATION_CHARACTER_SET_APPLICABILITY",
    "COLUMNS",
    "ENABLED_ROLES",
    "EVENTS",
    "FILES",
    "KEYWORDS",
    "KEY_COLUMN_USAGE",
    "PARAMETERS",
    "PARTITIONS",
    "REFERENTIAL_CONSTRAINTS",
    "ROLE_COLUMN_GRANTS",
    "ROLE_TABLE_GRANTS",
    "ROUTINES",
    "SCHEMATA",
    "STATISTICS",
    "TABLES",
    "TABLE_CONSTRAINTS",
    "TRIGGERS",
    "USER_ATTRIBUTES",
    "VIEWS",
];

/// The source of a virtual table's rows.
#[derive(Clone, Copy)]
pub(crate) enum VirtualRowSource {
    /// The table exists for client compatibility and is always empty.
    Empty,
    /// The rows are computed synchronously from in-memory state.
    Memory(fn(&SessionContext, &VirtualFilter) -> Result<Vec<Row>>),
    /// The rows are fetched asynchronously from the store or from other nodes.
    Store(for<'a> fn(&'a SessionContext, &'a VirtualFilter) -> BoxFuture<'a, Result<Vec<Row>>>),
}

#[derive(Clone, Copy)]
pub(crate) struct VirtualTableDefinition {
    pub schema: &'static str,
    pub name: &'static str,
    /// One line per column: the name, the type and optionally `not null`.
    pub columns: &'static str,
    pub source: VirtualRowSource,
}

pub struct Table {
    definition: VirtualTableDefinition,
    columns: Vec<VirtualColumn>,
    /// For a readable `sys` view, the conversion of each column of its `x$` form.
    formats: Option<Vec<ColumnFormat>>,
}

impl Table {
    pub(crate) fn new(definition: &VirtualTableDefinition) -> Table {
        Table {
            definition: *definition,
            columns: parse_columns(definition.columns),
            formats: None,
        }
    }

    /// Returns the readable form of an `x$` view, or `None` for any other table.
    pub(crate) fn readable(definition: &VirtualTableDefinition) -> Option<Table> {
        let name = definition.name.strip_prefix(sys::RAW_PREFIX)?;
        let raw = parse_columns(definition.columns);
        Some(Table {
            definition: VirtualTableDefinition { name, ..*definition },
            formats: Some(raw.iter().map(ColumnFormat::of).collect()),
            columns: raw
                .into_iter()
                .filter_map(|column| ColumnFormat::of(&column).column(column))
                .collect(),
        })
    }

    /// Returns the table's rows, with one datum per column. Rows that do not match `filter` may be omitted.
    pub fn rows<'a>(
        &'a self,
        ctx: &'a SessionContext,
        filter: &'a VirtualFilter,
    ) -> BoxFuture<'a, Result<Vec<Row>>> {
        Box::pin(async move {
            crate::freshness::check_table(ctx, self.name())?;
            if self.schema() == sys::SCHEMA {
                sys::check_sources(ctx, self.name())?;
            }
            let mut rows = match self.definition.source {
                VirtualRowSource::Empty => Vec::new(),
                VirtualRowSource::Memory(make) => make(ctx, filter)?,
                VirtualRowSource::Store(make) => make(ctx, filter).await?,
            };
            if let Some(formats) = &self.formats {
                for row in &mut rows {
                    *row = formats
                        .iter()
                        .zip(row.drain(..))
                        .filter_map(|(format, raw)| format.value(raw))
                        .collect();
                }
            }
            rows.iter_mut().try_for_each(|row| self.fit(row))?;
            Ok(rows)
        })
    }

    /// Checks that the row has the right number of values, and converts the strings in ENUM columns to member
    /// numbers.
    fn fit(&self, row: &mut Row) -> Result<()> {
        if row.len() != self.columns.len() {
            let (name, given, wanted) = (self.definition.name, row.len(), self.columns.len());
            return Err(Error::bug(format!(
                "a row of {name} has {given} values for {wanted} columns"
            )));
        }
        for (datum, column) in row.iter_mut().zip(&self.columns) {
            if let (Datum::Bytes(text), Some(members)) = (&*datum, &column.field_type.elems) {
                let member = members.iter().position(|m| m.as_bytes() == &text[..]);
                *datum = Datum::Enum(member.map_or(0, |at| at as u64 + 1));
            }
        }
        Ok(())
    }
}

impl VirtualTable for Table {
    fn schema(&self) -> &'static str {
        self.definition.schema
    }

    fn name(&self) -> &'static str {
        self.definition.name
    }

    fn is_view(&self) -> bool {
        self.schema() == sys::SCHEMA
            || (self.schema() == "information_schema" && VIEWS.contains(&self.name()))
    }

    fn columns(&self) -> &[VirtualColumn] {
        &self.columns
    }
}

/// Parses a column list. An unrecognized type falls back to TEXT. The tests ensure that no built-in list has
/// such a type.
pub(crate) fn parse_columns(list: &'static str) -> Vec<VirtualColumn> {
    list.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| {
            let (name, rest) = line.split_once(' ').unwrap_or((line, "text"));
            let field_type = column_type(rest).unwrap_or_else(|| FieldType::new(TypeCode::Blob));
            VirtualColumn { name, field_type }
        })
        .collect()
}

/// Parses a column type with an optional `not null` suffix.
pub(crate) fn column_type(spec: &str) -> Option<FieldType> {
    let (spec, not_null) = match spec.trim().strip_suffix("not null") {
        Some(spec) => (spec.trim_end(), true),
        None => (spec.trim(), false),
    };
    let mut field_type = field_type(spec)?;
    field_type.flags.set(FieldFlags::NOT_NULL, not_null);
    Some(field_type)
}

/// Parses a type such as `varchar(64)`, `bigint unsigned` or `enum('a','b')`.
fn field_type(spec: &str) -> Option<FieldType> {
    let (name, rest) = match spec.find(|c: char| !c.is_ascii_alphabetic()) {
        Some(at) => spec.split_at(at),
        None => (spec, ""),
    };
    let rest = rest.trim();
    let argument = rest
        .strip_prefix('(')
        .and_then(|r| r.split_once(')'))
        .map(|(a, _)| a);
    let number = argument.and_then(|a| a.parse::<i32>().ok());
    let (tp, flen, decimal) = match name {
        "tinyint" => (TypeCode::Tiny, 4, 0),
        "smallint" => (TypeCode::Short, 6, 0),
        "int" => (TypeCode::Long, 11, 0),
        "bigint" => (TypeCode::LongLong, 20, 0),
        "float" => (TypeCode::Float, 12, -1),
        "double" => (TypeCode::Double, 22, -1),
        "time" => (TypeCode::Duration, 10, 0),
        "decimal" => {
            let (precision, scale) = argument?.split_once(',')?;
            (
                TypeCode::NewDecimal,
                precision.trim().parse().ok()?,
                scale.trim().parse().ok()?,
            )
        }
        "datetime" | "timestamp" => {
            let tp = if name == "datetime" {
                TypeCode::DateTime
            } else {
                TypeCode::Timestamp
            };
            let fsp = number.unwrap_or(0);
            (tp, if fsp > 0 { 20 + fsp } else { 19 }, fsp)
        }
        "varchar" | "varbinary" => (TypeCode::Varchar, number?, -1),
        "char" | "binary" => (TypeCode::String, number?, -1),
        "text" | "blob" => (TypeCode::Blob, 65_535, -1),
        "mediumtext" => (TypeCode::MediumBlob, 16_777_215, -1),
        "longtext" => (TypeCode::LongBlob, i32::MAX, -1),
        "json" => (TypeCode::Json, i32::MAX, 0),
        "enum" => (TypeCode::Enum, -1, -1),
        _ => return None,
    };
    let mut field_type = FieldType::new(tp);
    field_type.flen = flen;
    field_type.decimal = decimal;
    if matches!(name, "varbinary" | "binary" | "blob") {
        field_type.collation = Collation::BINARY;
    } else if !field_type.collation.is_binary() {
        field_type.collation = COLLATION;
    }
    if tp == TypeCode::Enum {
        let members: Vec<String> = argument?
            .split(',')
            .map(|m| m.trim().trim_matches('\'').to_string())
            .collect();
        field_type.flen = members.iter().map(|m| m.chars().count() as i32).max()?;
        field_type.elems = Some(members.into());
    }
    let flags = &mut field_type.flags;
    flags.set(FieldFlags::UNSIGNED, rest.ends_with("unsigned"));
    flags.set(FieldFlags::ENUM, tp == TypeCode::Enum);
    flags.set(
        FieldFlags::BLOB,
        matches!(tp, TypeCode::Blob | TypeCode::MediumBlob | TypeCode::LongBlob),
    );
    flags.set(FieldFlags::TIMESTAMP, tp == TypeCode::Timestamp);
    Some(field_type)
}

/// Builds result columns that belong to no table from (name, type) pairs.
pub(crate) fn columns(list: &[(&str, &str)]) -> Vec<ResultColumn> {
    list.iter()
        .map(|(name, spec)| {
            let unknown = || FieldType::new(TypeCode::Blob);
            ResultColumn::computed(*name, column_type(spec).unwrap_or_else(unknown))
        })
        .collect()
}

/// Converts an optional string to a datum, mapping `None` to NULL.
pub(crate) fn maybe_text(text: Option<impl Into<String>>) -> Datum {
    text.map_or(Datum::Null, Datum::text)
}

pub(crate) fn maybe_uint(number: Option<u64>) -> Datum {
    number.map_or(Datum::Null, Datum::UInt)
}

pub(crate) fn yes_no(yes: bool) -> Datum {
    Datum::text(if yes { "YES" } else { "NO" })
}

/// Converts milliseconds since the Unix epoch to a TIMESTAMP in the session's time zone. Zero becomes NULL.
pub(crate) fn timestamp(ctx: &SessionContext, millis: u64) -> Datum {
    match i64::try_from(millis.saturating_mul(1000)) {
        Ok(micros) if micros > 0 => {
            Time::from_unix_micros(micros, &ctx.vars.time_zone, TimeKind::Timestamp, 0)
                .map_or(Datum::Null, Datum::Time)
        }
        _ => Datum::Null,
    }
}
