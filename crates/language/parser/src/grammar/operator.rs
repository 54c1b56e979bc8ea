//! Parses infix and postfix operators by precedence climbing.
//!
//! As an extension, any operator may follow a predicate and NOT may begin any operand, as in `a IS NULL + 1`
//! and `a = NOT b`. MySQL requires parentheses there.

use super::name::any_name;
use super::operand::{Group, group, interval, into_query, operand};
use super::query::subquery;
use crate::cursor::{Cursor, Parse, ParseFailure};
use crate::sql::{BinaryOp, CompareOp, Expr, IsTest, LogicalOp, UnaryOp};
use crate::token::{Symbol, Token};

/// The levels from loosest to tightest. MySQL's manual lists IN and LIKE with the comparisons, but the server
/// binds them more tightly.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Precedence {
    Lowest,
    Or,
    Xor,
    And,
    Not,
    Comparison,
    Predicate,
    BitOr,
    BitAnd,
    Shift,
    Sum,
    Product,
    BitXor,
    Concat,
    Sign,
    Collate,
    Arrow,
}

#[derive(Clone, Copy)]
enum Operator {
    Logical(LogicalOp),
    Binary(BinaryOp),
    Compare(CompareOp),
    Is,
    Predicate,
    Concat,
    Collate,
}

pub(super) fn expr(c: &mut Cursor) -> Parse<Expr> {
    tighter_than(c, Precedence::Lowest)
}

/// Parses an expression whose operators all bind more tightly than `floor`.
pub(super) fn tighter_than(c: &mut Cursor, floor: Precedence) -> Parse<Expr> {
    c.nested(|c| {
        let first = operand(c)?;
        operators(c, first, floor)
    })
}

/// Continues an expression after its first operand.
pub(super) fn operators(c: &mut Cursor, mut left: Expr, floor: Precedence) -> Parse<Expr> {
    while let Some((operator, level)) = next_operator(c).filter(|(_, level)| *level > floor) {
        c.add_levels(1)?;
        left = match operator {
            Operator::Logical(op) => logical(c, left, op, level),
            Operator::Binary(op) => binary(c, left, op, level),
            Operator::Compare(op) => comparison(c, left, op),
            Operator::Is => is(c, left),
            Operator::Predicate => predicate(c, Box::new(left)),
            Operator::Concat => {
                c.skip(1);
                tighter_than(c, level).map(|right| Expr::call("CONCAT", vec![left, right]))
            }
            Operator::Collate => {
                c.skip(1);
                charset_name(c).map(|collation| Expr::Collate {
                    operand: Box::new(left),
                    collation,
                })
            }
        }?;
    }
    Ok(left)
}

/// Parses the name of a character set or a collation.
pub(super) fn charset_name(c: &mut Cursor) -> Parse<String> {
    c.require(matches!(c.peek().reserved(), "" | "BINARY"))?;
    any_name(c)
}

fn next_operator(c: &Cursor) -> Option<(Operator, Precedence)> {
    use Precedence::*;
    let binary = |op, level| (Operator::Binary(op), level);
    let compare = |op| (Operator::Compare(op), Comparison);
    Some(match c.peek() {
        Token::Symbol(symbol) => match symbol {
            Symbol::Eq => compare(CompareOp::Eq),
            Symbol::Ne => compare(CompareOp::Ne),
            Symbol::Lt => compare(CompareOp::Lt),
            Symbol::Le => compare(CompareOp::Le),
            Symbol::Gt => compare(CompareOp::Gt),
            Symbol::Ge => compare(CompareOp::Ge),
            Symbol::NullSafeEq => compare(CompareOp::NullSafeEq),
            Symbol::Pipe => binary(BinaryOp::BitOr, BitOr),
            Symbol::Ampersand => binary(BinaryOp::BitAnd, BitAnd),
            Symbol::ShiftLeft => binary(BinaryOp::ShiftLeft, Shift),
            Symbol::ShiftRight => binary(BinaryOp::ShiftRight, Shift),
            Symbol::Plus => binary(BinaryOp::Add, Sum),
            Symbol::Minus => binary(BinaryOp::Subtract, Sum),
            Symbol::Star => binary(BinaryOp::Multiply, Product),
            Symbol::Slash => binary(BinaryOp::Divide, Product),
            Symbol::Percent => binary(BinaryOp::Modulo, Product),
            Symbol::Caret => binary(BinaryOp::BitXor, BitXor),
            Symbol::Concat => (Operator::Concat, Concat),
            // As an extension, the operands need not be a column and a string.
            Symbol::Arrow => binary(BinaryOp::JsonExtract, Arrow),
            Symbol::DoubleArrow => binary(BinaryOp::JsonExtractText, Arrow),
            _ => return None,
        },
        Token::Word(_, Some(word)) => match word.as_str() {
            "OR" => (Operator::Logical(LogicalOp::Or), Or),
            "XOR" => binary(BinaryOp::Xor, Xor),
            "AND" => (Operator::Logical(LogicalOp::And), And),
            "IS" => (Operator::Is, Comparison),
            "NOT" if c.is_old() && c.peek_word_at(1, "NULL") => (Operator::Is, Comparison),
            "NOT" | "IN" | "BETWEEN" | "LIKE" | "REGEXP" | "RLIKE" => (Operator::Predicate, Predicate),
            "DIV" => binary(BinaryOp::IntegerDivide, Product),
            "MOD" => binary(BinaryOp::Modulo, Product),
            "COLLATE" => (Operator::Collate, Collate),
            _ => return None,
        },
        word if word.is_word("MEMBER") || word.is_word("SOUNDS") && c.peek_word_at(1, "LIKE") => {
            (Operator::Predicate, Predicate)
        }
        _ => return None,
    })
}

fn logical(c: &mut Cursor, first: Expr, op: LogicalOp, level: Precedence) -> Parse<Expr> {
    let mut operands = Vec::with_capacity(2);
    operands.push(first);
    while c.word(op.as_str()) {
        operands.push(tighter_than(c, level)?);
    }
    Ok(Expr::Logical { op, operands })
}

fn binary(c: &mut Cursor, left: Expr, op: BinaryOp, level: Precedence) -> Parse<Expr> {
    c.skip(1);
    let right = match level {
        Precedence::Sum => interval_or_expr(c, level)?,
        _ => tighter_than(c, level)?,
    };
    Ok(Expr::binary(left, op, right))
}

/// Works like [`tighter_than`], but also accepts `INTERVAL amount unit`.
pub(super) fn interval_or_expr(c: &mut Cursor, floor: Precedence) -> Parse<Expr> {
    if !c.peek_word("INTERVAL") {
        return tighter_than(c, floor);
    }
    c.nested(|c| match interval(c)? {
        interval @ Expr::Interval { .. } => Ok(interval),
        call => operators(c, call, floor),
    })
}

fn comparison(c: &mut Cursor, left: Expr, op: CompareOp) -> Parse<Expr> {
    let offset = c.offset();
    c.skip(1);
    let all = c.peek_word("ALL");
    if !(c.peek_at(1).is(Symbol::LParen) && c.any_word(&["ALL", "ANY", "SOME"]).is_some()) {
        return Ok(Expr::compare(left, op, tighter_than(c, Precedence::Comparison)?));
    }
    if op == CompareOp::NullSafeEq {
        return Err(ParseFailure::At(offset));
    }
    Ok(Expr::Quantified {
        op,
        all,
        left: Box::new(left),
        query: subquery(c)?,
    })
}

fn is(c: &mut Cursor, left: Expr) -> Parse<Expr> {
    c.word("IS");
    let negated = c.word("NOT");
    // IS DISTINCT FROM is an extension.
    if c.words(&["DISTINCT", "FROM"]) {
        let same = Expr::compare(
            left,
            CompareOp::NullSafeEq,
            tighter_than(c, Precedence::Comparison)?,
        );
        c.add_levels(3)?;
        return Ok(match negated {
            true => same,
            false => Expr::unary(UnaryOp::Not, same.parenthesized()).parenthesized(),
        });
    }
    let test = match c.expect_any_word(&["NULL", "UNKNOWN", "TRUE", "FALSE"])? {
        "TRUE" => IsTest::True,
        "FALSE" => IsTest::False,
        _ => IsTest::Null,
    };
    Ok(Expr::Is {
        operand: Box::new(left),
        negated,
        test,
    })
}

fn predicate(c: &mut Cursor, operand: Box<Expr>) -> Parse<Expr> {
    let right = |c: &mut Cursor| tighter_than(c, Precedence::Predicate).map(Box::new);
    if c.word("MEMBER") {
        c.word("OF");
        return Ok(Expr::MemberOf {
            operand,
            array: Box::new(c.parenthesized(expr)?),
        });
    }
    if c.words(&["SOUNDS", "LIKE"]) {
        let [left, right] = [operand, right(c)?].map(|text| Expr::call("SOUNDEX", vec![*text]));
        c.add_levels(2)?;
        return Ok(Expr::compare(left, CompareOp::Eq, right).parenthesized());
    }
    let negated = c.word("NOT");
    Ok(
        match c.expect_any_word(&["IN", "BETWEEN", "LIKE", "REGEXP", "RLIKE"])? {
            "IN" => match group(c)? {
                Group::Query(query) => Expr::InQuery {
                    operand,
                    negated,
                    query,
                },
                Group::List(list) => Expr::InList {
                    operand,
                    negated,
                    list,
                },
                // `a IN ((SELECT …))` compares with all rows of the query.
                Group::One(only) => match into_query(only) {
                    Ok(query) => Expr::InQuery {
                        operand,
                        negated,
                        query,
                    },
                    Err(only) => Expr::InList {
                        operand,
                        negated,
                        list: vec![only],
                    },
                },
            },
            "BETWEEN" => {
                let low = right(c)?;
                c.expect_word("AND")?;
                // The upper bound may itself be a predicate.
                let high = Box::new(tighter_than(c, Precedence::Comparison)?);
                Expr::Between {
                    operand,
                    negated,
                    low,
                    high,
                }
            }
            "LIKE" => Expr::Like {
                operand,
                negated,
                pattern: right(c)?,
                escape: c.after("ESCAPE", right)?,
            },
            _ => Expr::Regexp {
                operand,
                negated,
                pattern: right(c)?,
            },
        },
    )
}
