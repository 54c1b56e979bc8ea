//! Which expressions are never NULL, as far as MySQL says so too: for what clients are told of a result's columns. In doubt, none.

use ilmenite_types::{Datum, TypeCode};

use crate::kernel::arith::ArithOp;
use crate::kernel::cast::CastTarget;
use crate::kernel::compare::CmpOp;
use crate::node::{Expr, Op, SubqueryUse};

/// The functions that give NULL only for an argument that is. None makes a text of any length: one that is too long is NULL.
const WITH_A_VALUE: &[&str] = &[
    "ABS",
    "ASCII",
    "BIT_LENGTH",
    "CEIL",
    "CEILING",
    "CHARACTER_LENGTH",
    "CHAR_LENGTH",
    "CONNECTION_ID",
    "CURDATE",
    "CURRENT_DATE",
    "CURRENT_TIME",
    "CURRENT_TIMESTAMP",
    "CURTIME",
    "FLOOR",
    "FOUND_ROWS",
    "LAST_INSERT_ID",
    "LENGTH",
    "LOCALTIME",
    "LOCALTIMESTAMP",
    "NOW",
    "OCTET_LENGTH",
    "RAND",
    "ROUND",
    "ROW_COUNT",
    "SIGN",
    "SYSDATE",
    "TRUNCATE",
    "UNIX_TIMESTAMP",
    "UTC_DATE",
    "UTC_TIME",
    "UTC_TIMESTAMP",
    "VERSION",
];

impl Expr {
    /// Whether it has a value for every row. `known` is asked first, of each part: only the query around it can tell of columns,
    /// whose types do not say what joins and groups make of them.
    pub fn is_never_null(&self, known: &dyn Fn(&Expr) -> Option<bool>) -> bool {
        if let Some(known) = known(self) {
            return known;
        }
        let has_value = |arg: &Expr| arg.is_never_null(known);
        let all = || self.args.iter().all(has_value);
        match &self.op {
            Op::Const { value, .. } => *value != Datum::Null,
            Op::Aggregate { .. } | Op::Window { .. } => self.ty.is_not_null(),
            Op::IsNull { .. }
            | Op::IsTruth { .. }
            | Op::CompareInt(CmpOp::NullSafeEq)
            | Op::Compare(CmpOp::NullSafeEq, _) => true,
            Op::Subquery { usage, .. } => matches!(usage, SubqueryUse::Exists { .. }),
            Op::And
            | Op::Or
            | Op::Xor
            | Op::Not
            | Op::CompareInt(_)
            | Op::Compare(..)
            | Op::Between { .. }
            | Op::In { .. }
            | Op::Like { .. }
            | Op::Negate(_)
            | Op::Selected(_)
            | Op::Collate => all(),
            Op::ArithInt(op) | Op::Arith(op, _) => {
                matches!(op, ArithOp::Add | ArithOp::Sub | ArithOp::Mul) && all()
            }
            Op::Bit(_) | Op::BitNot => !self.ty.is_string() && all(),
            Op::Coalesce => self.args.iter().any(has_value),
            Op::Case => {
                // Each result is the last of its pair, and the ELSE is by itself.
                let mut results = self.args.chunks(2).filter_map(|pair| pair.last());
                !self.args.len().is_multiple_of(2) && results.all(has_value)
            }
            Op::Cast { target, implicit } => always_converts(&self.args[0], target, *implicit) && all(),
            Op::Func(def) => WITH_A_VALUE.contains(&def.name) && all(),
            _ => false,
        }
    }
}

/// Whether every value of `from` becomes one of `target`.
fn always_converts(from: &Expr, target: &CastTarget, implicit: bool) -> bool {
    match target {
        CastTarget::Signed
        | CastTarget::Unsigned
        | CastTarget::Double
        | CastTarget::Float
        | CastTarget::Rounded { .. }
        | CastTarget::ShownFloat { .. }
        | CastTarget::Decimal { .. }
        | CastTarget::FullYear => true,
        // Bytes may be no characters.
        CastTarget::Char { .. } => implicit && !from.may_be_bytes() && from.ty.tp != TypeCode::Bit,
        CastTarget::Binary { length } => implicit && length.is_none(),
        _ => false,
    }
}
