//! Translates predicates into the coprocessor's expressions. This module is the allow-list for push-down.
//!
//! A translation gives the same result as local evaluation for every row, and neither of them can raise an
//! error or a warning. The end-to-end test `cluster::pushdown` compares the two over edge values. Extend that
//! test, and run it on a real TiKV, before you add an operator here.

use ilmenite_codec::RowColumn;
use ilmenite_coprocessor::{Comparison, Expr as RemoteExpr, Operator};
use ilmenite_expr::{ArithOp, CmpOp, Comparer, EvalContext, Expr, NumberKind, Op};
use ilmenite_types::{Collation, Datum, FieldType, TypeCode};

use super::constants::{Converted, Domain, convert, is_self_contained, silently, value_of};
use super::slot_of;
use crate::Slot;

/// The maximum length of an IN list, which every request repeats.
const MAX_LIST: usize = 10_000;
/// The maximum number of ENUM members for which a predicate is evaluated in advance.
const MAX_MEMBERS: usize = 256;

type Connective = fn(Box<RemoteExpr>, Box<RemoteExpr>) -> RemoteExpr;

pub(super) struct Translator<'t> {
    /// The coprocessor's columns. The first ones correspond to `slots`.
    pub(super) columns: &'t [RowColumn],
    pub(super) slots: &'t [Slot],
    pub(super) eval: &'t EvalContext,
}

impl Translator<'_> {
    /// Returns a filter that passes exactly the rows for which `condition` is true.
    pub(super) fn conjunct(&self, condition: &Expr) -> Option<RemoteExpr> {
        self.predicate(condition).or_else(|| self.by_members(condition))
    }

    /// Translates any predicate on a single ENUM column into the list of the members that satisfy it.
    fn by_members(&self, condition: &Expr) -> Option<RemoteExpr> {
        let mut read = Vec::new();
        condition.slots(&mut read);
        let slot = *read.first()?;
        let at = self.slots.iter().position(|own| *own == slot)?;
        let ty = &self.columns[at].field_type;
        let members = ty.elems.as_ref().filter(|_| ty.tp == TypeCode::Enum)?.len();
        if members > MAX_MEMBERS || read.iter().any(|other| *other != slot) || !is_self_contained(condition) {
            return None;
        }
        let mut row = vec![Datum::Null; slot + 1];
        let mut holds = |value: Datum| {
            row[slot] = value;
            silently(self.eval, || condition.eval_bool(&row, self.eval)).map(|truth| truth == Some(true))
        };
        let column = || Box::new(RemoteExpr::Column(at));
        let mut filters = Vec::from_iter(holds(Datum::Null)?.then(|| RemoteExpr::IsNull(column())));
        let mut passing = Vec::new();
        // Number 0 is the empty string that stands for an invalid value.
        for member in 0..=members as u64 {
            passing.extend(holds(Datum::Enum(member))?.then_some(Datum::UInt(member)));
        }
        if !passing.is_empty() {
            filters.push(RemoteExpr::In(column(), passing));
        }
        Some(combined(filters, RemoteExpr::Or).unwrap_or(integer(0)))
    }

    /// Translates an expression in a boolean context. The result is 1, 0 or NULL.
    fn predicate(&self, expr: &Expr) -> Option<RemoteExpr> {
        let all = |connective: Connective| {
            let operands = expr.args.iter().map(|arg| self.predicate(arg));
            combined(operands.collect::<Option<_>>()?, connective)
        };
        if value_of(expr, self.eval).is_some() {
            let truth = silently(self.eval, || expr.eval_bool(&[], self.eval))?;
            return Some(truth.map_or(RemoteExpr::Constant(Datum::Null), |truth| integer(truth.into())));
        }
        let (translated, negated) = match (&expr.op, &expr.args[..]) {
            (Op::And, _) => (all(RemoteExpr::And)?, false),
            (Op::Or | Op::HashedOr(_), _) => (all(RemoteExpr::Or)?, false),
            (Op::Xor, [_, _]) => (all(RemoteExpr::Xor)?, false),
            (Op::Not, [x]) => (self.predicate(x)?, true),
            (Op::IsNull { negated }, [x]) => (RemoteExpr::IsNull(Box::new(self.value(x)?)), *negated),
            (Op::IsTruth { truth, negated }, [x]) => {
                let is = compared(CmpOp::NullSafeEq, self.predicate(x)?, integer((*truth).into()));
                (is, *negated)
            }
            (Op::CompareInt(op), [l, r]) => (self.comparison(*op, &Comparer::Int, l, r)?, false),
            (Op::Compare(op, comparer), [l, r]) => (self.comparison(*op, comparer, l, r)?, false),
            (Op::Between { negated, low, high }, [x, least, most]) => {
                let at_least = self.comparison(CmpOp::Ge, low, x, least)?;
                let at_most = self.comparison(CmpOp::Le, high, x, most)?;
                (RemoteExpr::And(Box::new(at_least), Box::new(at_most)), *negated)
            }
            (
                Op::In {
                    negated, comparers, ..
                },
                [x, list @ ..],
            ) => (self.in_list(x, list, comparers)?, *negated),
            (
                Op::Like {
                    negated,
                    escape,
                    collation,
                    ..
                },
                [text, pattern],
            ) => (self.like(text, pattern, *escape, *collation)?, *negated),
            _ => (
                compared(CmpOp::Ne, self.integer_operand(expr)?, integer(0)),
                false,
            ),
        };
        Some(match negated {
            true => RemoteExpr::Not(Box::new(translated)),
            false => translated,
        })
    }

    fn column(&self, expr: &Expr) -> Option<(usize, &FieldType)> {
        let slot = slot_of(expr)?;
        let at = self.slots.iter().position(|own| *own == slot)?;
        Some((at, &self.columns[at].field_type))
    }

    /// Translates a column of any type, or another operand.
    pub(super) fn value(&self, expr: &Expr) -> Option<RemoteExpr> {
        match self.column(expr) {
            Some((at, _)) => Some(RemoteExpr::Column(at)),
            None => self.integer_operand(expr),
        }
    }

    /// Translates the side of a comparison that depends on the row: a column or integer arithmetic.
    fn operand(&self, expr: &Expr) -> Option<(RemoteExpr, Domain)> {
        match self.column(expr) {
            Some((at, ty)) => Some((RemoteExpr::Column(at), Domain::of(ty)?)),
            None => Some((self.integer_operand(expr)?, Domain::Integer)),
        }
    }

    /// Translates an integer column, or arithmetic on such columns and constants. The coprocessor accepts the
    /// arithmetic only if the column types prove that it cannot overflow.
    fn integer_operand(&self, expr: &Expr) -> Option<RemoteExpr> {
        if let Some((at, ty)) = self.column(expr) {
            return ty.is_integer().then_some(RemoteExpr::Column(at));
        }
        let (Op::ArithInt(op) | Op::Arith(op, NumberKind::Int), [l, r]) = (&expr.op, &expr.args[..]) else {
            return None;
        };
        let side = |side: &Expr| match value_of(side, self.eval) {
            Some(number @ (Datum::Int(_) | Datum::UInt(_))) => Some(RemoteExpr::Constant(number)),
            Some(_) => None,
            None => self.integer_operand(side),
        };
        let (left, right) = (side(l)?, side(r)?);
        let is_unsigned = |side: &Expr| side.field_type().is_unsigned();
        let is_natural = |side: &Expr, translated: &RemoteExpr| {
            is_unsigned(side) || matches!(translated, RemoteExpr::Constant(Datum::Int(0..)))
        };
        // A negative result of unsigned arithmetic is an error, or not, depending on the SQL mode.
        let is_signed = !is_unsigned(l) && !is_unsigned(r);
        let is_safe = is_signed || (is_natural(l, &left) && is_natural(r, &right));
        let operator = match op {
            ArithOp::Add if is_safe => Operator::Plus,
            ArithOp::Sub if is_signed => Operator::Minus,
            ArithOp::Mul if is_safe => Operator::Multiply,
            ArithOp::Mod => Operator::Mod,
            _ => return None,
        };
        Some(RemoteExpr::Arithmetic(operator, Box::new(left), Box::new(right)))
    }

    fn comparison(&self, op: CmpOp, comparer: &Comparer, l: &Expr, r: &Expr) -> Option<RemoteExpr> {
        let (op, operand, constant) = match (value_of(l, self.eval), value_of(r, self.eval)) {
            (_, Some(constant)) => (op, l, constant),
            (Some(constant), None) => (op.swapped(), r, constant),
            (None, None) => {
                let ((left, of_left), (right, of_right)) = (self.operand(l)?, self.operand(r)?);
                let is_alike = std::mem::discriminant(&of_left) == std::mem::discriminant(&of_right);
                let is_ordered = |domain: Domain| domain.is_ordered_by(comparer, self.eval);
                return (is_alike && is_ordered(of_left) && is_ordered(of_right))
                    .then(|| compared(op, left, right));
            }
        };
        let (operand, domain) = self.operand(operand)?;
        let (op, constant) = match (convert(constant, domain, comparer, self.eval)?, op) {
            (Converted::Exact(constant), op) => (op, constant),
            (Converted::Above(floor), CmpOp::Lt | CmpOp::Le) => (CmpOp::Le, floor),
            (Converted::Above(floor), CmpOp::Gt | CmpOp::Ge) => (CmpOp::Gt, floor),
            (Converted::Above(_), _) => return None,
        };
        Some(compared(op, operand, RemoteExpr::Constant(constant)))
    }

    fn in_list(&self, x: &Expr, list: &[Expr], comparers: &[Comparer]) -> Option<RemoteExpr> {
        if list.len() > MAX_LIST || list.len() != comparers.len() {
            return None;
        }
        let (operand, domain) = self.operand(x)?;
        let item = |(item, comparer): (&Expr, &Comparer)| match convert(
            value_of(item, self.eval)?,
            domain,
            comparer,
            self.eval,
        )? {
            Converted::Exact(constant) => Some(constant),
            Converted::Above(_) => None,
        };
        let items = list.iter().zip(comparers).map(item).collect::<Option<_>>()?;
        Some(RemoteExpr::In(Box::new(operand), items))
    }

    fn like(
        &self,
        text: &Expr,
        pattern: &Expr,
        escape: Option<char>,
        collation: Collation,
    ) -> Option<RemoteExpr> {
        let (column, ty) = self.column(text)?;
        let Datum::Bytes(pattern) = value_of(pattern, self.eval)? else {
            return None;
        };
        let escape = match escape {
            Some(escape) => u8::try_from(escape).ok().filter(u8::is_ascii)?,
            // The coprocessor always has an escape character, so use one that the pattern lacks.
            None => (!pattern.contains(&1)).then_some(1)?,
        };
        let is_valid = collation.is_binary() || std::str::from_utf8(&pattern).is_ok();
        (is_valid && Domain::of(ty) == Some(Domain::Text(collation))).then_some(RemoteExpr::Like {
            column,
            pattern,
            escape,
        })
    }
}

fn integer(number: i64) -> RemoteExpr {
    RemoteExpr::Constant(Datum::Int(number))
}

fn compared(op: CmpOp, left: RemoteExpr, right: RemoteExpr) -> RemoteExpr {
    let comparison = match op {
        CmpOp::Eq => Comparison::Eq,
        CmpOp::Ne => Comparison::Ne,
        CmpOp::Lt => Comparison::Lt,
        CmpOp::Le => Comparison::Le,
        CmpOp::Gt => Comparison::Gt,
        CmpOp::Ge => Comparison::Ge,
        CmpOp::NullSafeEq => Comparison::NullEq,
    };
    RemoteExpr::Compare(comparison, Box::new(left), Box::new(right))
}

/// Combines operands into a balanced tree, because the depth of a request is limited.
fn combined(mut operands: Vec<RemoteExpr>, connective: Connective) -> Option<RemoteExpr> {
    if operands.len() <= 1 {
        return operands.pop();
    }
    let right = combined(operands.split_off(operands.len() / 2), connective)?;
    Some(connective(
        Box::new(combined(operands, connective)?),
        Box::new(right),
    ))
}
