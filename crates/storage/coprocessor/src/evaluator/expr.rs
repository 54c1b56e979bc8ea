//! Evaluates the scalar expressions of a request, row by row.

use std::cmp::Ordering;

use bytes::Bytes;
use ilmenite_codec::memcomparable::{read_f64, read_i64, read_u64};
use ilmenite_types::{Collation, Decimal, Error};

use super::scan::{PairDecoder, Row, supported_collation};
use crate::datum::{Value, corrupt};
use crate::tipb::{self, expr_type, signature};

type Result<T, E = Error> = std::result::Result<T, E>;
type OrderingTest = fn(Ordering) -> bool;

const COMPARISONS: [([i32; 5], OrderingTest); 6] = [
    (signature::LT, Ordering::is_lt),
    (signature::LE, Ordering::is_le),
    (signature::GT, Ordering::is_gt),
    (signature::GE, Ordering::is_ge),
    (signature::EQ, Ordering::is_eq),
    (signature::NE, Ordering::is_ne),
];

pub(super) enum Constant {
    Number(Value<'static>),
    Bytes(Bytes),
}

impl Constant {
    fn new(expr: &tipb::Expr) -> Result<Constant, String> {
        let number = match expr.tp {
            expr_type::STRING => return Ok(Constant::Bytes(expr.val.clone())),
            expr_type::NULL => Some(Value::Null),
            expr_type::INT | expr_type::DURATION => read_i64(&expr.val).map(|n| Value::Int(n.into())),
            expr_type::UINT => read_u64(&expr.val).map(|n| Value::Int(n.into())),
            expr_type::DOUBLE => read_f64(&expr.val).map(|n| Value::Real(n + 0.0)),
            expr_type::DECIMAL => Decimal::decode(&expr.val).ok().map(|(n, ..)| Value::Decimal(n)),
            _ => None,
        };
        let invalid = || format!("an expression of type {} is not a supported constant", expr.tp);
        number.map(Constant::Number).ok_or_else(invalid)
    }

    fn value(&self) -> Value<'_> {
        match self {
            Constant::Number(value) => *value,
            Constant::Bytes(bytes) => Value::Bytes(bytes),
        }
    }
}

pub(super) enum Node {
    Column(usize),
    Constant(Constant),
    Compare(OrderingTest, Collation, Box<[Node; 2]>),
    NullEq(Collation, Box<[Node; 2]>),
    /// The list is sorted, so it starts with NULL if it has one.
    In(Collation, Box<Node>, Vec<Constant>),
    IsNull(Box<Node>),
    Not(Box<Node>),
    /// AND, OR or XOR, by signature.
    Logic(i32, Box<[Node; 2]>),
    /// An operator on signed integers, by signature.
    Arithmetic(i32, Box<[Node; 2]>),
    Like(Box<Node>, LikePattern),
}

impl Node {
    /// Compiles an expression. The protobuf decoder has already limited its depth.
    pub(super) fn new(expr: &tipb::Expr, scan: &mut PairDecoder) -> Result<Node, String> {
        match expr.tp {
            expr_type::COLUMN => return scan.column(expr).map(Node::Column),
            expr_type::FUNCTION => {}
            _ => return Constant::new(expr).map(Node::Constant),
        }
        let sig = expr.sig;
        let collation = supported_collation(expr.field_type.unwrap_or_default().collate)?;
        let unsupported = || format!("function {sig} is not supported with these arguments");
        Ok(match &expr.children[..] {
            [operand, list @ ..] if signature::IN.contains(&sig) => {
                let mut list = list
                    .iter()
                    .map(Constant::new)
                    .collect::<Result<Vec<_>, String>>()?;
                list.sort_by(|a, b| a.value().compare(&b.value(), collation));
                Node::In(collation, Box::new(Node::new(operand, scan)?), list)
            }
            [operand] if signature::IS_NULL.contains(&sig) => {
                Node::IsNull(Box::new(Node::new(operand, scan)?))
            }
            [operand] if sig == signature::NOT => Node::Not(Box::new(Node::new(operand, scan)?)),
            [left, right] => {
                let operands = Box::new([Node::new(left, scan)?, Node::new(right, scan)?]);
                match sig {
                    signature::AND | signature::OR | signature::XOR => Node::Logic(sig, operands),
                    signature::PLUS | signature::MINUS | signature::MULTIPLY | signature::MOD => {
                        Node::Arithmetic(sig, operands)
                    }
                    _ if signature::NULL_EQ.contains(&sig) => Node::NullEq(collation, operands),
                    _ => {
                        let found = COMPARISONS
                            .iter()
                            .find(|(signatures, _)| signatures.contains(&sig));
                        Node::Compare(found.ok_or_else(unsupported)?.1, collation, operands)
                    }
                }
            }
            [text, pattern, escape] if sig == signature::LIKE && collation.is_bin() => {
                let (Constant::Bytes(pattern), Constant::Number(Value::Int(escape @ 0..=127))) =
                    (Constant::new(pattern)?, Constant::new(escape)?)
                else {
                    return Err(unsupported());
                };
                let pattern = LikePattern::new(&pattern, escape as u8, collation.is_binary());
                Node::Like(Box::new(Node::new(text, scan)?), pattern)
            }
            _ => return Err(unsupported()),
        })
    }

    /// Evaluates a condition. `None` is NULL.
    pub(super) fn truth(&self, row: &Row) -> Result<Option<bool>> {
        Ok(self.integer(row)?.map(|n| n != 0))
    }

    fn integer(&self, row: &Row) -> Result<Option<i128>> {
        match self.value(row)? {
            Value::Null => Ok(None),
            Value::Int(n) => Ok(Some(n)),
            _ => Err(corrupt("an operand is not an integer")),
        }
    }

    pub(super) fn value<'a>(&'a self, row: &'a Row) -> Result<Value<'a>> {
        let truth = match self {
            Node::Column(offset) => return row.value(*offset),
            Node::Constant(constant) => return Ok(constant.value()),
            Node::Arithmetic(sig, operands) => {
                return match (operands[0].integer(row)?, operands[1].integer(row)?) {
                    (Some(a), Some(b)) => arithmetic(*sig, a, b),
                    _ => Ok(Value::Null),
                };
            }
            Node::Compare(test, collation, operands) => {
                let (a, b) = (operands[0].value(row)?, operands[1].value(row)?);
                (!a.is_null() && !b.is_null()).then(|| test(a.compare(&b, *collation)))
            }
            Node::NullEq(collation, operands) => {
                let (a, b) = (operands[0].value(row)?, operands[1].value(row)?);
                Some(a.compare(&b, *collation).is_eq())
            }
            Node::In(collation, operand, list) => {
                let value = operand.value(row)?;
                let found = list.binary_search_by(|item| item.value().compare(&value, *collation));
                let has_null = list.first().is_some_and(|item| item.value().is_null());
                (!value.is_null() && (found.is_ok() || !has_null)).then_some(found.is_ok())
            }
            Node::IsNull(operand) => Some(operand.value(row)?.is_null()),
            Node::Not(operand) => operand.truth(row)?.map(|truth| !truth),
            Node::Logic(sig, operands) => match (*sig, operands[0].truth(row)?, operands[1].truth(row)?) {
                (signature::AND, Some(false), _) | (signature::AND, _, Some(false)) => Some(false),
                (signature::OR, Some(true), _) | (signature::OR, _, Some(true)) => Some(true),
                (_, None, _) | (_, _, None) => None,
                (signature::XOR, a, b) => Some(a != b),
                (_, a, _) => a,
            },
            Node::Like(text, pattern) => match text.value(row)? {
                Value::Null => None,
                Value::Bytes(text) => Some(pattern.matches(text)),
                _ => return Err(corrupt("the operand of LIKE is not a string")),
            },
        };
        Ok(truth.map_or(Value::Null, |truth| Value::Int(truth.into())))
    }
}

fn arithmetic(sig: i32, a: i128, b: i128) -> Result<Value<'static>> {
    let result = match sig {
        signature::PLUS => a.checked_add(b),
        signature::MINUS => a.checked_sub(b),
        signature::MULTIPLY => a.checked_mul(b),
        _ if b == 0 => return Ok(Value::Null),
        _ => a.checked_rem(b),
    };
    let result = result.filter(|n| i64::try_from(*n).is_ok());
    result.map(Value::Int).ok_or_else(|| Error::OutOfRange {
        what: "BIGINT value",
        value: format!("the result for {a} and {b}"),
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LikeToken {
    Byte(u8),
    AnyCharacter,
    AnyString,
}

/// A LIKE pattern whose literal characters must match byte for byte.
pub(super) struct LikePattern {
    tokens: Vec<LikeToken>,
    /// Whether a character is one byte instead of a UTF-8 sequence.
    is_binary: bool,
}

impl LikePattern {
    fn new(pattern: &[u8], escape: u8, is_binary: bool) -> LikePattern {
        let (mut bytes, mut tokens) = (pattern.iter().copied(), Vec::new());
        while let Some(byte) = bytes.next() {
            tokens.push(match byte {
                _ if byte == escape => LikeToken::Byte(bytes.next().unwrap_or(escape)),
                b'_' => LikeToken::AnyCharacter,
                b'%' => LikeToken::AnyString,
                _ => LikeToken::Byte(byte),
            });
        }
        LikePattern { tokens, is_binary }
    }

    /// Returns the position after the character that starts at `at`.
    fn after_character(&self, text: &[u8], at: usize) -> usize {
        let continues = |byte: &&u8| !self.is_binary && **byte & 0xc0 == 0x80;
        at + 1 + text[at + 1..].iter().take_while(continues).count()
    }

    fn matches(&self, text: &[u8]) -> bool {
        let (mut token, mut at) = (0, 0);
        // The positions after the latest `%`. A mismatch makes that `%` consume one more character.
        let mut restart = None;
        loop {
            match (self.tokens.get(token), text.get(at)) {
                (None, None) => return true,
                (Some(LikeToken::AnyString), _) => restart = Some((token + 1, at)),
                (Some(LikeToken::AnyCharacter), Some(_)) => at = self.after_character(text, at),
                (Some(LikeToken::Byte(wanted)), Some(byte)) if wanted == byte => at += 1,
                _ => match restart {
                    Some((after, from)) if from < text.len() => {
                        (token, at) = (after, self.after_character(text, from));
                        restart = Some((token, at));
                        continue;
                    }
                    _ => return false,
                },
            }
            token += 1;
        }
    }
}
