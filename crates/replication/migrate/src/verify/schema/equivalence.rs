//! Decides whether two texts are the same expression or query.
//!
//! MySQL logs a definition as the user wrote it, but shows it in a rewritten form. If the texts differ, the source
//! therefore rewrites both of them, in the note that follows an EXPLAIN.

use ilmenite_error::Result;
use ilmenite_parser::{LexMode, SourceTokenKind, source_tokens};

use super::properties::{Notation, Property};
use super::tokens::{has, is_introducer, normal, outermost, tokenize, without_parentheses};
use crate::job::{ObjectName, is_about_object};
use crate::source_server::{Flavor, cell, execute, query, value};
use crate::sql_text::literal;
use crate::verify::sides::{Side, Sides};

/// The code of the note that has the rewritten query.
const REWRITTEN_QUERY: &str = "1003";
/// The errors for missing privileges on a table, a column, the tables of a view, and a function.
const ACCESS_DENIED: [u16; 4] = [1142, 1143, 1345, 1370];
const ANSI_QUOTES: u64 = 1 << 2;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// The bits of `sql_mode` that affect parsing, which are the same on all servers. The others are REAL_AS_FLOAT,
/// PIPES_AS_CONCAT, IGNORE_SPACE and HIGH_NOT_PRECEDENCE.
const PARSING_MODES: u64 = ANSI_QUOTES | NO_BACKSLASH_ESCAPES | 1 | 1 << 1 | 1 << 3 | 1 << 29;

pub(super) fn lex_mode(sql_mode: u64) -> LexMode {
    LexMode {
        ansi_quotes: sql_mode & ANSI_QUOTES != 0,
        no_backslash_escapes: sql_mode & NO_BACKSLASH_ESCAPES != 0,
        ..LexMode::default()
    }
}

pub(super) async fn holds(
    sides: &mut Sides<'_>,
    object: &ObjectName,
    source: &Property,
    local: &Property,
) -> Result<bool> {
    let both = [source, local];
    if source.value == local.value || both.iter().all(|property| property.notation == Notation::Normal) {
        return Ok(source.value == local.value);
    }
    let [theirs, ours] = both.map(|property| normal(without_parentheses(&tokenize(&property.value))));
    if theirs == ours {
        return Ok(true);
    }
    // The note replaces the characters that utf8mb3 lacks.
    let wide = |text: &str| {
        std::collections::BTreeSet::from_iter(text.chars().filter(|letter| letter.len_utf8() > 3))
    };
    if wide(&theirs) != wide(&ours) || !matches!(sides.job.source.flavor, Flavor::MySql | Flavor::MariaDb) {
        return Ok(false);
    }
    let [theirs, ours] = both.map(|property| match property.notation {
        Notation::Query(..) => property.value.clone(),
        _ => format!("SELECT {} FROM {}", selectable(&property.value), object.quoted()),
    });
    let compared = async {
        let theirs = rewrite(sides, &theirs, source.notation).await?;
        Ok(theirs.is_some() && theirs == rewrite(sides, &ours, local.notation).await?)
    };
    let compared: Result<bool> = compared.await;
    match compared {
        Err(error) if ACCESS_DENIED.contains(&error.code) => {
            // The source's account may not use a function or table of the query, so this server's plans decide.
            // MySQL's formats would not show the expressions.
            let plan = sides
                .rows(Side::Local, &format!("EXPLAIN FORMAT = ROW {theirs}"))
                .await?;
            Ok(plan
                == sides
                    .rows(Side::Local, &format!("EXPLAIN FORMAT = ROW {ours}"))
                    .await?)
        }
        Err(error) if is_about_object(&error) => Ok(false),
        compared => compared,
    }
}

/// Adapts a table's expression to a query. The cast of a multi-valued index is not allowed there, and the note prints
/// a string differently if it has an introducer.
fn selectable(expression: &str) -> String {
    let mut text = expression.to_owned();
    for pair in tokenize(expression).windows(2).rev() {
        if (is_introducer(&pair[0]) && pair[1].kind == SourceTokenKind::String)
            || (pair[0].is("ARRAY") && pair[1].is(")"))
        {
            text.replace_range(pair[0].range.clone(), "");
        }
    }
    text
}

/// Returns the source's form of a query, without the names of its result columns.
async fn rewrite(sides: &mut Sides<'_>, select: &str, notation: Notation) -> Result<Option<String>> {
    let (sql_mode, collation) = match notation {
        Notation::Query(mode, collation) => (mode & PARSING_MODES, collation),
        _ => (0, None),
    };
    // MySQL 5.7 does not know the name utf8mb3 in a collation.
    let collation = collation.map_or("@@collation_connection".to_owned(), |collation| {
        literal(&collation.name().replace("utf8mb3", "utf8"))
    });
    let verb = if sides.job.source.flavor == Flavor::MariaDb {
        "EXPLAIN EXTENDED"
    } else {
        "EXPLAIN"
    };
    // With this limit, the optimizer stops before it replaces columns with the values of constant rows.
    let limit = if has(&tokenize(select), "LIMIT") {
        ""
    } else {
        " LIMIT 0"
    };
    let source = &mut *sides.source;
    let former = value(source, "SELECT @@sql_mode").await?;
    execute(
        source,
        &format!("SET sql_notes = 1, sql_mode = {sql_mode}, collation_connection = {collation}"),
    )
    .await?;
    let explained = async {
        execute(source, &format!("{verb} {select}{limit}")).await?;
        query(source, "SHOW WARNINGS").await
    };
    let notes = explained.await;
    execute(
        source,
        &format!("SET NAMES utf8mb4, sql_mode = {}", literal(&former)),
    )
    .await?;
    let Some(note) = notes?
        .iter()
        .rfind(|note| cell(note, 1) == REWRITTEN_QUERY)
        .map(|note| cell(note, 2))
    else {
        return Ok(None);
    };
    let mut tokens = source_tokens(note.as_bytes(), lex_mode(sql_mode & ANSI_QUOTES));
    let is_alias = |at: &usize| {
        tokens[*at].is("AS")
            && tokens
                .get(at + 1)
                .is_some_and(|next| next.kind == SourceTokenKind::QuotedIdentifier)
    };
    let aliases: Vec<usize> = outermost(&tokens).filter(is_alias).collect();
    for at in aliases.into_iter().rev() {
        tokens.drain(at..at + 2);
    }
    // The note qualifies only some columns with their database. The FROM clause has that name too.
    for at in (0..tokens.len().saturating_sub(4)).rev() {
        if tokens.get(at + 3).is_some_and(|dot| dot.is(".")) && tokens[at + 1].is(".") {
            tokens.drain(at..at + 2);
        }
    }
    Ok(Some(normal(&tokens)).filter(|text| !text.is_empty()))
}
