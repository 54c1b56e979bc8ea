//! Compiles and matches LIKE patterns.

use std::sync::Arc;

use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_types::{Collation, Datum};
use memchr::memmem::Finder;
use parking_lot::RwLock;

use crate::context::EvalContext;
use crate::value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LikeToken {
    Char(char),
    /// The `_` wildcard, which matches one character.
    One,
    /// The `%` wildcard, which matches any number of characters.
    Many,
}

/// The number of steps after which a LIKE match counts as slow and is moved off the async runtime, so that it
/// does not delay other tasks. This many steps take 1 to 2 ms.
const FEW_STEPS: usize = 1 << 17;
/// The most bytes that a `%` skips in one step.
const SKIPPED_BYTES: usize = 32;
/// The maximum number of literal segments between `%` wildcards for which a LIKE pattern uses the byte-wise
/// fast path. The limit exists because each segment's substring searcher takes hundreds of bytes.
const MAX_PARTS: usize = 16;

/// A compiled LIKE pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LikePattern {
    pieces: Vec<LikeToken>,
    /// The fast path for the common case: a pattern without `_` in a collation that compares bytes.
    plain: Option<LiteralSegments>,
    /// The class of each ASCII character, unless the collation compares bytes.
    ascii_classes: Option<Arc<AsciiClasses>>,
}

type AsciiClasses = [u64; 128];

/// Returns the `Collation::char_class` of each ASCII character. They are computed once for each collation.
fn ascii_classes(collation: Collation) -> Arc<AsciiClasses> {
    static KNOWN: RwLock<Vec<(Collation, Arc<AsciiClasses>)>> = RwLock::new(Vec::new());
    if let Some((_, classes)) = KNOWN.read().iter().find(|(known, _)| *known == collation) {
        return classes.clone();
    }
    let classes = Arc::new(std::array::from_fn(|byte| {
        collation.char_class(char::from(byte as u8))
    }));
    KNOWN.write().push((collation, Arc::clone(&classes)));
    classes
}

/// A pattern split into the literal byte strings before, between and after its `%` wildcards.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LiteralSegments {
    first: Vec<u8>,
    between: Vec<SegmentFinder>,
    /// The literal after the last `%`, or `None` if the pattern has no `%`.
    last: Option<Vec<u8>>,
}

#[derive(Debug, Clone)]
struct SegmentFinder(Finder<'static>);

impl PartialEq for SegmentFinder {
    fn eq(&self, other: &SegmentFinder) -> bool {
        self.0.needle() == other.0.needle()
    }
}

impl Eq for SegmentFinder {}

impl LiteralSegments {
    fn of(pieces: &[LikeToken], collation: Collation) -> Option<LiteralSegments> {
        let mut parts = pieces.split(|piece| *piece == LikeToken::Many);
        let count = parts.clone().count();
        if !collation.is_bin() || pieces.contains(&LikeToken::One) || count > MAX_PARTS {
            return None;
        }
        let bytes = |part: &[LikeToken]| bytes_of(part, collation);
        let first = bytes(parts.next()?);
        let last = parts.next_back().map(bytes);
        let between = parts.map(|part| SegmentFinder(Finder::new(&bytes(part)).into_owned()));
        Some(LiteralSegments {
            first,
            between: between.collect(),
            last,
        })
    }

    /// Returns `Some` if `text` matches. Makes a single pass over the text, matching each part at its first
    /// occurrence.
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
        for SegmentFinder(part) in &self.between {
            rest = &rest[part.find(rest)? + part.needle().len()..];
        }
        Some(())
    }
}

impl LikePattern {
    pub fn compile(pattern: &[u8], escape: Option<char>, collation: Collation) -> LikePattern {
        let mut pieces = Vec::with_capacity(pattern.len());
        let mut at = 0;
        while at < pattern.len() {
            let (c, len) = next_char(&pattern[at..], collation);
            at += len;
            // Check for the escape character first, because it may be `%` or `_`. At the end of the pattern
            // it is a literal.
            if Some(c) == escape {
                let (literal, len) = match pattern.get(at..) {
                    Some(rest @ [_, ..]) => next_char(rest, collation),
                    _ => (c, 0),
                };
                at += len;
                pieces.push(LikeToken::Char(literal));
            } else if c == '%' {
                // Consecutive `%` wildcards are equivalent to one.
                if pieces.last() != Some(&LikeToken::Many) {
                    pieces.push(LikeToken::Many);
                }
            } else if c == '_' {
                pieces.push(LikeToken::One);
            } else {
                pieces.push(LikeToken::Char(c));
            }
        }
        let plain = LiteralSegments::of(&pieces, collation);
        let ascii_classes = (!collation.is_bin()).then(|| ascii_classes(collation));
        LikePattern {
            pieces,
            plain,
            ascii_classes,
        }
    }

    pub fn matches(&self, text: &[u8], collation: Collation, ctx: &EvalContext) -> Result<bool> {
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
        // The match is slow, and may take up to text length times pattern length steps. Restart it off the
        // async runtime, with cancellation checks.
        let all = off_the_runtime(|| {
            self.fits(text, collation, || {
                steps += 1;
                !steps.is_multiple_of(FEW_STEPS) || !ctx.cancel.is_cancelled()
            })
        });
        all.ok_or_else(Error::query_interrupted)
    }

    /// Matches `text` character by character. Calls `should_continue` at each step, and returns `None` if it
    /// returns false.
    fn fits(
        &self,
        text: &[u8],
        collation: Collation,
        mut should_continue: impl FnMut() -> bool,
    ) -> Option<bool> {
        let (mut piece, mut at) = (0, 0);
        // The backtracking point. If the pattern after the last `%` does not match, that `%` consumes one
        // more character.
        let mut retry: Option<(usize, usize)> = None;
        while should_continue() {
            match self.pieces.get(piece) {
                Some(LikeToken::Many) => {
                    retry = Some((piece + 1, at));
                    piece += 1;
                    continue;
                }
                Some(expected) if at < text.len() => {
                    let (c, len) = next_char(&text[at..], collation);
                    let fits = match (expected, &self.ascii_classes) {
                        (LikeToken::Char(p), Some(classes)) if p.is_ascii() && c.is_ascii() => {
                            classes[*p as usize] == classes[c as usize]
                        }
                        (LikeToken::Char(p), _) => collation.chars_equal(*p, c),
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
                    at = from + len + self.mismatches(after, &text[from + len..]);
                    (retry, piece) = (Some((after, at)), after);
                }
                _ => return Some(false),
            }
        }
        None
    }

    /// Counts some leading ASCII characters of `text` that do not match the token at the position `piece`.
    fn mismatches(&self, piece: usize, text: &[u8]) -> usize {
        match (self.pieces.get(piece), &self.ascii_classes) {
            (None, _) => text.len(),
            (Some(LikeToken::Char(p)), Some(classes)) if p.is_ascii() => {
                let differs =
                    |byte: &&u8| byte.is_ascii() && classes[**byte as usize] != classes[*p as usize];
                text.iter().take(SKIPPED_BYTES).take_while(differs).count()
            }
            _ => 0,
        }
    }
}

/// Returns the escape character that an ESCAPE clause specifies. An empty string disables escaping, and NULL
/// selects the default.
pub fn escape_of(given: &Datum, no_backslash: bool) -> Result<Option<char>> {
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

/// Encodes the literal characters of a pattern as bytes.
fn bytes_of(pieces: &[LikeToken], collation: Collation) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(pieces.len());
    for piece in pieces {
        let LikeToken::Char(c) = piece else { break };
        if collation.is_binary() {
            bytes.push(*c as u32 as u8);
        } else {
            bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
    bytes
}

/// Returns the first character and its length in bytes. An invalid UTF-8 byte is treated as a single
/// character.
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

    /// Returns all strings of up to `most` characters over the alphabet `chars`.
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
    fn ignoring_case_and_accents_equals_matching_folded_text() {
        let fold = |text: &str| text.replace(['A', 'ä'], "a");
        let (values, ctx) = (texts(&['A', 'ä', 'b'], 4), EvalContext::default());
        let matches = |text: &str, pattern: &str, collation| {
            let pattern = LikePattern::compile(pattern.as_bytes(), None, collation);
            pattern.matches(text.as_bytes(), collation, &ctx).unwrap()
        };
        for pattern in texts(&['a', 'ä', 'b', '%'], 4) {
            for text in &values {
                assert_eq!(
                    matches(text, &pattern, Collation::UTF8MB4_0900_AI_CI),
                    matches(&fold(text), &fold(&pattern), Collation::UTF8MB4_BIN),
                    "{text} LIKE {pattern}"
                );
            }
        }
    }

    #[test]
    fn byte_fast_path_agrees_with_character_matching() {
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
