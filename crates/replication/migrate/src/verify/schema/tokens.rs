//! Takes apart the statements that SHOW CREATE prints, and prints their parts in one notation.

use ilmenite_parser::{LexMode, SourceToken, SourceTokenKind, source_tokens};
use ilmenite_types::Charset;

use crate::collations::current_name;
use crate::sql_text::literal;

pub(super) type Tokens<'a> = &'a [SourceToken];

pub(super) fn tokenize(sql: &str) -> Vec<SourceToken> {
    source_tokens(sql.as_bytes(), LexMode::default())
}

/// Returns the positions of the tokens outside of all parentheses, and of the outermost parentheses.
pub(super) fn outermost(tokens: Tokens<'_>) -> impl Iterator<Item = usize> {
    let mut depth = 0;
    (0..tokens.len()).filter(move |at| {
        depth -= i32::from(tokens[*at].is(")"));
        let is_outermost = depth <= 0;
        depth += i32::from(tokens[*at].is("("));
        is_outermost
    })
}

pub(super) fn has(tokens: Tokens<'_>, word: &str) -> bool {
    outermost(tokens).any(|at| tokens[at].is(word))
}

/// Returns the tokens before and after the first outermost `word`. Without it, all tokens are before it.
pub(super) fn split<'a>(tokens: Tokens<'a>, word: &str) -> (Tokens<'a>, Tokens<'a>) {
    match outermost(tokens).find(|at| tokens[*at].is(word)) {
        Some(at) => (&tokens[..at], &tokens[at + 1..]),
        None => (tokens, &[]),
    }
}

pub(super) fn after<'a>(tokens: Tokens<'a>, word: &str) -> Tokens<'a> {
    split(tokens, word).1
}

/// Returns the tokens before the first of `words`.
pub(super) fn until<'a>(tokens: Tokens<'a>, words: &[&str]) -> Tokens<'a> {
    words.iter().fold(tokens, |tokens, word| split(tokens, word).0)
}

/// Returns the tokens inside the first pair of parentheses, and those after it.
pub(super) fn group(tokens: Tokens<'_>) -> (Tokens<'_>, Tokens<'_>) {
    let (through, rest) = split(tokens, ")");
    (after(through, "("), rest)
}

pub(super) fn list(mut tokens: Tokens<'_>) -> Vec<Tokens<'_>> {
    let mut items = Vec::new();
    while !tokens.is_empty() {
        let (item, rest) = split(tokens, ",");
        items.push(item);
        tokens = rest;
    }
    items
}

pub(super) fn without_parentheses(mut tokens: Tokens<'_>) -> Tokens<'_> {
    while tokens.first().is_some_and(|first| first.is("(")) && group(tokens).1.is_empty() {
        tokens = group(tokens).0;
    }
    tokens
}

/// Returns the part of `sql` that the tokens cover.
pub(super) fn original<'a>(sql: &'a str, tokens: Tokens<'_>) -> &'a str {
    let ends = tokens.first().zip(tokens.last());
    ends.and_then(|(first, last)| sql.get(first.range.start..last.range.end))
        .unwrap_or_default()
}

/// Returns whether the token names the character set of a string, as `_latin1` does.
pub(super) fn is_introducer(token: &SourceToken) -> bool {
    let charset = token.text.strip_prefix('_').and_then(Charset::by_name);
    token.kind == SourceTokenKind::Word && charset.is_some_and(|charset| charset.name != "binary")
}

/// Prints tokens with lowercase names and uniform spaces. It omits the character sets of strings, because a server
/// prints that of the client which last changed the table.
pub(super) fn normal(tokens: Tokens<'_>) -> String {
    let mut text = String::new();
    for token in tokens {
        let printed = match token.kind {
            _ if is_introducer(token) => continue,
            SourceTokenKind::Word if token.is("utf8") => "utf8mb3".to_owned(),
            SourceTokenKind::String => literal(&token.text),
            _ => current_name(&token.text.to_lowercase()),
        };
        let is_attached =
            ["(", ")", ",", "."].iter().any(|mark| token.is(mark)) || text.ends_with(['(', '.']);
        if !is_attached && !text.is_empty() {
            text.push(' ');
        }
        text += &printed;
    }
    text
}

/// Prints a data type without the display widths that only some versions show.
pub(super) fn normal_type(tokens: Tokens<'_>) -> String {
    let printed = normal(tokens);
    let name = normal(tokens.get(..1).unwrap_or_default());
    // Drivers read TINYINT(1) as a Boolean.
    let has_width = (name.ends_with("int") || name == "year")
        && has(tokens, "(")
        && !has(tokens, "zerofill")
        && printed != "tinyint(1)";
    match name.as_str() {
        _ if has_width => format!("{name} {}", normal(group(tokens).1))
            .trim_end()
            .to_owned(),
        "geometrycollection" => "geomcollection".to_owned(),
        _ => printed,
    }
}

/// Returns a comment or name as MySQL stores it, in utf8mb3.
pub(super) fn in_utf8mb3(text: &str) -> String {
    text.replace(|letter: char| letter.len_utf8() > 3, "?")
}
