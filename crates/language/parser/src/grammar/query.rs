//! Parses a query around its blocks: WITH, set operations, ORDER BY, LIMIT, INTO and locking clauses.

use std::sync::Arc;

use ilmenite_error::Error;

use super::name::{column_list, name, starred_table_name, variable_name};
use super::old_syntax;
use super::operand::operand;
use super::operator::expr;
use super::rows::row;
use super::select::select;
use crate::ast::VariableName;
use crate::cursor::{Cursor, MAX_HEIGHT, Parse, ParseFailure, unsupported};
use crate::respelling::respelled;
use crate::sql::*;
use crate::token::{Symbol, Token};

/// The construct that contains a query, which determines whether the query may have INTO.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum QueryOwner {
    Statement,
    View,
    Insert,
    Other,
}

fn is_query_keyword(token: &Token) -> bool {
    matches!(token.reserved(), "SELECT" | "WITH" | "TABLE" | "VALUES")
}

pub(super) fn is_at_query_keyword(c: &Cursor) -> bool {
    is_query_keyword(c.peek())
}

/// Returns whether a query comes next, in a position where the only alternative is a list of columns.
pub(crate) fn starts_query(c: &Cursor) -> bool {
    is_at_query_keyword(c)
        || c.peek_symbol(Symbol::LParen)
            && (c.peek_at(1).is(Symbol::LParen) || is_query_keyword(c.peek_at(1)))
}

/// Returns whether the next token continues a query after its first operand.
pub(super) fn continues_query(c: &Cursor) -> bool {
    matches!(
        c.peek().reserved(),
        "UNION" | "EXCEPT" | "INTERSECT" | "ORDER" | "LIMIT" | "FOR" | "LOCK" | "INTO"
    )
}

/// Parses a query whose text the enclosing statement stores or logs.
pub(crate) fn query_text(c: &mut Cursor, owner: QueryOwner) -> Parse<QueryText> {
    let (start, params) = (c.offset(), c.facts.params);
    let statement = Arc::new(Statement::Query(respelled(c, |c| query(c, owner))?));
    if owner == QueryOwner::View && c.facts.params > params {
        return Err(Error::view_select_variable().into());
    }
    let span = c.span_from(start);
    match String::from_utf8(c.lexed.excerpt(c.text, span)) {
        Ok(text) => Ok(QueryText {
            statement,
            text,
            span,
        }),
        Err(_) => unsupported(
            "non-UTF-8 string literals in the query of this statement; write them as x'..' instead",
        ),
    }
}

pub(super) fn subquery(c: &mut Cursor) -> Parse<Box<Query>> {
    c.parenthesized(|c| query(c, QueryOwner::Other))
}

pub(super) fn query(c: &mut Cursor, owner: QueryOwner) -> Parse<Box<Query>> {
    c.nested(|c| {
        let with = c.after("WITH", with)?;
        query_with(c, with, owner)
    })
}

/// Continues a query after its WITH clause.
pub(super) fn query_with(c: &mut Cursor, with: Option<With>, owner: QueryOwner) -> Parse<Box<Query>> {
    let first = block(c, owner)?;
    let mut query = rest_of_query(c, first, owner)?;
    query.with = with;
    Ok(query)
}

/// Continues a subquery after its first operand.
pub(super) fn query_after(c: &mut Cursor, first: QueryBody) -> Parse<Box<Query>> {
    c.nested(|c| rest_of_query(c, first, QueryOwner::Other))
}

pub(super) fn with(c: &mut Cursor) -> Parse<With> {
    let recursive = c.word("RECURSIVE");
    let ctes = c.list(|c| {
        let start = c.offset();
        let (name, columns) = (name(c)?, column_list(c)?);
        c.expect_word("AS")?;
        Ok(Cte {
            name,
            columns,
            query: subquery(c)?.into(),
            span: c.span_from(start),
        })
    })?;
    Ok(With { recursive, ctes })
}

fn block(c: &mut Cursor, owner: QueryOwner) -> Parse<QueryBody> {
    if c.peek_symbol(Symbol::LParen) {
        c.parenthesized(|c| query(c, owner)).map(QueryBody::Parenthesized)
    } else if c.any_word(&["VALUES", "VALUE"]).is_some() {
        c.list(row).map(QueryBody::Values)
    } else {
        select(c, owner).map(QueryBody::Select)
    }
}

fn compound(first: QueryBody, rest: Vec<SetOperation>) -> Parse<QueryBody> {
    if rest.is_empty() {
        return Ok(first);
    }
    // A run of one associative operator is one level of the plan, and any other operator adds a level.
    let adds_level = |pair: &&[SetOperation]| {
        pair[1].op == SetOp::Except || (pair[0].op, pair[0].all) != (pair[1].op, pair[1].all)
    };
    if rest.windows(2).filter(adds_level).count() > MAX_HEIGHT {
        return Err(ParseFailure::TooDeep);
    }
    Ok(QueryBody::Compound {
        first: Box::new(first),
        rest,
    })
}

fn keeps_duplicates(c: &mut Cursor) -> bool {
    c.any_word(&["ALL", "DISTINCT", "DISTINCTROW"]) == Some("ALL")
}

fn intersections(c: &mut Cursor, first: QueryBody, owner: QueryOwner) -> Parse<QueryBody> {
    let mut rest = Vec::new();
    while c.word("INTERSECT") {
        rest.push(SetOperation {
            op: SetOp::Intersect,
            all: keeps_duplicates(c),
            operand: block(c, owner)?,
        });
    }
    compound(first, rest)
}

fn rest_of_query(c: &mut Cursor, first: QueryBody, owner: QueryOwner) -> Parse<Box<Query>> {
    if !matches!(c.peek(), Token::Word(..)) {
        return Ok(Box::new(first.into()));
    }
    let first = intersections(c, first, owner)?;
    let mut rest = Vec::new();
    while let Some(word) = c
        .any_word(&["UNION", "EXCEPT"])
        .or_else(|| c.old_words(&["MINUS"]).then_some("EXCEPT"))
    {
        let op = if word == "UNION" {
            SetOp::Union
        } else {
            SetOp::Except
        };
        let all = keeps_duplicates(c);
        // The rows of an INSERT cannot follow its query.
        if owner == QueryOwner::Insert && !c.is_old() && !c.peek_word_at(1, "ROW") && c.word("VALUES") {
            return c.stop();
        }
        let operand = block(c, owner)?;
        rest.push(SetOperation {
            op,
            all,
            operand: intersections(c, operand, owner)?,
        });
    }
    let mut query = Box::new(Query::from(compound(first, rest)?));
    old_syntax::early_into(c, owner)?;
    query.order_by = order_by(c)?;
    old_syntax::early_into(c, owner)?;
    query.limit = limit(c)?;
    into(c, owner)?;
    while let Some(lock) = lock(c)? {
        query.locks.push(lock);
    }
    if c.is_old() && query.limit.is_none() {
        query.limit = limit(c)?;
    }
    into(c, owner)?;
    Ok(query)
}

/// Parses an optional INTO clause.
pub(super) fn into(c: &mut Cursor, owner: QueryOwner) -> Parse<()> {
    if !c.word("INTO") {
        return Ok(());
    }
    let first = c.index() - 1;
    let is_file = c.peek().is_any_word(&["OUTFILE", "DUMPFILE"]) && matches!(c.peek_at(1), Token::String(_));
    let variables = if is_file {
        Vec::new()
    } else {
        c.list(variable_name)?
    };
    if let Some(VariableName::Local(qualifier)) = variables.last()
        && c.peek_symbol(Symbol::Dot)
    {
        return Err(Error::undeclared_variable(qualifier).into());
    }
    match owner {
        QueryOwner::View => Err(Error::view_select_clause("INTO").into()),
        QueryOwner::Insert | QueryOwner::Other => Err(Error::misplaced_into_clause().into()),
        QueryOwner::Statement if !c.facts.into.is_empty() => Err(Error::multiple_into_clauses().into()),
        QueryOwner::Statement if is_file => unsupported("SELECT ... INTO a file"),
        QueryOwner::Statement => {
            c.facts.into = variables;
            c.facts.outside_digest = Some(first..c.index());
            Ok(())
        }
    }
}

/// Parses an optional ORDER BY clause. NULLS FIRST and NULLS LAST are extensions.
pub(super) fn order_by(c: &mut Cursor) -> Parse<Vec<OrderItem>> {
    if !c.word("ORDER") {
        return Ok(Vec::new());
    }
    c.expect_word("BY")?;
    c.list(|c| {
        Ok(OrderItem {
            expr: expr(c)?,
            descending: c.any_word(&["ASC", "DESC"]) == Some("DESC"),
            nulls_first: c.after("NULLS", |c| Ok(c.expect_any_word(&["FIRST", "LAST"])? == "FIRST"))?,
        })
    })
}

/// Parses an optional LIMIT clause.
fn limit(c: &mut Cursor) -> Parse<Option<Box<Limit>>> {
    if c.is_old() {
        return old_syntax::limit(c);
    }
    c.after("LIMIT", |c| {
        let first = limit_value(c)?;
        let (offset, count) = match c.comma() {
            true => (Some(first), limit_value(c)?),
            false => (c.after("OFFSET", limit_value)?, first),
        };
        Ok(Box::new(Limit { count, offset }))
    })
}

pub(super) fn limit_value(c: &mut Cursor) -> Parse<Expr> {
    match c.peek() {
        Token::Number(_) => c.unsigned().map(Expr::number),
        Token::Symbol(Symbol::Question) => operand(c),
        _ => c.identifier().map(Expr::column),
    }
}

/// Parses an optional locking clause. As an extension, LOCK IN SHARE MODE takes the options of FOR SHARE.
fn lock(c: &mut Cursor) -> Parse<Option<Lock>> {
    let for_update = match c.any_word(&["FOR", "LOCK"]) {
        Some("FOR") => c.expect_any_word(&["UPDATE", "SHARE"])? == "UPDATE",
        Some(_) => c.expect_words(&["IN", "SHARE", "MODE"]).map(|()| false)?,
        None => return Ok(None),
    };
    let tables = c.after("OF", |c| c.list(starred_table_name))?.unwrap_or_default();
    let wait = match c.any_word(&["NOWAIT", "SKIP"]) {
        Some("NOWAIT") => LockWait::Nowait,
        Some(_) => c.expect_word("LOCKED").map(|()| LockWait::SkipLocked)?,
        None => LockWait::Wait,
    };
    Ok(Some(Lock {
        for_update,
        tables,
        wait,
    }))
}
