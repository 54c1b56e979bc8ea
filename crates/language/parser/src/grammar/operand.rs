//! Parses the operands of infix operators: literals, names, prefix operators and parenthesized forms.

use super::call::{call, is_at_call};
use super::cast::cast_to;
use super::name::{any_name, column_ref, is_at_name, table_name};
use super::old_syntax;
use super::operator::{Precedence, expr, operators, tighter_than};
use super::query::{QueryOwner, continues_query, is_at_query_keyword, query, query_after, subquery};
use crate::cursor::{Cursor, Parse};
use crate::sql::*;
use crate::token::{Symbol, Token};

/// MySQL's character sets. `_name 'text'` with any other name is a column with an alias.
const CHARSETS: &str = "binary utf8mb4 utf8mb3 utf8 latin1 ascii armscii8 big5 cp1250 cp1251 cp1256 cp1257 \
    cp850 cp852 cp866 cp932 dec8 eucjpms euckr gb18030 gb2312 gbk geostd8 greek hebrew hp8 keybcs2 koi8r \
    koi8u latin2 latin5 latin7 macce macroman sjis swe7 tis620 ucs2 ujis utf16 utf16le utf32";

/// Parses the value of an assignment or a row: an expression or DEFAULT.
pub(super) fn value(c: &mut Cursor) -> Parse<Expr> {
    let continues = matches!(c.peek_at(1), Token::Symbol(next) if !matches!(next, Symbol::Comma | Symbol::RParen | Symbol::Semicolon));
    if !continues && c.word("DEFAULT") {
        return Ok(Expr::Default);
    }
    expr(c)
}

pub(super) fn operand(c: &mut Cursor) -> Parse<Expr> {
    match c.peek() {
        // Outside IN, `(VALUES (` always begins the function.
        Token::Symbol(Symbol::LParen) if c.peek_word_at(1, "VALUES") && c.peek_at(2).is(Symbol::LParen) => {
            c.parenthesized(expr).map(Expr::parenthesized)
        }
        Token::Symbol(Symbol::LParen) => group(c).map(Group::into_expr),
        Token::Symbol(Symbol::LBrace) => odbc_escape(c),
        Token::Symbol(Symbol::Minus) => unary(c, UnaryOp::Minus),
        Token::Symbol(Symbol::Plus) => unary(c, UnaryOp::Plus),
        Token::Symbol(Symbol::Tilde) => unary(c, UnaryOp::BitNot),
        Token::Symbol(Symbol::Bang) => unary(c, UnaryOp::Bang),
        Token::Symbol(Symbol::Question) => {
            c.skip(1);
            c.facts.params += 1;
            Ok(Expr::Parameter(c.facts.params - 1))
        }
        Token::UserVariable(name) => user_variable(c, name),
        Token::SystemVariable(name) => system_variable(c, name),
        Token::Word(_, Some(_)) if c.is_old() && old_syntax::is_at_keyword_column(c) => {
            any_name(c).map(Expr::column)
        }
        Token::Word(_, Some(word)) => reserved_word(c, word.as_str()),
        Token::Word(word, None) => plain_word(c, word),
        Token::NamePart(_) | Token::QuotedName(_) => column_or_call(c),
        _ => c.take(literal).map(Expr::Literal),
    }
}

pub(super) fn literal(token: &Token) -> Option<Literal> {
    Some(match token {
        Token::Number(digits) => Literal::Number((*digits).to_owned()),
        Token::String(text) => Literal::String(text.as_ref().to_owned()),
        Token::Bytes(bytes) => Literal::Bytes(bytes.clone()),
        Token::Hex(digits) => Literal::Hex(digits.as_ref().to_owned()),
        Token::Bits(digits) => Literal::Bits((*digits).to_owned()),
        word => match word.reserved() {
            "NULL" => Literal::Null,
            "TRUE" => Literal::Bool(true),
            "FALSE" => Literal::Bool(false),
            _ => return None,
        },
    })
}

pub(super) fn is_string_literal(token: &Token) -> bool {
    matches!(
        token,
        Token::String(_) | Token::Bytes(_) | Token::Hex(_) | Token::Bits(_)
    )
}

fn unary(c: &mut Cursor, op: UnaryOp) -> Parse<Expr> {
    c.skip(1);
    let floor = if op == UnaryOp::Not {
        Precedence::Not
    } else {
        Precedence::Sign
    };
    Ok(match (op, tighter_than(c, floor)?) {
        (
            UnaryOp::Not,
            Expr::Exists {
                negated: false,
                query,
            },
        ) => Expr::Exists { negated: true, query },
        (op, operand) => Expr::unary(op, operand),
    })
}

fn reserved_word(c: &mut Cursor, word: &str) -> Parse<Expr> {
    let has_parenthesis = c.peek_at(1).is(Symbol::LParen);
    match word {
        "NULL" | "TRUE" | "FALSE" => c.take(literal).map(Expr::Literal),
        "NOT" if c.mode.high_not_precedence => unary(c, UnaryOp::Bang),
        "NOT" => unary(c, UnaryOp::Not),
        "CASE" => case(c),
        "INTERVAL" => match interval(c)? {
            interval @ Expr::Interval { .. } => {
                // As in MySQL, the rest of a sum is computed first.
                c.expect(Symbol::Plus)?;
                c.add_levels(1)?;
                Ok(Expr::binary(
                    interval,
                    BinaryOp::Add,
                    tighter_than(c, Precedence::Shift)?,
                ))
            }
            call => Ok(call),
        },
        "BINARY" => {
            c.skip(1);
            Ok(cast_to(
                tighter_than(c, Precedence::Sign)?,
                CastType::Binary(None),
            ))
        }
        "EXISTS" => {
            c.skip(1);
            Ok(Expr::Exists {
                negated: false,
                query: subquery(c)?,
            })
        }
        "DEFAULT" | "VALUES" if has_parenthesis || !is_at_name(c) => {
            c.skip(1);
            let column = Box::new(c.parenthesized(column_ref)?);
            Ok(if word == "DEFAULT" {
                Expr::DefaultOf(column)
            } else {
                Expr::InsertedValue(column)
            })
        }
        "MATCH" if has_parenthesis || is_match_without_parentheses(c) => match_against(c),
        "CURRENT_DATE" | "CURRENT_TIME" | "CURRENT_TIMESTAMP" | "CURRENT_USER" | "LOCALTIME"
        | "LOCALTIMESTAMP" | "UTC_DATE" | "UTC_TIME" | "UTC_TIMESTAMP"
            if !has_parenthesis =>
        {
            Ok(Expr::call(any_name(c)?, Vec::new()))
        }
        _ => column_or_call(c),
    }
}

fn plain_word(c: &mut Cursor, word: &str) -> Parse<Expr> {
    if is_string_literal(c.peek_at(1))
        && let Some(charset) = introducer(word)
    {
        c.skip(1);
        return Ok(Expr::Introduced {
            charset: charset.to_owned(),
            literal: c.take(literal)?,
        });
    }
    if let Some(kind) = temporal_keyword(c).or_else(|| old_syntax::temporal_keyword(c)) {
        return Ok(Expr::Temporal {
            kind,
            text: c.string()?,
        });
    }
    if c.words(&["NEXT", "VALUE", "FOR"]) {
        return table_name(c).map(Expr::NextValue);
    }
    column_or_call(c)
}

/// Returns the character set that a word such as `_latin1` names.
pub(super) fn introducer(word: &str) -> Option<&'static str> {
    let name = word.strip_prefix('_')?;
    CHARSETS.split(' ').find(|known| known.eq_ignore_ascii_case(name))
}

/// Consumes the type before the string of a temporal literal.
fn temporal_keyword(c: &mut Cursor) -> Option<TemporalKind> {
    if !matches!(c.peek_at(1), Token::String(_)) {
        return None;
    }
    Some(match c.any_word(&["DATE", "TIME", "TIMESTAMP"])? {
        "DATE" => TemporalKind::Date,
        "TIME" => TemporalKind::Time,
        _ => TemporalKind::Timestamp,
    })
}

fn column_or_call(c: &mut Cursor) -> Parse<Expr> {
    if is_at_call(c) {
        call(c)
    } else {
        column_ref(c).map(Expr::Column)
    }
}

fn user_variable(c: &mut Cursor, name: &str) -> Parse<Expr> {
    c.skip(1);
    Ok(match c.symbol(Symbol::Assign) {
        true => Expr::Assign {
            variable: name.to_owned(),
            value: Box::new(expr(c)?),
        },
        false => Expr::UserVariable(name.to_owned()),
    })
}

fn system_variable(c: &mut Cursor, first: &str) -> Parse<Expr> {
    c.skip(1);
    let scopes = [
        ("GLOBAL", VariableScope::Global),
        ("SESSION", VariableScope::Session),
        ("LOCAL", VariableScope::Session),
    ];
    let scope = scopes
        .into_iter()
        .find_map(|(word, scope)| first.eq_ignore_ascii_case(word).then_some(scope));
    let mut variable = match scope {
        Some(_) => c.expect(Symbol::Dot).and_then(|()| any_name(c))?,
        None => first.to_owned(),
    };
    if c.symbol(Symbol::Dot) {
        variable = format!("{variable}.{}", any_name(c)?);
    }
    c.facts.reads_counts |= ["warning_count", "error_count"]
        .iter()
        .any(|count| count.eq_ignore_ascii_case(&variable));
    Ok(Expr::SystemVariable {
        scope,
        name: variable,
    })
}

/// The content of a pair of parentheses in an expression.
pub(super) enum Group {
    Query(Box<Query>),
    One(Expr),
    /// At least two expressions.
    List(Vec<Expr>),
}

impl Group {
    fn into_expr(self) -> Expr {
        match self {
            Group::Query(query) => Expr::Subquery(query),
            Group::One(inner) => inner.parenthesized(),
            Group::List(values) => Expr::Row(values),
        }
    }
}

pub(super) fn group(c: &mut Cursor) -> Parse<Group> {
    c.parenthesized(|c| {
        // `VALUES(column)` is a function.
        let is_function = c.peek_word("VALUES")
            && c.peek_at(1).is(Symbol::LParen)
            && c.peek_at(2).name().is_some()
            && literal(c.peek_at(2)).is_none()
            && matches!(c.peek_at(3), Token::Symbol(Symbol::RParen | Symbol::Dot));
        if is_at_query_keyword(c) && !is_function {
            return query(c, QueryOwner::Other).map(Group::Query);
        }
        let first = expr(c)?;
        if continues_query(c) {
            let Ok(first) = into_query(first) else {
                return c.stop();
            };
            c.add_levels(1)?;
            return query_after(c, QueryBody::Parenthesized(first)).map(Group::Query);
        }
        if !c.peek_symbol(Symbol::Comma) {
            return Ok(Group::One(first));
        }
        let mut values = vec![first];
        while c.comma() {
            values.push(expr(c)?);
        }
        Ok(Group::List(values))
    })
}

/// Unwraps a subquery in any number of parentheses, or returns any other expression unchanged.
pub(super) fn into_query(mut expr: Expr) -> Result<Box<Query>, Expr> {
    let is_query = matches!(expr.without_parentheses(), Expr::Subquery(_));
    loop {
        match expr {
            Expr::Parenthesized(inner) if is_query => expr = *inner,
            Expr::Subquery(query) => return Ok(query),
            other => return Err(other),
        }
    }
}

/// Parses `INTERVAL amount unit` or the function `INTERVAL(a, b, …)`.
pub(super) fn interval(c: &mut Cursor) -> Parse<Expr> {
    c.expect_word("INTERVAL")?;
    let amount = match c
        .peek_symbol(Symbol::LParen)
        .then(|| c.nested(group))
        .transpose()?
    {
        Some(Group::List(args)) => return Ok(Expr::call("INTERVAL", args)),
        Some(first) => operators(c, first.into_expr(), Precedence::Lowest)?,
        None => expr(c)?,
    };
    c.require(matches!(c.peek(), Token::Word(..)))?;
    Ok(Expr::Interval {
        amount: Box::new(amount),
        unit: time_unit(c)?,
    })
}

pub(super) fn time_unit(c: &mut Cursor) -> Parse<TimeUnit> {
    c.take(|token| TimeUnit::by_name(token.name()?))
}

fn case(c: &mut Cursor) -> Parse<Expr> {
    c.skip(1);
    let operand = if c.peek_word("WHEN") {
        None
    } else {
        Some(Box::new(expr(c)?))
    };
    let mut branches = Vec::new();
    while let Some(test) = c.after("WHEN", expr)? {
        c.expect_word("THEN")?;
        branches.push((test, expr(c)?));
    }
    c.require(!branches.is_empty())?;
    let otherwise = c.after("ELSE", expr)?.map(Box::new);
    c.expect_word("END")?;
    Ok(Expr::Case {
        operand,
        branches,
        otherwise,
    })
}

/// Parses `{name expression}`. Only the names `d`, `t` and `ts` before a string have a meaning.
fn odbc_escape(c: &mut Cursor) -> Parse<Expr> {
    c.skip(1);
    let kind = match c.identifier()?.to_ascii_lowercase().as_str() {
        "d" => Some(TemporalKind::Date),
        "t" => Some(TemporalKind::Time),
        "ts" => Some(TemporalKind::Timestamp),
        _ => None,
    };
    let inner = expr(c)?;
    c.expect(Symbol::RBrace)?;
    Ok(match (kind, inner) {
        (Some(kind), Expr::Literal(Literal::String(text))) if text.contains(|c: char| c.is_ascii_digit()) => {
            Expr::Temporal { kind, text }
        }
        (_, call @ Expr::Function(_)) => call,
        (_, other) => other.parenthesized(),
    })
}

fn is_match_without_parentheses(c: &Cursor) -> bool {
    c.peek_at(1).identifier().is_some()
        && (c.peek_word_at(2, "AGAINST")
            || matches!(c.peek_at(2), Token::Symbol(Symbol::Comma | Symbol::Dot)))
}

fn match_against(c: &mut Cursor) -> Parse<Expr> {
    c.skip(1);
    let column = |c: &mut Cursor| c.require(!c.peek_string()).and_then(|()| column_ref(c));
    let columns = match c.peek_symbol(Symbol::LParen) {
        true => c.parenthesized_list(false, column)?,
        false => c.list(column)?,
    };
    c.expect_word("AGAINST")?;
    c.expect(Symbol::LParen)?;
    let text = tighter_than(c, Precedence::Predicate)?;
    let mode = if c.words(&["IN", "BOOLEAN"]) {
        c.expect_word("MODE")?;
        MatchMode::Boolean
    } else {
        c.after("IN", |c| c.expect_words(&["NATURAL", "LANGUAGE", "MODE"]))?;
        let expansion = c.after("WITH", |c| c.expect_words(&["QUERY", "EXPANSION"]))?;
        expansion.map_or(MatchMode::Natural, |()| MatchMode::Expansion)
    };
    c.expect(Symbol::RParen)?;
    Ok(Expr::Match(Box::new(Match { columns, text, mode })))
}
