//! Compiles logical, comparison, arithmetic and bitwise operators.

use ilmenite_error::Result;
use ilmenite_kernel::arith::{ArithOp, BitOp};
use ilmenite_kernel::compare::CmpOp;
use ilmenite_kernel::types;
use ilmenite_parser::sql::{BinaryOp, CompareOp, Expr as Ast, LogicalOp, UnaryOp};

use super::ExprBuilder;
use crate::node::{Expr, Op};
use crate::typing::arith;

impl ExprBuilder<'_> {
    pub(super) fn row(&mut self, items: &[Ast]) -> Result<Expr> {
        let args = items
            .iter()
            .map(|item| self.expr(item))
            .collect::<Result<Vec<_>>>()?;
        Ok(Expr::new(Op::Row, args, types::null()))
    }

    pub(super) fn unary(&mut self, op: UnaryOp, inner: &Ast) -> Result<Expr> {
        match op {
            UnaryOp::Plus => self.operand(inner),
            UnaryOp::Minus => {
                let x = self.operand(inner)?;
                let negated = arith::negate(x)?;
                self.finish(negated)
            }
            UnaryOp::Not | UnaryOp::Bang => {
                let x = self.operand(inner)?;
                Ok(self.not(x))
            }
            UnaryOp::BitNot => {
                let x = self.operand(inner)?;
                let (x, ty) = match x.is_bytes() {
                    true => {
                        let ty = types::binary(types::text_length(&x.ty));
                        (x, ty)
                    }
                    false => (arith::numeric_operand(x)?, types::uint(21)),
                };
                self.finish(Expr::new(Op::BitNot, vec![x], ty))
            }
        }
    }

    pub(super) fn not(&mut self, x: Expr) -> Expr {
        let negated = match x.op {
            Op::CompareInt(op) => match op.negated() {
                Some(op) => Expr::new(Op::CompareInt(op), x.args, x.ty),
                None => Expr::new(Op::Not, vec![x], types::boolean()),
            },
            Op::Compare(op, ref comparer) => match op.negated() {
                Some(op) => Expr::new(Op::Compare(op, comparer.clone()), x.args, x.ty),
                None => Expr::new(Op::Not, vec![x], types::boolean()),
            },
            // Apply De Morgan's laws, because the planner derives index ranges from comparisons but not from
            // negated comparisons.
            Op::And | Op::Or => {
                let op = if matches!(x.op, Op::And) { Op::Or } else { Op::And };
                Expr::new(op, x.args.into_iter().map(|arg| self.not(arg)).collect(), x.ty)
            }
            Op::IsNull { negated } => Expr::new(Op::IsNull { negated: !negated }, x.args, x.ty),
            _ => Expr::new(Op::Not, vec![x], types::boolean()),
        };
        self.fold(negated)
    }

    pub(super) fn is_null(&mut self, x: &Ast, negated: bool) -> Result<Expr> {
        let x = self.operand(x)?;
        self.finish(Expr::new(Op::IsNull { negated }, vec![x], types::boolean()))
    }

    pub(super) fn is_truth(&mut self, x: &Ast, truth: bool, negated: bool) -> Result<Expr> {
        let x = self.operand(x)?;
        self.finish(Expr::new(
            Op::IsTruth { truth, negated },
            vec![x],
            types::boolean(),
        ))
    }

    pub(super) fn comparison(&mut self, op: CompareOp, left: &Ast, right: &Ast) -> Result<Expr> {
        let op = comparison_op(op);
        if let Some(compared) = self.row_with_query(op, left, right)? {
            return Ok(compared);
        }
        let (l, r) = (self.expr(left)?, self.expr(right)?);
        let built = self.compared(op, l, r)?;
        self.finish(built)
    }

    /// Compiles a chain of AND or OR into one node, which includes the parenthesized chains of the same operator.
    pub(super) fn logical(&mut self, logic: LogicalOp, operands: &[Ast]) -> Result<Expr> {
        let mut args = Vec::with_capacity(operands.len());
        let mut pending: Vec<&Ast> = operands.iter().rev().collect();
        while let Some(ast) = pending.pop() {
            match ast.without_parentheses() {
                Ast::Logical { op, operands } if *op == logic => pending.extend(operands.iter().rev()),
                other => args.push(self.operand(other)?),
            }
        }
        let op = match logic {
            LogicalOp::And => Op::And,
            LogicalOp::Or => Op::Or,
        };
        self.finish(Expr::new(op, args, types::boolean()))
    }

    pub(super) fn binary(&mut self, left: &Ast, op: BinaryOp, right: &Ast) -> Result<Expr> {
        let arith_op = match op {
            BinaryOp::Add | BinaryOp::Subtract => {
                let subtract = op == BinaryOp::Subtract;
                if let Ast::Interval { amount, unit } = right {
                    return self.date_arith(left, amount, *unit, subtract);
                }
                if let (Ast::Interval { amount, unit }, false) = (left, subtract) {
                    return self.date_arith(right, amount, *unit, false);
                }
                if subtract { ArithOp::Sub } else { ArithOp::Add }
            }
            BinaryOp::Multiply => ArithOp::Mul,
            BinaryOp::Divide => ArithOp::Div,
            BinaryOp::Modulo => ArithOp::Mod,
            BinaryOp::IntegerDivide => ArithOp::IntDiv,
            BinaryOp::Xor => {
                let args = vec![self.operand(left)?, self.operand(right)?];
                return self.finish(Expr::new(Op::Xor, args, types::boolean()));
            }
            BinaryOp::BitAnd => return self.bit(BitOp::And, left, right),
            BinaryOp::BitOr => return self.bit(BitOp::Or, left, right),
            BinaryOp::BitXor => return self.bit(BitOp::Xor, left, right),
            BinaryOp::ShiftLeft => return self.bit(BitOp::Left, left, right),
            BinaryOp::ShiftRight => return self.bit(BitOp::Right, left, right),
            BinaryOp::JsonExtract => return self.call("JSON_EXTRACT", &[left, right]),
            BinaryOp::JsonExtractText => {
                let extracted = self.call("JSON_EXTRACT", &[left, right])?;
                return self.call_built("JSON_UNQUOTE", vec![extracted]);
            }
        };
        let (l, r) = (self.operand(left)?, self.operand(right)?);
        let built = arith::arith(
            arith_op,
            l,
            r,
            self.options.sql_mode,
            self.options.div_precision_increment,
        )?;
        self.finish(built)
    }

    fn bit(&mut self, op: BitOp, left: &Ast, right: &Ast) -> Result<Expr> {
        let (l, r) = (self.operand(left)?, self.operand(right)?);
        let on_bytes = match op {
            BitOp::Left | BitOp::Right => l.is_bytes(),
            _ => (l.is_bytes() && r.may_be_bytes()) || (l.may_be_bytes() && r.is_bytes()),
        };
        if on_bytes {
            let ty = types::binary(types::text_length(&l.ty));
            return self.finish(Expr::new(Op::Bit(op), vec![l, r], ty));
        }
        let (l, r) = (arith::numeric_operand(l)?, arith::numeric_operand(r)?);
        self.finish(Expr::new(Op::Bit(op), vec![l, r], types::uint(21)))
    }
}

pub(super) fn comparison_op(op: CompareOp) -> CmpOp {
    match op {
        CompareOp::Eq => CmpOp::Eq,
        CompareOp::Ne => CmpOp::Ne,
        CompareOp::Lt => CmpOp::Lt,
        CompareOp::Le => CmpOp::Le,
        CompareOp::Gt => CmpOp::Gt,
        CompareOp::Ge => CmpOp::Ge,
        CompareOp::NullSafeEq => CmpOp::NullSafeEq,
    }
}
