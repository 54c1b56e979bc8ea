//! Parses MySQL's SQL dialect into statements. The crate has its own lexer, uses sqlparser for queries and
//! DML, and has a hand-written grammar for all other statements.
//!
//! [`parse`] splits SQL text into [`ParsedStatement`] statements, and a [`ParseCache`] (`cache`) caches the
//! results for frequently used texts. Parsing takes these steps:
//!
//! 1. `lexer` turns bytes into sqlparser tokens, following MySQL's rules and the relevant `sql_mode` flags.
//! 2. The tokens are preprocessed. `values` extracts long VALUES lists so that they bypass sqlparser,
//!    `modifiers` removes modifiers and hints, `rewrite` bridges small differences between MySQL's grammar
//!    and sqlparser's, and `table_lists` turns `(a, b)` in FROM into joins.
//! 3. `statement` identifies the statement and parses the short ones. It passes queries and DML to sqlparser,
//!    extended by `dialect`, `special_syntax` (expressions with special syntax) and `update_delete` (extra
//!    clauses of UPDATE and DELETE). `column_names` names result columns that have no alias.
//! 4. Other statements have their own modules: `create`, `alter` and `view` (which share `column`, `index`
//!    and `options`), `show`, `admin`, `set`, `account`, `password`, `grant`, `role`, `load_data`, `import`,
//!    `analyze`, `binding` (SQL plan bindings), `diagnostics` (SIGNAL and GET DIAGNOSTICS) and
//!    `stored_programs`.
//!
//! `segments` splits the tokens at semicolons between steps 1 and 2. The definition of a stored program spans
//! several segments, so `stored_programs` receives it unprocessed, and applies steps 2 to 4 to each statement
//! in its body.
//!
//! Supporting modules:
//!
//! - `ast` defines the syntax trees, and `canonical` prints expressions in the form that the catalog stores.
//! - `cursor` is the token cursor that the grammar uses, and `reserved` lists the reserved words.
//! - `depth` bounds the depth of syntax trees, however long the text is.
//! - `walk` traverses sqlparser's syntax trees. All crates use it instead of sqlparser's own visitors.
//! - `features` lists the parts of MySQL's grammar that are supported, rejected, or ignored with a warning.
//! - `digest` fingerprints statements that differ only in their literals, and `template` replaces literals
//!   with `?` without parsing.
//! - `source_tokens` exposes the tokens to replication.
//! - `secrets` masks passwords and credentials in statement text, and `literal` extracts the value of a
//!   literal expression.
//!
//! A syntax error is reported as error 1064, which quotes the text from the position of the failure
//! (`cursor::ParseFailure`).
//!
//! The tests are golden files of SQL texts and their trees in `tests/golden`, and random mutations of them.
//! See `tests/statements/main.rs`.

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
mod column_names;
mod create;
mod cursor;
mod depth;
mod diagnostics;
mod dialect;
mod digest;
mod features;
mod foreign_key;
mod grant;
mod hint;
mod import;
mod index;
mod insert_prefix_cache;
mod into_clause;
mod keywords;
mod lexer;
mod literal;
mod load_data;
mod match_against;
mod migration;
mod modifiers;
mod options;
mod partition;
mod password;
mod replica;
mod reserved;
mod rewrite;
mod role;
mod secrets;
mod segments;
mod sequence;
mod set;
mod show;
mod source_tokens;
mod special_syntax;
mod statement;
mod stored_programs;
mod table_lists;
mod template;
#[cfg(test)]
mod tests;
mod update_delete;
mod values;
mod view;
mod walk;
mod with_options;

use std::ops::Range;
use std::sync::Arc;

use sqlparser::tokenizer::{Token, TokenWithSpan};

pub use ast::{
    account::*, backup::*, binary_log::*, compound::*, ddl::*, load::*, migration::*, name::*, program::*,
    replica::*, sequence::*, set::*, show::*, view::*, *,
};
pub use binding::Hints;
pub use cache::{ParseCache, Statements};
pub use canonical::expression_text;
use cursor::{Cursor, ParseFailure};
pub use depth::copy_of_expression;
pub use digest::Digest;
pub use features::{Feature, FeatureKind, Support, all_features};
pub use hint::{Hint, hints};
use ilmenite_base::memory::{MemoryReservation, MemoryTracker};
use ilmenite_error::{Error, Result};
use insert_prefix_cache::InsertPrefixCache;
pub use lexer::{LexMode, lossy};
pub use literal::literal_value;
pub use options::SHOWN_TABLE_OPTIONS;
use secrets::{has_secrets, masked};
use segments::{Segment, Segments};
pub use source_tokens::{SourceToken, SourceTokenKind, own_function_in, source_tokens};
use stored_programs::ProgramText;
pub use template::Template;
pub use update_delete::{is_delete_ignore, with_before};
pub use values::{Literal, packed_rows};
pub use walk::{AstVisitor, Walk, walk_expressions, walk_expressions_mut, walk_relations};

/// The maximum number of characters that a syntax error quotes, as in MySQL.
const MAX_QUOTED_CHARS: usize = 80;

/// The estimated memory per token in bytes, including its share of the syntax tree and the plan.
const TOKEN_BYTES: u64 = 400;

/// Parses the semicolon-separated statements in `text`. Empty statements are skipped, and a text without any
/// statement fails with error 1065. If a statement after the first fails to parse, the earlier ones are still
/// returned, followed by an `Unreadable` statement.
pub fn parse(text: &[u8], mode: LexMode) -> Result<Vec<ParsedStatement>> {
    parse_within(text, mode, &mut Arc::<MemoryTracker>::default().holder(), None)
}

/// Works like `parse`, but charges the memory for a long text to `held`. If `heads` is given, the part of an
/// INSERT before its rows is taken from that cache when possible.
fn parse_within(
    text: &[u8],
    mode: LexMode,
    held: &mut MemoryReservation,
    heads: Option<&InsertPrefixCache>,
) -> Result<Vec<ParsedStatement>> {
    // These procedures may use MariaDB's own syntax, so they are skipped without parsing.
    if let Some(warning) = stored_programs::skipped_system_procedure(text) {
        let mut skipped = bare(lexer::lossy(text).into(), Statement::Do(Vec::new()));
        skipped.warnings.push(warning);
        return Ok(vec![skipped]);
    }
    let mut full = None;
    let mut more = || {
        let taken = held.grow(lexer::TOKENS_PER_RESERVATION as u64 * TOKEN_BYTES);
        taken.map_err(|exhausted| full = Some(exhausted)).is_ok()
    };
    let lexed = lexer::tokenize_with_markers(text, mode, &mut more);
    let lexer::Lexed { tokens, markers } = lexed.map_err(|e| match full {
        Some(exhausted) => Error::from(exhausted),
        None => syntax_error(text, e.offset),
    })?;
    let mut statements = Vec::new();
    let mut segments = Segments::new(tokens, text.len());
    while let Some(segment) = segments.next() {
        let mut one = if stored_programs::starts_definition(&segment.tokens) {
            let markers = &markers;
            let source = ProgramText { text, mode, markers };
            source.parse_definition(segment, Some(&mut segments)).map(Some)
        } else {
            let Segment { place, tokens } = segment;
            let heads = heads.filter(|_| place.len() == text.len());
            parse_one(text, place, tokens, mode, heads)
        };
        if let Ok(Some(parsed)) = &mut one {
            parsed.next_at = segments.next_at.unwrap_or(0);
        }
        if !add(&mut statements, one)? {
            break;
        }
    }
    if statements.is_empty() {
        return Err(Error::empty_query());
    }
    Ok(statements)
}

/// Appends the result of parsing one statement, and returns whether to continue with the next.
fn add(statements: &mut Vec<ParsedStatement>, one: Result<Option<ParsedStatement>>) -> Result<bool> {
    match one {
        Err(error) if !statements.is_empty() => {
            // Record the statement that failed to parse without its text. The text may contain passwords,
            // which cannot be located and masked without parsing it.
            statements.push(bare("".into(), Statement::Unreadable(error)));
            Ok(false)
        }
        one => {
            statements.extend(one?);
            Ok(true)
        }
    }
}

fn bare(text: Arc<str>, statement: Statement) -> ParsedStatement {
    ParsedStatement {
        text,
        next_at: 0,
        statement,
        digest: Digest::default(),
        explained_digest: None,
        params: 0,
        warnings: Vec::new(),
        max_execution_time_ms: None,
        settings: Vec::new(),
        reads_diagnostics: false,
    }
}

/// Parses a comma-separated list of role names, as in `mandatory_roles`.
pub fn parse_roles(text: &str) -> Result<Vec<AccountName>> {
    let wrong = |offset| syntax_error(text.as_bytes(), offset);
    let mode = LexMode::default();
    let tokens = lexer::tokenize(text.as_bytes(), mode, &mut || true).map_err(|e| wrong(e.offset))?;
    if tokens.is_empty() {
        return Ok(Vec::new());
    }
    let mut cursor = Cursor::new(tokens, text.len(), mode);
    let parsed = cursor.list(role::role_name).and_then(|roles| {
        cursor.expect_end()?;
        Ok(roles)
    });
    parsed.map_err(|failure| failure_error(failure, text.as_bytes()))
}

/// Parses an expression from its text in the catalog.
pub fn parse_expression(text: &str) -> Result<sqlparser::ast::Expr> {
    let wrong = |offset| syntax_error(text.as_bytes(), offset);
    let mode = LexMode::default();
    let tokens = lexer::tokenize(text.as_bytes(), mode, &mut || true).map_err(|e| wrong(e.offset))?;
    let mut cursor = Cursor::new(tokens, text.len(), mode);
    let parsed = depth::with_stack(cursor.depth_bound, || {
        let expr = cursor.expr()?;
        cursor.expect_end()?;
        Ok(expr)
    });
    parsed.map_err(|failure| failure_error(failure, text.as_bytes()))
}

/// Parses a text that must contain exactly one statement. Fails with error 1064 if it contains several.
pub fn parse_single(text: &[u8], mode: LexMode) -> Result<ParsedStatement> {
    let mut statements = parse(text, mode)?;
    // A trailing comment does not count as a statement.
    statements.pop_if(|last| {
        matches!(&last.statement, Statement::Do(values) if values.is_empty()) && last.warnings.is_empty()
    });
    match (statements.pop(), statements.pop()) {
        (Some(only), None) => Ok(only),
        (Some(second), Some(_)) => {
            let at = text.len().saturating_sub(second.text.len());
            Err(syntax_error(text, at))
        }
        (None, _) => Err(Error::empty_query()),
    }
}

/// Parses the statement in the byte range `place` of the text. Returns `None` if the range is blank.
fn parse_one(
    text: &[u8],
    place: Range<usize>,
    mut tokens: Vec<TokenWithSpan>,
    mode: LexMode,
    heads: Option<&InsertPrefixCache>,
) -> Result<Option<ParsedStatement>> {
    let Range { start, end } = place;
    let (Some(first), Some(last)) = (tokens.first(), tokens.last()) else {
        // A lone comment is a no-op statement. White space alone is not a statement.
        let comment = lexer::lossy(text[start..end].trim_ascii());
        return Ok((!comment.is_empty()).then(|| bare(comment.into(), Statement::Do(Vec::new()))));
    };
    let from = (first.span.start.column as usize - 1).max(start);
    let to = (last.span.end.column as usize - 1).min(end);
    let params = number_placeholders(&mut tokens);
    let strings = places_of_strings(&tokens);
    let rows = values::take_rows(&mut tokens);
    let digest = Digest::of(text, &tokens);
    let explained_digest = Digest::of_explained(text, &tokens);
    let head = rows
        .end_of_head
        .zip(heads)
        .map(|(end, heads)| (heads, &text[..end]));
    if let Some((heads, head)) = head
        && let Some(insert) = heads.get(head, mode)
    {
        return with_rows(insert, rows, &text[from..to])
            .map(|parsed| Some(ParsedStatement { digest, ..parsed }));
    }
    let aside = modifiers::take(&mut tokens);
    let tokens = rewrite::columns_before_query(rewrite::before_parsing(tokens));
    let mut tokens = table_lists::to_joins(rewrite::open_first_blocks(tokens));
    let into = into_clause::user_variables(into_clause::take(&mut tokens)?)?;
    let mut cursor = Cursor::new(tokens, end, mode);
    let mut parsed = depth::with_stack(cursor.depth_bound, || statement::parse(&mut cursor, text));
    if let Ok(Statement::Query(query)) = &mut parsed {
        if let Some((heads, head)) = head
            && aside.warnings.is_empty()
            && aside.max_execution_time_ms.is_none()
            && aside.settings.is_empty()
            && cursor.warnings.is_empty()
        {
            heads.add(head, mode, query);
        }
        values::add_rows(query, rows)?;
    }
    let parsed = parsed.map(|statement| match statement {
        Statement::Query(query) if !into.is_empty() => Statement::QueryInto {
            query,
            variables: into,
        },
        Statement::Query(mut query) if aside.delete_ignores => {
            if let sqlparser::ast::Statement::Delete(delete) = &mut *query {
                update_delete::set_ignores(delete);
            }
            Statement::Query(query)
        }
        other => other,
    });
    if let Ok(Statement::QueryInto { query, .. }) = &parsed
        && !matches!(**query, sqlparser::ast::Statement::Query(_))
    {
        return Err(Error::misplaced_into_clause());
    }
    let statement = parsed.map_err(|failure| match failure {
        ParseFailure::At(offset) => syntax_error(text, offset.min(end)),
        other => failure_error(other, text),
    })?;
    if params > usize::from(u16::MAX) {
        return Err(Error::too_many_placeholders());
    }
    let text: Arc<str> = if has_secrets(&statement, text, &strings) {
        masked(text, from..to.max(from), &strings).into()
    } else {
        // The statement's text runs from its first token to its last. If the last token is inside an
        // executable comment `/*! … */`, the closing `*/` is not included.
        lexer::lossy(&text[from..to.max(from)]).trim_end().into()
    };
    let mut warnings = aside.warnings;
    warnings.append(&mut cursor.warnings);
    Ok(Some(ParsedStatement {
        text,
        next_at: 0,
        digest,
        params,
        warnings,
        max_execution_time_ms: aside.max_execution_time_ms,
        settings: aside.settings,
        explained_digest,
        reads_diagnostics: aside.asks_for_counts || is_diagnostic(&statement),
        statement,
    }))
}

/// Returns the byte range of each string literal in the text.
fn places_of_strings(tokens: &[TokenWithSpan]) -> Vec<(usize, usize)> {
    let is_string = |t: &&TokenWithSpan| {
        matches!(
            t.token,
            Token::SingleQuotedString(_) | lexer::NotText(_) | Token::HexStringLiteral(_)
        )
    };
    let place = |t: &TokenWithSpan| (t.span.start.column as usize - 1, t.span.end.column as usize - 1);
    tokens.iter().filter(is_string).map(place).collect()
}

/// Numbers the `?` placeholders in textual order, because tree traversals may visit them in another order.
/// Returns their count.
fn number_placeholders(tokens: &mut [TokenWithSpan]) -> usize {
    let placeholders = tokens.iter_mut().filter_map(|t| match &mut t.token {
        Token::Placeholder(name) => Some(name),
        _ => None,
    });
    let mut params = 0;
    for name in placeholders {
        *name = format!("?{params}");
        params += 1;
    }
    params
}

/// Builds an INSERT from the cached syntax tree of the part before its rows, and the literal rows extracted
/// from `text`.
fn with_rows(
    mut insert: sqlparser::ast::Statement,
    rows: values::ExtractedLiteralRows,
    text: &[u8],
) -> Result<ParsedStatement> {
    values::add_rows(&mut insert, rows)?;
    let text = lexer::lossy(text).trim_end().into();
    Ok(bare(text, Statement::Query(Box::new(insert))))
}

/// Returns whether the statement reads the diagnostics area, as SHOW WARNINGS and SHOW ERRORS do.
fn is_diagnostic(statement: &Statement) -> bool {
    match statement {
        Statement::Show(show) => matches!(
            show.what,
            ShowTarget::Warnings { .. } | ShowTarget::WarningCount { .. }
        ),
        Statement::Signal(signal) => signal.resignal,
        Statement::GetDiagnostics(_) => true,
        _ => false,
    }
}

fn failure_error(failure: ParseFailure, text: &[u8]) -> Error {
    match failure {
        ParseFailure::At(offset) => syntax_error(text, offset),
        ParseFailure::TooDeep => Error::stack_overrun(),
        ParseFailure::Error(error) => error,
    }
}

/// Creates syntax error 1064, which quotes the text from `offset` on.
fn syntax_error(text: &[u8], offset: usize) -> Error {
    let offset = offset.min(text.len());
    let line = 1 + text[..offset].iter().filter(|b| **b == b'\n').count();
    // The rest can contain a storage URI with credentials. A character has at most four bytes.
    let end = text.len().min(offset + 4 * MAX_QUOTED_CHARS);
    let rest = secrets::quote_without_source_password(text, offset)
        .unwrap_or_else(|| ilmenite_base::redact::redact_text(&lexer::lossy(&text[offset..end])));
    let near: String = rest.chars().take(MAX_QUOTED_CHARS).collect();
    Error::syntax(format!("near '{near}' at line {line}"))
}

/// Returns all reserved words, for `information_schema.keywords`.
pub fn reserved_words() -> &'static [&'static str] {
    reserved::RESERVED
}
