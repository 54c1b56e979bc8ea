//! Loads collation weights from the files in `weights/`, which `examples/collation_weights.rs` and
//! `scripts/mysql-collation-weights` generate.
//!
//! A [`Level`] is one comparison level: base letters, accents or case. A collation compares its levels in
//! order. Characters that are not listed in a file get implicit weights, computed as in MySQL.

use std::cmp::Ordering;
use std::sync::LazyLock;

use super::chars::Chars;
use crate::uvarint::read_uvarint;

/// The number of characters per page of the weight lookup table. The table's entries are allocated a page at
/// a time.
const PAGE: usize = 256;
const UNLISTED: u32 = u32::MAX;
/// The number of ASCII characters whose weights fill one 128-bit vector.
const ASCII_BLOCK: usize = 8;

/// A lookup table from characters to their lists of weights.
pub(super) struct WeightTable {
    /// The fast path for ASCII: each character's single weight. Zero means that the general lookup must be
    /// used.
    ascii: [u16; 128],
    /// For each page, the index of its first entry in `cells`.
    pages: Vec<u32>,
    /// For each character, the index of its first weight in the upper bits, and the number of weights in the
    /// lowest four bits.
    cells: Vec<u32>,
    weights: Vec<u16>,
}

impl WeightTable {
    /// Parses a weight file, which consists of records in code point order. All numbers are LEB128.
    ///
    /// Each record starts with the number of skipped characters, followed by one of:
    ///
    /// - a zero, a count, and that many weights for a single character
    /// - twice the length of a run of characters, then the first character's weight. If the first number is
    ///   even, all characters in the run have that weight. If 1 was added to it, the weight increases by one
    ///   per character.
    ///
    /// Each weight is stored as the difference from the previous weight, with the sign in the lowest bit.
    fn read(mut file: &[u8], unlisted: fn(&WeightTable, char) -> ImplicitWeights) -> WeightTable {
        let mut table = WeightTable {
            ascii: [0; 128],
            pages: vec![UNLISTED; (char::MAX as usize + 1) / PAGE],
            cells: Vec::new(),
            weights: Vec::new(),
        };
        let (mut c, mut last) = (0, 0i64);
        while !file.is_empty() {
            c += number(&mut file) as usize;
            let run = number(&mut file);
            let (characters, weights) = if run == 0 {
                (1, number(&mut file))
            } else {
                (run >> 1, 1)
            };
            let step = (run & 1) as i64;
            let mut begin = table.weights.len();
            for _ in 0..weights {
                let change = number(&mut file) as i64;
                last += change >> 1 ^ -(change & 1);
                table.weights.push(last as u16);
            }
            for at in 0..characters {
                if at > 0 && step > 0 {
                    begin = table.weights.len();
                    last += step;
                    table.weights.push(last as u16);
                }
                *table.cell(c) = (begin as u32) << 4 | weights as u32;
                c += 1;
            }
        }
        table.note_ascii(unlisted);
        table
    }

    fn note_ascii(&mut self, unlisted: fn(&WeightTable, char) -> ImplicitWeights) {
        for byte in 0..0x80u8 {
            let c = char::from(byte);
            let few = match self.find(c) {
                Some(listed) => ImplicitWeights::new(listed),
                None => unlisted(self, c),
            };
            self.ascii[usize::from(byte)] = if few.len == 1 { few.weights as u16 } else { 0 };
        }
    }

    /// Applies a language's tailoring rules, which reorder letters, to the weight table.
    ///
    /// If `room` is given, a reordered letter gets the weight of the letter that it follows, plus a second
    /// weight greater than `room`. It then sorts between two existing letters. Otherwise reordered letters
    /// take the unused values between existing weights.
    fn tailor(&mut self, rules: &[TailoringRule], room: Option<u16>) {
        for rule in rules {
            let (letters, from) = match rule {
                TailoringRule::After(letter, letters) | TailoringRule::Before(letter, letters) => {
                    (*letters, letter.to_string())
                }
                TailoringRule::Same(letters, other) => (*letters, (*other).to_owned()),
            };
            let weights = from.chars().filter_map(|c| self.find(c)).flatten();
            let mut weights: Vec<u16> = weights.copied().collect();
            if let (TailoringRule::Before(..), Some(last)) = (rule, weights.last_mut()) {
                *last -= 1;
            }
            if !matches!(rule, TailoringRule::Same(..)) {
                weights.extend(room);
            }
            for group in letters.split(' ') {
                if let (TailoringRule::After(..) | TailoringRule::Before(..), Some(last)) =
                    (rule, weights.last_mut())
                {
                    *last += 1;
                }
                let cell = (self.weights.len() as u32) << 4 | weights.len() as u32;
                self.weights.extend_from_slice(&weights);
                for c in group.chars() {
                    *self.cell(c as usize) = cell;
                    // Also reorder the letter's upper case, unless that consists of several characters.
                    *self.cell(crate::upper_case(c) as usize) = cell;
                }
            }
        }
    }

    /// Reorders the weights so that Cyrillic sorts before Latin. The scripts between the two move together
    /// with Latin.
    fn cyrillic_first(&mut self) {
        const LATIN: u16 = 0x1c47;
        const CYRILLIC: u16 = 0x2022;
        const NEXT: u16 = 0x21e2;
        for weight in &mut self.weights {
            match *weight {
                LATIN..CYRILLIC => *weight += NEXT - CYRILLIC,
                CYRILLIC..NEXT => *weight -= CYRILLIC - LATIN,
                _ => {}
            }
        }
    }

    fn cell(&mut self, c: usize) -> &mut u32 {
        let page = &mut self.pages[c / PAGE];
        if *page == UNLISTED {
            *page = self.cells.len() as u32;
            self.cells.resize(self.cells.len() + PAGE, UNLISTED);
        }
        &mut self.cells[*page as usize + c % PAGE]
    }

    /// Appends the weights of the leading ASCII characters that have one weight each, and returns the remaining
    /// text. Most text consists of such characters.
    #[inline]
    fn append_ascii<'t>(&self, mut text: &'t [u8], out: &mut Vec<u8>) -> &'t [u8] {
        while let Some((block, rest)) = text.split_first_chunk::<ASCII_BLOCK>()
            && block.is_ascii()
            && let weights = block.map(|byte| self.ascii[usize::from(byte & 0x7f)])
            && weights.iter().fold(true, |all, weight| all & (*weight != 0))
        {
            out.extend_from_slice(weights.map(u16::to_be_bytes).as_flattened());
            text = rest;
        }
        while let [byte, rest @ ..] = text
            && let Some(weight @ 1..) = self.ascii.get(usize::from(*byte))
        {
            out.extend_from_slice(&weight.to_be_bytes());
            text = rest;
        }
        text
    }

    #[inline]
    fn find(&self, c: char) -> Option<&[u16]> {
        self.at(c as usize)
    }

    #[inline]
    fn at(&self, c: usize) -> Option<&[u16]> {
        let page = self.pages[c / PAGE];
        if page == UNLISTED {
            return None;
        }
        let cell = self.cells[page as usize + c % PAGE];
        let (begin, len) = ((cell >> 4) as usize, (cell & 15) as usize);
        (cell != UNLISTED).then(|| &self.weights[begin..begin + len])
    }
}

/// Reads a LEB128 number from a weight file. Errors are not handled, because the files are compiled into the
/// binary.
fn number(file: &mut &[u8]) -> u64 {
    let (number, len) = read_uvarint(file).unwrap_or((0, file.len()));
    *file = &file[len..];
    number
}

/// The implicit weights of an unlisted character, packed into an integer with the first weight in the lowest
/// bits.
#[derive(Clone, Copy, Default)]
struct ImplicitWeights {
    weights: u64,
    len: u8,
}

impl ImplicitWeights {
    fn new(weights: &[u16]) -> ImplicitWeights {
        ImplicitWeights {
            weights: weights
                .iter()
                .rev()
                .fold(0, |all, weight| all << 16 | u64::from(*weight)),
            len: weights.len() as u8,
        }
    }
}

/// One comparison level of a collation: base letters, accents or case.
pub(super) struct Level {
    table: LazyLock<WeightTable>,
    unlisted: fn(&WeightTable, char) -> ImplicitWeights,
}

macro_rules! level {
    ($visibility:vis $name:ident, $file:literal, $unlisted:expr) => {
        $visibility static $name: Level = Level {
            table: LazyLock::new(|| {
                WeightTable::read(
                    include_bytes!(concat!("weights/", $file, ".bin")),
                    $unlisted,
                )
            }),
            unlisted: $unlisted,
        };
    };
}

/// A tailoring rule, which changes the default Unicode order for a language. It applies to both upper and
/// lower case.
pub(super) enum TailoringRule {
    /// Places the space-separated groups of letters, in order, directly after the given letter. Letters
    /// within a group compare equal.
    After(char, &'static str),
    /// Places the space-separated groups of letters, in order, directly before the given letter.
    Before(char, &'static str),
    /// Makes each letter in the first string compare equal to the second string.
    Same(&'static str, &'static str),
}

/// Returns the `unicode_ci` weights with a language's tailoring rules applied.
pub(super) fn unicode_but(rules: &[TailoringRule]) -> WeightTable {
    let mut table = WeightTable::read(include_bytes!("weights/uca_4_0_0.bin"), unlisted_4_0_0);
    table.tailor(rules, None);
    table.note_ascii(unlisted_4_0_0);
    table
}

/// A weight greater than that of any letter in UCA 9.0.0. Appending it to a letter's weight sorts the result
/// after all strings that start with that letter.
const ROOM_9_0_0: u16 = 0x54a4;

/// Returns the `0900_ai_ci` weights with a language's tailoring rules applied.
pub(super) fn unicode_9_0_0_but(rules: &[TailoringRule]) -> WeightTable {
    let mut table = WeightTable::read(include_bytes!("weights/uca_9_0_0_primary.bin"), implicit);
    table.tailor(rules, Some(ROOM_9_0_0));
    table.note_ascii(implicit);
    table
}

/// Returns the `0900_ai_ci` weights with Cyrillic sorted before Latin.
pub(super) fn unicode_9_0_0_cyrillic_first() -> WeightTable {
    let mut table = WeightTable::read(include_bytes!("weights/uca_9_0_0_primary.bin"), implicit);
    table.cyrillic_first();
    table.note_ascii(implicit);
    table
}

impl Level {
    /// Creates a collation's comparison level from language-specific weights of Unicode Collation Algorithm
    /// 4.0.0. `table` builds the weights with `unicode_but`.
    pub(super) const fn tailored(table: fn() -> WeightTable) -> Level {
        Level {
            table: LazyLock::new(table),
            unlisted: unlisted_4_0_0,
        }
    }

    /// Creates a collation's comparison level from language-specific weights of Unicode Collation Algorithm
    /// 9.0.0. `table` builds the weights with `unicode_9_0_0_but`.
    pub(super) const fn tailored_9_0_0(table: fn() -> WeightTable) -> Level {
        Level {
            table: LazyLock::new(table),
            unlisted: implicit,
        }
    }
}

level!(GENERAL_LETTERS, "general", |_, c| itself(c));
level!(LATIN1_GENERAL_LETTERS, "latin1_general", |_, c| itself(c));
level!(LATIN1_GENERAL_CASED_LETTERS, "latin1_general_cs", |_, c| itself(
    c
));
level!(LATIN1_SWEDISH_LETTERS, "latin1_swedish", |_, c| itself(c));
level!(GBK_CHINESE_LETTERS, "gbk_chinese", outside_charset);
level!(LATIN1_DANISH_LETTERS, "latin1_danish", outside_charset);
level!(LATIN1_GERMAN1_LETTERS, "latin1_german1", outside_charset);
level!(LATIN1_GERMAN2_LETTERS, "latin1_german2", outside_charset);
level!(LATIN1_SPANISH_LETTERS, "latin1_spanish", outside_charset);
level!(UCA_4_0_0_LETTERS, "uca_4_0_0", unlisted_4_0_0);
level!(UCA_5_2_0_LETTERS, "uca_5_2_0", |_, c| old_implicit(c));
level!(UCA_9_0_0_LETTERS, "uca_9_0_0_primary", implicit);
level!(UCA_9_0_0_ACCENTS, "uca_9_0_0_secondary", |_, c| the_same(c, 0x20));
level!(UCA_9_0_0_CASE, "uca_9_0_0_tertiary", |_, c| the_same(c, 2));
level!(pub(super) UCA_14_LETTERS, "uca_14_0_0_primary", implicit_14);
level!(pub(super) UCA_14_ACCENTS, "uca_14_0_0_secondary", |_, _| ImplicitWeights::new(&[0x20]));
level!(pub(super) UCA_14_CASE, "uca_14_0_0_tertiary", |_, _| ImplicitWeights::new(&[2]));

/// The comparison levels of a collation, from most to least significant.
pub(super) type Levels = &'static [&'static Level];

pub(super) const GENERAL: Levels = &[&GENERAL_LETTERS];
pub(super) const LATIN1_GENERAL: Levels = &[&LATIN1_GENERAL_LETTERS];
pub(super) const LATIN1_GENERAL_CASED: Levels = &[&LATIN1_GENERAL_CASED_LETTERS];
pub(super) const LATIN1_SWEDISH: Levels = &[&LATIN1_SWEDISH_LETTERS];
pub(super) const GBK_CHINESE: Levels = &[&GBK_CHINESE_LETTERS];
pub(super) const LATIN1_DANISH: Levels = &[&LATIN1_DANISH_LETTERS];
pub(super) const LATIN1_GERMAN1: Levels = &[&LATIN1_GERMAN1_LETTERS];
pub(super) const LATIN1_GERMAN2: Levels = &[&LATIN1_GERMAN2_LETTERS];
pub(super) const LATIN1_SPANISH: Levels = &[&LATIN1_SPANISH_LETTERS];
pub(super) const UCA_4_0_0: Levels = &[&UCA_4_0_0_LETTERS];
pub(super) const UCA_5_2_0: Levels = &[&UCA_5_2_0_LETTERS];
pub(super) const UCA_9_0_0_AI_CI: Levels = &[&UCA_9_0_0_LETTERS];
pub(super) const UCA_9_0_0_AS_CI: Levels = &[&UCA_9_0_0_LETTERS, &UCA_9_0_0_ACCENTS];
pub(super) const UCA_9_0_0_AS_CS: Levels = &[&UCA_9_0_0_LETTERS, &UCA_9_0_0_ACCENTS, &UCA_9_0_0_CASE];

/// Uses the code point as the weight. All characters outside the Basic Multilingual Plane share the weight
/// 0xfffd.
fn itself(c: char) -> ImplicitWeights {
    ImplicitWeights::new(&[u16::try_from(u32::from(c)).unwrap_or(0xfffd)])
}

/// Returns the two weights that the Unicode Collation Algorithm computes for an unlisted character: one for
/// its block of code points, and one for its position in the block.
fn grouped(group: u32, c: u32) -> ImplicitWeights {
    ImplicitWeights::new(&[(group + (c >> 15)) as u16, (c & 0x7fff | 0x8000) as u16])
}

/// Returns the weights of a character that the collation's character set lacks. A column can be compared with
/// such a character, which sorts last and equals no other.
fn outside_charset(_: &WeightTable, c: char) -> ImplicitWeights {
    grouped(0xffc0, c.into())
}

fn unlisted_4_0_0(_: &WeightTable, c: char) -> ImplicitWeights {
    match c {
        '\0'..='\u{ffff}' => old_implicit(c),
        _ => itself(c),
    }
}

/// Returns the implicit weights used before UCA 9.0.0. Ideographs in the Basic Multilingual Plane sort before
/// all other unlisted characters.
fn old_implicit(c: char) -> ImplicitWeights {
    let group = match c {
        '\u{3400}'..='\u{4db5}' => 0xfb80,
        '\u{4e00}'..='\u{9fa5}' => 0xfb40,
        _ => 0xfbc0,
    };
    grouped(group, c.into())
}

/// Returns the implicit weights of UCA 9.0.0. Hangul syllables are decomposed into jamo, and ideographs in
/// all planes are assigned to their groups.
fn implicit(table: &WeightTable, c: char) -> ImplicitWeights {
    let group = match c {
        '\u{ac00}'..='\u{d7a3}' => {
            let letters = syllable(c).map(|letter| letter.and_then(|l| table.find(l)?.first().copied()));
            let [first, second, third] = letters.map(Option::unwrap_or_default);
            let len = if third == 0 { 2 } else { 3 };
            return ImplicitWeights::new(&[first, second, third][..len]);
        }
        '\u{17000}'..='\u{18aff}' => return grouped(0xfb00, u32::from(c) - 0x17000),
        '\u{4e00}'..='\u{9fd5}' | '\u{fa0e}'..='\u{fa29}' => 0xfb40,
        '\u{3400}'..='\u{4db5}'
        | '\u{20000}'..='\u{2a6d6}'
        | '\u{2a700}'..='\u{2b734}'
        | '\u{2b740}'..='\u{2b81d}'
        | '\u{2b820}'..='\u{2cea1}' => 0xfb80,
        _ => 0xfbc0,
    };
    grouped(group, c.into())
}

/// Returns the implicit weights of UCA 14.0.0. The ideographs among the compatibility characters are listed.
fn implicit_14(_: &WeightTable, c: char) -> ImplicitWeights {
    let c = u32::from(c);
    match c {
        0x17000..=0x18aff | 0x18d00..=0x18d7f => grouped(0xfb00, c - 0x17000),
        0x1b170..=0x1b2ff => grouped(0xfb01, c - 0x1b170),
        0x18b00..=0x18cff => grouped(0xfb02, c - 0x18b00),
        0x4e00..=0x9fff => grouped(0xfb40, c),
        0x3400..=0x4dbf
        | 0x20000..=0x2a6df
        | 0x2a700..=0x2b738
        | 0x2b740..=0x2b81d
        | 0x2b820..=0x2cea1
        | 0x2ceb0..=0x2ebe0
        | 0x30000..=0x3134a => grouped(0xfb80, c),
        _ => grouped(0xfbc0, c),
    }
}

/// Returns the secondary or tertiary weights of a character with implicit primary weights: `weight` once, or
/// once per jamo for a Hangul syllable.
fn the_same(c: char, weight: u16) -> ImplicitWeights {
    let letters = match c {
        '\u{ac00}'..='\u{d7a3}' => syllable(c).iter().flatten().count(),
        _ => 1,
    };
    ImplicitWeights::new(&[weight; 3][..letters])
}

/// Decomposes a Hangul syllable into its two or three jamo.
fn syllable(c: char) -> [Option<char>; 3] {
    let at = u32::from(c) - 0xac00;
    let third = (at % 28 != 0).then_some(0x11a7 + at % 28);
    [Some(0x1100 + at / 588), Some(0x1161 + at % 588 / 28), third]
        .map(|letter| letter.and_then(char::from_u32))
}

impl Level {
    pub(super) fn space(&self) -> u16 {
        self.table.ascii[usize::from(b' ')]
    }

    /// Returns the weights that the level's file lists for a code point.
    pub(super) fn listed_weights(&'static self, point: usize) -> Weights<'static> {
        Weights {
            listed: self.table.at(point).unwrap_or_default(),
            ..self.weights(&[])
        }
    }

    pub(super) fn weights<'t>(&'static self, text: &'t [u8]) -> Weights<'t> {
        Weights {
            chars: Chars { rest: text },
            table: &self.table,
            unlisted: self.unlisted,
            listed: &[],
            few: ImplicitWeights::default(),
        }
    }
}

/// An iterator over a string's weights at one level.
pub(super) struct Weights<'t> {
    chars: Chars<'t>,
    table: &'static WeightTable,
    unlisted: fn(&WeightTable, char) -> ImplicitWeights,
    /// The remaining weights of the current character.
    listed: &'static [u16],
    few: ImplicitWeights,
}

impl Iterator for Weights<'_> {
    type Item = u16;

    #[inline]
    fn next(&mut self) -> Option<u16> {
        loop {
            if let Some((first, rest)) = self.listed.split_first() {
                self.listed = rest;
                return Some(*first);
            }
            if self.few.len > 0 {
                let weight = self.few.weights as u16;
                self.few.weights >>= 16;
                self.few.len -= 1;
                return Some(weight);
            }
            if let Some((&byte, rest)) = self.chars.rest.split_first()
                && byte < 0x80
                && let weight = self.table.ascii[usize::from(byte)]
                && weight != 0
            {
                self.chars.rest = rest;
                return Some(weight);
            }
            let c = self.chars.next()?;
            match self.table.find(c) {
                Some(listed) => self.listed = listed,
                None => self.few = (self.unlisted)(self.table, c),
            }
        }
    }
}

/// Appends the sort key of `text`: the weights of each level, with a zero weight between levels.
pub(super) fn sort_key(levels: Levels, text: &[u8], out: &mut Vec<u8>) {
    for (at, level) in levels.iter().enumerate() {
        if at > 0 {
            out.extend([0, 0]);
        }
        out.reserve(2 * text.len());
        let (table, mut chars) = (&*level.table, Chars { rest: text });
        loop {
            chars.rest = table.append_ascii(chars.rest, out);
            let Some(c) = chars.next() else { break };
            match table.find(c) {
                Some(listed) => listed.iter().for_each(|weight| out.extend(weight.to_be_bytes())),
                None => {
                    let ImplicitWeights { weights, len } = (level.unlisted)(table, c);
                    (0..len).for_each(|nth| out.extend(((weights >> (16 * nth)) as u16).to_be_bytes()));
                }
            }
        }
    }
}

/// Implements `Collation::least_key` for weight-based collations. Every non-ignorable character has at least one
/// weight, so the key of an indexed prefix of `n` characters includes the string's first `n` weights, which are
/// `weights`. `padded` means that keys omit trailing spaces.
pub(super) fn least_key(
    level: &Level,
    weights: impl Iterator<Item = u16>,
    or_after: bool,
    padded: bool,
    out: &mut Vec<u8>,
) {
    let (space, begin) = (level.space(), out.len());
    for weight in weights {
        if padded && or_after && weight < space {
            break;
        }
        out.extend(weight.to_be_bytes());
    }
    while padded && out.len() > begin && out.ends_with(&space.to_be_bytes()) {
        out.truncate(out.len() - 2);
    }
}

/// Compares two strings level by level, and returns the first difference.
pub(super) fn compare(levels: Levels, a: &[u8], b: &[u8]) -> Ordering {
    let by = |level: &&'static Level| level.weights(a).cmp(level.weights(b));
    levels
        .iter()
        .map(by)
        .find(|order| order.is_ne())
        .unwrap_or(Ordering::Equal)
}

/// Hashes a character's weights, so that characters that compare equal get the same number. A test verifies
/// that there are no collisions.
pub(super) fn class(levels: Levels, character: &[u8]) -> u64 {
    const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
    let weights = levels
        .iter()
        .flat_map(|level| level.weights(character).chain([0]));
    weights.fold(1, |class, weight| {
        (class ^ u64::from(weight)).wrapping_mul(FACTOR).rotate_left(23)
    })
}

#[cfg(test)]
proptest::proptest! {
    #[test]
    fn sort_key_has_the_weights_of_the_general_lookup(text in "([ -~]{0,20}[\\x00\\tßé한😀\\x{4e00}]?){0,4}") {
        for levels in [GENERAL, UCA_4_0_0, UCA_9_0_0_AS_CS] {
            let mut key = Vec::new();
            sort_key(levels, text.as_bytes(), &mut key);
            let weights = levels.iter().flat_map(|level| [0].into_iter().chain(level.weights(text.as_bytes())));
            proptest::prop_assert_eq!(key, Vec::from_iter(weights.skip(1).flat_map(u16::to_be_bytes)));
        }
    }
}
