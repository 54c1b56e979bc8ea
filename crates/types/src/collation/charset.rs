//! Character sets. All strings are kept as UTF-8; a set says which characters a column may hold, and how clients and
//! functions that look at bytes see them.

use std::borrow::Cow;

use encoding_rs::{EncoderResult, Encoding};

use super::Collation;

/// A character set.
#[derive(Debug, PartialEq, Eq)]
pub struct Charset {
    pub name: &'static str,
    pub description: &'static str,
    /// Bytes a character takes at most.
    pub max_len: u32,
    pub(super) form: Form,
}

/// How characters are bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// There are no characters.
    Bytes,
    Ascii,
    /// Characters of `max_len` bytes at most.
    Utf8,
    /// The higher byte first.
    Utf16,
    Table(&'static Encoding),
}

pub(super) static ASCII: Charset = charset("ascii", "US ASCII", 1, Form::Ascii);
pub(super) static BINARY: Charset = charset("binary", "binary", 1, Form::Bytes);
pub(super) static GB18030: Charset = charset(
    "gb18030",
    "China National Standard GB18030",
    4,
    Form::Table(encoding_rs::GB18030),
);
pub(super) static GBK: Charset = charset(
    "gbk",
    "Chinese Internal Code Specification",
    2,
    Form::Table(encoding_rs::GBK),
);
/// Windows' code page 1252; what that leaves open are controls.
pub(super) static LATIN1: Charset = charset("latin1", "Latin1", 1, Form::Table(encoding_rs::WINDOWS_1252));
pub(super) static UTF16: Charset = charset("utf16", "UTF-16 Unicode", 4, Form::Utf16);
pub(super) static UTF8MB3: Charset = charset("utf8mb3", "UTF-8 Unicode", 3, Form::Utf8);
pub(super) static UTF8MB4: Charset = charset("utf8mb4", "UTF-8 Unicode", 4, Form::Utf8);

static ALL: [&Charset; 8] = [
    &ASCII, &BINARY, &GB18030, &GBK, &LATIN1, &UTF16, &UTF8MB3, &UTF8MB4,
];

/// The greatest extent.
const ALL_OF_UNICODE: u8 = 4;

/// In a statement a byte that is no part of a character is two: this with its two highest bits, and 0x80 with the others. No UTF-8
/// has the first, so that the byte makes no character with what stands around it.
const STRAY: u8 = 0xf8;

pub(super) const fn charset(
    name: &'static str,
    description: &'static str,
    max_len: u32,
    form: Form,
) -> Charset {
    Charset {
        name,
        description,
        max_len,
        form,
    }
}

impl std::hash::Hash for Charset {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl Charset {
    /// By name, in any case; `utf8` is `utf8mb3`.
    pub fn by_name(name: &str) -> Option<&'static Charset> {
        let name = if name.eq_ignore_ascii_case("utf8") {
            "utf8mb3"
        } else {
            name
        };
        Charset::all().find(|charset| charset.name.eq_ignore_ascii_case(name))
    }

    /// All there are, by name.
    pub fn all() -> impl Iterator<Item = &'static Charset> {
        ALL.into_iter()
    }

    pub fn default_collation(&self) -> Collation {
        let own = Collation::all().find(|collation| collation.charset() == self && collation.is_default());
        own.unwrap_or(Collation::BINARY)
    }

    /// What MySQL takes for it, where that is here.
    pub fn mysqls_collation(&self) -> Option<Collation> {
        match self.name {
            "binary" => Some(Collation::BINARY),
            "utf8mb4" => Collation::by_name("utf8mb4_0900_ai_ci"),
            "latin1" => Collation::by_name("latin1_swedish_ci"),
            name => Collation::by_name(&format!("{name}_general_ci")),
        }
    }

    /// What is meant where it alone is said. Whoever has made `utf8mb4`, the collation for that set, one of MySQL's gets MySQL's for the
    /// others too.
    pub fn collation_beside(&self, utf8mb4: Collation) -> Collation {
        if self == utf8mb4.charset() {
            return utf8mb4;
        }
        let mysqls = self.mysqls_collation().filter(|_| !utf8mb4.is_bin());
        mysqls.unwrap_or_else(|| self.default_collation())
    }

    /// Is it one of its characters? `binary` has none.
    pub fn holds(&self, c: char) -> bool {
        match self.form {
            Form::Bytes => false,
            Form::Ascii => c.is_ascii(),
            Form::Utf8 => c.len_utf8() <= self.max_len as usize,
            Form::Utf16 => true,
            Form::Table(_) if c.is_ascii() => true,
            Form::Table(_) if self.lacks(c) => false,
            Form::Table(encoding) => {
                let mut text = [0; 4];
                let (_, _, has_others) = encoding.encode(c.encode_utf8(&mut text));
                !has_others
            }
        }
    }

    /// Is all text of the other text of this one?
    pub fn holds_all_of(&self, other: &Charset) -> bool {
        let (own, others) = (self.extent(), other.extent());
        self == other || (others > 0 && (own > others || own == ALL_OF_UNICODE))
    }

    /// Which of two has all that the other has; those of legacy tables have something each.
    fn extent(&self) -> u8 {
        match self.form {
            Form::Bytes => 0,
            Form::Ascii => 1,
            Form::Table(_) if self.max_len < 4 => 2,
            Form::Utf8 if self.max_len < 4 => 3,
            _ => ALL_OF_UNICODE,
        }
    }

    /// Are its bytes those that text is kept in, as far as it has the characters?
    pub fn is_kept(&self) -> bool {
        matches!(self.form, Form::Bytes | Form::Ascii | Form::Utf8)
    }

    /// Is all text in it just as it is kept?
    pub fn keeps_all(&self) -> bool {
        self.form == Form::Bytes || (self.form == Form::Utf8 && self.max_len == 4)
    }

    /// May a client send statements in it? They must have ASCII's characters as ASCII has them.
    pub fn may_be_clients(&self) -> bool {
        self.form != Form::Utf16
    }

    /// How much of a text that goes on is whole characters for certain.
    pub fn whole_len(&self, text: &[u8]) -> usize {
        match self.form {
            // Lower bytes are characters of their own.
            Form::Table(_) if self.max_len > 1 => text.iter().rposition(|b| *b < b'0').map_or(0, |at| at + 1),
            Form::Utf16 => match text.len() & !1 {
                // The first half of a pair.
                len @ 2.. if text[len - 2] & 0xfc == 0xd8 => len - 2,
                len => len,
            },
            _ => text.len(),
        }
    }

    /// Text of this set as it is kept. Bytes that are none of its characters stay as they are.
    pub fn decode<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        match self.form {
            Form::Utf16 => Cow::Owned(from_utf16(text)),
            Form::Table(encoding) if !text.is_ascii() => Cow::Owned(self.decode_by(encoding, text)),
            _ => Cow::Borrowed(text),
        }
    }

    /// The same where all bytes are characters, which `encode` makes the same bytes of again.
    pub fn exact_text<'t>(&self, bytes: &'t [u8]) -> Option<Cow<'t, [u8]>> {
        let text = self.decode(bytes);
        let is_exact = std::str::from_utf8(&text).is_ok() && self.encode(&text)[..] == bytes[..];
        is_exact.then_some(text)
    }

    /// A client's statement as it is read: of its literals [`Charset::sent_bytes`] gives what was sent, be that a text or not.
    /// `has_escapes`: a backslash takes one byte, and the next begins a character. Clients rely on it: they put one before a byte that
    /// would make a character with the backslash that they put before a quote.
    pub fn decode_statement<'t>(&self, sent: &'t [u8], has_escapes: bool) -> Cow<'t, [u8]> {
        if self.is_kept() || self.max_len == 1 || sent.is_ascii() {
            return self.decode(sent);
        }
        let is_divided = has_escapes && sent.windows(2).any(|pair| pair[0] == b'\\' && pair[1] >= 0x80);
        if !is_divided && let Some(text) = self.exact_text(sent) {
            return text;
        }
        let mut out = Vec::with_capacity(2 * sent.len());
        let (mut rest, mut is_escaped) = (sent, false);
        while let Some(len) = self.character_len(rest) {
            let (part, others) = rest.split_at(len.filter(|_| !is_escaped).unwrap_or(1));
            match self.exact_text(part) {
                Some(character) => out.extend_from_slice(&character),
                None => out.extend(
                    part.iter()
                        .flat_map(|&byte| [STRAY | (byte >> 6), 0x80 | (byte & 0x3f)]),
                ),
            }
            is_escaped = has_escapes && !is_escaped && part[0] == b'\\';
            rest = others;
        }
        Cow::Owned(out)
    }

    /// What the client sent for a part of what [`Charset::decode_statement`] gave.
    pub fn sent_bytes(&self, mut text: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        while let Some(at) = text.windows(2).position(|pair| (pair[0] & !3) == STRAY) {
            out.extend_from_slice(&self.encode(&text[..at]));
            out.push((text[at] << 6) | (text[at + 1] & 0x3f));
            text = &text[at + 2..];
        }
        out.extend_from_slice(&self.encode(text));
        out
    }

    /// Kept text in the bytes of this set: a question mark for each character that it has not. Bytes that are no UTF-8 stay
    /// as they are.
    pub fn encode<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let as_it_is = match self.form {
            _ if self.keeps_all() => true,
            Form::Bytes | Form::Utf16 => false,
            Form::Utf8 => text.iter().all(|byte| *byte < 0xf0),
            Form::Ascii | Form::Table(_) => text.is_ascii(),
        };
        if as_it_is {
            return Cow::Borrowed(text);
        }
        let mut out = Vec::with_capacity(text.len());
        for part in text.utf8_chunks() {
            match self.form {
                Form::Utf16 => {
                    out.extend(part.valid().encode_utf16().flat_map(u16::to_be_bytes));
                }
                Form::Table(encoding) => self.encode_by(encoding, part.valid(), &mut out),
                _ => out.extend_from_slice(self.known(part.valid()).as_bytes()),
            }
            out.extend_from_slice(part.invalid());
        }
        Cow::Owned(out)
    }

    /// Kept text with a question mark for each character that this set has not, and for each byte that is none.
    pub fn narrow<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        if text.is_ascii() || (self.extent() == ALL_OF_UNICODE && std::str::from_utf8(text).is_ok()) {
            return Cow::Borrowed(text);
        }
        let parts = text.utf8_chunks().map(|part| {
            let other = if part.invalid().is_empty() { "" } else { "?" };
            self.known(part.valid()) + other
        });
        Cow::Owned(parts.collect::<String>().into_bytes())
    }

    fn known(&self, text: &str) -> String {
        text.chars()
            .map(|c| if self.holds(c) { c } else { '?' })
            .collect()
    }

    /// MySQL's `gbk` is older than the table, which has more.
    fn lacks(&self, c: char) -> bool {
        self == &GBK
            && matches!(c, '€' | 'ǹ' | 'ḿ' | '〾' | '\u{2e80}'..='\u{2fff}' | '\u{3400}'..='\u{4dff}'
                | '\u{9fa6}'..='\u{9fff}' | '\u{e000}'..='\u{f8ff}' | '\u{fe10}'..='\u{fe1f}')
    }

    /// Bytes of the character that `text` begins with, if there is text; `Some(None)`: its first byte begins none.
    fn character_len(&self, text: &[u8]) -> Option<Option<usize>> {
        let first = text.first()?;
        if self.max_len == 1 || *first < 0x80 {
            return Some(Some(1));
        }
        Some(match text {
            [0x81..=0xfe, 0x40..=0x7e | 0x80..=0xfe, ..] => Some(2),
            [0x81..=0xfe, 0x30..=0x39, 0x81..=0xfe, 0x30..=0x39, ..] if self.max_len == 4 => Some(4),
            _ => None,
        })
    }

    fn decode_by(&self, encoding: &'static Encoding, text: &[u8]) -> Vec<u8> {
        let read = |text| encoding.decode_without_bom_handling_and_without_replacement(text);
        let parts = || {
            let mut rest = text;
            std::iter::from_fn(move || {
                let len = self.character_len(rest)?;
                let (part, others) = rest.split_at(len.unwrap_or(1));
                rest = others;
                Some((part, len.is_some()))
            })
        };
        // Nearly always all are characters.
        if parts().all(|(_, is_character)| is_character)
            && let Some(all) = read(text)
        {
            return all.into_owned().into_bytes();
        }
        let mut out = Vec::with_capacity(2 * text.len());
        for (part, is_character) in parts() {
            let character = read(part).filter(|_| is_character);
            out.extend_from_slice(character.as_deref().map_or(part, str::as_bytes));
        }
        out
    }

    fn encode_by(&self, encoding: &'static Encoding, text: &str, out: &mut Vec<u8>) {
        let mut parts = text.split(|c| self.lacks(c)).peekable();
        while let Some(mut part) = parts.next() {
            let mut encoder = encoding.new_encoder();
            loop {
                // Four bytes a character at most, of which each has one here at least.
                out.reserve(4 * part.len() + 4);
                let (result, read) = encoder.encode_from_utf8_to_vec_without_replacement(part, out, true);
                part = &part[read..];
                match result {
                    EncoderResult::InputEmpty => break,
                    EncoderResult::OutputFull => {}
                    EncoderResult::Unmappable(_) => out.push(b'?'),
                }
            }
            if parts.peek().is_some() {
                out.push(b'?');
            }
        }
    }
}

/// An odd byte is the lower half of the first unit; half a pair is no character.
fn from_utf16(text: &[u8]) -> Vec<u8> {
    let (first, rest) = text.split_at(text.len() % 2);
    let units = first.iter().map(|byte| u16::from(*byte));
    let units = units.chain(
        rest.chunks_exact(2)
            .map(|unit| u16::from_be_bytes([unit[0], unit[1]])),
    );
    let characters = char::decode_utf16(units).map(|c| c.unwrap_or('?'));
    characters.collect::<String>().into_bytes()
}
