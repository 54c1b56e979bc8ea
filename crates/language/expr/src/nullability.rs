//! Infers which expressions are never NULL, for the column metadata of result sets. The analysis is
//! conservative: it reports NOT NULL only where MySQL does too.

use ilmenite_kernel::arith::ArithOp;
use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::compare::CmpOp;
use ilmenite_types::{Datum, TypeCode};

use crate::node::{Expr, Op, SubqueryUse};

/// The functions that return NULL only if an argument is NULL. Functions that build strings of unbounded
/// length are excluded, because an oversized result becomes NULL.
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
    /// Returns whether the expression is non-NULL for every row.
    ///
    /// `known` is consulted first for each subexpression. Only the enclosing query knows whether a column is
    /// nullable, because the column's type does not reflect outer joins or grouping.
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
            | Op::HashedOr(_)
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
                // The results are the second item of each WHEN/THEN pair, and the unpaired ELSE at the end.
                let mut results = self.args.chunks(2).filter_map(|pair| pair.last());
                !self.args.len().is_multiple_of(2) && results.all(has_value)
            }
            Op::Cast { target, implicit } => always_converts(&self.args[0], target, *implicit) && all(),
            Op::Func(def) => WITH_A_VALUE.contains(&def.name) && all(),
            _ => false,
        }
    }
}

/// Returns whether casting any non-NULL value of `from` to `target` gives a non-NULL result.
fn always_converts(from: &Expr, target: &CastTarget, implicit: bool) -> bool {
    match target {
        CastTarget::Signed
        | CastTarget::Unsigned
        | CastTarget::Double
        | CastTarget::Float
        | CastTarget::Rounded { .. }
        | CastTarget::ShownDouble { .. }
        | CastTarget::ShownFloat { .. }
        | CastTarget::Decimal { .. }
        | CastTarget::Text { .. }
        | CastTarget::Escaped
        | CastTarget::FullYear => true,
        // A binary string may be invalid in the target character set, which gives NULL.
        CastTarget::Char { .. } => implicit && !from.may_be_bytes() && from.ty.tp != TypeCode::Bit,
        CastTarget::Binary { length } => implicit && length.is_none(),
        _ => false,
    }
}
