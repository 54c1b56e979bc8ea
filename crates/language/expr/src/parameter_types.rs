//! Derives the types that a prepared statement announces for its `?` parameters, before they have values.
//!
//! Drivers choose how to send a value by that type. Node's mysql2, for example, sends a whole number as a DOUBLE
//! unless an integer was announced. As in MySQL, a parameter takes the type of the operands beside it, or else the
//! type that its operator expects. `typing::parameter` converts the values that still arrive as strings.

use ilmenite_kernel::compare::Comparer;
use ilmenite_kernel::time_unit::IntervalUnit;
use ilmenite_kernel::types::{self, EvalType};
use ilmenite_types::{FieldType, TypeCode};

use crate::agg::call::{AggregateCall, AggregateKind};
use crate::node::{Expr, FuncDef, Op};
use crate::typing::control_flow::is_result;
use crate::typing::parameter::{is_untyped, passes_context};
use crate::window::{FrameBound, WindowCall, WindowFunction};

/// The types of the arguments of functions, with one letter for each: `i` for an integer, `n` for a decimal, `f` for
/// a double, `d` for a date, `m` for a datetime, `t` for a time, `j` for JSON, and `s` for a string. Arguments that
/// are not listed are strings.
const SIGNATURES: &[(&str, &[&str])] = &[
    (
        "i",
        &[
            "ELT",
            "SPACE",
            "LAST_INSERT_ID",
            "INET_NTOA",
            "FROM_DAYS",
            "MAKE_SET",
            "BIN",
            "OCT",
            "RANDOM_BYTES",
        ],
    ),
    ("ii", &["MAKEDATE", "PERIOD_ADD", "PERIOD_DIFF"]),
    ("iin", &["MAKETIME"]),
    (
        "si",
        &[
            "LEFT",
            "RIGHT",
            "REPEAT",
            "LPAD",
            "RPAD",
            "SHA2",
            "GET_LOCK",
            "ST_GEOMFROMTEXT",
            "ST_GEOMFROMWKB",
        ],
    ),
    ("sii", &["SUBSTRING", "SUBSTR", "MID", "INSERT", "CONV"]),
    ("ssi", &["LOCATE", "SUBSTRING_INDEX"]),
    ("n", &["FROM_UNIXTIME", "SEC_TO_TIME"]),
    ("ni", &["ROUND", "TRUNCATE", "FORMAT"]),
    (
        "ff",
        &[
            "ABS", "ACOS", "ASIN", "ATAN", "ATAN2", "CEIL", "CEILING", "COS", "COT", "DEGREES", "EXP",
            "FLOOR", "LN", "LOG", "LOG10", "LOG2", "POINT", "POW", "POWER", "RADIANS", "RAND", "SIGN", "SIN",
            "SLEEP", "SQRT", "TAN",
        ],
    ),
    ("d", &["DATE"]),
    (
        "m",
        &[
            "CONVERT_TZ",
            "DATE_FORMAT",
            "DAY",
            "DAYNAME",
            "DAYOFMONTH",
            "DAYOFWEEK",
            "DAYOFYEAR",
            "HOUR",
            "LAST_DAY",
            "MINUTE",
            "MONTH",
            "MONTHNAME",
            "QUARTER",
            "SECOND",
            "TIME",
            "TO_DAYS",
            "TO_SECONDS",
            "UNIX_TIMESTAMP",
            "WEEKDAY",
            "YEAR",
        ],
    ),
    ("mi", &["WEEK", "YEARWEEK"]),
    ("mm", &["DATEDIFF"]),
    ("tt", &["ADDTIME", "SUBTIME"]),
    ("j", &["JSON_EXTRACT", "MEMBER OF"]),
    (
        "jsj",
        &[
            "JSON_SET",
            "JSON_INSERT",
            "JSON_REPLACE",
            "JSON_ARRAY_APPEND",
            "JSON_ARRAY_INSERT",
        ],
    ),
];

/// The derived type of each parameter of a statement.
#[derive(Debug, Clone, Default)]
pub struct ParameterTypes(Vec<Option<FieldType>>);

impl ParameterTypes {
    /// Returns the type to announce for a parameter, which is the widest of its kind.
    pub fn announced(&self, index: usize) -> FieldType {
        let text = |collation| types::string(16_383, collation);
        let Some(Some(ty)) = self.0.get(index) else {
            return text(types::DEFAULT_COLLATION);
        };
        match (ty.tp, types::eval_type(ty)) {
            _ if ty.is_geometry() => types::without_key_flags(ty),
            (TypeCode::Year | TypeCode::Bit | TypeCode::Json | TypeCode::Date, _) => {
                types::without_key_flags(ty)
            }
            (TypeCode::TinyBlob | TypeCode::Blob | TypeCode::MediumBlob | TypeCode::LongBlob, _) => {
                FieldType {
                    collation: ty.collation,
                    ..FieldType::new(TypeCode::LongBlob)
                }
            }
            (_, EvalType::Int) if ty.is_unsigned() => types::uint(21),
            (_, EvalType::Int) => types::int(21),
            (_, EvalType::Decimal) => wide_decimal(),
            (_, EvalType::Real) => types::double(),
            (_, EvalType::Time) => types::datetime(6),
            (_, EvalType::Duration) => types::time(6),
            (TypeCode::Null, _) => text(types::DEFAULT_COLLATION),
            _ => text(ty.collation),
        }
    }

    /// Derives the types of the parameters in `x`. `context` is the type that the reader of `x` expects, if any. A
    /// later call replaces the types, so a caller can refine the context.
    pub fn derive(&mut self, x: &Expr, context: Option<&FieldType>) {
        if let (Op::Param(index), Some(ty), true) = (&x.op, context, is_untyped(x)) {
            self.0.resize(self.0.len().max(index + 1), None);
            self.0[*index] = Some(ty.clone());
        }
        let shared = x
            .args
            .iter()
            .any(is_untyped)
            .then(|| shared_type(x, context))
            .flatten();
        for (at, arg) in x.args.iter().enumerate() {
            let expected = match is_alternative(x, at) {
                true => shared.clone(),
                false => expected_type(x, at, context),
            };
            self.derive(arg, expected.as_ref());
        }
    }

    /// Derives the types of the parameters in a number of rows, such as that of LIMIT.
    pub fn derive_count(&mut self, count: &Expr) {
        self.derive(count, Some(&types::uint(21)));
    }

    /// Derives the types of the parameters in a condition.
    pub fn derive_condition(&mut self, condition: &Expr) {
        self.derive(condition, Some(&types::int(21)));
    }

    /// Derives the types of the parameters in the arguments of an aggregate.
    pub fn derive_aggregate(&mut self, call: &AggregateCall) {
        let number = matches!(call.kind, AggregateKind::Sum | AggregateKind::Avg).then(types::double);
        call.args.iter().for_each(|arg| self.derive(arg, number.as_ref()));
    }

    /// Derives the types of the parameters in a window function's call and frame.
    pub fn derive_window(&mut self, call: &WindowCall) {
        for arg in &call.args {
            self.derive(arg, call.args.first().and_then(own_type).as_ref());
        }
        if let WindowFunction::Aggregate(aggregate) = &call.function {
            self.derive_aggregate(aggregate);
        }
        call.count
            .iter()
            .for_each(|count| self.derive(count, Some(&types::int(21))));
        for bound in [&call.frame.start, &call.frame.end] {
            match bound {
                FrameBound::Rows { count, .. } => self.derive(count, Some(&types::int(21))),
                FrameBound::Value { value, offset, .. } if value.ty.is_integer() => {
                    self.derive(offset, Some(&types::int(21)))
                }
                FrameBound::Value { limit, .. } => self.derive(limit, None),
                _ => {}
            }
        }
    }
}

fn wide_decimal() -> FieldType {
    types::decimal(types::MAX_DECIMAL_PRECISION, types::MAX_DECIMAL_SCALE)
}

/// Returns whether operand `at` of `x` takes its type from the operands that have the same role.
fn is_alternative(x: &Expr, at: usize) -> bool {
    match &x.op {
        Op::Compare(..) | Op::CompareInt(_) | Op::Between { .. } | Op::In { .. } | Op::NullIf(_) => true,
        Op::Arith(..) | Op::ArithInt(_) | Op::Negate(_) | Op::Bit(_) | Op::Coalesce => true,
        Op::Case => is_result(at, x.args.len()),
        Op::Func(def) => matches!(def.name, "GREATEST" | "LEAST" | "FIELD" | "INTERVAL"),
        _ => false,
    }
}

/// Returns the common type of the operands of `x` that have the same role, or its default if none has a type.
fn shared_type(x: &Expr, context: Option<&FieldType>) -> Option<FieldType> {
    let alternatives = x.args.iter().enumerate().filter(|(at, _)| is_alternative(x, *at));
    let typed = Vec::from_iter(alternatives.filter_map(|(_, arg)| own_type(arg)));
    match (&typed[..], &x.op) {
        ([first], _) | ([first, ..], Op::In { .. } | Op::Between { .. }) => Some(first.clone()),
        ([_, ..], _) => Some(types::common(&Vec::from_iter(&typed))),
        (_, Op::Arith(..) | Op::Negate(_)) => {
            let number = context.filter(|context| types::eval_type(context).is_number());
            Some(number.cloned().unwrap_or_else(types::double))
        }
        _ => context.filter(|_| passes_context(x, x.args.len() - 1)).cloned(),
    }
}

/// Returns the type that `x` will have once its parameters have theirs, unless it consists only of parameters.
fn own_type(x: &Expr) -> Option<FieldType> {
    match x.op {
        _ if is_untyped(x) => None,
        Op::Arith(..) if x.args.iter().any(is_untyped) => shared_type(x, None),
        _ => Some(x.ty.clone()),
    }
}

/// Returns the type that the operator of `x` expects for operand `at`.
fn expected_type(x: &Expr, at: usize, context: Option<&FieldType>) -> Option<FieldType> {
    match &x.op {
        Op::And | Op::Or | Op::Xor | Op::Not | Op::IsTruth { .. } | Op::Case => Some(types::int(21)),
        Op::Cast { implicit: true, .. } | Op::Selected(_) => context.cloned(),
        Op::Cast { .. } => Some(x.ty.clone()),
        Op::DateArith { unit, .. } => match at {
            0 if unit.keeps_dates() => Some(types::date()),
            0 => Some(types::datetime(6)),
            _ if unit.is_composite() => None,
            _ if *unit == IntervalUnit::Second => Some(wide_decimal()),
            _ => Some(types::int(21)),
        },
        Op::Extract(_) | Op::TimestampDiff(_) => Some(types::datetime(6)),
        Op::Subquery { comparers, .. } => match comparers.get(at)? {
            Comparer::Int => Some(types::int(21)),
            Comparer::Decimal => Some(wide_decimal()),
            Comparer::Real => Some(types::double()),
            Comparer::Time => Some(types::datetime(6)),
            Comparer::Duration => Some(types::time(6)),
            _ => None,
        },
        Op::Func(def) => argument_type(def, at),
        _ => None,
    }
}

fn argument_type(def: &FuncDef, at: usize) -> Option<FieldType> {
    let (signature, _) = SIGNATURES.iter().find(|(_, names)| names.contains(&def.name))?;
    match signature.as_bytes().get(at)? {
        b'i' => Some(types::int(21)),
        b'n' => Some(wide_decimal()),
        b'f' => Some(types::double()),
        b'd' => Some(types::date()),
        b'm' => Some(types::datetime(6)),
        b't' => Some(types::time(6)),
        b'j' => Some(types::json()),
        _ => None,
    }
}
