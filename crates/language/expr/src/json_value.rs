//! `JSON_VALUE`: extracts the value at a path in a JSON document and converts it to a given type.

use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::assign::convert_for_column;
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_kernel::value::{self, json};
use ilmenite_types::{Collation, Datum, FieldType, Json, JsonKind, JsonPath};

use crate::json_table::{JsonFallback, path_of, strict, typed};
use crate::node::{Expr, Op};

/// The compiled path, result type, and ON EMPTY and ON ERROR clauses of a `JSON_VALUE` call.
#[derive(Debug, PartialEq)]
pub struct JsonValue {
    path: JsonPath,
    ty: FieldType,
    on_empty: JsonFallback,
    on_error: JsonFallback,
}

const NAME: &str = "json_value";

impl JsonValue {
    /// Compiles the clauses of a call. `otherwise` holds the default values for ON EMPTY and ON ERROR, where
    /// `None` means that an error is raised.
    pub(crate) fn new(path: &[u8], ty: FieldType, otherwise: [Option<Expr>; 2]) -> Result<JsonValue> {
        let ctx = EvalContext::default();
        let value = |default: Option<Expr>| match default {
            None => Ok(JsonFallback::Error),
            Some(Expr {
                op: Op::Const { value, .. },
                ty: from,
                ..
            }) => match value {
                Datum::Null => Ok(JsonFallback::Null),
                value => {
                    convert_for_column(value, &from, &ty, NAME, &strict(&ctx)).map(JsonFallback::Default)
                }
            },
            Some(other) => Err(Error::syntax(format!("'{other}'"))),
        };
        let [on_empty, on_error] = otherwise;
        Ok(JsonValue {
            path: path_of(&String::from_utf8_lossy(path))?,
            on_empty: value(on_empty)?,
            on_error: value(on_error)?,
            ty,
        })
    }

    pub(crate) fn of(&self, document: &Datum, ctx: &EvalContext) -> Result<Datum> {
        match document {
            Datum::Null => Ok(Datum::Null),
            Datum::Json(document) => self.found(document, ctx),
            Datum::Bytes(text) => {
                let _room = json::room_for_nodes(text, true, ctx)?;
                match json::parse(text) {
                    Ok(document) => self.found(&document, ctx),
                    Err(f) => {
                        let error = || Error::invalid_json_text_in_param(1, NAME, f.detail, f.position);
                        self.on_error.give(error)
                    }
                }
            }
            _ => Err(Error::invalid_type_for_json(1, NAME)),
        }
    }

    fn found(&self, document: &Json, ctx: &EvalContext) -> Result<Datum> {
        let found = document.root().extract(&self.path);
        let ctx = strict(ctx);
        let value = match &found[..] {
            [] => return self.on_empty.give(|| Error::missing_json_value(NAME)),
            [_, _, ..] => return self.on_error.give(|| Error::multiple_json_values(NAME)),
            [only] if self.ty.is_string() && matches!(only.kind(), JsonKind::Array | JsonKind::Object) => {
                let text = value::of_text(only.unquoted());
                convert_for_column(
                    text,
                    &types::string(0, Collation::UTF8MB4_BIN),
                    &self.ty,
                    NAME,
                    &ctx,
                )
            }
            _ => typed(&found, &self.ty, NAME, 0, &ctx),
        };
        match value {
            Err(e) if e.class() == ErrorClass::User => self.on_error.give(|| self.out_of_range()),
            value => value,
        }
    }

    fn out_of_range(&self) -> Error {
        let kind = match types::eval_type(&self.ty) {
            EvalType::Int if self.ty.is_unsigned() => "UNSIGNED",
            EvalType::Int => "SIGNED",
            EvalType::Real => "DOUBLE",
            EvalType::Decimal => "DECIMAL",
            EvalType::Time => "DATE",
            EvalType::Duration => "TIME",
            _ => "STRING",
        };
        Error::value_out_of_range(kind, NAME)
    }
}
