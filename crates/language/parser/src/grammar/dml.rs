//! Parses INSERT, REPLACE, UPDATE and DELETE.

use super::name::{column_list, column_ref, name, starred_table_name};
use super::old_syntax;
use super::operand::value;
use super::operator::expr;
use super::query::{QueryOwner, limit_value, order_by, query, query_with, starts_query, with};
use super::rows::insert_rows;
use super::select::hints;
use super::table::{named_table, partitions, table_ref};
use crate::cursor::{Cursor, Parse};
use crate::sql::*;
use crate::token::Symbol;

/// Returns whether the statement at the cursor is a query or a DML statement.
pub(crate) fn starts_statement(c: &Cursor) -> bool {
    starts_query(c)
        || c.peek_symbol(Symbol::LParen)
        || matches!(c.peek().reserved(), "INSERT" | "REPLACE" | "UPDATE" | "DELETE")
}

pub(super) fn statement(c: &mut Cursor) -> Parse<Box<Statement>> {
    c.nested(|c| {
        let with = c.after("WITH", with)?;
        Ok(Box::new(match c.peek().reserved() {
            "INSERT" | "REPLACE" if with.is_none() => Statement::Insert(insert(c)?),
            "UPDATE" => Statement::Update(update(c, with)?),
            "DELETE" => Statement::Delete(delete(c, with)?),
            _ => Statement::Query(query_with(c, with, QueryOwner::Statement)?),
        }))
    })
}

/// Parses IGNORE and modifiers that InnoDB also disregards, in any order, and returns whether IGNORE is present.
fn modifiers(c: &mut Cursor, for_myisam: &[&'static str]) -> bool {
    let mut ignore = false;
    loop {
        if c.word("IGNORE") {
            ignore = true;
        } else if c.any_word(for_myisam).is_none() {
            return ignore;
        }
    }
}

fn assignment(c: &mut Cursor) -> Parse<Assignment> {
    let column = column_ref(c)?;
    c.expect_assignment()?;
    Ok(Assignment {
        column,
        value: value(c)?,
    })
}

fn insert(c: &mut Cursor) -> Parse<Box<Insert>> {
    let mut replace = c.any_word(&["INSERT", "REPLACE"]) == Some("REPLACE")
        || c.old_words(&["REPLACE"])
        || c.old_words(&["OR", "REPLACE"]);
    while let Some(word) = c.any_word(&["LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED"]) {
        // Priorities apply only to storage engines that lock whole tables.
        if word == "DELAYED" {
            c.ignore(word);
        }
    }
    let ignore = c.word("IGNORE") | old_syntax::conflict_action(c)?;
    c.word("INTO");
    let mut table = named_table(c)?;
    let (columns, source) = if c.word("SET") {
        let (columns, row) = c
            .list(assignment)?
            .into_iter()
            .map(|one| (one.column, one.value))
            .unzip();
        (
            columns,
            InsertSource::Rows {
                rows: vec![row],
                packed: None,
            },
        )
    } else {
        let has_columns = c.peek_symbol(Symbol::LParen) && !starts_query(c);
        let columns = if has_columns {
            c.parenthesized_list(true, column_ref)?
        } else {
            Vec::new()
        };
        if c.is_old() && table.partitions.is_empty() {
            table.partitions = partitions(c)?;
        }
        match c.any_word(&["VALUES", "VALUE"]) {
            Some(_) => (columns, insert_rows(c)?),
            None => (columns, InsertSource::Query(query(c, QueryOwner::Insert)?)),
        }
    };
    let (mut row_alias, mut on_duplicate) = (None, Vec::new());
    if !replace || c.is_old() {
        let ends_with_rows = match &source {
            InsertSource::Query(query) => matches!(query.body, QueryBody::Parenthesized(_)),
            InsertSource::Rows { .. } => true,
        };
        c.require(ends_with_rows || !c.peek_word("AS"))?;
        row_alias = c.after("AS", |c| {
            Ok(RowAlias {
                name: name(c)?,
                columns: column_list(c)?,
            })
        })?;
        if c.word("ON") {
            c.expect_words(&["DUPLICATE", "KEY", "UPDATE"])?;
            on_duplicate = c.list(assignment)?;
        }
        // In earlier releases, REPLACE with ON DUPLICATE KEY UPDATE was an INSERT.
        replace &= on_duplicate.is_empty();
        row_alias.take_if(|_| replace);
    }
    Ok(Box::new(Insert {
        replace,
        ignore,
        table,
        columns,
        source,
        row_alias,
        on_duplicate,
        returning: returning(c)?,
    }))
}

fn update(c: &mut Cursor, with: Option<With>) -> Parse<Box<Update>> {
    c.skip(1);
    let hints = hints(c);
    let ignore = modifiers(c, &["LOW_PRIORITY"]) | old_syntax::conflict_action(c)? | c.old_words(&["IGNORE"]);
    let tables = c.list(table_ref)?;
    c.expect_word("SET")?;
    Ok(Box::new(Update {
        with,
        hints,
        ignore,
        tables,
        assignments: c.list(assignment)?,
        filter: c.after("WHERE", expr)?,
        order_by: order_by(c)?,
        limit: c.after("LIMIT", limit_value)?,
    }))
}

fn delete(c: &mut Cursor, with: Option<With>) -> Parse<Box<Delete>> {
    c.skip(1);
    let hints = hints(c);
    let ignore = modifiers(c, &["LOW_PRIORITY", "QUICK"]);
    let (targets, tables) = if c.word("FROM") {
        delete_from(c)?
    } else {
        let targets = c.list(starred_table_name)?;
        c.expect_word("FROM")?;
        (targets, c.list(table_ref)?)
    };
    let filter = c.after("WHERE", expr)?;
    let (order_by, limit) = if targets.is_empty() {
        let order_by = order_by(c)?;
        old_syntax::unlimited(c);
        (order_by, c.after("LIMIT", limit_value)?)
    } else {
        (Vec::new(), None)
    };
    Ok(Box::new(Delete {
        returning: if targets.is_empty() {
            returning(c)?
        } else {
            Vec::new()
        },
        with,
        hints,
        ignore,
        targets,
        tables,
        filter,
        order_by,
        limit,
    }))
}

fn returning(c: &mut Cursor) -> Parse<Vec<crate::sql::SelectItem>> {
    Ok(c.after("RETURNING", |c| {
        c.list(|c| super::select::item(c, QueryOwner::Insert))
    })?
    .unwrap_or_default())
}

/// Parses `table` or `targets USING tables` after DELETE FROM, and returns the targets and the tables.
fn delete_from(c: &mut Cursor) -> Parse<(Vec<TableName>, Vec<TableRef>)> {
    c.require(!starts_query(c))?;
    let mut listed = c.list(|c| {
        let table = table_ref(c)?;
        let is_name = matches!(&table, TableRef::Named(table) if table.alias.is_none());
        if (is_name || c.is_old()) && c.symbol(Symbol::Dot) {
            c.expect(Symbol::Star)?;
        }
        Ok(table)
    })?;
    if c.peek_word("USING") {
        let target = |table| match table {
            TableRef::Named(table) if table.alias.is_none() && table.partitions.is_empty() || c.is_old() => {
                Ok(table.name)
            }
            _ => c.stop(),
        };
        let targets = listed.into_iter().map(target).collect::<Parse<_>>()?;
        c.skip(1);
        return Ok((targets, c.list(table_ref)?));
    }
    if let [TableRef::Named(only)] = &mut listed[..] {
        // Unlike in a query, PARTITION follows the alias. The other order and index hints are extensions.
        if only.partitions.is_empty() {
            only.partitions = partitions(c)?;
        }
        return Ok((Vec::new(), listed));
    }
    Ok((vec![old_syntax::deleted_table(c, &listed)?], listed))
}
