//! Compiles the parser's AST into typed expressions.

mod aggregates;
mod calls;
mod expansion_limits;
mod fold;
mod literal;
mod match_against;
mod names;
mod operators;
mod predicates;
mod special_forms;
mod subquery;
mod volatile_bindings;
mod windows;

pub use calls::words_of_call;

use std::cell::OnceCell;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::CmpOp;
use ilmenite_kernel::context::EvalContext;
use sqlparser::ast::Expr as Ast;

use crate::node::{Expr, Op, SubqueryUse};
use crate::options::BuildOptions;
use crate::scope::Scope;

/// The maximum nesting depth of an expression. Deeper trees could overflow the stack during evaluation.
const MAX_DEPTH: usize = 500;

/// The number of nodes compiled between checks for statement cancellation.
const NODES_PER_CHECK: usize = 4096;

/// The part of a window function call that is currently being compiled.
enum WindowCallPart {
    No,
    Arguments,
    /// The PARTITION BY, ORDER BY and frame clauses of the window with this name.
    Specification(String),
}

/// Compiles expressions, resolving names in one scope.
pub struct ExprBuilder<'a> {
    scope: &'a mut dyn Scope,
    options: &'a BuildOptions,
    in_aggregate: bool,
    in_window: WindowCallPart,
    depth: usize,
    nodes: usize,
    folding: OnceCell<EvalContext>,
}

impl<'a> ExprBuilder<'a> {
    pub fn new(scope: &'a mut dyn Scope, options: &'a BuildOptions) -> Self {
        ExprBuilder {
            scope,
            options,
            in_aggregate: false,
            in_window: WindowCallPart::No,
            depth: 0,
            nodes: 0,
            folding: OnceCell::new(),
        }
    }

    /// Compiles `ast`, which must be a scalar expression and not a row constructor.
    pub fn build(&mut self, ast: &Ast) -> Result<Expr> {
        let expr = self.expr(ast)?;
        if matches!(expr.op, Op::Row) {
            return Err(Error::operand_columns(1));
        }
        Ok(expr)
    }

    fn expr(&mut self, ast: &Ast) -> Result<Expr> {
        if let Ast::Value(value) = ast {
            // Fast path for literals, which dominate long lists. A literal is a leaf, so it needs no depth
            // check.
            return self.value(&value.value);
        }
        if self.depth >= MAX_DEPTH {
            return Err(Error::stack_overrun());
        }
        self.nodes += 1;
        if self.nodes.is_multiple_of(NODES_PER_CHECK) {
            self.scope.check_cancelled()?;
        }
        self.depth += 1;
        // Compiling a node needs much more stack than evaluating it, so grow the stack on demand.
        let built = stacker::maybe_grow(128 << 10, 1 << 20, || self.node(ast));
        self.depth -= 1;
        built
    }

    fn operand(&mut self, ast: &Ast) -> Result<Expr> {
        self.build(ast)
    }

    /// Compiles leaves and operators. Other syntax is passed on to `predicate` and then to `form`.
    fn node(&mut self, ast: &Ast) -> Result<Expr> {
        match ast {
            Ast::Identifier(ident) => self.identifier(ident),
            Ast::CompoundIdentifier(parts) => self.compound(parts),
            Ast::Value(value) => self.value(&value.value),
            Ast::TypedString(typed) => self.typed_string(typed),
            Ast::Prefixed { prefix, value } => self.introduced(prefix, value),
            Ast::Nested(inner) => self.expr(inner),
            Ast::Tuple(items) => self.row(items.iter()),
            Ast::BinaryOp { left, op, right } => self.binary(ast, left, op, right),
            Ast::UnaryOp { op, expr } => self.unary(op, expr),
            Ast::IsNull(x) => self.is_null(x, false),
            Ast::IsNotNull(x) => self.is_null(x, true),
            Ast::IsUnknown(x) => self.is_null(x, false),
            Ast::IsNotUnknown(x) => self.is_null(x, true),
            Ast::IsTrue(x) => self.is_truth(x, true, false),
            Ast::IsNotTrue(x) => self.is_truth(x, true, true),
            Ast::IsFalse(x) => self.is_truth(x, false, false),
            Ast::IsNotFalse(x) => self.is_truth(x, false, true),
            Ast::IsNotDistinctFrom(l, r) => self.comparison(CmpOp::NullSafeEq, l, r),
            Ast::IsDistinctFrom(l, r) => {
                let same = self.comparison(CmpOp::NullSafeEq, l, r)?;
                Ok(self.not(same))
            }
            Ast::Function(function) => self.function(function),
            Ast::Exists { subquery, negated } => self.exists(subquery, *negated),
            Ast::Subquery(query) => self.subquery(None, query, SubqueryUse::Scalar),
            other => self.predicate(other),
        }
    }

    fn predicate(&mut self, ast: &Ast) -> Result<Expr> {
        match ast {
            Ast::InList { expr, list, negated } => self.in_list(expr, list, *negated),
            Ast::InSubquery {
                expr,
                subquery,
                negated,
            } => self.in_subquery(expr, subquery, *negated),
            Ast::AnyOp {
                left,
                compare_op,
                right,
                ..
            } => self.quantified(left, compare_op, right, true),
            Ast::AllOp {
                left,
                compare_op,
                right,
            } => self.quantified(left, compare_op, right, false),
            Ast::Between {
                expr,
                negated,
                low,
                high,
            } => self.between(expr, *negated, low, high),
            Ast::Like {
                negated,
                any: false,
                expr,
                pattern,
                escape_char,
            } => self.like(expr, pattern, escape_char.as_deref(), *negated),
            Ast::RLike {
                negated,
                expr,
                pattern,
                ..
            } => self.regexp(expr, pattern, *negated),
            other => self.form(other),
        }
    }
}
