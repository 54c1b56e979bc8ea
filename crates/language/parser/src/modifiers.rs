//! Handles statement modifiers, such as LOW_PRIORITY and SQL_BIG_RESULT, and optimizer hints before parsing.
//! Modifiers without an effect are removed from the tokens. They and any unsupported hints produce warnings.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

use crate::digest::start_of_explained;
use crate::hint::hints;
use ilmenite_error::Error;

/// Hint parsing stops at this many warnings, because a client is never shown more warnings than that.
const MAX_WARNINGS: usize = 1024;

/// The modifiers and hints that were extracted from a statement's tokens.
#[derive(Debug, Default)]
pub(crate) struct StatementModifiers {
    /// One warning for each ignored modifier or hint.
    pub warnings: Vec<Error>,
    /// The value of a SELECT's `/*+ MAX_EXECUTION_TIME(n) */` hint.
    pub max_execution_time_ms: Option<u64>,
    /// The variable assignments from `SET_VAR(name = value)` and `MEMORY_QUOTA(n MB)` hints.
    pub settings: Vec<(String, String)>,
    /// Whether the statement reads `@@warning_count` or `@@error_count`.
    pub asks_for_counts: bool,
    /// Whether the statement is DELETE IGNORE.
    pub delete_ignores: bool,
}

/// Reads the hints, and removes the modifiers that the grammar for queries and DML does not need.
pub(crate) fn take(tokens: &mut Vec<TokenWithSpan>) -> StatementModifiers {
    let mut aside = StatementModifiers::default();
    let start = start_of_explained(tokens).unwrap_or(0);
    for at in 0..tokens.len() {
        match &tokens[at].token {
            Token::Whitespace(Whitespace::MultiLineComment(comment)) => {
                read_hints(comment, at == start + 1, verb_before(&tokens[..at]), &mut aside);
            }
            Token::Word(word) if word.value.starts_with("@@") => {
                let name = match &word.value[2..] {
                    scope if scope.eq_ignore_ascii_case("session") || scope.eq_ignore_ascii_case("local") => {
                        text(tokens.get(at + 2))
                    }
                    name => name,
                };
                aside.asks_for_counts |= ["warning_count", "error_count"]
                    .iter()
                    .any(|count| count.eq_ignore_ascii_case(name));
            }
            _ => {}
        }
    }
    take_modifiers(tokens, &mut aside);
    aside
}

/// Returns the last token's keyword if it is a SELECT, UPDATE or DELETE that starts a statement or query.
fn verb_before(tokens: &[TokenWithSpan]) -> Option<Keyword> {
    let (last, before) = tokens.split_last()?;
    match (keyword(before.last()), keyword(Some(last))) {
        (_, Keyword::SELECT) => Some(Keyword::SELECT),
        (Keyword::KEY | Keyword::FOR | Keyword::ON, _) => None,
        (_, verb @ (Keyword::UPDATE | Keyword::DELETE)) => Some(verb),
        _ => None,
    }
}

fn take_modifiers(tokens: &mut Vec<TokenWithSpan>, aside: &mut StatementModifiers) {
    let mut verb = Keyword::NoKeyword;
    let mut update_ignore = false;
    tokens.retain(|token| {
        let word = keyword(Some(token));
        match (verb, word) {
            (_, Keyword::SELECT | Keyword::INSERT | Keyword::REPLACE | Keyword::UPDATE | Keyword::DELETE) => {
                verb = word;
            }
            (Keyword::NoKeyword, _) => {}
            (
                Keyword::SELECT,
                Keyword::HIGH_PRIORITY
                | Keyword::SQL_SMALL_RESULT
                | Keyword::SQL_BIG_RESULT
                | Keyword::SQL_BUFFER_RESULT,
            )
            | (
                Keyword::INSERT | Keyword::REPLACE,
                Keyword::LOW_PRIORITY | Keyword::HIGH_PRIORITY | Keyword::DELAYED,
            )
            | (Keyword::UPDATE | Keyword::DELETE, Keyword::LOW_PRIORITY) => {
                aside.warnings.push(Error::option_ignored(text(Some(token))));
                return false;
            }
            (Keyword::DELETE, _) if text(Some(token)).eq_ignore_ascii_case("QUICK") => {
                aside.warnings.push(Error::option_ignored("QUICK"));
                return false;
            }
            (Keyword::UPDATE, Keyword::IGNORE) => update_ignore = true,
            (Keyword::DELETE, Keyword::IGNORE) => {
                aside.delete_ignores = true;
                return false;
            }
            // These SELECT modifiers are left in the token list for the parser. More modifiers may follow
            // them.
            (
                Keyword::SELECT,
                Keyword::ALL
                | Keyword::DISTINCT
                | Keyword::STRAIGHT_JOIN
                | Keyword::SQL_NO_CACHE
                | Keyword::SQL_CALC_FOUND_ROWS,
            ) => {}
            _ if matches!(token.token, Token::Whitespace(_)) => {}
            _ => verb = Keyword::NoKeyword,
        }
        true
    });
    if update_ignore {
        // Rewrite UPDATE IGNORE to UPDATE OR IGNORE, which sqlparser understands.
        let is_behind_update = |at: usize| {
            let mut before = tokens[..at].iter();
            keyword(before.rfind(|token| !matches!(token.token, Token::Whitespace(_)))) == Keyword::UPDATE
        };
        let ignore =
            (0..tokens.len()).find(|at| keyword(tokens.get(*at)) == Keyword::IGNORE && is_behind_update(*at));
        if let Some(ignore) = ignore {
            let or = TokenWithSpan {
                token: Token::make_word("OR", None),
                span: tokens[ignore].span,
            };
            tokens.insert(ignore, or);
        }
    }
}

fn keyword(token: Option<&TokenWithSpan>) -> Keyword {
    match token.map(|token| &token.token) {
        Some(Token::Word(word)) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn text(token: Option<&TokenWithSpan>) -> &str {
    match token.map(|token| &token.token) {
        Some(Token::Word(word)) if word.quote_style.is_none() => &word.value,
        _ => "",
    }
}

/// Processes the hints in one comment. `of_the_statement` is whether the comment follows the statement's
/// first keyword. `verb` is the SELECT, UPDATE or DELETE directly before the comment, if any, which planner
/// hints require.
fn read_hints(comment: &str, of_the_statement: bool, verb: Option<Keyword>, aside: &mut StatementModifiers) {
    let of_select = verb == Some(Keyword::SELECT);
    for hint in hints(comment).take(MAX_WARNINGS - aside.warnings.len().min(MAX_WARNINGS)) {
        let hint = match hint {
            Ok(hint) => hint,
            Err(rest) => {
                aside.warnings.push(Error::hint_ignored(rest));
                continue;
            }
        };
        if let Some(setting) = hint.setting().filter(|_| of_the_statement) {
            aside.settings.push(setting);
            continue;
        }
        let limit = hint.arguments.trim().parse().ok();
        match limit
            .filter(|_| of_the_statement && of_select && hint.name.eq_ignore_ascii_case("MAX_EXECUTION_TIME"))
        {
            Some(limit) => aside.max_execution_time_ms = Some(limit),
            None if verb.is_some() && hint.is_planned() => {}
            None => aside.warnings.push(Error::hint_ignored(hint.name)),
        }
    }
}
