//! Words between a statement's verb and its object that say how urgent or how large it is, and hints in comments: nothing
//! here goes by them, but for some hints. They leave the tokens, and a warning.

use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

use crate::digest::start_of_explained;
use crate::hint::hints;
use ilmenite_error::Error;

/// Hints are read until there are so many warnings: no client is shown more.
const MAX_WARNINGS: usize = 1024;

/// What stood in a statement beside what it says.
#[derive(Debug, Default)]
pub(crate) struct Aside {
    /// Clauses that change nothing, each by what it is warned of with.
    pub warnings: Vec<Error>,
    /// `/*+ MAX_EXECUTION_TIME(n) */` of a SELECT.
    pub max_execution_time_ms: Option<u64>,
    /// `SET_VAR(name = value)` and `MEMORY_QUOTA(n MB)`.
    pub settings: Vec<(String, String)>,
    /// It asks for `@@warning_count` or `@@error_count`.
    pub asks_for_counts: bool,
    /// DELETE IGNORE
    pub delete_ignores: bool,
}

/// Takes out of the tokens what the grammar of queries and DML need not know of.
pub(crate) fn take(tokens: &mut Vec<TokenWithSpan>) -> Aside {
    let mut aside = Aside::default();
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

/// SELECT, UPDATE or DELETE, where the tokens end with one that begins a statement or a query.
fn verb_before(tokens: &[TokenWithSpan]) -> Option<Keyword> {
    let (last, before) = tokens.split_last()?;
    match (keyword(before.last()), keyword(Some(last))) {
        (_, Keyword::SELECT) => Some(Keyword::SELECT),
        (Keyword::KEY | Keyword::FOR | Keyword::ON, _) => None,
        (_, verb @ (Keyword::UPDATE | Keyword::DELETE)) => Some(verb),
        _ => None,
    }
}

fn take_modifiers(tokens: &mut Vec<TokenWithSpan>, aside: &mut Aside) {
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
            // More may follow.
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
        // As the grammar of queries and DML has it.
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

/// `of_the_statement`: they stand behind its first word; `verb`: right behind this, which is planned.
fn read_hints(comment: &str, of_the_statement: bool, verb: Option<Keyword>, aside: &mut Aside) {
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
