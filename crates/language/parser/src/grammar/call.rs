//! Parses function calls. The grammar knows only the functions that have their own syntax in MySQL.

use std::ops::RangeInclusive;

use super::cast::{cast, cast_end, cast_to, convert, using_charset};
use super::name::{any_name, name};
use super::operand::{is_string_literal, literal, time_unit};
use super::operator::{Precedence, expr, interval_or_expr, tighter_than};
use super::query::order_by;
use super::select::star;
use super::window::over;
use super::{json, old_syntax};
use crate::cursor::{Cursor, Parse, unsupported};
use crate::reserved::Uppercase;
use crate::sql::{CastType, Expr, Function, TrimSide};
use crate::token::{Symbol, Token};

const MANY: usize = usize::MAX;

#[derive(Clone, Copy, PartialEq)]
enum FunctionKind {
    Scalar,
    Aggregate,
    Window,
}

/// Returns the kind and the argument counts of a function for which other counts are a syntax error.
fn signature(name: &str) -> Option<(FunctionKind, RangeInclusive<usize>)> {
    use FunctionKind::*;
    Some(match name {
        "AVG" | "BIT_AND" | "BIT_OR" | "BIT_XOR" | "COUNT" | "JSON_ARRAYAGG" | "MAX" | "MIN" | "STD"
        | "STDDEV" | "STDDEV_POP" | "STDDEV_SAMP" | "ST_COLLECT" | "SUM" | "VARIANCE" | "VAR_POP"
        | "VAR_SAMP" => (Aggregate, 1..=1),
        "JSON_OBJECTAGG" => (Aggregate, 2..=2),
        "GROUP_CONCAT" => (Aggregate, 1..=MANY),
        "CUME_DIST" | "DENSE_RANK" | "PERCENT_RANK" | "RANK" | "ROW_NUMBER" => (Window, 0..=0),
        "FIRST_VALUE" | "LAST_VALUE" | "NTILE" => (Window, 1..=1),
        "NTH_VALUE" => (Window, 2..=2),
        "LAG" | "LEAD" => (Window, 1..=3),
        "CURDATE" | "CURRENT_DATE" | "CURRENT_USER" | "DATABASE" | "ROW_COUNT" | "SCHEMA"
        | "SESSION_USER" | "SYSTEM_USER" | "USER" | "UTC_DATE" => (Scalar, 0..=0),
        "CURRENT_TIME" | "CURRENT_TIMESTAMP" | "CURTIME" | "LOCALTIME" | "LOCALTIMESTAMP" | "NOW"
        | "SYSDATE" | "UTC_TIME" | "UTC_TIMESTAMP" => (Scalar, 0..=1),
        "ASCII" | "CHARSET" | "COLLATION" | "DATE" | "DAY" | "HOUR" | "MICROSECOND" | "MINUTE" | "MONTH"
        | "QUARTER" | "REVERSE" | "SECOND" | "TIME" | "YEAR" => (Scalar, 1..=1),
        "LOG" | "TIMESTAMP" | "WEEK" => (Scalar, 1..=2),
        "COALESCE" | "GROUPING" | "LINESTRING" | "MULTILINESTRING" | "MULTIPOINT" | "MULTIPOLYGON"
        | "POLYGON" => (Scalar, 1..=MANY),
        "LEFT" | "MOD" | "POINT" | "REPEAT" | "RIGHT" | "TRUNCATE" => (Scalar, 2..=2),
        "FORMAT" => (Scalar, 2..=3),
        "IF" | "REPLACE" => (Scalar, 3..=3),
        "INSERT" => (Scalar, 4..=4),
        _ => return None,
    })
}

/// Parses the content of a call's parentheses, given the function's name as written.
type ArgumentRule = fn(&mut Cursor, &str) -> Parse<Expr>;

fn special_rule(name: &str) -> Option<ArgumentRule> {
    Some(match name {
        "CAST" => |c, _| cast(c),
        "CONVERT" => |c, _| convert(c),
        "CHAR" | "CHARACTER" => |c, _| {
            let bytes = Expr::call("CHAR", c.list(expr)?);
            c.add_levels(1)?;
            if c.word("USING") {
                using_charset(c, bytes)
            } else {
                Ok(bytes)
            }
        },
        "DATE_ADD" | "DATE_SUB" => |c, name| date_arithmetic(c, name, true),
        "ADDDATE" | "SUBDATE" => |c, name| date_arithmetic(c, name, false),
        "EXTRACT" => |c, _| {
            let unit = time_unit(c)?;
            c.expect_word("FROM")?;
            Ok(Expr::Extract {
                unit,
                operand: Box::new(expr(c)?),
            })
        },
        "GET_FORMAT" => |c, _| get_format(c),
        "JSON_VALUE" => |c, _| json::json_value(c),
        "POSITION" => |c, _| {
            let part = tighter_than(c, Precedence::Predicate)?;
            c.expect_word("IN")?;
            Ok(Expr::call("LOCATE", vec![part, expr(c)?]))
        },
        "ROW" => |c, _| arguments(c, 2..=MANY).map(Expr::Row),
        "SUBSTRING" | "SUBSTR" => substring,
        "MID" => |c, _| substring(c, "SUBSTRING"),
        "TIMESTAMPADD" => |c, _| {
            let interval = Expr::Interval {
                unit: time_unit(c)?,
                amount: next_argument(c)?,
            };
            c.add_levels(1)?;
            Ok(Expr::call("DATE_ADD", vec![*next_argument(c)?, interval]))
        },
        "TIMESTAMPDIFF" => |c, _| {
            // The compound units, such as DAY_HOUR, are the reserved ones.
            c.require(c.peek().reserved().is_empty())?;
            Ok(Expr::TimestampDiff {
                unit: time_unit(c)?,
                from: next_argument(c)?,
                to: next_argument(c)?,
            })
        },
        "TRIM" => |c, _| trim(c),
        "WEIGHT_STRING" => |c, _| weight_string(c),
        _ => return None,
    })
}

/// Returns whether the name at the cursor begins `[database.]name(`.
pub(super) fn is_at_call(c: &Cursor) -> bool {
    c.peek_at(1).is(Symbol::LParen) || c.peek_at(1).is(Symbol::Dot) && c.peek_at(3).is(Symbol::LParen)
}

pub(super) fn call(c: &mut Cursor) -> Parse<Expr> {
    let start = c.offset();
    let mut function = Box::<Function>::default();
    if c.peek_at(1).is(Symbol::Dot) {
        function.database = Some(name(c)?);
        c.skip(1);
    }
    let token = c.peek();
    let built_in = token
        .name()
        .filter(|_| function.database.is_none())
        .unwrap_or_default();
    let upper = Uppercase::of(built_in);
    let upper = upper.as_str();
    function.quoted = function.database.is_none() && matches!(token, Token::QuotedName(_));
    if !function.quoted
        && let Some(rule) = special_rule(upper)
    {
        c.skip(1);
        return c.parenthesized(|c| rule(c, built_in));
    }
    let signature = signature(upper);
    if signature.is_none() && token.identifier().is_none() {
        c.require(c.is_old())?;
        function.quoted = function.database.is_none();
    }
    function.name = any_name(c)?;
    function.span = c.span_from(start);
    let (kind, counts) = signature.unwrap_or((FunctionKind::Scalar, 0..=MANY));
    // A quoted name may be that of a stored function with other parameters.
    let counts = if function.quoted { 0..=MANY } else { counts };
    c.expect(Symbol::LParen)?;
    match kind {
        FunctionKind::Aggregate => aggregate_arguments(c, &mut function, upper, counts)?,
        _ => function.args = arguments(c, counts)?,
    }
    if matches!(upper, "TRY_CAST" | "SAFE_CAST") && function.args.len() == 1 && c.old_words(&["AS"]) {
        let cast = cast_end(c, function.args.remove(0))?;
        return c.expect(Symbol::RParen).map(|()| cast);
    }
    c.expect(Symbol::RParen)?;
    old_syntax::after_call(c)?;
    if kind != FunctionKind::Scalar {
        window_options(c, upper)?;
        function.over = c.after("OVER", over)?;
        c.require(kind == FunctionKind::Aggregate || function.over.is_some() || function.quoted)?;
    }
    Ok(Expr::Function(function))
}

fn arguments(c: &mut Cursor, counts: RangeInclusive<usize>) -> Parse<Vec<Expr>> {
    let mut args = Vec::new();
    let mut more = *counts.end() > 0 && !c.peek_symbol(Symbol::RParen);
    while more {
        if c.is_old() {
            c.any_word(&["ALL", "DISTINCT"]);
        }
        args.push(expr(c)?);
        more = args.len() < *counts.end() && c.comma();
    }
    c.require(counts.contains(&args.len()))?;
    Ok(args)
}

fn next_argument(c: &mut Cursor) -> Parse<Box<Expr>> {
    c.expect(Symbol::Comma)?;
    expr(c).map(Box::new)
}

fn aggregate_arguments(
    c: &mut Cursor,
    function: &mut Function,
    name: &str,
    counts: RangeInclusive<usize>,
) -> Parse<()> {
    // As an extension, every aggregate function takes DISTINCT and ALL.
    function.distinct = c.any_word(&["DISTINCT", "DISTINCTROW"]).is_some();
    let has_all = c.word("ALL");
    c.require(!has_all || !(c.peek_symbol(Symbol::RParen) || c.peek_word("ALL")))?;
    function.args = match name {
        "COUNT" if c.is_old() && (star(c) || c.peek_symbol(Symbol::RParen)) => {
            function.distinct = false;
            Vec::new()
        }
        "COUNT" if !function.distinct && star(c) => Vec::new(),
        "COUNT" if function.distinct => c.list(expr)?,
        "JSON_OBJECTAGG" => {
            let key = expr(c)?;
            c.expect(Symbol::Comma)?;
            c.word("ALL");
            vec![key, expr(c)?]
        }
        _ => arguments(c, counts)?,
    };
    if name == "GROUP_CONCAT" {
        function.order_by = order_by(c)?;
        function.separator = c.after("SEPARATOR", |c| {
            c.take(|token| literal(token).filter(|_| is_string_literal(token)))
        })?;
    }
    Ok(())
}

/// Parses the options between a call and OVER. As in MySQL, only the defaults are supported.
fn window_options(c: &mut Cursor, name: &str) -> Parse<()> {
    if name == "NTH_VALUE" && c.word("FROM") && c.expect_any_word(&["FIRST", "LAST"])? == "LAST" {
        return unsupported("FROM LAST");
    }
    // As an extension, every window function takes RESPECT NULLS.
    if c.peek_word_at(2, "OVER") && !c.words(&["RESPECT", "NULLS"]) && c.words(&["IGNORE", "NULLS"]) {
        return unsupported("IGNORE NULLS");
    }
    Ok(())
}

fn date_arithmetic(c: &mut Cursor, name: &str, needs_interval: bool) -> Parse<Expr> {
    let date = expr(c)?;
    c.expect(Symbol::Comma)?;
    c.require(!needs_interval || c.peek_word("INTERVAL"))?;
    Ok(Expr::call(
        name,
        vec![date, interval_or_expr(c, Precedence::Lowest)?],
    ))
}

fn get_format(c: &mut Cursor) -> Parse<Expr> {
    // TiDB prints the type as a string.
    if c.peek_string() || json::is_at_introducer(c) {
        return Ok(Expr::call("GET_FORMAT", arguments(c, 2..=2)?));
    }
    let kind = match c.any_word(&["DATE", "TIME", "DATETIME", "TIMESTAMP"]) {
        Some(kind) => kind,
        None if c.is_old() => any_name(c).map(|_| "DATETIME")?,
        None => return c.stop(),
    };
    Ok(Expr::GetFormat {
        kind,
        standard: next_argument(c)?,
    })
}

/// Parses `text FROM start [FOR length]` or the form with commas. As an extension, the two can be mixed.
fn substring(c: &mut Cursor, name: &str) -> Parse<Expr> {
    let mut args = vec![expr(c)?];
    for word in ["FROM", "FOR"] {
        if c.comma() || c.word(word) {
            args.push(expr(c)?);
        }
        c.require(args.len() > 1 || c.is_old())?;
    }
    Ok(Expr::call(name, args))
}

fn trim(c: &mut Cursor) -> Parse<Expr> {
    let side = [TrimSide::Both, TrimSide::Leading, TrimSide::Trailing]
        .into_iter()
        .find(|side| c.word(side.as_str()));
    let first = Box::new(if side.is_some() && c.peek_word("FROM") {
        Expr::string(" ")
    } else {
        expr(c)?
    });
    let (removed, operand) = match c.after("FROM", expr)? {
        Some(text) => (Some(first), Box::new(text)),
        None if side.is_some() => return c.stop(),
        None => (None, first),
    };
    Ok(Expr::Trim {
        side,
        removed,
        operand,
    })
}

/// Parses `text [AS {CHAR | BINARY}(n)]`. The AS clause pads or truncates the text to length `n`.
fn weight_string(c: &mut Cursor) -> Parse<Expr> {
    let mut text = expr(c)?;
    if let Some(kind) = c.after("AS", |c| c.expect_any_word(&["CHAR", "CHARACTER", "BINARY"]))? {
        let length = c.parenthesized(Cursor::unsigned)?;
        c.add_levels(1)?;
        text = match kind {
            "BINARY" => cast_to(text, CastType::Binary(Some(length))),
            _ => Expr::call("RPAD", vec![text, Expr::number(length), Expr::string(" ")]),
        };
    }
    Ok(Expr::call("WEIGHT_STRING", vec![text]))
}
