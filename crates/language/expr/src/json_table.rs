//! `JSON_TABLE`: turns the values at a path in a JSON document into rows.

use ilmenite_base::ErrorClass;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::{Error, Result, code};
use ilmenite_kernel::assign::convert_for_column;
use ilmenite_kernel::context::{EvalContext, StatementFacts};
use ilmenite_kernel::mode::SqlMode;
use ilmenite_kernel::types;
use ilmenite_kernel::value::{self, json};
use ilmenite_parser::sql::{self, JsonColumn, Literal};
use ilmenite_parser::{DataType, TypeName};
use ilmenite_types::{Collation, Datum, FieldType, Json, JsonKind, JsonPath, JsonRef, TypeCode};

use crate::declared_type::{CollationDefaults, field_type};
use crate::options::BuildOptions;

/// A compiled `JSON_TABLE`: the row path, and the columns to extract from each value that the path selects.
#[derive(Debug, Clone)]
pub struct JsonTable {
    path: JsonPath,
    columns: Vec<JsonTableOutputColumn>,
}

#[derive(Debug, Clone)]
enum JsonTableOutputColumn {
    Ordinality,
    Exists {
        path: JsonPath,
        ty: FieldType,
    },
    Value {
        name: String,
        path: JsonPath,
        ty: FieldType,
        on_empty: JsonFallback,
        on_error: JsonFallback,
    },
    /// A `NESTED PATH` clause, which has its own columns.
    Nested(JsonTable),
}

/// The action of an ON EMPTY or ON ERROR clause, which applies when a value is missing or cannot be
/// converted.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum JsonFallback {
    Null,
    Error,
    /// A default value, already converted to the column's type.
    Default(Datum),
}

const NAME: &str = "JSON_TABLE";

impl JsonTable {
    /// Compiles a `JSON_TABLE` from its path and column definitions. Also returns the names and types of all
    /// output columns, with nested columns flattened in order. String columns default to the connection's collation.
    pub fn build(
        path: &str,
        columns: &[JsonColumn],
        options: &BuildOptions,
    ) -> Result<(JsonTable, Vec<(String, FieldType)>)> {
        let defaults = CollationDefaults {
            inherited: options.collation,
            utf8mb4: options.utf8mb4_collation,
        };
        let mut named = Vec::new();
        let table = JsonTable::new(path, columns, defaults, &mut named)?;
        Ok((table, named))
    }

    fn new(
        path: &str,
        columns: &[JsonColumn],
        defaults: CollationDefaults,
        named: &mut Vec<(String, FieldType)>,
    ) -> Result<JsonTable> {
        let column = |column: &JsonColumn| {
            Ok(match column {
                JsonColumn::Ordinality(name) => {
                    named.push((name.clone(), types::uint(20)));
                    JsonTableOutputColumn::Ordinality
                }
                JsonColumn::Nested { path, columns } => {
                    JsonTableOutputColumn::Nested(JsonTable::new(path, columns, defaults, named)?)
                }
                JsonColumn::Path {
                    name,
                    data_type,
                    exists,
                    path,
                    on_empty,
                    on_error,
                } => {
                    let (ty, path) = (column_type(name, data_type, defaults)?, path_of(path)?);
                    named.push((name.clone(), ty.clone()));
                    match exists {
                        true => JsonTableOutputColumn::Exists { path, ty },
                        false => JsonTableOutputColumn::Value {
                            on_empty: JsonFallback::new(on_empty, &ty, name)?,
                            on_error: JsonFallback::new(on_error, &ty, name)?,
                            name: name.clone(),
                            path,
                            ty,
                        },
                    }
                }
            })
        };
        Ok(JsonTable {
            path: path_of(path)?,
            columns: columns.iter().map(column).collect::<Result<_>>()?,
        })
    }

    fn width(&self) -> usize {
        let width = |column: &JsonTableOutputColumn| match column {
            JsonTableOutputColumn::Nested(table) => table.width(),
            _ => 1,
        };
        self.columns.iter().map(width).sum()
    }

    /// Returns the rows for `document`, and charges their memory to `held`. A NULL document gives no rows.
    pub fn rows(
        &self,
        document: &Datum,
        held: &mut MemoryReservation,
        ctx: &EvalContext,
    ) -> Result<Vec<Vec<Datum>>> {
        let parsed;
        let document = match document {
            Datum::Null => return Ok(Vec::new()),
            Datum::Json(document) => document,
            Datum::Bytes(text) => {
                let _room = json::room_for_nodes(text, true, ctx)?;
                parsed = json::parse(text)
                    .map_err(|f| Error::invalid_json_text_in_param(1, "json_table", f.detail, f.position))?;
                &parsed
            }
            _ => return Err(Error::invalid_type_for_json(1, "json_table")),
        };
        let mut rows = Vec::new();
        let strict = strict(ctx);
        self.add_rows(
            document.root(),
            &mut vec![Datum::Null; self.width()],
            0,
            &mut rows,
            held,
            &strict,
        )?;
        Ok(rows)
    }

    /// Appends a row to `rows` for each match of this `JSON_TABLE`'s path within `node`. Each new row is a
    /// copy of `row`, with this table's columns filled in starting at index `first`.
    fn add_rows(
        &self,
        node: JsonRef<'_>,
        row: &mut Vec<Datum>,
        first: usize,
        rows: &mut Vec<Vec<Datum>>,
        held: &mut MemoryReservation,
        ctx: &EvalContext,
    ) -> Result<()> {
        for (nth, element) in node.extract(&self.path).into_iter().enumerate() {
            ctx.check_cancelled()?;
            let mut at = first;
            for column in &self.columns {
                match column {
                    JsonTableOutputColumn::Nested(table) => at += table.width(),
                    _ => {
                        row[at] = column.value(element, nth, rows.len(), ctx)?;
                        at += 1;
                    }
                }
            }
            // Sibling `NESTED PATH` clauses produce their rows one after another, with the columns of the
            // other siblings set to NULL.
            let before = rows.len();
            let mut at = first;
            for column in &self.columns {
                let JsonTableOutputColumn::Nested(table) = column else {
                    at += 1;
                    continue;
                };
                table.add_rows(element, row, at, rows, held, ctx)?;
                row[at..at + table.width()].fill(Datum::Null);
                at += table.width();
            }
            if rows.len() == before {
                held.grow(row.iter().map(Datum::memory_bytes).sum::<usize>() as u64)?;
                rows.push(row.clone());
            }
        }
        Ok(())
    }
}

impl JsonTableOutputColumn {
    fn value(&self, element: JsonRef<'_>, nth: usize, row: usize, ctx: &EvalContext) -> Result<Datum> {
        match self {
            JsonTableOutputColumn::Ordinality => Ok(Datum::UInt(nth as u64 + 1)),
            JsonTableOutputColumn::Exists { path, ty } => {
                let there = Datum::Int((!element.extract(path).is_empty()).into());
                convert_for_column(there, &types::int(1), ty, "", ctx)
            }
            JsonTableOutputColumn::Value {
                name,
                path,
                ty,
                on_empty,
                on_error,
            } => {
                let found = element.extract(path);
                if found.is_empty() {
                    return on_empty.give(|| Error::missing_json_table_value(name));
                }
                match typed(&found, ty, name, row, ctx) {
                    Err(e) if e.class() == ErrorClass::User => on_error.give(|| e),
                    value => value,
                }
            }
            JsonTableOutputColumn::Nested(_) => Err(Error::bug(
                "a NESTED PATH clause of JSON_TABLE was evaluated as a single column",
            )),
        }
    }
}

impl JsonFallback {
    fn new(given: &sql::JsonFallback, ty: &FieldType, name: &str) -> Result<JsonFallback> {
        Ok(match given {
            sql::JsonFallback::Null => JsonFallback::Null,
            sql::JsonFallback::Error => JsonFallback::Error,
            sql::JsonFallback::Default(value) => {
                let (sql::Expr::Literal(Literal::String(text))
                | sql::Expr::Introduced {
                    literal: Literal::String(text),
                    ..
                }) = &**value
                else {
                    return Err(Error::invalid_default(name));
                };
                let document = json::parse(text.as_bytes())
                    .map_err(|f| Error::invalid_json_text_in_param(1, NAME, f.detail, f.position))?;
                let value = typed(&[document.root()], ty, name, 0, &strict(&EvalContext::default()));
                JsonFallback::Default(value.map_err(|_| Error::invalid_default(name))?)
            }
        })
    }

    pub(crate) fn give(&self, error: impl FnOnce() -> Error) -> Result<Datum> {
        match self {
            JsonFallback::Null => Ok(Datum::Null),
            JsonFallback::Error => Err(error()),
            JsonFallback::Default(value) => Ok(value.clone()),
        }
    }
}

/// Returns a context in which a value that does not fit is an error, regardless of the statement's SQL mode.
pub(crate) fn strict(ctx: &EvalContext) -> EvalContext {
    EvalContext::new(StatementFacts {
        writes: true,
        sql_mode: SqlMode::default(),
        time_zone: ctx.time_zone.clone(),
        now_micros: ctx.now_micros,
        cancel: ctx.cancel.clone(),
        memory: ctx.memory.clone(),
        ..StatementFacts::default()
    })
}

/// Converts the matches of a path to a value of the column's type.
pub(crate) fn typed(
    found: &[JsonRef<'_>],
    ty: &FieldType,
    name: &str,
    row: usize,
    ctx: &EvalContext,
) -> Result<Datum> {
    let only = match found {
        [only] if matches!(only.kind(), JsonKind::Null) => return Ok(Datum::Null),
        [only] if ty.tp == TypeCode::Json => return Ok(Datum::Json(only.to_json())),
        _ if ty.tp == TypeCode::Json => return Ok(Datum::Json(Json::array(found)?)),
        [only] if !matches!(only.kind(), JsonKind::Array | JsonKind::Object) => *only,
        _ => return Err(Error::wrong_json_table_value(name)),
    };
    let invalid = || Error::invalid_json_value_for_cast(cast_name(ty), name, row + 1);
    let value = match only.kind() {
        JsonKind::Bool(truth) if !ty.is_string() => Datum::Int(truth.into()),
        JsonKind::Int(n) => Datum::Int(n),
        JsonKind::UInt(n) => Datum::UInt(n),
        JsonKind::Double(n) if !ty.is_string() => Datum::Double(n),
        JsonKind::Decimal(n) if !ty.is_string() => Datum::Decimal(n),
        JsonKind::Time(_) | JsonKind::Duration(_)
            if matches!(
                types::eval_type(ty),
                types::EvalType::Int | types::EvalType::Real | types::EvalType::Decimal
            ) =>
        {
            return Err(invalid());
        }
        JsonKind::Time(time) => Datum::Time(time),
        JsonKind::Duration(time) => Datum::Duration(time),
        // A string converts to an integer only if the whole string is an integer.
        JsonKind::String(text) if ty.is_integer() && text.parse::<i128>().is_err() => return Err(invalid()),
        JsonKind::String(text) if ty.tp == TypeCode::Double && text.ends_with(' ') => return Err(invalid()),
        _ => value::of_text(only.unquoted()),
    };
    convert_for_column(value, &types::string(0, Collation::UTF8MB4_BIN), ty, name, ctx).map_err(|e| {
        match e.code {
            // Pass on errors that the value did not cause, such as an exceeded memory quota or cancellation.
            _ if e.class() != ErrorClass::User => e,
            code::out_of_range | code::data_too_long => Error::json_table_value_out_of_range(name),
            _ => invalid(),
        }
    })
}

fn cast_name(ty: &FieldType) -> &'static str {
    match types::eval_type(ty) {
        types::EvalType::Int => "INTEGER",
        types::EvalType::Real => "DOUBLE",
        types::EvalType::Decimal => "DECIMAL",
        types::EvalType::Time | types::EvalType::Duration => "DATE/TIME/DATETIME/TIMESTAMP",
        _ => "CHAR",
    }
}

pub(crate) fn path_of(text: &str) -> Result<JsonPath> {
    JsonPath::parse(text).map_err(|_| Error::invalid_json_path(text.chars().count()))
}

fn column_type(name: &str, written: &DataType, defaults: CollationDefaults) -> Result<FieldType> {
    match (written.name, written.length) {
        // The values are not stored, so the length limits of a table's columns do not apply.
        (TypeName::Char | TypeName::Varchar, length) => {
            let unlimited = DataType {
                length: None,
                ..written.clone()
            };
            let chars = i32::try_from(length.unwrap_or(1)).unwrap_or(i32::MAX);
            Ok(types::string(
                chars,
                field_type(name, &unlimited, defaults)?.collation,
            ))
        }
        _ => field_type(name, written, defaults),
    }
}
