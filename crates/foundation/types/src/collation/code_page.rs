//! Maps the characters of single-byte and double-byte character sets to their codes, as MySQL does.
//!
//! `encoding_rs` implements the web's variants of these character sets, which include vendor extensions. Each
//! [`CodePage`] lists where MySQL 8.4 differs. The mappings must never change, because sort keys are built
//! from the codes.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::OnceLock;

use encoding_rs::Encoding;

/// An ASCII-compatible character set in which each character takes one or two bytes. A character's *code* is
/// its bytes as a big-endian number.
pub(super) struct CodePage {
    encoding: &'static Encoding,
    /// Returns whether two bytes have the form of one character, whether or not the code is assigned.
    is_pair: fn([u8; 2]) -> bool,
    /// The codes that only `encoding` assigns.
    absent: &'static [RangeInclusive<u16>],
    /// Runs of codes that stand for other characters than in `encoding`, each with its first code point.
    remapped: &'static [(RangeInclusive<u16>, u16)],
    tables: OnceLock<LookupTables>,
}

/// The mapping of the non-ASCII characters in both directions. Zero means that there is no mapping.
struct LookupTables {
    code_points: Vec<u16>,
    codes: Vec<u16>,
}

/// MySQL converts the first six absent codes to U+FFFD, which would lose them.
pub(super) static BIG5: CodePage = CodePage {
    encoding: encoding_rs::BIG5,
    is_pair: |pair| matches!(pair, [0xa1..=0xf9, 0x40..=0x7e | 0xa1..=0xfe]),
    absent: &[
        0xa15a..=0xa15a,
        0xa1c3..=0xa1c3,
        0xa1c5..=0xa1c5,
        0xa1fe..=0xa1fe,
        0xa240..=0xa240,
        0xa2cc..=0xa2cc,
        0xa3c0..=0xa3e1,
        0xc7fd..=0xc8fe,
        0xf9dd..=0xf9fe,
    ],
    remapped: &[
        (0xa145..=0xa145, 0x2022),
        (0xa14e..=0xa14e, 0xff64),
        (0xa1c2..=0xa1c2, 0x203e),
        (0xa1e3..=0xa1e3, 0x223c),
        (0xa1f2..=0xa1f2, 0x2641),
        (0xa1f3..=0xa1f3, 0x2609),
        (0xa241..=0xa241, 0xff0f),
        (0xa242..=0xa242, 0xff3c),
        (0xa244..=0xa244, 0x00a5),
        (0xa246..=0xa247, 0x00a2),
        (0xa2ce..=0xa2ce, 0xfffd),
        (0xc6a1..=0xc6a1, 0x30fe),
        (0xc6a2..=0xc6a3, 0x309d),
        (0xc6a4..=0xc6a4, 0x3005),
        (0xc6a5..=0xc6f7, 0x3041),
        (0xc6f8..=0xc6fe, 0x30a1),
        (0xc740..=0xc77e, 0x30a8),
        (0xc7a1..=0xc7b0, 0x30e7),
        (0xc7b1..=0xc7b2, 0x0414),
        (0xc7b3..=0xc7b3, 0x0401),
        (0xc7b4..=0xc7ba, 0x0416),
        (0xc7bb..=0xc7cd, 0x0423),
        (0xc7ce..=0xc7ce, 0x0451),
        (0xc7cf..=0xc7e8, 0x0436),
        (0xc7e9..=0xc7f2, 0x2460),
        (0xc7f3..=0xc7fc, 0x2474),
    ],
    tables: OnceLock::new(),
};

pub(super) static CP1250: CodePage = CodePage {
    encoding: encoding_rs::WINDOWS_1250,
    is_pair: |_| false,
    absent: &[0x81..=0x81, 0x83..=0x83, 0x88..=0x88, 0x90..=0x90, 0x98..=0x98],
    remapped: &[],
    tables: OnceLock::new(),
};

pub(super) static CP1251: CodePage = CodePage {
    encoding: encoding_rs::WINDOWS_1251,
    is_pair: |_| false,
    absent: &[RangeInclusive::new(0x98, 0x98)],
    remapped: &[],
    tables: OnceLock::new(),
};

pub(super) static EUCKR: CodePage = CodePage {
    encoding: encoding_rs::EUC_KR,
    is_pair: |pair| matches!(pair, [0x81..=0xfe, 0x41..=0x5a | 0x61..=0x7a | 0x81..=0xfe]),
    absent: &[],
    remapped: &[],
    tables: OnceLock::new(),
};

pub(super) static GREEK: CodePage = CodePage {
    encoding: encoding_rs::ISO_8859_7,
    is_pair: |_| false,
    absent: &[0xa4..=0xa5, 0xaa..=0xaa],
    remapped: &[(0xa1..=0xa1, 0x02bd), (0xa2..=0xa2, 0x02bc)],
    tables: OnceLock::new(),
};

pub(super) static HEBREW: CodePage = CodePage {
    encoding: encoding_rs::ISO_8859_8,
    is_pair: |_| false,
    absent: &[],
    remapped: &[(0xaf..=0xaf, 0x203e)],
    tables: OnceLock::new(),
};

pub(super) static KOI8R: CodePage = CodePage {
    encoding: encoding_rs::KOI8_R,
    is_pair: |_| false,
    absent: &[],
    remapped: &[],
    tables: OnceLock::new(),
};

pub(super) static CP1252: CodePage = CodePage {
    encoding: encoding_rs::WINDOWS_1252,
    is_pair: |_| false,
    absent: &[],
    remapped: &[],
    tables: OnceLock::new(),
};

pub(super) static LATIN2: CodePage = CodePage {
    encoding: encoding_rs::ISO_8859_2,
    is_pair: |_| false,
    absent: &[],
    remapped: &[],
    tables: OnceLock::new(),
};

/// 0x815f remains the full-width backslash. MySQL converts it to the ASCII backslash, which would lose it and
/// would start an escape sequence in a statement.
pub(super) static SJIS: CodePage = CodePage {
    encoding: encoding_rs::SHIFT_JIS,
    is_pair: |pair| matches!(pair, [0x81..=0x9f | 0xe0..=0xfc, 0x40..=0x7e | 0x80..=0xfc]),
    absent: &[0x80..=0x80, 0x8740..=0x879c, 0xed40..=0xfcfc],
    remapped: &[
        (0x8160..=0x8160, 0x301c),
        (0x8161..=0x8161, 0x2016),
        (0x817c..=0x817c, 0x2212),
        (0x8191..=0x8192, 0x00a2),
        (0x81ca..=0x81ca, 0x00ac),
    ],
    tables: OnceLock::new(),
};

impl CodePage {
    /// Returns the code of `c`, or `None` if the code page lacks the character.
    #[inline]
    pub(super) fn code(&self, c: char) -> Option<u16> {
        if c.is_ascii() {
            return Some(c as u16);
        }
        self.tables()
            .codes
            .get(c as usize)
            .copied()
            .filter(|code| *code != 0)
    }

    /// Returns the character that one or two bytes stand for, or `None` if their code is not assigned.
    pub(super) fn character(&self, bytes: &[u8]) -> Option<char> {
        let code = match *bytes {
            [byte] if byte.is_ascii() => return Some(byte.into()),
            [byte] => byte.into(),
            [lead, trail] => u16::from_be_bytes([lead, trail]),
            _ => return None,
        };
        let code_point = self.tables().code_points[usize::from(code)];
        char::from_u32(code_point.into()).filter(|_| code_point != 0)
    }

    /// Returns the byte length of the first character of `text`.
    pub(super) fn character_len(&self, text: &[u8]) -> usize {
        1 + usize::from(text.first_chunk::<2>().copied().is_some_and(self.is_pair))
    }

    fn tables(&self) -> &LookupTables {
        self.tables.get_or_init(|| {
            let (mut code_points, mut codes) = (vec![0; 1 << 16], vec![0; 1 << 16]);
            for code in 0x80..=u16::MAX {
                if let Some(code_point) = self.code_point(code) {
                    code_points[usize::from(code)] = code_point;
                    codes[usize::from(code_point)] = code;
                }
            }
            LookupTables { code_points, codes }
        })
    }

    fn code_point(&self, code: u16) -> Option<u16> {
        let bytes = code.to_be_bytes();
        let bytes = match bytes {
            [0, _] => &bytes[1..],
            _ if (self.is_pair)(bytes) => &bytes[..],
            _ => return None,
        };
        if self.absent.iter().any(|run| run.contains(&code)) {
            return None;
        }
        if let Some((run, first)) = self.remapped.iter().find(|(run, _)| run.contains(&code)) {
            return Some(first + (code - run.start()));
        }
        let text = self
            .encoding
            .decode_without_bom_handling_and_without_replacement(bytes)?;
        u16::try_from(text.chars().next()?).ok()
    }
}

impl PartialEq for CodePage {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for CodePage {}

impl fmt::Debug for CodePage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.encoding.name())
    }
}
