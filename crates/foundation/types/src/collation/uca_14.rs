//! Implements MariaDB's `uca1400` collations, which differ from MySQL's in three ways:
//!
//! - They have Unicode's *contractions*: sequences of characters with weights of their own, such as `и` and a
//!   breve, or a Thai vowel and the consonant that it precedes in writing.
//! - Padding applies to weights. Trailing weights that equal a space's are ignored, for base letters under PAD SPACE,
//!   and always for accents and case.
//! - Hangul syllables are not decomposed.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::sync::LazyLock;

use super::chars::{Chars, without_common};
use super::weights::{self, Level, Levels, UCA_14_ACCENTS, UCA_14_CASE, UCA_14_LETTERS, Weights};

/// The suffixes of the collations' names with their levels, in the order of their ids.
pub(super) const STRENGTHS: [(&str, Levels); 4] = [
    ("ai_ci", &[&UCA_14_LETTERS]),
    ("ai_cs", &[&UCA_14_LETTERS, &UCA_14_CASE]),
    ("as_ci", &[&UCA_14_LETTERS, &UCA_14_ACCENTS]),
    ("as_cs", &[&UCA_14_LETTERS, &UCA_14_ACCENTS, &UCA_14_CASE]),
];

/// The weight files list the contractions in order as the code points from this one on, which are no characters.
const FIRST_CONTRACTION: usize = 0xd800;
const MAX_CONTRACTION_CHARS: usize = 3;
const FILTER_SIZE: usize = 1 << 13;

struct Contractions {
    sorted: Vec<&'static [u8]>,
    /// The characters that a contraction continues after, in order.
    unfinished: Vec<char>,
    /// Whether a contraction may continue after a character, by the lowest bits of its code point.
    filter: Vec<bool>,
}

static CONTRACTIONS: LazyLock<Contractions> = LazyLock::new(|| {
    let lines = include_str!("weights/uca_14_0_0_contractions.txt").lines();
    let mut unfinished = Vec::from_iter(lines.clone().flat_map(|line| line.chars().rev().skip(1)));
    unfinished.sort_unstable();
    let mut filter = vec![false; FILTER_SIZE];
    unfinished
        .iter()
        .for_each(|c| filter[*c as usize % FILTER_SIZE] = true);
    Contractions {
        sorted: lines.map(str::as_bytes).collect(),
        unfinished,
        filter,
    }
});

/// Returns the length in bytes of the contraction or character at the start of `text`, and a contraction's position.
fn first_unit(text: &[u8]) -> (usize, Option<usize>) {
    let mut chars = Chars { rest: text };
    let may_contract = chars
        .next()
        .is_some_and(|c| CONTRACTIONS.filter[c as usize % FILTER_SIZE]);
    let mut longest = (text.len() - chars.rest.len(), None);
    for _ in (1..MAX_CONTRACTION_CHARS).filter(|_| may_contract) {
        let len = chars.next().map(|_| text.len() - chars.rest.len());
        if let Some(len) = len
            && let Ok(at) = CONTRACTIONS.sorted.binary_search(&&text[..len])
        {
            longest = (len, Some(at));
        }
    }
    longest
}

/// An iterator over a string's weights at one level.
struct ContractedWeights<'t> {
    level: &'static Level,
    current: Weights<'t>,
    rest: &'t [u8],
}

impl<'t> ContractedWeights<'t> {
    fn new(level: &'static Level, text: &'t [u8]) -> Self {
        // Every contraction has a character outside ASCII.
        let (plain, rest) = text.split_at(if text.is_ascii() { text.len() } else { 0 });
        ContractedWeights {
            level,
            current: level.weights(plain),
            rest,
        }
    }
}

impl Iterator for ContractedWeights<'_> {
    type Item = u16;

    fn next(&mut self) -> Option<u16> {
        loop {
            match self.current.next() {
                None if !self.rest.is_empty() => {}
                weight => return weight,
            }
            let (len, contraction) = first_unit(self.rest);
            self.current = match contraction {
                Some(at) => self.level.listed_weights(FIRST_CONTRACTION + at),
                None => self.level.weights(&self.rest[..len]),
            };
            self.rest = &self.rest[len..];
        }
    }
}

/// Returns the weight that is ignored at the end of a string at the level `at`, or zero.
fn padding(levels: Levels, at: usize, pads: bool) -> u16 {
    if pads || at > 0 { levels[at].space() } else { 0 }
}

pub(super) fn sort_key(levels: Levels, pads: bool, text: &[u8], out: &mut Vec<u8>) {
    for (at, level) in levels.iter().enumerate() {
        if at > 0 {
            out.extend([0, 0]);
        }
        let (start, padding) = (out.len(), padding(levels, at, pads).to_be_bytes());
        match text.is_ascii() {
            true => weights::sort_key(&levels[at..=at], text, out),
            false => out.extend(ContractedWeights::new(level, text).flat_map(u16::to_be_bytes)),
        }
        while out[start..].ends_with(&padding) {
            out.truncate(out.len() - 2);
        }
    }
}

pub(super) fn compare(levels: Levels, pads: bool, a: &[u8], b: &[u8]) -> Ordering {
    let (a, b) = if a.is_ascii() && b.is_ascii() {
        without_common(a, b)
    } else {
        (a, b)
    };
    let by_level = |at: usize| {
        let [mut a, mut b] = [a, b].map(|text| ContractedWeights::new(levels[at], text).peekable());
        while a.next_if(|weight| b.peek() == Some(weight)).is_some() {
            b.next();
        }
        let padding = padding(levels, at, pads);
        let significant = |mut rest: Peekable<ContractedWeights<'_>>| {
            rest.peek()
                .copied()
                .filter(|_| rest.any(|weight| weight != padding))
        };
        significant(a).cmp(&significant(b))
    };
    (0..levels.len())
        .map(by_level)
        .find(|order| order.is_ne())
        .unwrap_or(Ordering::Equal)
}

/// Returns the weights of base letters with which every string begins that starts with `text`.
pub(super) fn certain_weights(mut text: &[u8]) -> impl Iterator<Item = u16> {
    // The only contractions that start in ASCII keep the weight of their `l`.
    let may_continue = |c: char| !c.is_ascii() && CONTRACTIONS.unfinished.binary_search(&c).is_ok();
    let valid = text.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let mut certain = valid.trim_end_matches(may_continue).len();
    // The cut must not divide a contraction either.
    let mut end = 0;
    while end < certain {
        let next = end + first_unit(&text[end..]).0;
        (end, certain) = if next > certain {
            (end, end)
        } else {
            (next, certain)
        };
    }
    text = &text[..certain];
    ContractedWeights::new(&UCA_14_LETTERS, text)
}
