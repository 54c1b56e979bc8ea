//! Recognizes the kind and the encoding of a file from its first bytes, and converts text to UTF-8.

use bytes::Bytes;
use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};
use ilmenite_types::Charset;

use crate::{Error, Result, TextSample};

pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

const UNPACK: &str = "unpack it first, or compress the file with gzip or zstd instead";
const CONVERT: &str = "save the data as CSV or Parquet";
const RENAME: &str = "give the file the extension .gz, .zst or .snappy that matches its compression";

/// The signatures of files that are not text, as the offset, the bytes, the kind of file and the remedy.
const SIGNATURES: &[(usize, &[u8], &str, &str)] = &[
    (
        0,
        b"PK\x03\x04",
        "a zip archive or an Excel workbook",
        "unpack it, or save the sheet as CSV",
    ),
    (0, b"PK\x05\x06", "an empty zip archive", UNPACK),
    (0, b"\x1f\x8b\x08", "compressed with gzip", RENAME),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", RENAME),
    (0, b"\xff\x06\0\0sNaPpY", "compressed with Snappy", RENAME),
    (4, b"1AY&SY", "compressed with bzip2", UNPACK),
    (0, b"\xfd7zXZ\0", "compressed with xz", UNPACK),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", UNPACK),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive", UNPACK),
    (0, b"Rar!\x1a\x07", "a rar archive", UNPACK),
    (257, b"ustar\0", "a tar archive", UNPACK),
    (257, b"ustar  \0", "a tar archive", UNPACK),
    (
        0,
        b"\xd0\xcf\x11\xe0\xa1\xb1",
        "an Excel workbook (xls) or another Office document",
        CONVERT,
    ),
    (0, b"%PDF-1.", "a PDF document", CONVERT),
    (0, b"SQLite format 3\0", "an SQLite database", CONVERT),
    (0, b"PGDMP\x01", "a PostgreSQL archive", CONVERT),
    (0, b"Obj\x01", "an Avro file", CONVERT),
    (0, b"ARROW1\0\0", "an Arrow file", CONVERT),
    (
        0,
        b"\xff\xfe\0\0",
        "text in the encoding UTF-32",
        "save it as UTF-8",
    ),
    (
        0,
        b"\0\0\xfe\xff",
        "text in the encoding UTF-32",
        "save it as UTF-8",
    ),
];

/// Returns whether `head` is the start of a Parquet file.
pub fn is_parquet(head: &[u8]) -> bool {
    // The signature is followed by a Thrift structure, which starts with a control character.
    matches!(head, [b'P', b'A', b'R', b'1', 0x10..0x20, ..])
}

/// Returns whether `head` is the start of a dump from mysqldump, mydumper or Dumpling.
pub fn is_dump(head: &[u8]) -> bool {
    let head = head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(head);
    let starts = [
        "-- MySQL dump ",
        "-- MariaDB dump ",
        "/*!40101 SET ",
        "/*M!999999",
    ];
    starts.iter().any(|start| head.starts_with(start.as_bytes()))
}

/// Returns whether `head` starts with a statement that could begin a dump, but also be a row of a text file.
pub fn starts_with_sql(head: &[u8]) -> bool {
    let head = head.strip_prefix(BYTE_ORDER_MARK).unwrap_or(head);
    let begins = |line: &[u8], starts: &[&str]| {
        starts.iter().any(|start| {
            line.get(..start.len())
                .is_some_and(|line| line.eq_ignore_ascii_case(start.as_bytes()))
        })
    };
    let is_preamble = |line: &&[u8]| {
        line.is_empty()
            || begins(line, &["--", "#", "/*"])
            || (line.ends_with(b";") && begins(line, &["BEGIN", "START TRANSACTION", "SET ", "USE "]))
    };
    let starts = [
        "INSERT INTO ",
        "INSERT IGNORE ",
        "REPLACE INTO ",
        "CREATE TABLE ",
        "CREATE DATABASE ",
        "DROP TABLE ",
        "LOCK TABLES ",
        "TRUNCATE TABLE ",
        "DELETE FROM ",
    ];
    let mut lines = head.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines
        .find(|line| !is_preamble(line))
        .is_some_and(|line| begins(line, &starts))
}

/// The way in which the bytes of a file become UTF-8.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextEncoding {
    /// One of MySQL's character sets, which is converted as in LOAD DATA.
    Charset(&'static Charset),
    /// Another encoding, which a [`TextDecoder`] converts before the text is parsed.
    Foreign(&'static Encoding),
}

impl TextEncoding {
    /// Looks up the name of a MySQL character set, or a common name such as `windows-1252` or `Shift_JIS`.
    pub fn by_name(name: &str) -> Option<TextEncoding> {
        if let Some(charset) = Charset::by_name(name) {
            return Some(TextEncoding::Charset(charset));
        }
        let name = name.to_ascii_lowercase();
        let label = match name.replace(['-', '_'], "").as_str() {
            "utf8sig" | "utf8bom" | "utf8" | "cp65001" => "utf-8",
            "latin1" | "win1252" | "ansi" => "windows-1252",
            "utf16le" => "utf-16le",
            "utf16be" => "utf-16be",
            "cp932" => "shift_jis",
            "cp936" => "gbk",
            "cp949" => "euc-kr",
            "cp950" => "big5",
            "macroman" => "macintosh",
            _ => &name,
        };
        match Encoding::for_label_no_replacement(label.as_bytes())? {
            encoding if encoding == UTF_8 => TextEncoding::by_name("utf8mb4"),
            encoding => Some(TextEncoding::Foreign(encoding)),
        }
    }

    /// Determines the encoding of a file that starts with `head`. `specified` is the option `character_set`.
    /// Fails if the file is not text, or contradicts the option. Only Unicode is detected, because the other
    /// encodings cannot be told apart reliably.
    pub fn detect(head: &[u8], specified: Option<&str>) -> Result<TextEncoding> {
        let name = specified.unwrap_or("utf8mb4");
        let named =
            TextEncoding::by_name(name).ok_or_else(|| Error(format!("unknown character set '{name}'")))?;
        if ["binary", "utf32"].contains(&named.name()) {
            return Ok(named);
        }
        for (at, signature, kind, remedy) in SIGNATURES {
            if head.get(*at..).is_some_and(|rest| rest.starts_with(signature)) {
                return Err(Error(format!("the file is {kind}; {remedy}")));
            }
        }
        if is_parquet(head) {
            return Err(Error::of("the file is a Parquet file; specify FORMAT 'parquet'"));
        }
        let marked = Encoding::for_bom(head)
            .map(|(encoding, _)| encoding)
            .filter(|encoding| *encoding != UTF_8);
        let is_wide = ["utf16", "utf-16", "ucs2"]
            .iter()
            .any(|wide| named.name().to_lowercase().starts_with(wide));
        match (marked, specified) {
            (Some(marked), Some(_)) if !is_wide => Err(Error(format!(
                "the file's byte order mark shows the encoding {}, but character_set is '{name}'; omit the option",
                marked.name()
            ))),
            (Some(marked), _) => Ok(TextEncoding::Foreign(marked)),
            (None, None) => Ok(unmarked_utf16(head).map_or(named, TextEncoding::Foreign)),
            (None, Some(_)) if !is_wide && unmarked_utf16(head).is_some() => Err(Error(format!(
                "the file has the encoding UTF-16, but character_set is '{name}'; omit the option"
            ))),
            (None, Some(_)) => Ok(named),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            TextEncoding::Charset(charset) => charset.name,
            TextEncoding::Foreign(encoding) => encoding.name(),
        }
    }

    /// Converts the first bytes of a file. `is_whole` is whether the file ends with them.
    pub fn sample(self, head: &Bytes, is_whole: bool) -> Result<TextSample> {
        let mut decoder = TextDecoder::new(self, true);
        let text = decoder.decode(head.clone(), is_whole)?;
        let text = match self {
            TextEncoding::Charset(charset) if !charset.is_kept() => charset.decode(&text).into_owned().into(),
            _ => text,
        };
        Ok(TextSample { text, is_whole })
    }
}

/// Recognizes UTF-16 without a byte order mark by the zero byte in every ASCII character.
fn unmarked_utf16(head: &[u8]) -> Option<&'static Encoding> {
    let pairs = head[..head.len().min(512)].as_chunks::<2>().0.iter();
    let is_text = |byte: u8| byte.is_ascii_graphic() || byte.is_ascii_whitespace();
    let is_ascii = |zero: usize| {
        let ascii = pairs
            .clone()
            .filter(|pair| pair[zero] == 0 && is_text(pair[1 - zero]));
        pairs.len() >= 4 && 3 * ascii.count() > 2 * pairs.len()
    };
    is_ascii(1)
        .then_some(UTF_16LE)
        .or_else(|| is_ascii(0).then_some(UTF_16BE))
}

/// Converts the chunks of a file in a foreign encoding to UTF-8, and removes the byte order mark. Text in one
/// of MySQL's character sets is otherwise passed through.
pub struct TextDecoder {
    decoder: Option<encoding_rs::Decoder>,
    at_start: bool,
    /// The number of bytes converted so far.
    offset: u64,
}

impl TextDecoder {
    /// Creates a decoder. `at_start` is whether the first chunk is the start of the file.
    pub fn new(encoding: TextEncoding, at_start: bool) -> TextDecoder {
        TextDecoder {
            decoder: match encoding {
                TextEncoding::Charset(_) => None,
                TextEncoding::Foreign(encoding) => Some(encoding.new_decoder_without_bom_handling()),
            },
            at_start,
            offset: 0,
        }
    }

    /// Converts the next chunk. The result can be empty even if the chunk is not.
    pub fn decode(&mut self, mut chunk: Bytes, is_last: bool) -> Result<Bytes> {
        if let Some(decoder) = &mut self.decoder {
            let room = decoder.max_utf8_buffer_length_without_replacement(chunk.len());
            let mut text = vec![0; room.ok_or_else(|| Error::of("the chunk is too long"))?];
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(&chunk, &mut text, is_last);
            self.offset += read as u64;
            if result != DecoderResult::InputEmpty {
                return Err(Error(format!(
                    "the text before byte {} is not valid in the encoding {}; check character_set",
                    self.offset,
                    decoder.encoding().name()
                )));
            }
            text.truncate(written);
            chunk = text.into();
            if is_last {
                // A decoder must not be used after the last chunk.
                self.decoder = None;
            }
        }
        if !chunk.is_empty() && std::mem::take(&mut self.at_start) && chunk.starts_with(BYTE_ORDER_MARK) {
            chunk = chunk.slice(BYTE_ORDER_MARK.len()..);
        }
        Ok(chunk)
    }
}
