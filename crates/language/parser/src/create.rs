//! Parses CREATE and DROP statements.

use super::account;
use super::ast::*;
use super::column;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::features::refused_statement;
use super::foreign_key::foreign_key;
use super::index::{create_index, index_name, key, online_options, starts_key};
use super::options::{database_options, table_options};
use super::partition::partition_by;
use super::role;
use super::sequence::sequence;
use super::stored_programs;
use super::view;
use crate::grammar::{QueryOwner, query_text, starts_query};
use crate::token::Symbol;
use ilmenite_error::Error;

pub(crate) fn create(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("CREATE")?;
    c.source.replaces = !view::is_next(c) && c.source_words(&["OR", "REPLACE"]);
    if c.any_word(&["DATABASE", "SCHEMA"]).is_some() {
        let if_not_exists = c.if_not_exists();
        let name = c.identifier()?;
        return Ok(Ddl::CreateDatabase {
            name,
            if_not_exists,
            options: database_options(c)?,
        }
        .into());
    }
    if c.peek_word("USER") {
        return account::create_user(c);
    }
    if c.word("ROLE") {
        return role::create_role(c);
    }
    let global = c.words(&["GLOBAL", "TEMPORARY"]);
    let temporary = c.word("TEMPORARY");
    if c.word("TABLE") {
        let mut table = create_table(c, temporary)?;
        // MySQL logs the definition of CREATE TABLE … SELECT with this suffix, and then the rows.
        c.source_words(&["START", "TRANSACTION"]);
        if global {
            ends_with_transaction(c, &table)?;
            table.global = true;
        }
        return Ok(Ddl::CreateTable(table).into());
    }
    if temporary || global {
        return c.stop();
    }
    if let Some(index) = create_index(c)? {
        return Ok(index.into());
    }
    if view::is_next(c) {
        return Ok(view::view(c, false)?.into());
    }
    if c.word("SEQUENCE") {
        return Ok(sequence(c, false)?.into());
    }
    c.words(&["OR", "REPLACE"]);
    match refused_statement(c, "CREATE ") {
        Some(name) => Err(ParseFailure::Error(Error::not_supported_yet(name))),
        None => c.stop(),
    }
}

/// Parses `ON COMMIT DELETE ROWS` of a global temporary table.
fn ends_with_transaction(c: &mut Cursor, table: &CreateTable) -> Parse<()> {
    c.expect_words(&["ON", "COMMIT"])?;
    let refused = match c.any_word(&["DELETE", "PRESERVE"]) {
        Some("DELETE") if table.like.is_some() => "CREATE GLOBAL TEMPORARY TABLE ... LIKE",
        Some("DELETE") if table.select.is_some() => "CREATE GLOBAL TEMPORARY TABLE ... SELECT",
        Some("DELETE") => return c.expect_word("ROWS"),
        Some(_) => "ON COMMIT PRESERVE ROWS",
        None => return c.stop(),
    };
    Err(ParseFailure::Error(Error::not_supported_yet(refused)))
}

fn create_table(c: &mut Cursor, temporary: bool) -> Parse<CreateTable> {
    let if_not_exists = c.if_not_exists();
    let mut found = CreateTable {
        table: c.table_name()?,
        temporary,
        global: false,
        if_not_exists,
        like: None,
        columns: Vec::new(),
        indexes: Vec::new(),
        foreign_keys: Vec::new(),
        checks: Vec::new(),
        options: TableOptions::default(),
        partition: None,
        select: None,
        on_duplicate: None,
    };
    if c.word("LIKE") {
        found.like = Some(c.table_name()?);
        return Ok(found);
    }
    if c.peek_symbol(Symbol::LParen) && c.peek_word_at(1, "LIKE") {
        c.symbol(Symbol::LParen);
        c.word("LIKE");
        found.like = Some(c.table_name()?);
        c.expect(Symbol::RParen)?;
        return Ok(found);
    }
    if c.peek_symbol(Symbol::LParen) && !starts_query(c) {
        c.symbol(Symbol::LParen);
        loop {
            element(c, &mut found)?;
            if !c.comma() {
                break;
            }
        }
        c.expect(Symbol::RParen)?;
    }
    table_options(c, &mut found.options)?;
    if c.words(&["PARTITION", "BY"]) {
        found.partition = Some(partition_by(c)?);
    }
    found.on_duplicate = match c.any_word(&["IGNORE", "REPLACE"]) {
        Some("IGNORE") => Some(OnDuplicate::Ignore),
        Some(_) => Some(OnDuplicate::Replace),
        None => None,
    };
    c.word("AS");
    if starts_query(c) || c.peek_symbol(Symbol::LParen) {
        found.select = Some(query_text(c, QueryOwner::Other)?);
    }
    Ok(found)
}

/// Parses one element of a table definition: a column, an index or a constraint.
fn element(c: &mut Cursor, table: &mut CreateTable) -> Parse<()> {
    let mut constraint_name = None;
    if c.word("CONSTRAINT") {
        let named = !["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]
            .iter()
            .any(|w| c.peek_word(w));
        if named {
            constraint_name = Some(c.identifier()?);
        }
    } else if !starts_key(c) && !c.peek_word("FOREIGN") && !c.peek_word("CHECK") {
        let mut column = column::column_def(c)?;
        table.checks.append(&mut column.checks);
        table.columns.push(column);
        let keys_before = table.indexes.len();
        table.foreign_keys.extend(
            c.source
                .inline_keys
                .drain(..)
                .map(|key| ForeignKeyDef { keys_before, ..key }),
        );
        return Ok(());
    }
    if c.peek_word("FOREIGN") {
        let key = foreign_key(c, constraint_name, table.indexes.len())?;
        table.foreign_keys.push(key);
    } else if c.peek_word("CHECK") {
        table.checks.push(column::check(c, constraint_name)?);
    } else if starts_key(c) {
        let mut index = key(c)?;
        if index.name.is_none() && index.kind != IndexKind::Primary {
            index.name = constraint_name;
        }
        table.indexes.push(index);
    } else {
        return c.stop();
    }
    Ok(())
}

pub(crate) fn drop(c: &mut Cursor) -> Parse<Statement> {
    c.expect_word("DROP")?;
    if c.any_word(&["DATABASE", "SCHEMA"]).is_some() {
        let if_exists = c.if_exists();
        return Ok(Ddl::DropDatabase {
            name: c.identifier()?,
            if_exists,
        }
        .into());
    }
    if c.peek_word("USER") {
        return account::drop_user(c);
    }
    if c.word("ROLE") {
        return role::drop_role(c);
    }
    if let Some(statement) = stored_programs::drop(c)? {
        return Ok(statement);
    }
    let global = c.words(&["GLOBAL", "TEMPORARY"]);
    let temporary = c.word("TEMPORARY");
    if c.any_word(&["TABLE", "TABLES"]).is_some() {
        let if_exists = c.if_exists();
        let tables = c.table_names()?;
        c.source_lock_wait();
        c.any_word(&["RESTRICT", "CASCADE"]);
        return Ok(Ddl::DropTables {
            tables,
            if_exists,
            temporary,
            global,
        }
        .into());
    }
    if c.word("VIEW") {
        let if_exists = c.if_exists();
        let views = c.table_names()?;
        c.any_word(&["RESTRICT", "CASCADE"]);
        return Ok(Ddl::DropViews { views, if_exists }.into());
    }
    if c.word("SEQUENCE") {
        let if_exists = c.if_exists();
        let sequences = c.table_names()?;
        return Ok(Ddl::DropSequences { sequences, if_exists }.into());
    }
    if c.word("INDEX") {
        let if_exists = c.if_exists();
        let name = index_name(c)?;
        c.expect_word("ON")?;
        let table = c.table_name()?;
        let online = online_options(c)?;
        return Ok(Ddl::DropIndex {
            table,
            name,
            if_exists,
            online,
        }
        .into());
    }
    if c.words(&["PREPARE"]) {
        return Ok(Statement::Deallocate {
            name: c.identifier()?.to_lowercase(),
        });
    }
    c.stop()
}
