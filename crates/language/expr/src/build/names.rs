//! Compiles references to user variables and system variables.

use ilmenite_error::Result;
use ilmenite_kernel::types;
use ilmenite_parser::sql::Expr as Ast;
use ilmenite_types::TypeCode;

use super::ExprBuilder;
use crate::node::{Coercibility, Expr, Op};
use crate::typing::cast;

impl ExprBuilder<'_> {
    pub(super) fn user_variable(&mut self, name: &str) -> Expr {
        let name = name.to_lowercase();
        let (mut ty, assigned) = self.scope.user_variable(&name);
        if assigned && ty.tp == TypeCode::NewDecimal {
            // Later values may have more digits than the current one.
            ty = types::decimal(types::MAX_DECIMAL_PRECISION, types::MAX_DECIMAL_SCALE);
        }
        let name = name.as_str().into();
        Expr::new(Op::UserVariable { name, assigned }, Vec::new(), ty)
            .with_coercibility(Coercibility::Implicit)
    }

    /// Compiles the user variable assignment `@x := value`.
    pub(super) fn assignment(&mut self, variable: &str, value: &Ast) -> Result<Expr> {
        let name = variable.to_lowercase();
        let mut value = cast::members_to_text(self.operand(value)?);
        if value.ty.tp == TypeCode::Float {
            value = cast::implicit(value, types::double());
        }
        self.scope.assign_variable(&name)?;
        let ty = types::without_key_flags(value.field_type());
        let coercibility = value.coercibility;
        let assignment = Expr::new(Op::Assign(name.as_str().into()), vec![value], ty);
        Ok(assignment.with_coercibility(coercibility.min(Coercibility::Implicit)))
    }

    pub(super) fn system_variable(&mut self, name: &str, global: bool) -> Result<Expr> {
        let name = name.to_lowercase();
        let ty = self.scope.system_variable(&name, global)?;
        let op = Op::SystemVariable {
            name: name.as_str().into(),
            global,
        };
        Ok(Expr::new(op, Vec::new(), ty).with_coercibility(Coercibility::SystemConstant))
    }
}
