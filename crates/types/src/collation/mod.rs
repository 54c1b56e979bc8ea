//! Collations: how strings compare, and the sort keys that put them in order inside index keys.
//!
//! The `_bin` collations compare bytes: those of UTF-8, in which all text is kept, `gbk_bin` and `gb18030_bin` those of their
//! character sets. All others compare weights of characters, which are MySQL's:
//!
//! * `general_ci` has one weight a character: its upper case, without accents, as Unicode 3.0.0 has them.
//! * `unicode_ci`, `unicode_520_ci` and the `0900` ones are the Unicode Collation Algorithm with the weights of its
//!   versions 4.0.0, 5.2.0 and 9.0.0: by letters, then, as the name says, by accents (`as`) and by case (`cs`).
//!   As in MySQL there are no contractions, and a character has eight elements at most.
//! * Those of languages are `unicode_ci` or `0900_ai_ci` with the letters of an alphabet in its order (`tailored.rs`).
//!
//! Not there are MySQL's collations of languages in which two letters count as one (Bosnian, Croatian, Czech, Danish, Norwegian, Serbian,
//! Slovak, traditional Spanish, of the older ones Lithuanian, of the `0900` ones Hungarian), the Persian one, those of languages that
//! tell accents and cases apart (`_0900_as_cs`), the Chinese and Japanese ones.
//!
//! Under PAD SPACE trailing spaces are left out of the key. So a string comes before all that begin with it, as in TiDB;
//! in MySQL those that go on with a tab or a newline come first.
//!
//! Since keys are stored, weights must never change. [`first`] has those of 0.1.0, which columns of that time keep.

mod chars;
mod charset;
mod first;
mod list;
mod tailored;
#[cfg(test)]
mod tests;
mod weights;

use std::cmp::Ordering;
use std::fmt;

use parking_lot::Mutex;

use chars::without_common;
pub use charset::Charset;
use charset::Form;
use list::{ALL, FIRST, Info, Order, info};

/// Collations of stored schemas that this version does not have, by name: kept so that a schema that names one is still
/// read and written as it is. There are as many as schemas name.
static UNKNOWN: Mutex<Vec<&'static Info>> = Mutex::new(Vec::new());

/// A collation; cheap to copy and compare.
#[derive(Clone, Copy)]
pub struct Collation(&'static Info);

/// For constants: there is one of that number.
const fn numbered(id: u16) -> Collation {
    let mut at = 0;
    while ALL[at].id != id {
        at += 1;
    }
    Collation(&ALL[at])
}

impl Collation {
    pub const BINARY: Collation = numbered(63);
    pub const UTF8MB3_GENERAL_CI: Collation = numbered(33);
    pub const UTF8MB4_BIN: Collation = numbered(46);
    pub const UTF8MB4_GENERAL_CI: Collation = numbered(45);

    /// By name, in any case; `utf8_…` is `utf8mb3_…`.
    pub fn by_name(name: &str) -> Option<Collation> {
        let lower = name.to_ascii_lowercase();
        let wanted = match lower.strip_prefix("utf8_") {
            Some(rest) => format!("utf8mb3_{rest}"),
            None => lower,
        };
        ALL.iter().find(|i| i.name == wanted).map(Collation)
    }

    /// What a stored schema names, whether this version has it or not.
    pub fn stored(charset: &str, name: &str) -> Collation {
        if let Some(known) = Collation::by_name(name) {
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
            None => Box::leak(Box::new(charset::charset(leak(charset), "", 4, Form::Utf8))),
        };
        let made: &'static Info = Box::leak(Box::new(info(
            0,
            leak(name),
            charset,
            false,
            Order::Unknown,
            true,
            1,
        )));
        unknown.push(made);
        Collation(made)
    }

    /// By the number the protocol sends.
    pub fn by_id(id: u16) -> Option<Collation> {
        ALL.iter().find(|i| i.id == id).map(Collation)
    }

    /// All there are.
    pub fn all() -> impl Iterator<Item = Collation> {
        ALL.iter().map(Collation)
    }

    /// The same collation with the weights of 0.1.0, if they were others.
    pub fn with_first_weights(self) -> Collation {
        FIRST.iter().find(|i| i.id == self.0.id).map_or(self, Collation)
    }

    pub fn has_first_weights(self) -> bool {
        FIRST.iter().any(|i| std::ptr::eq(i, self.0))
    }

    /// The same collation with the weights that new columns get.
    pub fn with_todays_weights(self) -> Collation {
        Collation::by_id(self.0.id).unwrap_or(self)
    }

    /// Do the same texts have the same keys under both?
    pub fn has_keys_of(self, other: Collation) -> bool {
        let same_order = match (self.0.order, other.0.order) {
            (Order::Bytes, Order::Bytes)
            | (Order::FirstGeneral, Order::FirstGeneral)
            | (Order::FirstUnicode, Order::FirstUnicode) => true,
            (Order::Encoded, Order::Encoded) => self.charset() == other.charset(),
            (Order::Weights(a), Order::Weights(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| std::ptr::eq(*a, *b))
            }
            _ => false,
        };
        same_order && self.0.pad_space == other.0.pad_space
    }

    /// Can it compare? One that only a stored schema names cannot: what needs its order is refused.
    pub fn is_known(self) -> bool {
        !matches!(self.0.order, Order::Unknown)
    }

    /// MySQL's number.
    pub fn id(self) -> u16 {
        self.0.id
    }

    pub fn name(self) -> &'static str {
        self.0.name
    }

    pub fn charset(self) -> &'static Charset {
        self.0.charset
    }

    /// Is it its character set's default?
    pub fn is_default(self) -> bool {
        self.0.is_default
    }

    /// As SHOW COLLATION has it.
    pub fn sort_len(self) -> u32 {
        self.0.sort_len
    }

    /// Strings of bytes rather than characters.
    pub fn is_binary(self) -> bool {
        self == Collation::BINARY
    }

    /// Different characters are different, trailing spaces perhaps aside: `binary` and all `_bin`.
    pub fn is_bin(self) -> bool {
        matches!(self.0.order, Order::Bytes | Order::Encoded | Order::Unknown)
    }

    /// Is a text's key the text itself, trailing spaces perhaps aside?
    pub fn has_text_as_key(self) -> bool {
        matches!(self.0.order, Order::Bytes | Order::Unknown)
    }

    /// Trailing spaces do not count ("PAD SPACE").
    pub fn is_pad_space(self) -> bool {
        self.0.pad_space
    }

    /// Appends the sort key: keys compare as bytes the way the strings compare. Bytes that are not UTF-8 count as
    /// U+FFFD each.
    pub fn sort_key(self, text: &[u8], out: &mut Vec<u8>) {
        let text = self.trimmed(text);
        match self.0.order {
            Order::Bytes | Order::Unknown => out.extend_from_slice(text),
            Order::Encoded => out.extend_from_slice(&self.0.charset.encode(text)),
            Order::Weights(levels) => weights::sort_key(levels, text, out),
            Order::FirstGeneral => first::general_key(text, out),
            Order::FirstUnicode => first::unicode_key(text, out),
        }
    }

    /// Appends the least key that the first `len` characters can have of a text that counts as `text` or, if `or_after`, as
    /// one behind it. `text`: its own first `len` characters.
    ///
    /// It may be less than the key of `text`. A letter can stand for two: `ß` of "ßab" has the weights of "ss". And of
    /// "Dear Sir" the first five characters have the key "Dear", which is less than that of "Dear\t", though the whole is more.
    pub fn least_key(self, text: &[u8], len: usize, or_after: bool, out: &mut Vec<u8>) {
        let padded = self.0.pad_space;
        if let Order::Weights(levels) = self.0.order {
            return weights::least_key(levels, (text, len), or_after, padded, out);
        }
        let below_space = text.iter().position(|byte| *byte < b' ');
        let end = below_space.filter(|_| padded && or_after);
        self.sort_key(&text[..end.unwrap_or(text.len())], out);
    }

    pub fn compare(self, a: &[u8], b: &[u8]) -> Ordering {
        let (a, b) = (self.trimmed(a), self.trimmed(b));
        if let Order::Bytes | Order::Unknown = self.0.order {
            return a.cmp(b);
        }
        let (a, b) = without_common(a, b);
        match self.0.order {
            Order::Weights(levels) => weights::compare(levels, a, b),
            Order::Encoded => self.0.charset.encode(a).cmp(&self.0.charset.encode(b)),
            Order::FirstGeneral => first::general_weights(a).cmp(first::general_weights(b)),
            _ => first::unicode_weights(a).cmp(first::unicode_weights(b)),
        }
    }

    /// The first bytes that count as a number, where texts are ordered by their bytes: the text of a lesser one is less.
    pub fn leading(self, text: &[u8]) -> Option<u64> {
        let (Order::Bytes | Order::Unknown) = self.0.order else {
            return None;
        };
        let text = self.trimmed(text);
        let (mut first, len) = ([0; 8], text.len().min(8));
        first[..len].copy_from_slice(&text[..len]);
        Some(u64::from_be_bytes(first))
    }

    /// Do two characters count as the same, as LIKE and LOCATE match one by one?
    pub fn chars_equal(self, a: char, b: char) -> bool {
        a == b || (!self.is_bin() && self.char_class(a) == self.char_class(b))
    }

    /// The same number for characters that count as the same.
    pub fn char_class(self, c: char) -> u64 {
        let mut text = [0u8; 4];
        let text = c.encode_utf8(&mut text).as_bytes();
        match self.0.order {
            Order::Bytes | Order::Encoded | Order::Unknown => u64::from(u32::from(c)),
            Order::Weights(levels) => weights::class(levels, text),
            Order::FirstGeneral => first::general_weights(text).fold(0, |_, weight| u64::from(weight)),
            // Two weights at most, each that of a character.
            Order::FirstUnicode => {
                first::unicode_weights(text).fold(0, |class, weight| class << 32 | u64::from(weight))
            }
        }
    }

    /// The bytes of `text` that count: without trailing spaces under PAD SPACE.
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
