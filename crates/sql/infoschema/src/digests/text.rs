//! Spells a normalized statement as MySQL's DIGEST_TEXT does, because monitoring queries match it with LIKE.

use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, source_tokens};
use ilmenite_types::identifier;

use crate::keywords::is_keyword;

/// The functions whose names MySQL shows as keywords. It quotes other function names.
const KEYWORD_FUNCTIONS: &str = "ADDDATE BIT_AND BIT_OR BIT_XOR CAST COUNT CURDATE CURTIME DATE_ADD DATE_SUB \
    EXTRACT GROUP_CONCAT JSON_ARRAYAGG JSON_OBJECTAGG MAX MIN NOW POSITION SUBDATE SUBSTRING SUM SYSDATE TRIM";
const VALUES: &str = "?, ...";
const MORE_ROWS: &str = "/* , ... */";
/// The words after which a sign belongs to a number.
const BEFORE_SIGN: [&str; 7] = ["(", ",", "SELECT", "AND", "BETWEEN", "THEN", "ELSE"];

pub(super) fn normalize(statement: &str) -> String {
    let tokens = source_tokens(statement.as_bytes(), LexMode::default());
    let mut words = Vec::new();
    for at in 0..tokens.len() {
        words.push(spelling(&tokens, at));
        while let Some((count, replacement)) = reduction(&words) {
            words.truncate(words.len() - count);
            words.push(replacement.into());
        }
    }
    words.join(" ")
}

fn spelling(tokens: &[SourceToken], at: usize) -> String {
    let SourceToken { kind, text, .. } = &tokens[at];
    let follows = |word| at > 0 && tokens[at - 1].is(word);
    let precedes = |word| tokens.get(at + 1).is_some_and(|next| next.is(word));
    let is_function = || precedes("(") && KEYWORD_FUNCTIONS.split(' ').any(|name| tokens[at].is(name));
    match kind {
        SourceTokenKind::Other if !text.contains(|c: char| c.is_alphanumeric() || "'\"".contains(c)) => {
            text.clone()
        }
        SourceTokenKind::Other | SourceTokenKind::String => "?".into(),
        SourceTokenKind::QuotedIdentifier => identifier(text),
        _ if text.starts_with("@@") => format!("@@{}", identifier(&text[2..])),
        _ if text.starts_with('@') => "@?".into(),
        _ if follows(".") || precedes(".") => identifier(text),
        _ if tokens[at].is("NULL") && ["(", ",", "="].into_iter().any(follows) => "?".into(),
        _ if tokens[at].is("DISTINCT") => "DISTINCTROW".into(),
        _ if is_keyword(text) || is_function() => text.to_ascii_uppercase(),
        _ => identifier(text),
    }
}

/// Returns how many of the last words form a value or a list of values, and the word that replaces them.
fn reduction(words: &[String]) -> Option<(usize, &'static str)> {
    let [.., a, b, c] = words else { return None };
    Some(match [a, b, c].map(String::as_str) {
        [before, "-" | "+", "?"] if BEFORE_SIGN.contains(&before) => (2, "?"),
        ["?" | VALUES, ",", "?"] => (3, VALUES),
        ["(", "?", ")"] => (3, "(?)"),
        ["(", VALUES, ")"] => (3, "(...)"),
        [_, "IN", "(?)"] => (1, "(...)"),
        ["(?)" | "(...)", ",", "(?)" | "(...)"] => (2, MORE_ROWS),
        [MORE_ROWS, ",", "(?)" | "(...)"] => (3, MORE_ROWS),
        _ => return None,
    })
}
