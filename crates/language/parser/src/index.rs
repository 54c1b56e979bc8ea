//! Parses index definitions in CREATE TABLE, ALTER TABLE and CREATE INDEX, and the online DDL options
//! ALGORITHM and LOCK.

use super::ast::*;
use super::column;
use super::cursor::{Cursor, Parse, ParseFailure};
use crate::token::Symbol;
use ilmenite_error::Error;

pub(crate) fn starts_key(c: &Cursor) -> bool {
    ["PRIMARY", "UNIQUE", "INDEX", "KEY", "FULLTEXT", "SPATIAL"]
        .iter()
        .any(|word| c.peek_word(word))
        || starts_vector_index(c)
}

/// Returns whether the `VECTOR INDEX` of MariaDB and TiDB comes next. A column may also be named `vector`.
fn starts_vector_index(c: &Cursor) -> bool {
    c.peek_word("VECTOR")
        && (c.peek_word_at(1, "INDEX") || c.peek_word_at(1, "KEY") || c.peek_at(1).is(Symbol::LParen))
}

/// Parses MariaDB's option `M` or `DISTANCE`, whose name and value may be quoted.
fn vector_option(c: &mut Cursor, index: &mut IndexDef) -> Parse<bool> {
    let is_online_option = c.peek_word("ALGORITHM") || c.peek_word("LOCK");
    if !matches!(index.kind, IndexKind::Vector(_)) || is_online_option || !c.peek_at(1).is(Symbol::Eq) {
        return Ok(false);
    }
    let name = c.identifier()?.to_ascii_uppercase();
    c.expect(Symbol::Eq)?;
    if name == "M" {
        c.unsigned().map(drop).or_else(|_| c.string().map(drop))?;
        c.ignore("M");
        return Ok(true);
    }
    let value = c.name_or_string()?.to_ascii_lowercase();
    index.kind = IndexKind::Vector(Some(match (name.as_str(), value.as_str()) {
        ("DISTANCE", "euclidean") => VectorDistance::Euclidean,
        ("DISTANCE", "cosine") => VectorDistance::Cosine,
        ("DISTANCE", "inner_product") => VectorDistance::InnerProduct,
        _ => {
            let expected = "expected DISTANCE=euclidean, cosine or inner_product";
            return Err(ParseFailure::Error(Error::wrong_arguments(format!(
                "VECTOR INDEX: {expected}, not {name}={value}"
            ))));
        }
    }));
    Ok(true)
}

/// Parses `[UNIQUE | FULLTEXT | SPATIAL | VECTOR] {INDEX | KEY} [IF NOT EXISTS] [name] [USING …] (parts)
/// options` or `PRIMARY KEY …`.
pub(crate) fn key(c: &mut Cursor) -> Parse<IndexDef> {
    let kind = if c.word("PRIMARY") {
        c.expect_word("KEY")?;
        c.source_condition();
        IndexKind::Primary
    } else if c.word("UNIQUE") {
        c.any_word(&["INDEX", "KEY"]);
        IndexKind::Unique
    } else if c.word("FULLTEXT") {
        c.any_word(&["INDEX", "KEY"]);
        IndexKind::Fulltext
    } else if c.word("SPATIAL") {
        c.any_word(&["INDEX", "KEY"]);
        IndexKind::Spatial
    } else if c.word("VECTOR") {
        c.any_word(&["INDEX", "KEY"]);
        IndexKind::Vector(None)
    } else if c.any_word(&["INDEX", "KEY"]).is_some() {
        IndexKind::Plain
    } else {
        return c.stop();
    };
    let if_not_exists = c.if_not_exists();
    let named = !c.peek_symbol(Symbol::LParen) && !c.peek_word("USING") && !c.peek_word("TYPE");
    let name = if named { Some(c.identifier()?) } else { None };
    let mut index = IndexDef {
        kind,
        name: name.filter(|_| kind != IndexKind::Primary),
        if_not_exists,
        ..IndexDef::default()
    };
    index_type(c, &mut index)?;
    index_parts(c, &mut index)?;
    index_options(c, &mut index)?;
    Ok(index)
}

fn index_type(c: &mut Cursor, index: &mut IndexDef) -> Parse<()> {
    if matches!(index.kind, IndexKind::Vector(_)) && c.words(&["USING", "HNSW"]) {
        c.ignore("USING HNSW");
    } else if c.any_word(&["USING", "TYPE"]).is_some() {
        match c.any_word(&["BTREE", "HASH", "RTREE"]) {
            Some("BTREE") => index.using_btree = true,
            Some(other) => c.ignore(&format!("USING {other}")),
            None => return c.stop(),
        }
    }
    Ok(())
}

fn index_parts(c: &mut Cursor, index: &mut IndexDef) -> Parse<()> {
    c.expect(Symbol::LParen)?;
    let is_fulltext = index.kind == IndexKind::Fulltext;
    index.parts = c.list(|c| {
        if c.peek_symbol(Symbol::LParen) {
            let (expr, text) = c.parenthesized(column::table_expression)?;
            return Ok(IndexPartDef::Expression {
                text,
                expr,
                descending: c.any_word(&["ASC", "DESC"]) == Some("DESC"),
            });
        }
        let name = c.identifier()?;
        let mut length = None;
        if c.symbol(Symbol::LParen) {
            length = Some(c.unsigned()?);
            c.expect(Symbol::RParen)?;
        }
        if is_fulltext && (c.peek_word("ASC") || c.peek_word("DESC")) {
            let error = Error::wrong_usage("spatial/fulltext/hash index", "explicit index order");
            return Err(ParseFailure::Error(error));
        }
        Ok(IndexPartDef::Column {
            name,
            length,
            descending: c.any_word(&["ASC", "DESC"]) == Some("DESC"),
        })
    })?;
    c.expect(Symbol::RParen)
}

/// Parses an index's optional visibility, and returns whether it is invisible.
pub(crate) fn invisibility(c: &mut Cursor) -> Option<bool> {
    if c.word("VISIBLE") || c.words(&["NOT", "IGNORED"]) {
        return Some(false);
    }
    (c.word("INVISIBLE") || c.word("IGNORED")).then_some(true)
}

fn index_options(c: &mut Cursor, index: &mut IndexDef) -> Parse<()> {
    loop {
        if c.word("COMMENT") {
            index.comment = c.string()?;
        } else if let Some(invisible) = invisibility(c) {
            index.invisible = invisible;
        } else if c.word("KEY_BLOCK_SIZE") {
            c.symbol(Symbol::Eq);
            c.unsigned()?;
            c.ignore("KEY_BLOCK_SIZE");
        } else if c.peek_word("USING") || c.peek_word("TYPE") {
            index_type(c, index)?;
        } else if c.words(&["WITH", "PARSER"]) {
            let name = c.identifier()?;
            match index.kind {
                IndexKind::Fulltext => index.parser = Some(name),
                _ => c.ignore("WITH PARSER"),
            }
        } else if column::engine_attribute(c)? {
            // ENGINE_ATTRIBUTE is ignored with a warning.
        } else if let Some(clustered) = column::clustered(c) {
            index.clustered = Some(clustered);
        } else if c.peek_word("GLOBAL") || c.peek_word("LOCAL") {
            index.global = column::global(c);
        } else if c
            .any_word(&["ADD_COLUMNAR_REPLICA_ON_DEMAND", "ADD_TIFLASH_ON_DEMAND"])
            .is_some()
        {
            c.ignore("ADD_COLUMNAR_REPLICA_ON_DEMAND");
        } else if c.word("WHERE") {
            index.condition = Some(column::table_expression(c)?.1);
        } else if !vector_option(c, index)? {
            return Ok(());
        }
    }
}

/// Parses `[UNIQUE] INDEX …` after CREATE. Returns `None` if another kind of object is being created.
pub(crate) fn create_index(c: &mut Cursor) -> Parse<Option<Ddl>> {
    let kind = if c.words(&["UNIQUE", "INDEX"]) {
        IndexKind::Unique
    } else if c.words(&["FULLTEXT", "INDEX"]) {
        IndexKind::Fulltext
    } else if c.words(&["SPATIAL", "INDEX"]) {
        IndexKind::Spatial
    } else if c.words(&["VECTOR", "INDEX"]) {
        IndexKind::Vector(None)
    } else if c.word("INDEX") {
        IndexKind::Plain
    } else {
        return Ok(None);
    };
    let if_not_exists = c.if_not_exists();
    let mut index = IndexDef {
        kind,
        name: Some(c.identifier()?),
        if_not_exists,
        ..IndexDef::default()
    };
    index_type(c, &mut index)?;
    c.expect_word("ON")?;
    let table = c.table_name()?;
    index_parts(c, &mut index)?;
    c.source_lock_wait();
    index_options(c, &mut index)?;
    let online = online_options(c)?;
    Ok(Some(Ddl::CreateIndex { table, index, online }))
}

/// Parses an index name. PRIMARY is accepted without quotes.
pub(crate) fn index_name(c: &mut Cursor) -> Parse<String> {
    if c.word("PRIMARY") {
        return Ok("PRIMARY".into());
    }
    c.identifier()
}

/// Parses `ALGORITHM = …` and `LOCK = …` at the end of CREATE INDEX or DROP INDEX.
pub(crate) fn online_options(c: &mut Cursor) -> Parse<OnlineOptions> {
    let mut options = OnlineOptions::default();
    c.source_lock_wait();
    loop {
        c.comma();
        if !online_option(c, &mut options)? {
            return Ok(options);
        }
    }
}

pub(crate) fn online_option(c: &mut Cursor, options: &mut OnlineOptions) -> Parse<bool> {
    let algorithm = if c.word("ALGORITHM") {
        true
    } else if c.word("LOCK") {
        false
    } else {
        return Ok(false);
    };
    c.symbol(Symbol::Eq);
    if algorithm && c.mariadb_words(&["NOCOPY"]) {
        return Ok(true);
    }
    let value = c.name_or_string()?.to_ascii_uppercase();
    let known: &[&str] = if algorithm {
        &["DEFAULT", "INSTANT", "INPLACE", "COPY"]
    } else {
        &["DEFAULT", "NONE", "SHARED", "EXCLUSIVE"]
    };
    if !known.contains(&value.as_str()) {
        return Err(ParseFailure::Error(if algorithm {
            Error::unknown_alter_algorithm(value)
        } else {
            Error::unknown_alter_lock(value)
        }));
    }
    if algorithm {
        options.algorithm = Some(value);
    } else {
        options.lock = Some(value);
    }
    Ok(true)
}
