//! Compiles the parser's AST into typed expressions.

mod aggregates;
mod calls;
mod casts;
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
use ilmenite_kernel::context::EvalContext;
use ilmenite_parser::sql::{Expr as Ast, IsTest, VariableScope};
use ilmenite_types::Collation;

use crate::node::{Expr, Op, SubqueryUse};
use crate::options::BuildOptions;
use crate::scope::Scope;
use crate::typing::cast;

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
    /// The collation that the name `latin1_bin` stands for.
    latin1_bin: Collation,
    /// Whether a definition has mixed a binary string with the UTF-8 bytes of text, which a query would have converted.
    pub mixes_encodings: bool,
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
            latin1_bin: Collation::LATIN1_BIN,
            mixes_encodings: false,
        }
    }

    /// Makes `latin1_bin` sort by code point if `is_legacy`, for expressions whose results are already stored.
    pub fn with_legacy_latin1_bin(mut self, is_legacy: bool) -> Self {
        if is_legacy {
            self.latin1_bin = Collation::LEGACY_LATIN1_BIN;
        }
        self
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
        if let Ast::Literal(value) = ast {
            // Fast path for literals, which dominate long lists. A literal is a leaf, so it needs no depth
            // check.
            return self.value(value);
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
        let mut built = stacker::maybe_grow(128 << 10, 1 << 20, || self.node(ast));
        self.depth -= 1;
        // A column keeps its own version of the collation, and passes it on.
        if let Ok(expr) = &mut built
            && expr.ty.collation == Collation::LATIN1_BIN
            && !matches!(expr.op, Op::Column { .. })
            && expr
                .args
                .iter()
                .all(|arg| arg.ty.collation != Collation::LATIN1_BIN)
        {
            expr.ty.collation = self.latin1_bin;
        }
        built
    }

    fn operand(&mut self, ast: &Ast) -> Result<Expr> {
        self.build(ast)
    }

    fn node(&mut self, ast: &Ast) -> Result<Expr> {
        match ast {
            Ast::Column(column) => self.column(&column.into()),
            Ast::Literal(value) => self.value(value),
            Ast::Introduced { charset, literal } => self.introduced(charset, literal),
            Ast::Temporal { kind, text } => self.temporal(*kind, text.as_bytes()),
            Ast::Parameter(index) => self.scope.parameter(*index),
            Ast::UserVariable(name) => Ok(self.user_variable(name)),
            Ast::SystemVariable { scope, name } => {
                self.system_variable(name, *scope == Some(VariableScope::Global))
            }
            Ast::Assign { variable, value } => self.assignment(variable, value),
            Ast::DefaultOf(column) => self.scope.default_value(&column.as_ref().into()),
            Ast::InsertedValue(column) => self.scope.inserted_value(&column.as_ref().into()),
            Ast::Parenthesized(inner) => self.expr(inner),
            Ast::Row(items) => self.row(items),
            Ast::Unary { op, operand } => self.unary(*op, operand),
            Ast::Binary { op, left, right } => self.binary(left, *op, right),
            Ast::Logical { op, operands } => self.logical(*op, operands),
            Ast::Compare { op, left, right } => self.comparison(*op, left, right),
            Ast::Quantified { op, all, left, query } => self.quantified(left, *op, query, !all),
            Ast::Is {
                operand,
                negated,
                test,
            } => match test {
                IsTest::Null => self.is_null(operand, *negated),
                IsTest::True | IsTest::False => self.is_truth(operand, *test == IsTest::True, *negated),
            },
            Ast::InList {
                operand,
                negated,
                list,
            } => self.in_list(operand, list, *negated),
            Ast::InQuery {
                operand,
                negated,
                query,
            } => self.in_subquery(operand, query, *negated),
            Ast::Between {
                operand,
                negated,
                low,
                high,
            } => self.between(operand, *negated, low, high),
            Ast::Like {
                operand,
                negated,
                pattern,
                escape,
            } => self.like(operand, pattern, escape.as_deref(), *negated),
            Ast::Regexp {
                operand,
                negated,
                pattern,
            } => self.regexp(operand, pattern, *negated),
            Ast::MemberOf { operand, array } => self.call(crate::func::MEMBER_OF, &[operand, array]),
            Ast::Exists { negated, query } => {
                self.subquery(None, query, SubqueryUse::Exists { negated: *negated })
            }
            Ast::Subquery(query) => self.value_of_query(query),
            Ast::Case {
                operand,
                branches,
                otherwise,
            } => self.case(operand.as_deref(), branches, otherwise.as_deref()),
            Ast::Collate { operand, collation } => cast::collate(self.operand(operand)?, collation),
            Ast::Cast(cast) => self.cast(cast),
            Ast::ConvertUsing { operand, charset } => self.convert_using(operand, charset),
            Ast::Extract { unit, operand } => self.extract(*unit, operand),
            Ast::TimestampDiff { unit, from, to } => self.timestamp_diff(*unit, from, to),
            Ast::GetFormat { kind, standard } => self.call("GET_FORMAT", &[&Ast::string(*kind), standard]),
            Ast::Trim {
                side,
                removed,
                operand,
            } => self.trim(*side, removed.as_deref(), operand),
            Ast::NextValue(sequence) => {
                self.sequence_call("NEXTVAL", sequence.database.as_ref(), &sequence.name, &[])
            }
            Ast::Match(search) => self.match_against(search),
            Ast::JsonValue(call) => self.json_value(call),
            Ast::Function(function) => self.function(function),
            // These are not values. The constructs that allow them have already handled them.
            Ast::Default | Ast::Interval { .. } => Err(Error::syntax(format!("near '{ast}'"))),
        }
    }
}
