//! Builds a [`ParsedStatement`] around a statement's tree: its displayed text, digest, warnings and hints.

use std::sync::Arc;

use ilmenite_error::Error;

use crate::ast::{ParsedStatement, ShowTarget, Statement, VariableName};
use crate::cursor::{Cursor, Parse};
use crate::digest::{Digest, start_of_explained};
use crate::hint::hints;
use crate::lexer::lossy;
use crate::secrets::{has_secrets, masked};
use crate::token::Lexeme;

/// Hint parsing stops at this many warnings, because a client is never shown more warnings than that.
const MAX_WARNINGS: usize = 1024;

impl ParsedStatement {
    /// Returns whether the statement consists only of a comment.
    pub fn is_comment(&self) -> bool {
        matches!(&self.statement, Statement::Do(values) if values.is_empty()) && self.warnings.is_empty()
    }
}

/// The maximum length of [`ParsedStatement::as_sent`].
const MAX_SENT_BYTES: usize = 64 << 10;

/// Returns [`ParsedStatement::as_sent`] for the statement that the cursor has just consumed. `starts` are the
/// byte offsets after the previous semicolon and of the statement's first token.
pub(crate) fn as_sent(c: &Cursor, starts: (usize, usize), text: &str) -> Option<Arc<[u8]>> {
    let sent = c.text.get(starts.0..c.offset())?.trim_ascii();
    let differs = sent.len() <= MAX_SENT_BYTES && sent != text.as_bytes();
    (differs && lossy(c.text.get(c.span_from(starts.1).range())?) == text).then(|| sent.into())
}

/// Returns a statement without metadata.
pub(crate) fn bare(text: Arc<str>, statement: Statement) -> ParsedStatement {
    ParsedStatement {
        text,
        as_sent: None,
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

/// Returns a statement that fails when it runs. It has no text, because passwords in the text cannot be
/// located and masked without parsing it.
pub(crate) fn unreadable(error: Error) -> ParsedStatement {
    bare("".into(), Statement::Unreadable(error))
}

/// Parses a statement outside a stored program, where INTO can name only user variables.
pub(crate) fn standalone(
    c: &mut Cursor,
    rule: fn(&mut Cursor) -> Parse<Statement>,
) -> Parse<ParsedStatement> {
    let first = c.index();
    let (mut parsed, into) = with_metadata(c, rule)?;
    if into.is_empty() {
        return Ok(parsed);
    }
    // The digest of a client's statement includes its INTO clause.
    parsed.digest = Digest::of(c.text, &[&c.lexed.tokens[first..c.index()]]);
    let user_variable = |name| match name {
        VariableName::User(name) => Ok(name),
        VariableName::Local(name) => Err(Error::undeclared_variable(name)),
    };
    let variables = into.into_iter().map(user_variable).collect::<Result<_, _>>()?;
    if let Statement::Query(query) = parsed.statement {
        parsed.statement = Statement::QueryInto { query, variables };
    }
    Ok(parsed)
}

/// Parses a statement with `rule`. Also returns the variables of a query's INTO clause.
pub(crate) fn with_metadata(
    c: &mut Cursor,
    rule: impl FnOnce(&mut Cursor) -> Parse<Statement>,
) -> Parse<(ParsedStatement, Vec<VariableName>)> {
    let (first, start) = (c.index(), c.offset());
    let outer = std::mem::take(&mut c.facts);
    let statement = rule(c);
    let mut facts = std::mem::replace(&mut c.facts, outer);
    let statement = statement?;
    if facts.params > usize::from(u16::MAX) {
        return Err(Error::too_many_placeholders().into());
    }
    let tokens = &c.lexed.tokens[first..c.index()];
    // The text runs from the first token to the last, so it omits the end of an executable comment.
    let range = c.span_from(start).range();
    let text = match !facts.into.is_empty() || has_secrets(&statement, c.text, tokens) {
        true => masked(c.text, range, tokens).into(),
        false => lossy(&c.text[range]).into(),
    };
    let digest = match (&statement, facts.outside_digest) {
        (Statement::Query(_), Some(omitted)) => Digest::of(
            c.text,
            &[&tokens[..omitted.start - first], &tokens[omitted.end - first..]],
        ),
        _ => Digest::of(c.text, &[tokens]),
    };
    let explained = start_of_explained(tokens);
    let mut parsed = ParsedStatement {
        digest,
        explained_digest: explained.map(|at| Digest::of(c.text, &[&tokens[at..]]).hash),
        params: facts.params,
        reads_diagnostics: facts.reads_counts || is_diagnostic(&statement),
        ..bare(text, statement)
    };
    // The statements inside a binding report their own hints.
    if !matches!(parsed.statement, Statement::Binding(_)) {
        for comment in c.lexed.hints_before(first..c.index() + 1) {
            let before = &tokens[..comment.next_token - first];
            read_hints(
                &comment.text,
                before.len() == explained.unwrap_or(0) + 1,
                last_verb(before),
                &mut parsed,
            );
        }
    }
    parsed.warnings.append(&mut facts.warnings);
    Ok((parsed, facts.into))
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

/// Returns the last token if it is a SELECT, UPDATE or DELETE that starts a statement or query.
fn last_verb(tokens: &[Lexeme]) -> Option<&'static str> {
    let mut words = tokens.iter().rev().map(|last| last.token.reserved());
    match (words.next()?, words.next()) {
        ("UPDATE" | "DELETE", Some("KEY" | "FOR" | "ON")) => None,
        (verb @ ("SELECT" | "UPDATE" | "DELETE"), _) => Some(verb),
        _ => None,
    }
}

/// Applies the hints in one comment that affect the whole statement, and warns of those without an effect.
/// `is_first` is whether the comment follows the statement's first keyword. Planner hints require a `verb`.
fn read_hints(comment: &str, is_first: bool, verb: Option<&str>, parsed: &mut ParsedStatement) {
    for hint in hints(comment).take(MAX_WARNINGS.saturating_sub(parsed.warnings.len())) {
        let hint = match hint {
            Ok(hint) => hint,
            Err(rest) => return parsed.warnings.push(Error::hint_ignored(rest)),
        };
        let is_limit =
            is_first && verb == Some("SELECT") && hint.name.eq_ignore_ascii_case("MAX_EXECUTION_TIME");
        if is_first && let Some(setting) = hint.setting() {
            parsed.settings.push(setting);
        } else if is_limit && let Ok(limit) = hint.arguments.trim().parse() {
            parsed.max_execution_time_ms = Some(limit);
        } else if verb.is_none() || !hint.is_planned() {
            parsed.warnings.push(Error::hint_ignored(hint.name));
        }
    }
}
