//! Implements collations: string comparison, and the sort keys that order strings in index keys.
//!
//! The `_bin` collations compare bytes. Most compare UTF-8, in which all text is stored, but those of
//! the other non-Unicode character sets compare their own bytes. All other collations
//! compare MySQL's character weights:
//!
//! - `general_ci` has one weight per character: its unaccented upper case according to Unicode 3.0.0.
//! - `unicode_ci`, `unicode_520_ci` and the `0900` collations use the Unicode Collation Algorithm (UCA) with
//!   the weights of versions 4.0.0, 5.2.0 and 9.0.0. They compare base letters first, then accents (`as`) and
//!   case (`cs`) if the name says so. As in MySQL, there are no contractions, and a character has at most
//!   eight collation elements.
//! - MariaDB's `uca1400` collations use version 14.0.0, with its contractions (`uca_14.rs`).
//! - Language-specific collations tailor `unicode_ci` or `0900_ai_ci` to a language's alphabet
//!   (`tailored.rs`).
//! - The collations of code pages, such as `latin2` and `sjis`, have one weight per byte (`byte_weights.rs`).
//!
//! These MySQL collations are not supported:
//!
//! - languages that need contractions, in which two letters sort as one: Bosnian, Croatian, Czech, Danish,
//!   Norwegian, Serbian, Slovak, traditional Spanish, pre-`0900` Lithuanian and `0900` Hungarian
//! - the accent- and case-sensitive language collations (`_0900_as_cs`)
//! - the Unicode collations for Persian, Chinese and Japanese, and `gb18030_chinese_ci`
//!
//! Under PAD SPACE, trailing spaces are omitted from the sort key. A string therefore sorts before every
//! longer string that starts with it, as in TiDB. In MySQL, strings that continue with a tab or a newline
//! sort first.
//!
//! Weights must never change, because sort keys are stored. `legacy_weights.rs` holds the weights of data
//! format 1, which columns created in that format still use.

mod byte_weights;
mod chars;
mod charset;
mod code_page;
mod legacy_weights;
mod list;
mod mariadb;
mod tailored;
#[cfg(test)]
mod tests;
mod uca_14;
mod weights;

use std::cmp::Ordering;
use std::fmt;

use parking_lot::Mutex;

use crate::FixedBinaryType;
use chars::without_common;
pub use charset::Charset;
use charset::CharsetEncoding;
use list::{ALL, CollationInfo, CollationOrder, FIRST, LEGACY_LATIN1_BIN, info};

/// The collations that stored schemas name but this release does not implement. They are interned so that
/// such a schema can be read and written back unchanged. The list grows only with the distinct names in
/// schemas.
static UNKNOWN: Mutex<Vec<&'static CollationInfo>> = Mutex::new(Vec::new());

/// A handle to a collation. It is cheap to copy and compare.
#[derive(Clone, Copy)]
pub struct Collation(&'static CollationInfo);

/// Looks up a collation by id at compile time. The id must exist.
const fn numbered(id: u16) -> Collation {
    let mut at = 0;
    while ALL[at].id != id {
        at += 1;
    }
    Collation(&ALL[at])
}

impl Collation {
    pub const BINARY: Collation = numbered(63);
    pub const LATIN1_BIN: Collation = numbered(47);
    /// The `latin1_bin` of the columns whose keys are in code point order.
    pub const LEGACY_LATIN1_BIN: Collation = Collation(&LEGACY_LATIN1_BIN);
    pub const UTF8MB3_GENERAL_CI: Collation = numbered(33);
    pub const UTF8MB4_BIN: Collation = numbered(46);
    pub const UTF8MB4_0900_AI_CI: Collation = numbered(255);
    pub const UTF8MB4_GENERAL_CI: Collation = numbered(45);

    /// Looks up a collation by name, ignoring case. The prefix `utf8_` is an alias for `utf8mb3_`.
    pub fn by_name(name: &str) -> Option<Collation> {
        let lower = name.to_ascii_lowercase();
        let wanted = match lower.strip_prefix("utf8_") {
            Some(rest) => format!("utf8mb3_{rest}"),
            None => lower,
        };
        Collation::all().find(|collation| collation.name() == wanted)
    }

    /// Works like `by_name`, but also accepts a `uca1400` name without its prefix, which is then `charset`.
    pub fn by_name_in(name: &str, charset: &Charset) -> Option<Collation> {
        let is_short = name
            .get(..8)
            .is_some_and(|start| start.eq_ignore_ascii_case("uca1400_"));
        match is_short {
            true => Collation::by_name(&format!("{}_{name}", charset.name)),
            false => Collation::by_name(name),
        }
    }

    /// Returns the collation named in a stored schema, or a placeholder if this release does not implement
    /// it.
    pub fn stored(charset: &str, name: &str) -> Collation {
        let of_type = || mariadb::OF_TYPES.iter().find(|i| i.name == name).map(Collation);
        if let Some(known) = Collation::by_name(name).or_else(of_type) {
            return known;
        }
        let mut unknown = UNKNOWN.lock();
        if let Some(found) = unknown
            .iter()
            .find(|i| i.name == name && i.charset.name == charset)
        {
            return Collation(found);
        }
        let leak = |text: &str| -> &'static str { Box::leak(text.to_owned().into_boxed_str()) };
        let charset: &'static Charset = match Charset::by_name(charset) {
            Some(known) => known,
            None => Box::leak(Box::new(charset::charset(
                leak(charset),
                "",
                4,
                CharsetEncoding::Utf8,
            ))),
        };
        let made: &'static CollationInfo = Box::leak(Box::new(info(
            0,
            leak(name),
            charset,
            false,
            CollationOrder::Unknown,
            true,
            1,
        )));
        unknown.push(made);
        Collation(made)
    }

    /// Looks up a collation by its id in the MySQL protocol.
    pub fn by_id(id: u16) -> Option<Collation> {
        Collation::all().find(|collation| collation.id() == id)
    }

    /// Returns all supported collations.
    pub fn all() -> impl Iterator<Item = Collation> {
        ALL.iter().chain(&*mariadb::ALL).map(Collation)
    }

    /// Returns whether MySQL lacks this collation, or the type that it belongs to.
    pub fn is_mariadbs(self) -> bool {
        self.0.id >= mariadb::FIRST_ID
    }

    pub(crate) fn of_fixed_binary(kind: FixedBinaryType) -> Collation {
        Collation(&mariadb::OF_TYPES[kind as usize])
    }

    /// Returns the type whose values this collation orders, if it is not an ordinary collation.
    #[inline]
    pub fn fixed_binary(self) -> Option<FixedBinaryType> {
        match self.0.order {
            CollationOrder::FixedBinary(kind) => Some(kind),
            _ => None,
        }
    }

    /// Returns the variant of this collation that uses the legacy weights of data format 1, or the collation
    /// itself if its weights have not changed since that format.
    pub fn with_first_weights(self) -> Collation {
        FIRST.iter().find(|i| i.id == self.0.id).map_or(self, Collation)
    }

    pub fn has_first_weights(self) -> bool {
        FIRST.iter().any(|i| std::ptr::eq(i, self.0))
    }

    /// Returns whether both collations produce the same sort key for every string.
    pub fn has_keys_of(self, other: Collation) -> bool {
        let same_order = match (self.0.order, other.0.order) {
            (CollationOrder::Bytes, CollationOrder::Bytes)
            | (CollationOrder::FirstGeneral, CollationOrder::FirstGeneral)
            | (CollationOrder::FirstUnicode, CollationOrder::FirstUnicode) => true,
            (CollationOrder::Encoded, CollationOrder::Encoded) => self.charset() == other.charset(),
            (CollationOrder::Weights(a), CollationOrder::Weights(b))
            | (CollationOrder::Uca14(a), CollationOrder::Uca14(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| std::ptr::eq(*a, *b))
            }
            (CollationOrder::FixedBinary(_), _)
            | (CollationOrder::WeightedBytes(..), CollationOrder::WeightedBytes(..)) => self == other,
            _ => false,
        };
        same_order && self.0.pad_space == other.0.pad_space
    }

    /// Returns whether this release implements the collation. Operations that need the order of an unknown
    /// collation from a stored schema are rejected.
    pub fn is_known(self) -> bool {
        !matches!(self.0.order, CollationOrder::Unknown)
    }

    /// Returns MySQL's id for the collation.
    pub fn id(self) -> u16 {
        self.0.id
    }

    pub fn name(self) -> &'static str {
        self.0.name
    }

    pub fn charset(self) -> &'static Charset {
        self.0.charset
    }

    /// Returns whether this is the default collation of its character set.
    pub fn is_default(self) -> bool {
        self.0.is_default
    }

    /// Returns the `Sortlen` value of SHOW COLLATION.
    pub fn sort_len(self) -> u32 {
        self.0.sort_len
    }

    /// Returns whether this is the `binary` collation, whose strings consist of bytes instead of characters.
    pub fn is_binary(self) -> bool {
        self == Collation::BINARY
    }

    /// Returns whether this is `binary` or a `_bin` collation, in which different characters never compare
    /// equal. Trailing spaces may still be ignored.
    pub fn is_bin(self) -> bool {
        match self.0.order {
            CollationOrder::Bytes | CollationOrder::Encoded | CollationOrder::Unknown => true,
            CollationOrder::WeightedBytes(_, weights) => std::ptr::eq(weights, &byte_weights::BYTE_ORDER),
            _ => false,
        }
    }

    /// Returns whether a string's sort key is the string itself, apart from trailing spaces that may be
    /// removed.
    pub fn has_text_as_key(self) -> bool {
        matches!(self.0.order, CollationOrder::Bytes | CollationOrder::Unknown)
    }

    /// Returns whether comparisons ignore trailing spaces (PAD SPACE).
    pub fn is_pad_space(self) -> bool {
        self.0.pad_space
    }

    /// Appends the sort key of `text`. Comparing sort keys bytewise gives the same result as comparing the
    /// strings. Each byte of invalid UTF-8 is treated as U+FFFD.
    pub fn sort_key(self, text: &[u8], out: &mut Vec<u8>) {
        let text = self.trimmed(text);
        match self.0.order {
            CollationOrder::Bytes | CollationOrder::Unknown => out.extend_from_slice(text),
            CollationOrder::Encoded => out.extend_from_slice(&self.0.charset.encode(text)),
            CollationOrder::Weights(levels) => weights::sort_key(levels, text, out),
            CollationOrder::Uca14(levels) => uca_14::sort_key(levels, self.0.pad_space, text, out),
            CollationOrder::FixedBinary(kind) => match kind.sort_key(text) {
                Some(key) => out.extend_from_slice(&key),
                None => out.extend([0xff; 17].iter().chain(text)),
            },
            CollationOrder::WeightedBytes(page, weights) => out.extend(weights.of(page, text)),
            CollationOrder::FirstGeneral => legacy_weights::general_key(text, out),
            CollationOrder::FirstUnicode => legacy_weights::unicode_key(text, out),
        }
    }

    /// Appends a lower bound for a range scan on a prefix index of `len` characters. The bound holds for the
    /// prefix of every string that compares equal to the search value or, if `or_after` is set, greater.
    /// `text` is the first `len` characters of the search value.
    ///
    /// The bound may be smaller than the sort key of `text`, for two reasons:
    ///
    /// - One letter can expand to two. For example, the `ß` in "ßab" has the weights of "ss".
    /// - Trailing spaces are removed. The first five characters of "Dear Sir" have the key "Dear", which is
    ///   less than the key of "Dear\t", although the whole string is greater.
    pub fn least_key(self, text: &[u8], len: usize, or_after: bool, out: &mut Vec<u8>) {
        let padded = self.0.pad_space;
        match self.0.order {
            CollationOrder::Weights(levels) => {
                return weights::least_key(
                    levels[0],
                    levels[0].weights(text).take(len),
                    or_after,
                    padded,
                    out,
                );
            }
            CollationOrder::Uca14(levels) => {
                return weights::least_key(
                    levels[0],
                    uca_14::certain_weights(text).take(len),
                    or_after,
                    padded,
                    out,
                );
            }
            CollationOrder::FixedBinary(_) => return,
            _ => {}
        }
        let below_space = text.iter().position(|byte| *byte < b' ');
        let end = below_space.filter(|_| padded && or_after);
        self.sort_key(&text[..end.unwrap_or(text.len())], out);
    }

    pub fn compare(self, a: &[u8], b: &[u8]) -> Ordering {
        let (a, b) = (self.trimmed(a), self.trimmed(b));
        match self.0.order {
            CollationOrder::Bytes | CollationOrder::Unknown => return a.cmp(b),
            CollationOrder::Uca14(levels) => return uca_14::compare(levels, self.0.pad_space, a, b),
            CollationOrder::FixedBinary(kind) => {
                let key = |text| kind.sort_key(text).ok_or(text);
                return key(a).cmp(&key(b));
            }
            _ => {}
        }
        let (a, b) = without_common(a, b);
        match self.0.order {
            CollationOrder::Weights(levels) => weights::compare(levels, a, b),
            CollationOrder::WeightedBytes(page, weights) => weights.of(page, a).cmp(weights.of(page, b)),
            CollationOrder::Encoded => self.0.charset.encode(a).cmp(&self.0.charset.encode(b)),
            CollationOrder::FirstGeneral => {
                legacy_weights::general_weights(a).cmp(legacy_weights::general_weights(b))
            }
            _ => legacy_weights::unicode_weights(a).cmp(legacy_weights::unicode_weights(b)),
        }
    }

    /// Returns the first eight significant bytes as an abbreviated sort key, or `None` if the collation does
    /// not order by bytes. A smaller number implies a smaller string.
    #[inline]
    pub fn leading(self, text: &[u8]) -> Option<u64> {
        let (CollationOrder::Bytes | CollationOrder::Unknown) = self.0.order else {
            return None;
        };
        let text = self.trimmed(text);
        let (mut first, len) = ([0; 8], text.len().min(8));
        first[..len].copy_from_slice(&text[..len]);
        Some(u64::from_be_bytes(first))
    }

    /// Returns whether two characters compare equal. LIKE and LOCATE match character by character in this
    /// way.
    pub fn chars_equal(self, a: char, b: char) -> bool {
        a == b || (!self.is_bin() && self.char_class(a) == self.char_class(b))
    }

    /// Returns a number that is the same for all characters that compare equal.
    pub fn char_class(self, c: char) -> u64 {
        let mut text = [0u8; 4];
        let text = c.encode_utf8(&mut text).as_bytes();
        match self.0.order {
            CollationOrder::Bytes | CollationOrder::Encoded | CollationOrder::Unknown => {
                u64::from(u32::from(c))
            }
            CollationOrder::Weights(levels) | CollationOrder::Uca14(levels) => weights::class(levels, text),
            CollationOrder::FixedBinary(_) => u64::from(c.to_ascii_lowercase()),
            CollationOrder::WeightedBytes(page, weights) => {
                let weights = weights.of_character(page, c);
                weights.fold(1, |class, weight| class << 8 | u64::from(weight))
            }
            CollationOrder::FirstGeneral => {
                legacy_weights::general_weights(text).fold(0, |_, weight| u64::from(weight))
            }
            // A character has at most two 32-bit weights, so both fit in the result.
            CollationOrder::FirstUnicode => {
                legacy_weights::unicode_weights(text).fold(0, |class, weight| class << 32 | u64::from(weight))
            }
        }
    }

    /// Returns the part of `text` that is compared, which excludes trailing spaces under PAD SPACE.
    #[inline]
    pub fn trimmed(self, text: &[u8]) -> &[u8] {
        if !self.0.pad_space {
            return text;
        }
        let len = text.iter().rposition(|b| *b != b' ').map_or(0, |last| last + 1);
        &text[..len]
    }
}

impl PartialEq for Collation {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self.0, other.0)
    }
}

impl Eq for Collation {}

impl std::hash::Hash for Collation {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.name.hash(state);
    }
}

impl fmt::Debug for Collation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name)
    }
}

impl fmt::Display for Collation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name)
    }
}
