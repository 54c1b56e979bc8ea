//! Provides the legacy collation weights of data format 1, which are case-folded base letters derived from
//! Unicode data.
//!
//! Columns created in format 1 keep these weights, because their stored index keys were built from them.

use std::iter::FusedIterator;

use unicode_normalization::char::{decompose_canonical, is_combining_mark};

use super::chars::Chars;
use crate::letter_case::upper_case;

/// The whitespace and printable ASCII characters other than letters, in the order of the Unicode Collation
/// Algorithm.
const ASCII_ORDER: &[u8] = b"\t\n\x0b\x0c\r _-,;:!?.'\"()[]{}@*/\\&#%`^+<=>|~$0123456789";

/// The weight of each ASCII character: its position in `ASCII_ORDER`, with letters after those. Other control
/// characters have weight 0 and are ignored.
static ASCII_WEIGHTS: [u8; 128] = {
    let mut table = [0u8; 128];
    let mut i = 0;
    while i < ASCII_ORDER.len() {
        table[ASCII_ORDER[i] as usize] = i as u8 + 1;
        i += 1;
    }
    let mut letter = 0;
    while letter < 26 {
        let weight = (ASCII_ORDER.len() + 1) as u8 + letter;
        table[(b'a' + letter) as usize] = weight;
        table[(b'A' + letter) as usize] = weight;
        letter += 1;
    }
    table
};

/// Returns a character's base letter: its canonical decomposition without combining marks.
fn base(c: char) -> char {
    let mut first = None;
    decompose_canonical(c, |part| {
        first.get_or_insert(part);
    });
    first.unwrap_or(c)
}

/// Returns one weight per character: the upper-case base letter, or U+FFFD for characters outside the Basic
/// Multilingual Plane.
pub(super) fn general_weights(text: &[u8]) -> impl Iterator<Item = u16> + '_ {
    Chars { rest: text }.map(|c| {
        let folded = match c {
            '\0'..='\x7f' => c.to_ascii_uppercase(),
            'ß' => 'S',
            'µ' => '\u{39c}',
            _ => upper_case(base(upper_case(c))),
        };
        u16::try_from(u32::from(folded)).unwrap_or(0xfffd)
    })
}

/// Returns the weights of the base letters. Letters such as `ß` expand to two weights, and combining marks
/// are ignored.
pub(super) fn unicode_weights(text: &[u8]) -> impl Iterator<Item = u32> + '_ {
    UnicodeWeights {
        chars: Chars { rest: text },
        pending: 0,
    }
    .filter(|w| *w != 0)
}

struct UnicodeWeights<'a> {
    chars: Chars<'a>,
    /// The second weight of a letter that sorts as two letters, such as `ß`, or 0 if none is pending.
    pending: u32,
}

impl Iterator for UnicodeWeights<'_> {
    type Item = u32;

    fn next(&mut self) -> Option<u32> {
        if self.pending != 0 {
            return Some(std::mem::take(&mut self.pending));
        }
        let c = self.chars.next()?;
        if c.is_ascii() {
            return Some(ascii(c as u8));
        }
        let pair = match c {
            'ß' | 'ẞ' => b"ss",
            'æ' | 'Æ' => b"ae",
            'œ' | 'Œ' => b"oe",
            'ĳ' | 'Ĳ' => b"ij",
            'þ' | 'Þ' => b"th",
            _ => return Some(single(c)),
        };
        self.pending = ascii(pair[1]);
        Some(ascii(pair[0]))
    }
}

impl FusedIterator for UnicodeWeights<'_> {}

/// Returns the weight of an ASCII character, which is below 0x80. Ignorable characters have weight 0.
fn ascii_weight(b: u8) -> u8 {
    ASCII_WEIGHTS[usize::from(b & 0x7f)]
}

fn ascii(b: u8) -> u32 {
    u32::from(ascii_weight(b))
}

fn single(c: char) -> u32 {
    let letter = match c {
        'ø' | 'Ø' => 'o',
        'đ' | 'Đ' => 'd',
        'ł' | 'Ł' => 'l',
        'ħ' | 'Ħ' => 'h',
        'ı' => 'i',
        'ς' => 'Σ',
        _ => base(c),
    };
    if is_combining_mark(letter) {
        return 0;
    }
    let folded = base(upper_case(letter));
    if folded.is_ascii() {
        ascii(folded as u8)
    } else {
        u32::from(folded)
    }
}

pub(super) fn general_key(text: &[u8], out: &mut Vec<u8>) {
    general_weights(text).for_each(|weight| out.extend(weight.to_be_bytes()));
}

pub(super) fn unicode_key(text: &[u8], out: &mut Vec<u8>) {
    unicode_weights(text).for_each(|weight| push_weight(weight, out));
}

/// Appends a weight in UTF-8 encoding, which preserves the order of weights and stores most of them in one
/// byte.
fn push_weight(weight: u32, out: &mut Vec<u8>) {
    match weight {
        0..0x80 => out.push(weight as u8),
        0x80..0x800 => out.extend([0xc0 | (weight >> 6) as u8, 0x80 | (weight & 0x3f) as u8]),
        0x800..0x1_0000 => out.extend([
            0xe0 | (weight >> 12) as u8,
            0x80 | (weight >> 6 & 0x3f) as u8,
            0x80 | (weight & 0x3f) as u8,
        ]),
        _ => out.extend([
            0xf0 | (weight >> 18 & 7) as u8,
            0x80 | (weight >> 12 & 0x3f) as u8,
            0x80 | (weight >> 6 & 0x3f) as u8,
            0x80 | (weight & 0x3f) as u8,
        ]),
    }
}
