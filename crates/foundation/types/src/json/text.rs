//! Formats JSON documents as text with MySQL's spacing, such as `{"a": 1, "b": [1, 2]}`.

use std::fmt::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Json, JsonKind, JsonRef};
use crate::text::write_double;

/// The number of bytes in one line of an opaque value. MySQL breaks its base64 text after 76 characters.
const BASE64_LINE_BYTES: usize = 57;

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.root().fmt(f)
    }
}

impl fmt::Display for JsonRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind() {
            JsonKind::Null => f.write_str("null"),
            JsonKind::Bool(b) => write!(f, "{b}"),
            JsonKind::Int(n) => write!(f, "{n}"),
            JsonKind::UInt(n) => write!(f, "{n}"),
            JsonKind::Double(n) => {
                let mut text = String::new();
                write_double(n, &mut text);
                if !text.contains(['.', 'e']) {
                    text.push_str(".0");
                }
                f.write_str(&text)
            }
            JsonKind::Decimal(n) => write!(f, "{n}"),
            JsonKind::String(s) => write_quoted(s, f),
            JsonKind::Opaque(..) | JsonKind::Time(_) | JsonKind::Duration(_) => {
                write_quoted(&self.unquoted(), f)
            }
            JsonKind::Array => {
                f.write_char('[')?;
                for (i, element) in self.elements().enumerate() {
                    if i > 0 {
                        f.write_str(", ")?;
                    }
                    element.fmt(f)?;
                }
                f.write_char(']')
            }
            JsonKind::Object => {
                f.write_char('{')?;
                for (i, (key, value)) in self.members().into_iter().enumerate() {
                    if i > 0 {
                        f.write_str(", ")?;
                    }
                    write_quoted(key, f)?;
                    f.write_str(": ")?;
                    value.fmt(f)?;
                }
                f.write_char('}')
            }
        }
    }
}

impl JsonRef<'_> {
    /// Implements JSON_UNQUOTE: returns a string's contents, or the text form of any other value.
    pub fn unquoted(&self) -> String {
        match self.kind() {
            JsonKind::String(s) => s.to_string(),
            JsonKind::Opaque(code, bytes) => {
                let lines: Vec<String> = bytes
                    .chunks(BASE64_LINE_BYTES)
                    .map(|line| STANDARD.encode(line))
                    .collect();
                format!("base64:type{code}:{}", lines.join("\n"))
            }
            JsonKind::Time(time) => time.to_string(),
            JsonKind::Duration(duration) => duration.to_string(),
            _ => self.to_string(),
        }
    }
}

/// Writes `text` as a quoted and escaped JSON string.
pub(super) fn write_quoted(text: &str, f: &mut impl Write) -> fmt::Result {
    f.write_char('"')?;
    let mut rest = text;
    while let Some(at) = rest
        .bytes()
        .position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))
    {
        f.write_str(&rest[..at])?;
        match rest.as_bytes()[at] {
            b'"' => f.write_str("\\\"")?,
            b'\\' => f.write_str("\\\\")?,
            0x08 => f.write_str("\\b")?,
            0x0c => f.write_str("\\f")?,
            b'\n' => f.write_str("\\n")?,
            b'\r' => f.write_str("\\r")?,
            b'\t' => f.write_str("\\t")?,
            byte => write!(f, "\\u{byte:04x}")?,
        }
        rest = &rest[at + 1..];
    }
    f.write_str(rest)?;
    f.write_char('"')
}
