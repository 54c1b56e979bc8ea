//! Implements character sets and conversions between them.
//!
//! All strings are stored as UTF-8. A character set determines which characters a column may hold, and which
//! bytes clients and byte-oriented functions see.

use std::borrow::Cow;

use encoding_rs::{EncoderResult, Encoding};

use super::Collation;
use super::code_page::{self, CodePage};

/// A character set.
#[derive(Debug, PartialEq, Eq)]
pub struct Charset {
    pub name: &'static str,
    pub description: &'static str,
    /// The maximum number of bytes per character.
    pub max_len: u32,
    pub(super) form: CharsetEncoding,
}

/// The encoding that maps a character set's characters to bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CharsetEncoding {
    /// Raw bytes with no character encoding.
    Bytes,
    Ascii,
    /// UTF-8, limited to characters of at most `max_len` bytes.
    Utf8,
    /// Big-endian UTF-16.
    Utf16,
    Utf16Le,
    /// Big-endian UTF-16 without surrogate pairs.
    Ucs2,
    /// Big-endian UTF-32.
    Utf32,
    /// An encoding of `encoding_rs` whose assigned codes mean the same as in MySQL.
    Table(&'static Encoding),
    /// An encoding that needs corrections to match MySQL's.
    CodePage(&'static CodePage),
}

pub(super) static ASCII: Charset = charset("ascii", "US ASCII", 1, CharsetEncoding::Ascii);
pub(super) static BINARY: Charset = charset("binary", "binary", 1, CharsetEncoding::Bytes);
pub(super) static GB18030: Charset = charset(
    "gb18030",
    "China National Standard GB18030",
    4,
    CharsetEncoding::Table(encoding_rs::GB18030),
);
pub(super) static GBK: Charset = charset(
    "gbk",
    "Chinese Internal Code Specification",
    2,
    CharsetEncoding::Table(encoding_rs::GBK),
);
/// MySQL's `latin1`, which is Windows code page 1252 with the undefined bytes mapped to control characters.
pub(super) static LATIN1: Charset = charset(
    "latin1",
    "Latin1",
    1,
    CharsetEncoding::Table(encoding_rs::WINDOWS_1252),
);
pub(super) static UTF16: Charset = charset("utf16", "UTF-16 Unicode", 4, CharsetEncoding::Utf16);
pub(super) static UTF8MB3: Charset = charset("utf8mb3", "UTF-8 Unicode", 3, CharsetEncoding::Utf8);
pub(super) static UTF8MB4: Charset = charset("utf8mb4", "UTF-8 Unicode", 4, CharsetEncoding::Utf8);
pub(super) static UCS2: Charset = charset("ucs2", "UCS-2 Unicode", 2, CharsetEncoding::Ucs2);
pub(super) static UTF16LE: Charset = charset("utf16le", "UTF-16LE Unicode", 4, CharsetEncoding::Utf16Le);
pub(super) static UTF32: Charset = charset("utf32", "UTF-32 Unicode", 4, CharsetEncoding::Utf32);
pub(super) static BIG5: Charset = of_page("big5", "Big5 Traditional Chinese", 2, &code_page::BIG5);
pub(super) static CP1250: Charset = of_page("cp1250", "Windows Central European", 1, &code_page::CP1250);
pub(super) static CP1251: Charset = of_page("cp1251", "Windows Cyrillic", 1, &code_page::CP1251);
pub(super) static EUCKR: Charset = of_page("euckr", "EUC-KR Korean", 2, &code_page::EUCKR);
pub(super) static GREEK: Charset = of_page("greek", "ISO 8859-7 Greek", 1, &code_page::GREEK);
pub(super) static HEBREW: Charset = of_page("hebrew", "ISO 8859-8 Hebrew", 1, &code_page::HEBREW);
pub(super) static KOI8R: Charset = of_page("koi8r", "KOI8-R Relcom Russian", 1, &code_page::KOI8R);
pub(super) static LATIN2: Charset = of_page("latin2", "ISO 8859-2 Central European", 1, &code_page::LATIN2);
pub(super) static SJIS: Charset = of_page("sjis", "Shift-JIS Japanese", 2, &code_page::SJIS);

static ALL: [&Charset; 20] = [
    &ASCII, &BIG5, &BINARY, &CP1250, &CP1251, &EUCKR, &GB18030, &GBK, &GREEK, &HEBREW, &KOI8R, &LATIN1,
    &LATIN2, &SJIS, &UCS2, &UTF16, &UTF16LE, &UTF32, &UTF8MB3, &UTF8MB4,
];

/// The highest result of `extent`, for character sets that cover all of Unicode.
const ALL_OF_UNICODE: u8 = 4;

/// The lead byte of a two-byte escape sequence. When a client's SQL text is converted to UTF-8, the sequence
/// stands for a byte that is not part of a valid character.
///
/// The sequence is this value plus the byte's two high bits, followed by 0x80 plus its other six bits. The
/// lead byte never occurs in UTF-8, so the escaped byte cannot form a character with its neighbours.
const STRAY: u8 = 0xf8;

pub(super) const fn charset(
    name: &'static str,
    description: &'static str,
    max_len: u32,
    form: CharsetEncoding,
) -> Charset {
    Charset {
        name,
        description,
        max_len,
        form,
    }
}

const fn of_page(
    name: &'static str,
    description: &'static str,
    max_len: u32,
    page: &'static CodePage,
) -> Charset {
    charset(name, description, max_len, CharsetEncoding::CodePage(page))
}

impl std::hash::Hash for Charset {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl Charset {
    /// Looks up a character set by name, ignoring case. `utf8` is an alias for `utf8mb3`.
    pub fn by_name(name: &str) -> Option<&'static Charset> {
        let name = if name.eq_ignore_ascii_case("utf8") {
            "utf8mb3"
        } else {
            name
        };
        Charset::all().find(|charset| charset.name.eq_ignore_ascii_case(name))
    }

    /// Returns all supported character sets, sorted by name.
    pub fn all() -> impl Iterator<Item = &'static Charset> {
        ALL.into_iter()
    }

    pub fn default_collation(&self) -> Collation {
        let own = Collation::all().find(|collation| collation.charset() == self && collation.is_default());
        own.unwrap_or(Collation::BINARY)
    }

    /// Returns MySQL's default collation for this character set, if that collation is supported.
    pub fn mysqls_collation(&self) -> Option<Collation> {
        match self.name {
            "binary" => Some(Collation::BINARY),
            "utf8mb4" => Collation::by_name("utf8mb4_0900_ai_ci"),
            "latin1" => Collation::by_name("latin1_swedish_ci"),
            "gbk" => Collation::by_name("gbk_chinese_ci"),
            "big5" | "euckr" | "sjis" => Some(self.default_collation()),
            name => Collation::by_name(&format!("{name}_general_ci")),
        }
    }

    /// Returns the collation to use when a character set is specified without a collation. The argument
    /// `utf8mb4` is the configured default collation of the `utf8mb4` character set. Other character sets
    /// follow that setting: they get their own default collation if it is a `_bin` collation, and otherwise
    /// MySQL's default, where that is supported.
    pub fn collation_beside(&self, utf8mb4: Collation) -> Collation {
        if self == utf8mb4.charset() {
            return utf8mb4;
        }
        // MariaDB makes the same `uca1400` collation the default of every Unicode character set.
        let suffix = utf8mb4
            .name()
            .strip_prefix("utf8mb4_")
            .filter(|_| utf8mb4.is_mariadbs());
        if let Some(own) = suffix
            .and_then(|suffix| Collation::by_name_in(suffix, self))
            .filter(|own| own.charset() == self)
        {
            return own;
        }
        let mysqls = self.mysqls_collation().filter(|_| !utf8mb4.is_bin());
        mysqls.unwrap_or_else(|| self.default_collation())
    }

    /// Returns whether the character set contains `c`. The `binary` set contains no characters.
    pub fn holds(&self, c: char) -> bool {
        match self.form {
            CharsetEncoding::Bytes => false,
            CharsetEncoding::Ascii => c.is_ascii(),
            CharsetEncoding::Utf8 => c.len_utf8() <= self.max_len as usize,
            CharsetEncoding::Utf16 | CharsetEncoding::Utf16Le | CharsetEncoding::Utf32 => true,
            CharsetEncoding::Ucs2 => c.len_utf16() == 1,
            CharsetEncoding::CodePage(page) => page.code(c).is_some(),
            CharsetEncoding::Table(_) if c.is_ascii() => true,
            CharsetEncoding::Table(_) if self.lacks(c) => false,
            CharsetEncoding::Table(encoding) => {
                let mut text = [0; 4];
                let (_, _, has_others) = encoding.encode(c.encode_utf8(&mut text));
                !has_others
            }
        }
    }

    /// Returns whether this character set contains every character of `other`.
    pub fn holds_all_of(&self, other: &Charset) -> bool {
        let (own, others) = (self.extent(), other.extent());
        self == other || (others > 0 && (own > others || own == ALL_OF_UNICODE))
    }

    /// Ranks the character set by repertoire. A higher rank is treated as containing every lower rank except
    /// `binary`. `latin1` and `gbk` share a rank, because neither contains the other.
    fn extent(&self) -> u8 {
        match self.form {
            CharsetEncoding::Bytes => 0,
            CharsetEncoding::Ascii => 1,
            CharsetEncoding::Table(_) | CharsetEncoding::CodePage(_) if self.max_len < 4 => 2,
            CharsetEncoding::Utf8 | CharsetEncoding::Ucs2 if self.max_len < 4 => 3,
            _ => ALL_OF_UNICODE,
        }
    }

    /// Returns whether the character set encodes its characters with the same bytes as the internal UTF-8
    /// storage.
    pub fn is_kept(&self) -> bool {
        matches!(
            self.form,
            CharsetEncoding::Bytes | CharsetEncoding::Ascii | CharsetEncoding::Utf8
        )
    }

    /// Returns whether every stored string is valid in this character set without conversion.
    pub fn keeps_all(&self) -> bool {
        self.form == CharsetEncoding::Bytes || (self.form == CharsetEncoding::Utf8 && self.max_len == 4)
    }

    /// Returns whether clients may send statements in this character set, which requires an ASCII-compatible
    /// encoding.
    pub fn may_be_clients(&self) -> bool {
        !self.is_wide()
    }

    /// Returns whether every character takes at least two bytes.
    fn is_wide(&self) -> bool {
        use CharsetEncoding::{Ucs2, Utf16, Utf16Le, Utf32};
        matches!(self.form, Ucs2 | Utf16 | Utf16Le | Utf32)
    }

    /// Returns whether this is one of Unicode's encodings.
    pub fn is_unicode(&self) -> bool {
        self.form == CharsetEncoding::Utf8 || self.is_wide()
    }

    /// Returns the length of a prefix of `text` that is certain to end at a character boundary. Use it to
    /// split a stream into chunks.
    pub fn whole_len(&self, text: &[u8]) -> usize {
        match self.form {
            // In these multi-byte character sets, bytes below 0x30 (the digit `0`) never occur inside a
            // character, so such a byte marks a boundary.
            CharsetEncoding::Table(_) | CharsetEncoding::CodePage(_) if self.max_len > 1 => {
                text.iter().rposition(|b| *b < b'0').map_or(0, |at| at + 1)
            }
            CharsetEncoding::Utf16 => match text.len() & !1 {
                // Exclude a trailing high surrogate, whose pair is incomplete.
                len @ 2.. if text[len - 2] & 0xfc == 0xd8 => len - 2,
                len => len,
            },
            CharsetEncoding::Utf16Le => match text.len() & !1 {
                len @ 2.. if text[len - 1] & 0xfc == 0xd8 => len - 2,
                len => len,
            },
            CharsetEncoding::Ucs2 => text.len() & !1,
            CharsetEncoding::Utf32 => text.len() & !3,
            _ => text.len(),
        }
    }

    /// Converts text from this character set to UTF-8. Invalid bytes yield invalid UTF-8.
    pub fn decode<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        match self.form {
            CharsetEncoding::Utf16 => Cow::Owned(from_utf16(text, u16::from_be_bytes)),
            CharsetEncoding::Utf16Le => Cow::Owned(from_utf16(text, u16::from_le_bytes)),
            CharsetEncoding::Ucs2 | CharsetEncoding::Utf32 => {
                Cow::Owned(from_fixed_width(text, self.max_len as usize))
            }
            CharsetEncoding::CodePage(page) if !text.is_ascii() => Cow::Owned(from_code_page(page, text)),
            CharsetEncoding::Table(encoding) if !text.is_ascii() => {
                Cow::Owned(self.decode_by(encoding, text))
            }
            _ => Cow::Borrowed(text),
        }
    }

    /// Converts text to UTF-8 only if the conversion is lossless: all bytes are valid, and `encode`
    /// reproduces them.
    pub fn exact_text<'t>(&self, bytes: &'t [u8]) -> Option<Cow<'t, [u8]>> {
        let text = self.decode(bytes);
        let is_exact = std::str::from_utf8(&text).is_ok() && self.encode(&text)[..] == bytes[..];
        is_exact.then_some(text)
    }

    /// Converts a client's statement to UTF-8 for parsing. [`Charset::sent_bytes`] can recover the original
    /// bytes of its literals, even if they are not valid text.
    ///
    /// If `has_escapes` is set, a backslash escapes exactly one byte, and the next byte starts a new
    /// character. Clients rely on this: they escape any byte that would otherwise form a character with the
    /// backslash that precedes a quote.
    pub fn decode_statement<'t>(&self, sent: &'t [u8], has_escapes: bool) -> Cow<'t, [u8]> {
        if self.is_kept() || self == &LATIN1 || sent.is_ascii() {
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
                None => push_stray(part, &mut out),
            }
            is_escaped = has_escapes && !is_escaped && part[0] == b'\\';
            rest = others;
        }
        Cow::Owned(out)
    }

    /// Returns the bytes that the client originally sent for a part of the output of
    /// [`Charset::decode_statement`].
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

    /// Converts UTF-8 text to this character set. Unsupported characters become `?`, and invalid UTF-8 is
    /// passed through unchanged.
    pub fn encode<'t>(&self, text: &'t [u8]) -> Cow<'t, [u8]> {
        let as_it_is = match self.form {
            _ if self.keeps_all() => true,
            CharsetEncoding::Utf8 => text.iter().all(|byte| *byte < 0xf0),
            _ => !self.is_wide() && text.is_ascii(),
        };
        if as_it_is {
            return Cow::Borrowed(text);
        }
        let mut out = Vec::with_capacity(text.len());
        for part in text.utf8_chunks() {
            match self.form {
                CharsetEncoding::Utf16 => {
                    out.extend(part.valid().encode_utf16().flat_map(u16::to_be_bytes));
                }
                CharsetEncoding::Utf16Le => {
                    out.extend(part.valid().encode_utf16().flat_map(u16::to_le_bytes));
                }
                CharsetEncoding::Ucs2 => {
                    let units = part
                        .valid()
                        .chars()
                        .map(|c| u16::try_from(c).unwrap_or(b'?'.into()));
                    out.extend(units.flat_map(u16::to_be_bytes));
                }
                CharsetEncoding::Utf32 => {
                    out.extend(part.valid().chars().flat_map(|c| u32::from(c).to_be_bytes()));
                }
                CharsetEncoding::CodePage(page) => {
                    for c in part.valid().chars() {
                        let bytes = page.code(c).unwrap_or(b'?'.into()).to_be_bytes();
                        out.extend_from_slice(&bytes[usize::from(bytes[0] == 0)..]);
                    }
                }
                CharsetEncoding::Table(encoding) => self.encode_by(encoding, part.valid(), &mut out),
                _ => out.extend_from_slice(self.known(part.valid()).as_bytes()),
            }
            out.extend_from_slice(part.invalid());
        }
        Cow::Owned(out)
    }

    /// Replaces invalid UTF-8, and each character that this set does not contain, with `?`. The result is
    /// still UTF-8.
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

    /// Returns whether `c` is missing from MySQL's `gbk`, which is older than the GBK table in `encoding_rs`.
    fn lacks(&self, c: char) -> bool {
        self == &GBK
            && matches!(c, '€' | 'ǹ' | 'ḿ' | '〾' | '\u{2e80}'..='\u{2fff}' | '\u{3400}'..='\u{4dff}'
                | '\u{9fa6}'..='\u{9fff}' | '\u{e000}'..='\u{f8ff}' | '\u{fe10}'..='\u{fe1f}')
    }

    /// Returns the byte length of the first character of `text`. Returns `None` if `text` is empty, and
    /// `Some(None)` if it does not start with a valid character.
    fn character_len(&self, text: &[u8]) -> Option<Option<usize>> {
        let first = text.first()?;
        if self.max_len == 1 || *first < 0x80 {
            return Some(Some(1));
        }
        if let CharsetEncoding::CodePage(page) = self.form {
            return Some(Some(page.character_len(text)));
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
        // Fast path: the input is almost always entirely valid.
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
                // Each character takes at least one byte of input and at most four bytes of output.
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

/// Appends the escape sequences for bytes that are not part of a valid character.
fn push_stray(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend(
        bytes
            .iter()
            .flat_map(|&byte| [STRAY | (byte >> 6), 0x80 | (byte & 0x3f)]),
    );
}

/// Appends the character that `bytes` stand for. If there is none, the bytes are escaped, because they could
/// otherwise form a valid UTF-8 character by chance.
fn push_decoded(character: Option<char>, bytes: &[u8], out: &mut Vec<u8>) {
    match character {
        Some(c) => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
        None => push_stray(bytes, out),
    }
}

fn from_code_page(page: &CodePage, mut text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(2 * text.len());
    while let Some((bytes, rest)) = text.split_at_checked(page.character_len(text)) {
        push_decoded(page.character(bytes), bytes, &mut out);
        text = rest;
    }
    out
}

/// Converts big-endian code points of `width` bytes to UTF-8. As in MySQL, the first may lack leading zeros.
fn from_fixed_width(text: &[u8], width: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    for bytes in text.rchunks(width).rev() {
        let code_point = bytes.iter().fold(0, |all, byte| all << 8 | u32::from(*byte));
        push_decoded(char::from_u32(code_point), bytes, &mut out);
    }
    out
}

/// Converts UTF-16 in the byte order of `unit` to UTF-8. As in MySQL, a zero byte is prepended if the length
/// is odd. An unpaired surrogate is escaped.
fn from_utf16(text: &[u8], unit: fn([u8; 2]) -> u16) -> Vec<u8> {
    let (first, rest) = text.split_at(text.len() % 2);
    let units = first.iter().map(|byte| unit([0, *byte]));
    let units = units.chain(rest.as_chunks().0.iter().map(|pair| unit(*pair)));
    let mut out = Vec::with_capacity(text.len());
    for character in char::decode_utf16(units) {
        match character {
            Ok(c) => push_decoded(Some(c), &[], &mut out),
            Err(error) => push_stray(&error.unpaired_surrogate().to_be_bytes(), &mut out),
        }
    }
    out
}
