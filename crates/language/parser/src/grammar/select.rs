//! Parses one query block, and names its result columns.

use ilmenite_error::Error;

use super::name::{alias, name, starred_table_name};
use super::old_syntax;
use super::operator::expr;
use super::query::{QueryOwner, into};
use super::table::table_ref;
use super::window::window;
use crate::cursor::{Cursor, Parse, unsupported};
use crate::lexer::lossy;
use crate::sql::{Expr, Literal, Select, SelectItem, TableRef, UnaryOp};
use crate::token::Symbol;

/// The maximum length in bytes of a column name derived from an expression.
const MAX_AUTOMATIC_NAME_BYTES: usize = 256;

/// Parses SELECT or `TABLE t`. As an extension, `TABLE` takes all the clauses of `SELECT * FROM`.
pub(super) fn select(c: &mut Cursor, owner: QueryOwner) -> Parse<Box<Select>> {
    let mut select = Box::<Select>::default();
    let start = c.offset();
    if c.word("TABLE") {
        select.items.push(SelectItem::Star {
            table: None,
            span: c.span_from(start),
        });
        select.from = from(c)?;
    } else {
        c.expect_word("SELECT")?;
        select.hints = hints(c);
        modifiers(c, &mut select)?;
        old_syntax::early_into(c, owner)?;
        let first = c.index();
        select.items = c.list(|c| item(c, owner))?;
        if owner == QueryOwner::Other {
            old_syntax::column_names(c, first, &mut select.items);
        }
        into(c, owner)?;
        select.from = c.after("FROM", from)?.unwrap_or_default();
    }
    old_syntax::early_into(c, owner)?;
    select.filter = c.after("WHERE", expr)?;
    old_syntax::early_into(c, owner)?;
    c.after("GROUP", |c| group_by(c, &mut select))?;
    old_syntax::early_into(c, owner)?;
    select.having = c.after("HAVING", expr)?;
    if c.word("WINDOW") {
        select.windows = c.list(|c| {
            let name = name(c)?;
            c.expect_word("AS")?;
            Ok((name, c.nested(window)?))
        })?;
    }
    old_syntax::unused_parts(c, &mut select);
    Ok(select)
}

/// Returns the optimizer hints between the last consumed token and the next one.
pub(super) fn hints(c: &Cursor) -> Vec<String> {
    let comments = c.lexed.hints_before(c.index()..c.index() + 1);
    comments.iter().map(|comment| comment.text.to_string()).collect()
}

fn modifiers(c: &mut Cursor, select: &mut Select) -> Parse<()> {
    let mut all = false;
    loop {
        match c.peek().reserved() {
            "ALL" => all = true,
            "DISTINCT" | "DISTINCTROW" => select.distinct = true,
            "STRAIGHT_JOIN" => select.straight_join = true,
            "SQL_CALC_FOUND_ROWS" => select.calc_found_rows = true,
            // Priorities apply only to storage engines that lock whole tables.
            "HIGH_PRIORITY" => {}
            word @ ("SQL_SMALL_RESULT" | "SQL_BIG_RESULT") => c.ignore(word),
            _ if c.peek_word("SQL_BUFFER_RESULT") => c.ignore("SQL_BUFFER_RESULT"),
            // There is no query cache.
            _ if c.peek_word("SQL_NO_CACHE") => {}
            _ if all && select.distinct => return Err(Error::wrong_usage("ALL", "DISTINCT").into()),
            _ => return Ok(()),
        }
        c.skip(1);
    }
}

fn from(c: &mut Cursor) -> Parse<Vec<TableRef>> {
    if c.word("DUAL") {
        if c.is_old() {
            alias(c)?;
        }
        return Ok(Vec::new());
    }
    c.list(table_ref)
}

fn group_by(c: &mut Cursor, select: &mut Select) -> Parse<()> {
    c.expect_word("BY")?;
    if c.peek_at(1).is(Symbol::LParen)
        && let Some(word) = c.any_word(&["ROLLUP", "CUBE"])
    {
        select.group_by = c.parenthesized_list(false, expr)?;
        select.rollup = true;
        return if word == "CUBE" {
            unsupported("CUBE")
        } else {
            Ok(())
        };
    }
    select.group_by = c.list(expr)?;
    select.rollup = c.words(&["WITH", "ROLLUP"]);
    Ok(())
}

pub(super) fn star(c: &mut Cursor) -> bool {
    c.symbol(Symbol::Star) || old_syntax::enclosed_star(c)
}

pub(super) fn item(c: &mut Cursor, owner: QueryOwner) -> Parse<SelectItem> {
    let start = c.offset();
    // As an extension, `*` may follow other items.
    if star(c) {
        return Ok(SelectItem::Star {
            table: None,
            span: c.span_from(start),
        });
    }
    let is = |ahead, symbol| c.peek_at(ahead).is(symbol);
    if is(1, Symbol::Dot) && (is(2, Symbol::Star) || is(3, Symbol::Dot) && is(4, Symbol::Star)) {
        return Ok(SelectItem::Star {
            table: Some(starred_table_name(c)?),
            span: c.span_from(start),
        });
    }
    let expr = expr(c)?;
    let range = c.span_from(start).range();
    Ok(match alias(c)? {
        None if matches!(expr, Expr::Column(_)) => SelectItem::Expr { expr, alias: None },
        None if owner == QueryOwner::Statement => match result_name(&expr) {
            None => named_item(expr, &c.lexed.without_markers(c.text, range)),
            alias => SelectItem::Expr { expr, alias },
        },
        None => named_item(expr, &c.text[range]),
        alias => SelectItem::Expr { expr, alias },
    })
}

/// Names an expression after its source text. Parentheses around a column or a literal are not part of the name.
fn named_item(expr: Expr, written: &[u8]) -> SelectItem {
    let name = match expr.without_parentheses() {
        column @ Expr::Column(_) => {
            return SelectItem::Expr {
                expr: column.clone(),
                alias: None,
            };
        }
        Expr::Literal(Literal::String(text)) => automatic_name(text),
        Expr::Literal(Literal::Null) => "NULL".to_owned(),
        Expr::Literal(Literal::Number(digits)) => digits.clone(),
        // A character has at most four bytes.
        _ => automatic_name(&lossy(
            &written[..written.len().min(MAX_AUTOMATIC_NAME_BYTES + 4)],
        )),
    };
    SelectItem::Expr {
        expr,
        alias: Some(name),
    }
}

/// Returns the name of a result column whose plus sign or introducer MySQL omits. The columns of subqueries
/// keep both, because stored views refer to them by those names.
fn result_name(mut expr: &Expr) -> Option<String> {
    let mut has_sign = false;
    while let Expr::Unary {
        op: UnaryOp::Plus,
        operand,
    } = expr.without_parentheses()
    {
        (expr, has_sign) = (operand, true);
    }
    match expr.without_parentheses() {
        Expr::Introduced {
            literal: Literal::String(text),
            ..
        }
        | Expr::Literal(Literal::String(text)) => Some(automatic_name(text)),
        Expr::Literal(Literal::Number(digits)) => Some(digits.clone()),
        Expr::Literal(Literal::Null) => Some("NULL".to_owned()),
        Expr::Column(column) if has_sign => Some(column.name.clone()),
        _ => None,
    }
}

fn automatic_name(text: &str) -> String {
    let text = text.trim_start_matches(|c: char| c.is_whitespace() || c.is_control());
    text[..text.floor_char_boundary(MAX_AUTOMATIC_NAME_BYTES)].to_owned()
}
