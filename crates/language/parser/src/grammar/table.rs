//! Parses tables and joins.

use ilmenite_error::Error;

use super::json::json_table;
use super::name::{any_name, column_list, column_ref, name, table_alias, table_name};
use super::old_syntax;
use super::operator::expr;
use super::query::{QueryOwner, continues_query, is_at_query_keyword, query, query_after, subquery};
use crate::cursor::{Cursor, Parse};
use crate::sql::*;
use crate::token::Symbol;

/// Parses a table and the joins that follow it, up to a comma.
pub(super) fn table_ref(c: &mut Cursor) -> Parse<TableRef> {
    c.nested(|c| {
        let first = factor(c)?;
        joins(c, first)
    })
}

/// A join without its left operand.
struct JoinStep {
    kind: JoinKind,
    right: TableRef,
    condition: Option<JoinCondition>,
}

fn apply(
    left: TableRef,
    JoinStep {
        kind,
        right,
        condition,
    }: JoinStep,
) -> TableRef {
    TableRef::Join(Box::new(Join {
        kind,
        left,
        right,
        condition,
    }))
}

/// Parses the joins after `first`. A condition belongs to the nearest join that has none, and the joins
/// between the two become its right operand: `a JOIN b JOIN c ON x ON y` is `a JOIN (b JOIN c ON x) ON y`. All
/// other joins apply from left to right.
fn joins(c: &mut Cursor, first: TableRef) -> Parse<TableRef> {
    let mut steps: Vec<JoinStep> = Vec::new();
    loop {
        let start = c.offset();
        if let Some((kind, is_natural)) = join_operator(c)? {
            steps.push(JoinStep {
                kind,
                right: c.nested(factor)?,
                condition: is_natural.then(|| JoinCondition::Natural(c.span_from(start))),
            });
            c.add_levels(1)?;
        } else if let Some(open) = steps.iter().rposition(|step| step.condition.is_none())
            && let Some(condition) = join_condition(c)?
        {
            let JoinStep { kind, right, .. } = steps.remove(open);
            let right = steps.drain(open..).fold(right, apply);
            steps.push(JoinStep {
                kind,
                right,
                condition: Some(condition),
            });
        } else {
            break;
        }
    }
    for step in &mut steps {
        if step.condition.is_none() && matches!(step.kind, JoinKind::Left | JoinKind::Right) {
            c.require(c.is_old())?;
            step.condition = Some(JoinCondition::On(Expr::Literal(Literal::Bool(true))));
        }
    }
    Ok(steps.into_iter().fold(first, apply))
}

/// Parses the keywords of a join, and returns its kind and whether it is NATURAL.
fn join_operator(c: &mut Cursor) -> Parse<Option<(JoinKind, bool)>> {
    old_syntax::before_join(c);
    let is_natural = c.word("NATURAL");
    let word = c.peek().reserved();
    let kind = match word {
        "JOIN" | "INNER" => JoinKind::Inner,
        "CROSS" if !is_natural => JoinKind::Inner,
        "STRAIGHT_JOIN" => JoinKind::Straight,
        "LEFT" => JoinKind::Left,
        "RIGHT" => JoinKind::Right,
        _ => return c.require(!is_natural).map(|()| None),
    };
    c.skip(1);
    if matches!(kind, JoinKind::Left | JoinKind::Right) {
        c.word("OUTER");
    }
    if !word.ends_with("JOIN") {
        c.expect_word("JOIN")?;
    }
    Ok(Some((kind, is_natural)))
}

fn join_condition(c: &mut Cursor) -> Parse<Option<JoinCondition>> {
    if c.word("ON") {
        return Ok(Some(JoinCondition::On(expr(c)?)));
    }
    let column = |c: &mut Cursor| {
        if c.is_old() {
            Ok(column_ref(c)?.name)
        } else {
            name(c)
        }
    };
    c.after("USING", |c| {
        c.parenthesized_list(false, column).map(JoinCondition::Using)
    })
}

fn factor(c: &mut Cursor) -> Parse<TableRef> {
    if c.peek_symbol(Symbol::LParen) {
        let group = group(c)?;
        aliased(c, group)
    } else if c.symbol(Symbol::LBrace) {
        c.expect_word("OJ")?;
        let first = table_ref(c)?;
        let tables = cross_product(c, first)?;
        c.expect(Symbol::RBrace)?;
        aliased(c, TableGroup::Tables(tables))
    } else if let Some(query) = c.after("LATERAL", subquery)? {
        derived(c, query, true)
    } else if c.peek_at(1).is(Symbol::LParen) && c.word("JSON_TABLE") {
        Ok(TableRef::JsonTable(Box::new(json_table(c)?)))
    } else {
        let mut table = Box::new(named_table(c)?);
        table_options(c, &mut table)?;
        Ok(TableRef::Named(table))
    }
}

/// The content of a pair of parentheses in FROM.
enum TableGroup {
    Query(Box<Query>),
    Tables(TableRef),
}

fn group(c: &mut Cursor) -> Parse<TableGroup> {
    c.parenthesized(|c| {
        if is_at_query_keyword(c) {
            return query(c, QueryOwner::Other).map(TableGroup::Query);
        }
        let first = match c
            .peek_symbol(Symbol::LParen)
            .then(|| c.nested(group))
            .transpose()?
        {
            Some(TableGroup::Query(first)) if continues_query(c) || c.peek_symbol(Symbol::RParen) => {
                return query_after(c, QueryBody::Parenthesized(first)).map(TableGroup::Query);
            }
            Some(inner) => aliased(c, inner).and_then(|first| joins(c, first))?,
            None => table_ref(c)?,
        };
        cross_product(c, first).map(TableGroup::Tables)
    })
}

/// Parses the rest of a comma-separated list inside parentheses.
fn cross_product(c: &mut Cursor, mut tables: TableRef) -> Parse<TableRef> {
    while c.comma() {
        tables = apply(
            tables,
            JoinStep {
                kind: JoinKind::Inner,
                right: table_ref(c)?,
                condition: None,
            },
        );
        c.add_levels(1)?;
    }
    Ok(tables)
}

fn aliased(c: &mut Cursor, group: TableGroup) -> Parse<TableRef> {
    match group {
        TableGroup::Query(query) => derived(c, query, false),
        TableGroup::Tables(TableRef::Named(mut table)) if c.is_old() && table.alias.is_none() => {
            table_options(c, &mut table)?;
            Ok(TableRef::Named(table))
        }
        TableGroup::Tables(tables) => Ok(tables),
    }
}

fn derived(c: &mut Cursor, query: Box<Query>, lateral: bool) -> Parse<TableRef> {
    let (alias, columns) = (table_alias(c)?, column_list(c)?);
    let alias = alias.ok_or_else(Error::derived_must_have_alias)?;
    old_syntax::after_table_alias(c)?;
    Ok(TableRef::Derived(Box::new(DerivedTable {
        lateral,
        query,
        alias,
        columns,
    })))
}

/// Parses `[database.]table [PARTITION (…)]`.
pub(super) fn named_table(c: &mut Cursor) -> Parse<NamedTable> {
    let start = c.offset();
    let mut table = NamedTable::from(table_name(c)?);
    table.span = c.span_from(start);
    table.partitions = partitions(c)?;
    Ok(table)
}

pub(super) fn partitions(c: &mut Cursor) -> Parse<Vec<String>> {
    Ok(c.after("PARTITION", |c| c.parenthesized_list(c.is_old(), name))?
        .unwrap_or_default())
}

/// Parses the alias and the index hints of a table.
fn table_options(c: &mut Cursor, table: &mut NamedTable) -> Parse<()> {
    old_syntax::before_table_alias(c)?;
    table.alias = table_alias(c)?;
    old_syntax::after_table_alias(c)?;
    let kinds = [IndexHintKind::Use, IndexHintKind::Force, IndexHintKind::Ignore];
    while let Some(kind) = kinds.into_iter().find(|kind| c.word(kind.as_str())) {
        c.expect_any_word(&["INDEX", "KEY"])?;
        let scope = c.after("FOR", |c| {
            match c.expect_any_word(&["JOIN", "ORDER", "GROUP"])? {
                "JOIN" => Ok(IndexHintScope::Join),
                "ORDER" => c.expect_word("BY").map(|()| IndexHintScope::OrderBy),
                _ => c.expect_word("BY").map(|()| IndexHintScope::GroupBy),
            }
        })?;
        let index = |c: &mut Cursor| {
            if c.peek_word("PRIMARY") {
                any_name(c)
            } else {
                name(c)
            }
        };
        let indexes = c.parenthesized_list(kind == IndexHintKind::Use || c.is_old(), index)?;
        if kind == IndexHintKind::Use || !indexes.is_empty() {
            table.index_hints.push(IndexHint { kind, scope, indexes });
        }
    }
    old_syntax::after_table_alias(c)
}
