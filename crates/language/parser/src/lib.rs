//! Parses MySQL's SQL dialect into statements, with a lexer and a recursive-descent grammar.
//!
//! [`parse`] splits SQL text into [`ParsedStatement`] statements, and a [`ParseCache`] (`cache`) caches the
//! results for frequently used texts. Parsing takes these steps:
//!
//! 1. `lexer` turns bytes into tokens (`token`), following MySQL's rules and the relevant `sql_mode` flags.
//! 2. `statement` identifies the statement and parses the short ones. `grammar` parses queries, DML and
//!    expressions into the tree that [`sql`] defines.
//! 3. Other statements have their own modules: `create`, `alter` and `view` (which share `column`, `index`
//!    and `options`), `show`, `admin`, `set`, `account`, `password`, `grant`, `role`, `load_data`, `import`,
//!    `analyze`, `binding` (SQL plan bindings), `diagnostics` (SIGNAL and GET DIAGNOSTICS) and
//!    `stored_programs`.
//! 4. `parsed` adds the statement's displayed text, digest and warnings.
//!
//! Supporting modules:
//!
//! - `ast` defines the other statements' trees, and `canonical` prints expressions as the catalog stores them.
//! - `cursor` is the token cursor, which also bounds the depth of trees. `reserved` lists the reserved words.
//! - `features` lists the parts of MySQL's grammar that are supported, rejected, or ignored with a warning.
//! - `digest` fingerprints statements that differ only in their literals, and `template` replaces literals
//!   with `?` without parsing.
//! - `source_tokens` exposes the tokens to replication, and `source_dialect` parses its sources' own clauses.
//! - `stored_text` and `respelling` migrate the views, programs and expressions of earlier releases to the current syntax.
//! - `secrets` masks passwords and credentials in statement text, and `literal` extracts the value of a
//!   literal expression.
//!
//! A syntax error is reported as error 1064, which quotes the text from the position of the failure
//! (`syntax_error`).
//!
//! The tests are golden files of SQL texts and their trees in `tests/golden`, and random mutations of them.
//! See `tests/statements/main.rs`. `scripts/fuzz-parser` runs a coverage-guided fuzzer.

mod account;
mod admin;
mod alter;
mod analyze;
mod ast;
mod backup;
mod binary_log;
mod binding;
mod cache;
mod canonical;
mod column;
mod create;
mod cursor;
mod diagnostics;
mod digest;
mod expression_zone;
mod features;
mod foreign_key;
mod grammar;
mod grant;
mod hint;
mod import;
mod index;
mod lexer;
mod literal;
mod load_data;
mod mariadb_features;
mod migration;
mod options;
mod parsed;
mod partition;
mod password;
mod replica;
mod reserved;
mod respelling;
mod role;
mod secrets;
mod sequence;
mod set;
mod show;
mod source_clauses;
mod source_dialect;
mod source_tokens;
pub mod sql;
mod statement;
mod stored_programs;
mod stored_text;
mod syntax_error;
mod template;
#[cfg(test)]
mod tests;
mod token;
mod view;
mod with_options;

use std::sync::Arc;

pub use ast::{
    account::*, backup::*, binary_log::*, compound::*, ddl::*, load::*, migration::*, name::*, program::*,
    replica::*, sequence::*, set::*, show::*, view::*, *,
};
pub use binding::Hints;
pub use cache::{ParseCache, Statements};
pub use canonical::expression_text;
use cursor::{Cursor, Parse};
pub use digest::Digest;
pub use expression_zone::{split_time_zone, with_time_zone};
pub use features::{Feature, FeatureKind, Support, all_features};
pub use hint::{Hint, hints};
use ilmenite_base::memory::{MemoryReservation, MemoryTracker};
use ilmenite_error::{Error, Result};
pub use lexer::{LexMode, lossy};
pub use literal::literal_value;
pub use options::{PRE_SPLIT_REGIONS, SHOWN_TABLE_OPTIONS};
use parsed::bare;
pub use source_clauses::{SourceClauses, SourceDialect};
pub use source_dialect::parse_source;
pub use source_tokens::{SourceToken, SourceTokenKind, own_function_in, source_tokens};
pub use stored_text::{upgraded_body, upgraded_expression, upgraded_query};
use syntax_error::{failure_error, parse_with, syntax_error};
pub use template::Template;

/// The estimated memory per token in bytes, including its share of the syntax tree and the plan.
const TOKEN_BYTES: u64 = 400;

/// Parses the semicolon-separated statements in `text`. Empty statements are skipped, and a text without any
/// statement fails with error 1065. If a statement after the first fails to parse, the earlier ones are still
/// returned, followed by an `Unreadable` statement.
pub fn parse(text: &[u8], mode: LexMode) -> Result<Vec<ParsedStatement>> {
    parse_within(
        text,
        mode,
        &mut Arc::<MemoryTracker>::default().empty_reservation(),
    )
}

/// Works like `parse`, but charges the memory for a long text to `held`.
fn parse_within(text: &[u8], mode: LexMode, held: &mut MemoryReservation) -> Result<Vec<ParsedStatement>> {
    // These procedures may use MariaDB's own syntax, so they are skipped without parsing.
    if let Some(warning) = stored_programs::skipped_system_procedure(text) {
        let mut skipped = bare(lossy(text).into(), Statement::Do(Vec::new()));
        skipped.warnings.push(warning);
        return Ok(vec![skipped]);
    }
    let mut full = None;
    let mut more = || {
        let taken = held.grow(lexer::TOKENS_PER_RESERVATION as u64 * TOKEN_BYTES);
        taken.map_err(|exhausted| full = Some(exhausted)).is_ok()
    };
    let lexed = lexer::tokenize(text, mode, &mut more).map_err(|e| match full {
        Some(exhausted) => Error::from(exhausted),
        None => syntax_error(text, e.offset),
    })?;
    let c = &mut Cursor::new(text, &lexed, mode);
    let mut statements = Vec::with_capacity(1);
    loop {
        let starts = (c.taken_to(), c.offset());
        let mut parsed = match parse_next(c).map_err(|failure| failure_error(failure, text)) {
            Ok(parsed) => parsed,
            Err(error) if statements.is_empty() => return Err(error),
            Err(error) => {
                statements.push(parsed::unreadable(error));
                break;
            }
        };
        if let Some(parsed) = &mut parsed {
            parsed.as_sent = parsed::as_sent(c, starts, &parsed.text);
        }
        let next_at = if c.semicolon() { c.taken_to() } else { 0 };
        statements.extend(parsed.map(|parsed| ParsedStatement { next_at, ..parsed }));
        if next_at == 0 {
            break;
        }
    }
    if statements.is_empty() {
        return Err(Error::empty_query());
    }
    Ok(statements)
}

/// Returns whether the first statement of `text` is valid as far as it goes, but ends too early.
pub fn is_incomplete(text: &[u8], mode: LexMode) -> bool {
    let Ok(lexed) = lexer::tokenize(text, mode, &mut || true) else {
        return false;
    };
    let parsed = parse_next(&mut Cursor::new(text, &lexed, mode));
    matches!(parsed, Err(cursor::ParseFailure::At(offset)) if offset >= text.len())
}

/// Parses the statement at the cursor. A lone comment does nothing, and white space alone is not a statement.
fn parse_next(c: &mut Cursor) -> Parse<Option<ParsedStatement>> {
    if c.at_end() {
        let comment = lossy(c.text[c.taken_to()..c.offset()].trim_ascii());
        Ok((!comment.is_empty()).then(|| bare(comment.into(), Statement::Do(Vec::new()))))
    } else if stored_programs::starts_definition(c) {
        stored_programs::parse_definition(c, false).map(Some)
    } else {
        parsed::standalone(c, statement::parse).map(Some)
    }
}

/// Parses a comma-separated list of role names, as in `mandatory_roles`.
pub fn parse_roles(text: &str) -> Result<Vec<AccountName>> {
    parse_with(text, LexMode::default(), |c| {
        if c.at_end() {
            Ok(Vec::new())
        } else {
            c.list(role::role_name)
        }
    })
}

/// Parses an expression from its text in the catalog.
pub fn parse_expression(text: &str) -> Result<sql::Expr> {
    parse_with(text, LexMode::default(), grammar::value)
}

/// Parses a text that must contain exactly one statement. Fails with error 1064 if it contains several.
pub fn parse_single(text: &[u8], mode: LexMode) -> Result<ParsedStatement> {
    let mut statements = parse(text, mode)?;
    // A trailing comment does not count as a statement.
    statements.pop_if(|last| last.is_comment());
    match (statements.pop(), statements.pop()) {
        (Some(only), None) => Ok(only),
        (Some(second), Some(_)) => {
            let at = text.len().saturating_sub(second.text.len());
            Err(syntax_error(text, at))
        }
        (None, _) => Err(Error::empty_query()),
    }
}

/// Returns all reserved words, for `information_schema.keywords`.
pub fn reserved_words() -> &'static [&'static str] {
    reserved::RESERVED
}
