//! Auto-parameterization: splits a statement into a template with `?` placeholders and its literal values, as
//! if the client had prepared it.
//!
//! This is a fast scanner, not a full lexer. It extracts only plain numbers and strings that form an entire
//! compared, assigned or inserted value. It gives up on anything that could affect tokenization: comments,
//! escapes, double quotes and variables.

use bytes::Bytes;
use ilmenite_types::{Datum, Decimal};

/// The maximum size of a statement that is auto-parameterized. Longer statements usually contain lists of
/// varying length, so their templates rarely repeat.
const MAX_TEXT_BYTES: usize = 4 << 10;
/// Every integer with this many digits fits in a BIGINT.
const MAX_DIGITS: usize = 18;

#[derive(Debug, PartialEq)]
pub struct Template {
    pub text: Vec<u8>,
    pub values: Vec<Datum>,
}

#[derive(Clone, Copy, PartialEq)]
enum TemplateClause {
    /// A clause whose literals are not replaced with `?`, because they name result columns or determine the
    /// plan.
    Other,
    Set,
    Where,
    Values,
}

impl Template {
    /// Builds the template of a SELECT, INSERT, UPDATE or DELETE. Returns `None` if there are no values to
    /// extract or the text is not supported.
    pub fn of(text: &[u8]) -> Option<Template> {
        let verb = token(text.trim_ascii_start())?;
        if text.len() > MAX_TEXT_BYTES || !is_any(verb, &["SELECT", "INSERT", "UPDATE", "DELETE"]) {
            return None;
        }
        let mut template = Template {
            text: Vec::with_capacity(text.len()),
            values: Vec::new(),
        };
        let (mut rest, mut part, mut depth, mut before) = (text, TemplateClause::Other, 0, &b""[..]);
        while !rest.is_empty() {
            let is_place = match part {
                TemplateClause::Where => before == b"=",
                TemplateClause::Set => before == b"=" && depth == 0,
                TemplateClause::Values => matches!(before, b"(" | b",") && depth == 1,
                TemplateClause::Other => false,
            };
            let is_stored = is_place && part != TemplateClause::Where;
            let this = is_stored
                .then(|| number(rest))
                .flatten()
                .or_else(|| token(rest))?;
            rest = &rest[this.len()..];
            match (is_place && ends_value(rest)).then(|| value(this)).flatten() {
                Some(value) => {
                    template.text.push(b'?');
                    template.values.push(value);
                }
                None => template.text.extend_from_slice(this),
            }
            match this {
                b"(" => depth += 1,
                b")" => depth -= 1,
                [space] if space.is_ascii_whitespace() => continue,
                _ if depth > 0 || before == b"." => {}
                _ if is_any(this, &["WHERE"]) => part = TemplateClause::Where,
                _ if is_any(this, &["SET"]) => part = TemplateClause::Set,
                _ if is_any(this, &["VALUES"]) && template.values.is_empty() => part = TemplateClause::Values,
                _ if is_any(this, &["ON", "GROUP", "HAVING", "ORDER", "LIMIT", "SELECT"]) => {
                    part = TemplateClause::Other
                }
                _ => {}
            }
            before = this;
        }
        (!template.values.is_empty()).then_some(template)
    }
}

fn is_any(token: &[u8], words: &[&str]) -> bool {
    words
        .iter()
        .any(|word| token.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns the first token: a word, a quoted string or a single byte. Returns `None` for unsupported syntax.
fn token(text: &[u8]) -> Option<&[u8]> {
    let in_word = |byte: &&u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let len = match text {
        [] | [b'"' | b'#' | b'@' | b'?' | b'\\', ..] | [b'-', b'-', ..] | [b'/', b'*', ..] => return None,
        [quote @ (b'\'' | b'`'), rest @ ..] => {
            let end = memchr::memchr2(*quote, b'\\', rest)?;
            (rest[end] == *quote).then_some(end + 2)?
        }
        _ => text.iter().take_while(in_word).count().max(1),
    };
    Some(&text[..len])
}

/// Returns the leading number, with its sign and its fraction, if it is a whole value.
fn number(text: &[u8]) -> Option<&[u8]> {
    let digits_from = |at: usize| {
        let count = text[at..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        (count > 0).then_some(at + count)
    };
    let mut end = digits_from(usize::from(text.first() == Some(&b'-')))?;
    if text.get(end) == Some(&b'.') {
        end = digits_from(end + 1)?;
    }
    matches!(text.get(end), None | Some(b',' | b')' | b';' | b' ' | b'\n')).then(|| &text[..end])
}

/// Returns whether `rest` starts with a token that ends the preceding value, so that the literal is not part
/// of a larger expression.
fn ends_value(rest: &[u8]) -> bool {
    let rest = rest.trim_ascii_start();
    rest.is_empty()
        || token(rest)
            .is_some_and(|next| is_any(next, &[",", ")", ";", "AND", "WHERE", "ORDER", "LIMIT", "FOR"]))
}

fn value(token: &[u8]) -> Option<Datum> {
    let text = std::str::from_utf8(token).ok()?;
    match token {
        [b'\'', string @ .., b'\''] => Some(Datum::Bytes(Bytes::copy_from_slice(string))),
        _ if token.len() > MAX_DIGITS => None,
        // A literal loses the sign of a negative zero.
        [b'-', digits @ ..] if digits.iter().all(|byte| matches!(byte, b'0' | b'.')) => None,
        [_, rest @ ..] if rest.contains(&b'.') => text.parse::<Decimal>().ok().map(Datum::Decimal),
        _ => text.parse().ok().map(Datum::Int),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_simple_literals_in_safe_positions_are_parameterized() {
        let of = |text: &str| {
            Template::of(text.as_bytes()).map(|template| String::from_utf8(template.text).unwrap())
        };
        for (text, template) in [
            (
                "SELECT a = 1, 'x' FROM t1 WHERE `a=1` = 5 AND (b='?') LIMIT 1",
                "SELECT a = 1, 'x' FROM t1 WHERE `a=1` = ? AND (b=?) LIMIT 1",
            ),
            (
                "update t set a='it''s', b=1.5, c=1.5e3, d=x'00', e=1.5 +1, f=(g=1) where id=7 and h=1.5;",
                "update t set a='it''s', b=?, c=1.5e3, d=x'00', e=1.5 +1, f=(g=1) where id=? and h=1.5;",
            ),
            (
                "INSERT t (a) VALUES (1, -2, -0.0, 1., f(3), 'a' 'b', '', 9223372036854775808)",
                "INSERT t (a) VALUES (?, ?, -0.0, 1., f(3), 'a' 'b', ?, 9223372036854775808)",
            ),
        ] {
            assert_eq!(of(text).as_deref(), Some(template));
        }
        for rest in [
            "'a\\'' AND b=1",
            "1 -- AND b=1",
            "1 /* */",
            "\"a\" AND b=1",
            "@v AND b=1",
            "? AND b=1",
            "'open",
        ] {
            assert_eq!(of(&format!("DELETE FROM t WHERE a={rest}")), None, "{rest}");
        }
        assert_eq!(of("SET a=1"), None);
    }
}
