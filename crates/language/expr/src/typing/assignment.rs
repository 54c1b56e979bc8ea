//! Prepares expressions whose values are stored in a column.

use ilmenite_kernel::cast::CastTarget;
use ilmenite_kernel::types;
use ilmenite_types::{FieldType, TypeCode};

use super::cast::{implicit, node, to_text};
use super::parameter;
use crate::node::{Expr, Op};
use crate::text_form::TextForm;

/// Converts `x` as if it were inserted into the column `name` of type `ty`.
pub fn assigned(x: Expr, ty: &FieldType, name: &str) -> Expr {
    if ty.is_integer() && x.ty.is_unsigned() == ty.is_unsigned() && ty.holds_all_of(&x.ty) {
        return x;
    }
    let target = CastTarget::Column {
        name: name.to_owned(),
        ty: Box::new(ty.clone()),
    };
    node(x.into_assignment(ty), target, ty.clone(), true)
}

impl Expr {
    /// Prepares the expression for assignment to a column of type `target`:
    /// - A hexadecimal literal becomes a number for a numeric column.
    /// - A temporal value becomes a string for a BIT column, unless it is copied from another column.
    /// - A BIT value that IF, CASE or NULLIF returns becomes a number for a string column.
    /// - A literal with more digits than a DECIMAL holds keeps all of them for a string or DOUBLE column.
    /// - Arithmetic on string parameters is exact for a BIGINT or DECIMAL column, whose values can have more
    ///   digits than a DOUBLE.
    pub fn into_assignment(mut self, target: &FieldType) -> Expr {
        if self.digits_beyond_decimals().is_some() && (target.is_string() || target.tp == TypeCode::Double) {
            return self.args.swap_remove(0);
        }
        if matches!(target.tp, TypeCode::LongLong | TypeCode::NewDecimal) && !self.ty.is_string() {
            parameter::derive(&mut self, target);
        }
        if self.text_form == TextForm::Invalid && !target.collation.is_binary() {
            // The column must reject the bytes, and not read them in its own character set.
            self.ty.collation = types::DEFAULT_COLLATION;
        }
        let is_time = self.ty.is_time() || self.ty.tp == TypeCode::Duration;
        let is_copied = matches!(
            self.op,
            Op::Column { .. } | Op::Outer { .. } | Op::Subquery { .. }
        );
        match target.tp {
            TypeCode::Bit if is_time && !is_copied => to_text(self),
            TypeCode::Bit => self,
            _ if target.is_string()
                && self.ty.tp == TypeCode::Bit
                && matches!(self.op, Op::Case | Op::NullIf(_)) =>
            {
                implicit(self, types::uint(20))
            }
            _ if types::eval_type(target).is_number() => self.hex_as_number(),
            _ => self,
        }
    }
}
