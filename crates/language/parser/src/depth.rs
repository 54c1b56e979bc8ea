//! Protects against stack overflow from long operator chains.
//!
//! sqlparser limits the nesting of parentheses and queries. However, `a OR b OR c …` and `… UNION … UNION …`
//! become left-deep trees with one level per operator, and traversing or dropping them uses stack for each
//! level. The parser handles this in three steps:
//!
//! 1. [`bound`] computes an upper bound on the depth from the tokens.
//! 2. [`with_stack`] parses the statement on a stack that is large enough for that depth.
//! 3. [`settle`] balances chains of associative operators, which changes neither their result nor their
//!    evaluation order. A tree that is still too deep is rejected with error 1436.

use std::ops::ControlFlow;
use std::sync::Once;

use sqlparser::ast as sql;
use sqlparser::keywords::Keyword;
use sqlparser::parser::ParserError;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::cursor::{Parse, ParseFailure};
use super::lexer::NotText;
use super::walk::{AstVisitor, AstVisitorMut, Walk, WalkMut};

/// Trees up to this depth need no balancing or checking.
const SHALLOW: usize = 64;
/// Deeper trees are rejected. Code that traverses a tree uses 1 to 2 KiB of stack per level, and has a 2 MiB
/// stack.
const MAX_DEPTH: usize = 500;
/// The maximum number of operators in one chain. Parsing reserves [`LEVEL_BYTES`] of stack for each.
const MAX_OPERATORS: usize = 2 << 20;
/// The maximum stack usage for dropping one tree level, even in an unoptimized build.
const LEVEL_BYTES: usize = 512;
/// The maximum depth of an operand's syntax tree that the parser will clone. It exceeds `MAX_DEPTH`, because
/// long operator chains are rebalanced into shallow trees only after parsing.
const MAX_COPIED_DEPTH: usize = 2000;
/// The maximum stack usage for cloning one tree level.
const COPIED_LEVEL_BYTES: usize = 64 << 10;
/// The stack needed for parsing at the maximum nesting depth.
const BASE_BYTES: usize = 4 << 20;
/// The free stack below which sqlparser switches to a new stack segment. Its default of 128 KiB is less than
/// an unoptimized build uses between two checks.
const RED_ZONE_BYTES: usize = 384 << 10;
/// The minimum length at which a chain of one operator, such as `a OR b OR c …`, is rebuilt as a balanced
/// tree.
const BALANCED_FROM: usize = 8;

/// Returns an upper bound on the depth of any tree parsed from these tokens.
pub(crate) fn bound(tokens: &[TokenWithSpan]) -> usize {
    let mut deepest = 0;
    // For each open parenthesis level: the number of set operations, the depth of the current list item, and
    // the maximum depth of the earlier items.
    let mut open = vec![(0usize, 0usize, 0usize)];
    for token in tokens {
        let (operations, here, before) = open.last_mut().expect("the outermost level is never closed");
        match &token.token {
            Token::LParen => open.push((0, 0, 0)),
            Token::RParen => {
                let inner = *operations + (*here).max(*before) + 1;
                if open.len() > 1 {
                    open.pop();
                }
                let (_, here, _) = open.last_mut().expect("the outermost level is never closed");
                *here = (*here).max(inner);
            }
            Token::Comma => *before = (*before).max(std::mem::take(here)),
            Token::Number(..)
            | Token::SingleQuotedString(_)
            | NotText(_)
            | Token::HexStringLiteral(_)
            | Token::Placeholder(_)
            | Token::Period => {}
            Token::Word(word) => match word.keyword {
                Keyword::NoKeyword => {}
                Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT => *operations += 1,
                _ => *here += 1,
            },
            _ => *here += 1,
        }
        // sqlparser's recursion limit misses some nesting, such as the columns of JSON_TABLE.
        if open.len() > MAX_DEPTH {
            return usize::MAX;
        }
        let (operations, here, _) = open.last().expect("the outermost level is never closed");
        deepest = deepest.max(operations + here + open.len());
    }
    deepest
}

/// Runs `parse` with enough stack to build and drop trees of depth `bound`.
pub(crate) fn with_stack<T>(bound: usize, parse: impl FnOnce() -> Parse<T>) -> Parse<T> {
    static RED_ZONE: Once = Once::new();
    RED_ZONE.call_once(|| recursive::set_minimum_stack_size(RED_ZONE_BYTES));
    if bound <= MAX_DEPTH {
        return parse();
    }
    if bound > MAX_OPERATORS {
        return Err(ParseFailure::TooDeep);
    }
    stacker::grow(BASE_BYTES + bound * LEVEL_BYTES, parse)
}

/// Clones a freshly parsed operand, which may be arbitrarily deep. Grows the stack first, because `clone`
/// uses much stack per level.
pub(crate) fn copy_of(operand: &sql::Expr) -> Result<sql::Expr, ParserError> {
    let mut levels = DepthCounter::default();
    if operand.walk(&mut levels).is_break() {
        return Err(ParserError::RecursionLimitExceeded);
    }
    let bytes = (levels.most + 1) * COPIED_LEVEL_BYTES;
    Ok(stacker::maybe_grow(bytes, bytes, || operand.clone()))
}

/// Clones an expression of a parsed statement, on a stack that is large enough for its depth.
pub fn copy_of_expression(expr: &sql::Expr) -> ilmenite_error::Result<sql::Expr> {
    copy_of(expr).map_err(|_| ilmenite_error::Error::stack_overrun())
}

#[derive(Default)]
struct DepthCounter {
    now: usize,
    most: usize,
}

impl DepthCounter {
    fn enter(&mut self, levels: usize) -> ControlFlow<()> {
        self.now += levels;
        self.most = self.most.max(self.now);
        match self.now > MAX_COPIED_DEPTH {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    fn leave(&mut self, levels: usize) -> ControlFlow<()> {
        self.now -= levels;
        ControlFlow::Continue(())
    }

    fn of(query: &sql::Query) -> usize {
        let (mut levels, mut open) = (1, vec![&*query.body]);
        while let Some(body) = open.pop() {
            if let sql::SetExpr::SetOperation { left, right, .. } = body {
                levels += 1;
                open.extend([&**left, &**right]);
            }
        }
        levels
    }
}

impl AstVisitor for DepthCounter {
    fn pre_visit_query(&mut self, query: &sql::Query) -> ControlFlow<()> {
        self.enter(DepthCounter::of(query))
    }

    fn post_visit_query(&mut self, query: &sql::Query) -> ControlFlow<()> {
        self.leave(DepthCounter::of(query))
    }

    fn pre_visit_table_factor(&mut self, _: &sql::TableFactor) -> ControlFlow<()> {
        self.enter(1)
    }

    fn post_visit_table_factor(&mut self, _: &sql::TableFactor) -> ControlFlow<()> {
        self.leave(1)
    }

    fn pre_visit_expr(&mut self, _: &sql::Expr) -> ControlFlow<()> {
        self.enter(1)
    }

    fn post_visit_expr(&mut self, _: &sql::Expr) -> ControlFlow<()> {
        self.leave(1)
    }
}

/// Balances the operator chains in a tree, and fails if the tree is still too deep.
pub(crate) fn settle(bound: usize, tree: &mut dyn WalkMut) -> Parse<()> {
    if bound <= SHALLOW {
        return Ok(());
    }
    match tree.walk_mut(&mut TreeBalancer { depth: 0 }) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(ParseFailure::TooDeep),
    }
}

struct TreeBalancer {
    depth: usize,
}

impl AstVisitorMut for TreeBalancer {
    fn pre_visit_query(&mut self, query: &mut sql::Query) -> ControlFlow<()> {
        balance_set_operations(&mut query.body)
    }

    fn pre_visit_expr(&mut self, expr: &mut sql::Expr) -> ControlFlow<()> {
        balance_logic(expr);
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _expr: &mut sql::Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

/// Builds a tree of minimal depth over `operands`, preserving their order.
fn balanced<T>(operands: Vec<T>, join: &impl Fn(T, T) -> T) -> T {
    fn over<T>(operands: &mut impl Iterator<Item = T>, count: usize, join: &impl Fn(T, T) -> T) -> T {
        if count == 1 {
            return operands.next().expect("as many as were counted");
        }
        let left = over(operands, count / 2, join);
        join(left, over(operands, count - count / 2, join))
    }
    let count = operands.len();
    over(&mut operands.into_iter(), count, join)
}

/// Balances a chain of AND operators or of OR operators.
fn balance_logic(expr: &mut sql::Expr) {
    use sql::BinaryOperator::{And, Or};
    let chained = match expr {
        sql::Expr::BinaryOp { op, .. } if matches!(op, And | Or) => op.clone(),
        _ => return,
    };
    let mut length = 0;
    let mut at = &*expr;
    while let sql::Expr::BinaryOp { left, op, .. } = at
        && *op == chained
    {
        length += 1;
        at = left;
    }
    if length < BALANCED_FROM {
        return;
    }
    let nothing = sql::Expr::Wildcard(sql::helpers::attached_token::AttachedToken::empty());
    let mut rest = std::mem::replace(expr, nothing);
    let mut operands = Vec::with_capacity(length + 1);
    loop {
        match rest {
            sql::Expr::BinaryOp { left, op, right } if op == chained => {
                operands.push(*right);
                rest = *left;
            }
            first => {
                operands.push(first);
                break;
            }
        }
    }
    operands.reverse();
    *expr = balanced(operands, &|left, right| sql::Expr::BinaryOp {
        left: Box::new(left),
        op: chained.clone(),
        right: Box::new(right),
    });
}

/// Balances chains of UNION, UNION ALL or INTERSECT. EXCEPT is not associative and is left unchanged. Chains
/// of alternating operators are also left unchanged, but their length is limited.
fn balance_set_operations(body: &mut sql::SetExpr) -> ControlFlow<()> {
    use sql::SetOperator::{Intersect, Union};
    let mut runs = 0;
    let mut at = body;
    while let sql::SetExpr::SetOperation {
        op, set_quantifier, ..
    } = at
    {
        runs += 1;
        if runs > MAX_DEPTH {
            return ControlFlow::Break(());
        }
        let chained = (*op, *set_quantifier);
        let mut length = 0;
        let mut under = &*at;
        while let sql::SetExpr::SetOperation {
            left,
            op,
            set_quantifier,
            ..
        } = under
            && (*op, *set_quantifier) == chained
        {
            length += 1;
            under = left;
        }
        if length >= BALANCED_FROM && matches!(chained.0, Union | Intersect) {
            return balance_run(at, chained, length);
        }
        let sql::SetExpr::SetOperation { left, right, .. } = at else {
            break;
        };
        // INTERSECT binds more tightly, so the right operand of a UNION may be an INTERSECT chain.
        balance_set_operations(right)?;
        at = left;
    }
    ControlFlow::Continue(())
}

/// Balances the `length` identical operations at the top of `body`, and then their operands.
fn balance_run(
    body: &mut sql::SetExpr,
    (op, set_quantifier): (sql::SetOperator, sql::SetQuantifier),
    length: usize,
) -> ControlFlow<()> {
    let nothing = sql::SetExpr::Table(Box::new(sql::Table {
        table_name: None,
        schema_name: None,
    }));
    let mut rest = std::mem::replace(body, nothing);
    let mut operands = Vec::with_capacity(length + 1);
    for _ in 0..length {
        let sql::SetExpr::SetOperation { left, mut right, .. } = rest else {
            unreachable!("as many as were counted")
        };
        balance_set_operations(&mut right)?;
        operands.push(right);
        rest = *left;
    }
    balance_set_operations(&mut rest)?;
    operands.push(Box::new(rest));
    operands.reverse();
    let whole = balanced(operands, &|left, right| {
        Box::new(sql::SetExpr::SetOperation {
            left,
            op,
            set_quantifier,
            right,
        })
    });
    *body = *whole;
    ControlFlow::Continue(())
}
