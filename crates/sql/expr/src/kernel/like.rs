//! LIKE: compiled patterns.

use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_types::{Collation, Datum};
use memchr::memmem::Finder;

use crate::context::EvalContext;
use crate::value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Piece {
    Char(char),
    /// `_`
    One,
    /// `%`
    Many,
}

/// So many steps of matching are done in a millisecond or two.
const FEW_STEPS: usize = 1 << 18;
/// Of a plain pattern: what finds one takes hundreds of bytes.
const MAX_PARTS: usize = 16;

/// A compiled LIKE pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LikePattern {
    pieces: Vec<Piece>,
    /// Set when there is no `_` in it, and bytes decide: the usual case.
    plain: Option<Plain>,
}

/// The bytes before, between and behind the `%` of a pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Plain {
    first: Vec<u8>,
    between: Vec<Part>,
    /// `None`: there is no `%`.
    last: Option<Vec<u8>>,
}

#[derive(Debug, Clone)]
struct Part(Finder<'static>);

impl PartialEq for Part {
    fn eq(&self, other: &Part) -> bool {
        self.0.needle() == other.0.needle()
    }
}

impl Eq for Part {}

impl Plain {
    fn of(pieces: &[Piece], collation: Collation) -> Option<Plain> {
        let mut parts = pieces.split(|piece| *piece == Piece::Many);
        let count = parts.clone().count();
        if !collation.is_bin() || pieces.contains(&Piece::One) || count > MAX_PARTS {
            return None;
        }
        let bytes = |part: &[Piece]| bytes_of(part, collation);
        let first = bytes(parts.next()?);
        let last = parts.next_back().map(bytes);
        let between = parts.map(|part| Part(Finder::new(&bytes(part)).into_owned()));
        Some(Plain {
            first,
            between: between.collect(),
            last,
        })
    }

    /// It goes through the text once: each part is taken where it is found first.
    fn fits(&self, text: &[u8]) -> Option<()> {
        let mut rest = text;
        if !self.first.is_empty() {
            rest = rest.strip_prefix(&self.first[..])?;
        }
        match &self.last {
            None if !rest.is_empty() => return None,
            Some(last) if !last.is_empty() => rest = rest.strip_suffix(&last[..])?,
            _ => {}
        }
        for Part(part) in &self.between {
            rest = &rest[part.find(rest)? + part.needle().len()..];
        }
        Some(())
    }
}

impl LikePattern {
    pub(crate) fn compile(pattern: &[u8], escape: Option<char>, collation: Collation) -> LikePattern {
        let mut pieces = Vec::with_capacity(pattern.len());
        let mut at = 0;
        while at < pattern.len() {
            let (c, len) = next_char(&pattern[at..], collation);
            at += len;
            // The escape character may be `%` or `_`; at the end it stands for itself.
            if Some(c) == escape {
                let (literal, len) = match pattern.get(at..) {
                    Some(rest @ [_, ..]) => next_char(rest, collation),
                    _ => (c, 0),
                };
                at += len;
                pieces.push(Piece::Char(literal));
            } else if c == '%' {
                // Several in a row are one.
                if pieces.last() != Some(&Piece::Many) {
                    pieces.push(Piece::Many);
                }
            } else if c == '_' {
                pieces.push(Piece::One);
            } else {
                pieces.push(Piece::Char(c));
            }
        }
        let plain = Plain::of(&pieces, collation);
        LikePattern { pieces, plain }
    }

    pub(crate) fn matches(&self, text: &[u8], collation: Collation, ctx: &EvalContext) -> Result<bool> {
        if let Some(plain) = &self.plain {
            return Ok(plain.fits(text).is_some());
        }
        let mut steps = 0;
        let few = self.fits(text, collation, || {
            steps += 1;
            steps < FEW_STEPS
        });
        if let Some(fits) = few {
            return Ok(fits);
        }
        // As many steps as the text is long, for each character of the pattern.
        let all = off_the_runtime(|| {
            self.fits(text, collation, || {
                steps += 1;
                !steps.is_multiple_of(FEW_STEPS) || !ctx.cancel.is_cancelled()
            })
        });
        all.ok_or_else(Error::query_interrupted)
    }

    /// `None` when `go_on`, asked at each step, says no.
    fn fits(&self, text: &[u8], collation: Collation, mut go_on: impl FnMut() -> bool) -> Option<bool> {
        let (mut piece, mut at) = (0, 0);
        // Where to go on when what follows the last `%` does not fit: that `%` takes one character more.
        let mut retry: Option<(usize, usize)> = None;
        while go_on() {
            match self.pieces.get(piece) {
                Some(Piece::Many) => {
                    retry = Some((piece + 1, at));
                    piece += 1;
                    continue;
                }
                Some(expected) if at < text.len() => {
                    let (c, len) = next_char(&text[at..], collation);
                    let fits = match expected {
                        Piece::Char(p) => collation.chars_equal(*p, c),
                        _ => true,
                    };
                    if fits {
                        piece += 1;
                        at += len;
                        continue;
                    }
                }
                None if at == text.len() => return Some(true),
                _ => {}
            }
            match retry {
                Some((after, from)) if from < text.len() => {
                    let (_, len) = next_char(&text[from..], collation);
                    retry = Some((after, from + len));
                    piece = after;
                    at = from + len;
                }
                _ => return Some(false),
            }
        }
        None
    }
}

/// The character that ESCAPE names: an empty text none, and NULL the usual one.
pub(crate) fn escape_of(given: &Datum, no_backslash: bool) -> Result<Option<char>> {
    if *given == Datum::Null {
        return Ok((!no_backslash).then_some('\\'));
    }
    let text = value::to_text(given);
    let text = String::from_utf8_lossy(&text);
    let mut chars = text.chars();
    match (chars.next(), chars.next()) {
        (None, _) if !no_backslash => Ok(None),
        (Some(escape), None) => Ok(Some(escape)),
        _ => Err(Error::wrong_arguments("ESCAPE")),
    }
}

/// Literal characters as a text has them.
fn bytes_of(pieces: &[Piece], collation: Collation) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(pieces.len());
    for piece in pieces {
        let Piece::Char(c) = piece else { break };
        if collation.is_binary() {
            bytes.push(*c as u32 as u8);
        } else {
            bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    bytes
}

/// The first character and its length; a byte that is no character stands for itself.
fn next_char(text: &[u8], collation: Collation) -> (char, usize) {
    let first = text[0];
    if first < 0x80 || collation.is_binary() {
        return (first as char, 1);
    }
    let len = match first {
        0xC0..=0xDF => 2,
        0xE0..=0xEF => 3,
        0xF0..=0xF7 => 4,
        _ => 1,
    };
    let decoded = text.get(..len).and_then(|bytes| std::str::from_utf8(bytes).ok());
    match decoded.and_then(|s| s.chars().next()) {
        Some(c) => (c, len),
        None => (first as char, 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All of up to so many of these characters.
    fn texts(chars: &[char], most: usize) -> Vec<String> {
        let mut all = vec![String::new()];
        for _ in 0..most {
            let longer = all
                .iter()
                .flat_map(|text| chars.iter().map(move |c| format!("{text}{c}")));
            all = longer.chain([String::new()]).collect();
        }
        all
    }

    #[test]
    fn bytes_tell_of_a_plain_pattern_what_characters_do() {
        let values = texts(&['a', 'ä'], 5);
        for collation in [Collation::BINARY, Collation::UTF8MB4_BIN] {
            for pattern in texts(&['a', 'ä', '%'], 5) {
                let compiled = LikePattern::compile(pattern.as_bytes(), None, collation);
                let plain = compiled.plain.as_ref().unwrap();
                for text in &values {
                    let by_characters = compiled.fits(text.as_bytes(), collation, || true);
                    let by_bytes = plain.fits(text.as_bytes()).is_some();
                    assert_eq!(Some(by_bytes), by_characters, "{text} LIKE {pattern}");
                }
            }
        }
    }
}
