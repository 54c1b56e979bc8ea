//! Implements JSON values in TiDB's binary format, which is a type byte followed by a payload.
//!
//! The payload of an object or array contains, in order:
//!
//! 1. the element count and the total size (`u32` each)
//! 2. for an object, the key entries (`u32` offset, `u16` length)
//! 3. the value entries (a type byte, and a `u32` offset or an inlined literal)
//! 4. the keys and the values
//!
//! Offsets are relative to the start of the payload, and all integers are little-endian. Keys are stored in
//! byte order to allow binary search. They are displayed in MySQL's order, with shorter keys first.

mod build;
mod compare;
mod path;
#[cfg(test)]
mod tests;
mod text;
mod tree;

use bytes::Bytes;

pub use path::{ArrayIndex, JsonPath, PathLeg};
pub use tree::JsonTree;

use crate::uvarint::read_uvarint;
use crate::{Decimal, Error, Result, TypeCode};

/// The maximum nesting depth, as in MySQL.
pub const MAX_DEPTH: usize = 100;

const OBJECT: u8 = 0x01;
const ARRAY: u8 = 0x03;
const LITERAL: u8 = 0x04;
const INT64: u8 = 0x09;
const UINT64: u8 = 0x0a;
const FLOAT64: u8 = 0x0b;
const STRING: u8 = 0x0c;
const OPAQUE: u8 = 0x0d;
const DATE: u8 = 0x0e;
const DATETIME: u8 = 0x0f;
const TIMESTAMP: u8 = 0x10;
const DURATION: u8 = 0x11;

const LITERAL_NULL: u8 = 0;
const LITERAL_TRUE: u8 = 1;
const LITERAL_FALSE: u8 = 2;

const HEADER_LEN: usize = 8;
const KEY_ENTRY_LEN: usize = 6;
const VALUE_ENTRY_LEN: usize = 5;

/// A JSON document in its stored binary format. It is always well-formed, because every constructor validates
/// it.
#[derive(Debug, Clone)]
pub struct Json(Bytes);

/// A borrowed reference to a value inside a JSON document.
#[derive(Debug, Clone, Copy)]
pub struct JsonRef<'a> {
    kind: u8,
    data: &'a [u8],
}

/// A decoded JSON scalar, or the kind of a container.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum JsonKind<'a> {
    Null,
    Bool(bool),
    Int(i64),
    UInt(u64),
    Double(f64),
    /// A decimal. It is stored as an opaque DECIMAL value whose bytes are the number's text.
    Decimal(Decimal),
    String(&'a str),
    /// A value of another SQL type, with its type code and bytes.
    Opaque(u8, &'a [u8]),
    Time(crate::Time),
    Duration(crate::Duration),
    Array,
    Object,
}

impl Json {
    /// Creates a document from its binary format, validating all nested values.
    pub fn from_bytes(bytes: Bytes) -> Result<Json> {
        let Some((kind, data)) = bytes.split_first() else {
            return Err(corrupt("the document is empty"));
        };
        // Limit the number of values that validation visits, because a corrupt document can refer to the same
        // bytes many times. In a well-formed document, each value takes at least one byte and is visited
        // once.
        let mut budget = bytes.len() + 1;
        let len = check(*kind, data, 0, &mut budget)?;
        if len != data.len() {
            return Err(corrupt("unexpected bytes after the end of the document"));
        }
        Ok(Json(bytes))
    }

    /// Replaces the document's buffer with the result of `keep`, which must return the same bytes, for
    /// example in another allocation.
    pub fn try_keep<E>(
        self,
        keep: impl FnOnce(Bytes) -> std::result::Result<Bytes, E>,
    ) -> std::result::Result<Json, E> {
        keep(self.0).map(Json)
    }

    /// Returns the binary format: the type byte and the payload.
    pub fn as_slice(&self) -> &[u8] {
        &self.0
    }

    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    /// Returns the document's top-level value.
    pub fn root(&self) -> JsonRef<'_> {
        match self.0.split_first() {
            Some((kind, data)) => JsonRef { kind: *kind, data },
            None => JsonRef {
                kind: LITERAL,
                data: &[LITERAL_NULL],
            },
        }
    }
}

impl PartialEq for Json {
    /// Compares with SQL semantics, so 1 equals 1.0.
    fn eq(&self, other: &Self) -> bool {
        self.root().compare(&other.root()) == std::cmp::Ordering::Equal
    }
}

impl<'a> JsonRef<'a> {
    /// Copies this value into a standalone document.
    pub fn to_json(&self) -> Json {
        let mut bytes = Vec::with_capacity(1 + self.data.len());
        bytes.push(self.kind);
        bytes.extend_from_slice(self.data);
        Json(bytes.into())
    }

    /// Returns the size of the value's binary payload in bytes.
    pub fn size_bytes(&self) -> usize {
        self.data.len()
    }

    /// Returns an identifier that distinguishes this value from all other values in the same document.
    pub fn place(&self) -> usize {
        self.data.as_ptr() as usize
    }

    pub fn kind(&self) -> JsonKind<'a> {
        let word = || u64_at(self.data, 0).unwrap_or(0);
        match self.kind {
            OBJECT => JsonKind::Object,
            ARRAY => JsonKind::Array,
            INT64 => JsonKind::Int(word() as i64),
            UINT64 => JsonKind::UInt(word()),
            FLOAT64 => JsonKind::Double(f64::from_bits(word())),
            STRING => JsonKind::String(text_of(self.data)),
            OPAQUE => {
                let (code, rest) = self.data.split_first().unwrap_or((&0, &[]));
                let bytes = prefixed(rest).unwrap_or(&[]);
                // Ilmenite stores a JSON decimal as an opaque DECIMAL value that holds the number's text.
                // TiDB does not store decimals in JSON, so any other content is left opaque.
                match (*code == TypeCode::NewDecimal as u8).then(|| Decimal::parse_prefix(bytes)) {
                    Some(read) if read.complete => JsonKind::Decimal(read.value),
                    _ => JsonKind::Opaque(*code, bytes),
                }
            }
            DATE | DATETIME | TIMESTAMP => {
                let kind = match self.kind {
                    DATE => crate::TimeKind::Date,
                    DATETIME => crate::TimeKind::DateTime,
                    _ => crate::TimeKind::Timestamp,
                };
                match crate::Time::from_packed(word(), kind, 6) {
                    Ok(time) => JsonKind::Time(time),
                    Err(_) => JsonKind::Null,
                }
            }
            DURATION => match crate::Duration::from_nanos(word() as i64, 6) {
                Ok(duration) => JsonKind::Duration(duration),
                Err(_) => JsonKind::Null,
            },
            _ => match self.data.first() {
                Some(&LITERAL_TRUE) => JsonKind::Bool(true),
                Some(&LITERAL_FALSE) => JsonKind::Bool(false),
                _ => JsonKind::Null,
            },
        }
    }

    /// Returns the UTF-8 bytes of a string, or `None` for any other value.
    #[inline]
    pub fn string_bytes(&self) -> Option<&'a [u8]> {
        prefixed(self.data).filter(|_| self.kind == STRING)
    }

    /// Returns the type name that JSON_TYPE reports.
    pub fn type_name(&self) -> &'static str {
        match self.kind() {
            JsonKind::Null => "NULL",
            JsonKind::Bool(_) => "BOOLEAN",
            JsonKind::Int(_) => "INTEGER",
            JsonKind::UInt(_) => "UNSIGNED INTEGER",
            JsonKind::Double(_) => "DOUBLE",
            JsonKind::Decimal(_) => "DECIMAL",
            JsonKind::String(_) => "STRING",
            JsonKind::Opaque(code, _) => match code {
                15 | 249..=254 => "BLOB",
                16 => "BIT",
                _ => "OPAQUE",
            },
            JsonKind::Time(time) => match time.kind() {
                crate::TimeKind::Date => "DATE",
                crate::TimeKind::DateTime => "DATETIME",
                crate::TimeKind::Timestamp => "TIMESTAMP",
            },
            JsonKind::Duration(_) => "TIME",
            JsonKind::Array => "ARRAY",
            JsonKind::Object => "OBJECT",
        }
    }

    /// Returns JSON_LENGTH: the number of members of an object or elements of an array, or 1 for a scalar.
    pub fn len(&self) -> usize {
        match self.kind {
            OBJECT | ARRAY => self.count(),
            _ => 1,
        }
    }

    /// Returns whether this is an empty object or array.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns JSON_DEPTH, which is 1 for scalars and empty containers.
    pub fn depth(&self) -> usize {
        1 + match self.kind {
            OBJECT | ARRAY => (0..self.count())
                .map(|i| self.value(i).depth())
                .max()
                .unwrap_or(0),
            _ => 0,
        }
    }

    fn count(&self) -> usize {
        u32_at(self.data, 0).unwrap_or(0)
    }

    /// Iterates over the elements of an array. Yields nothing for other values.
    pub fn elements(&self) -> impl Iterator<Item = JsonRef<'a>> + use<'a> {
        let this = *self;
        let count = if self.kind == ARRAY { self.count() } else { 0 };
        (0..count).map(move |i| this.value(i))
    }

    /// Returns the array element at `index`, or `None` if there is none or this is not an array.
    pub fn element(&self, index: usize) -> Option<JsonRef<'a>> {
        (self.kind == ARRAY && index < self.count()).then(|| self.value(index))
    }

    /// Returns an object's members in display order: by key length, then by key bytes.
    pub fn members(&self) -> Vec<(&'a str, JsonRef<'a>)> {
        let count = if self.kind == OBJECT { self.count() } else { 0 };
        let mut members: Vec<_> = (0..count).map(|i| (self.key(i), self.value(i))).collect();
        members.sort_by(|(a, _), (b, _)| a.len().cmp(&b.len()).then_with(|| a.cmp(b)));
        members
    }

    /// Looks up an object's member by key.
    #[inline]
    pub fn member(&self, key: &str) -> Option<JsonRef<'a>> {
        if self.kind != OBJECT {
            return None;
        }
        let (mut low, mut high) = (0, self.count());
        while low < high {
            let middle = (low + high) / 2;
            match self.key_bytes(middle).iter().cmp(key.as_bytes()) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Greater => high = middle,
                std::cmp::Ordering::Equal => return Some(self.value(middle)),
            }
        }
        None
    }

    /// Returns the `i`th key in stored order.
    fn key(&self, i: usize) -> &'a str {
        std::str::from_utf8(self.key_bytes(i)).unwrap_or("")
    }

    #[inline]
    fn key_bytes(&self, i: usize) -> &'a [u8] {
        let at = HEADER_LEN + i * KEY_ENTRY_LEN;
        let offset = u32_at(self.data, at).unwrap_or(0);
        let len = self
            .data
            .get(at + 4..at + 6)
            .map_or(0, |b| usize::from(u16::from_le_bytes([b[0], b[1]])));
        self.data.get(offset..offset + len).unwrap_or(&[])
    }

    /// Returns the `i`th value in stored order.
    #[inline(always)]
    fn value(&self, i: usize) -> JsonRef<'a> {
        let entries = match self.kind {
            OBJECT => HEADER_LEN + self.count() * KEY_ENTRY_LEN,
            _ => HEADER_LEN,
        };
        let at = entries + i * VALUE_ENTRY_LEN;
        let null = JsonRef {
            kind: LITERAL,
            data: &[LITERAL_NULL],
        };
        let Some(&kind) = self.data.get(at) else {
            return null;
        };
        if kind == LITERAL {
            return JsonRef {
                kind,
                data: &self.data[at + 1..at + 2],
            };
        }
        let Some(data) = u32_at(self.data, at + 1).and_then(|offset| self.data.get(offset..)) else {
            return null;
        };
        match payload_len(kind, data) {
            Ok(len) => JsonRef {
                kind,
                data: &data[..len],
            },
            Err(_) => null,
        }
    }
}

/// Returns the length of the document (type byte and payload) at the start of `bytes`.
pub fn encoded_len(bytes: &[u8]) -> Result<usize> {
    match bytes.split_first() {
        Some((kind, data)) => Ok(1 + payload_len(*kind, data)?),
        None => Err(corrupt("the document is empty")),
    }
}

/// Returns the length of the payload at the start of `data`. Fails if `data` is too short to contain it.
#[inline(always)]
fn payload_len(kind: u8, data: &[u8]) -> Result<usize> {
    let len = match kind {
        OBJECT | ARRAY => u32_at(data, 4)
            .filter(|size| *size >= HEADER_LEN)
            .ok_or_else(|| corrupt("an object or array has a missing or invalid size"))?,
        LITERAL => 1,
        INT64 | UINT64 | FLOAT64 | DATE | DATETIME | TIMESTAMP => 8,
        DURATION => 12,
        STRING => string_len(data)?,
        OPAQUE => {
            1 + string_len(
                data.get(1..)
                    .ok_or_else(|| corrupt("the document is truncated"))?,
            )?
        }
        other => return Err(corrupt(&format!("unknown type {other:#x}"))),
    };
    if len > data.len() {
        return Err(corrupt("the document is truncated"));
    }
    Ok(len)
}

/// Validates a value recursively and returns the length of its payload.
#[inline(always)]
fn check(kind: u8, data: &[u8], depth: usize, budget: &mut usize) -> Result<usize> {
    if depth > MAX_DEPTH {
        return Err(corrupt("nested too deeply"));
    }
    *budget = budget
        .checked_sub(1)
        .ok_or_else(|| corrupt("several values overlap in the document"))?;
    let len = payload_len(kind, data)?;
    let data = &data[..len];
    match kind {
        LITERAL if data[0] > LITERAL_FALSE => Err(corrupt("unknown literal")),
        STRING if !prefixed(data).is_some_and(is_utf8) => Err(corrupt("a string is not valid UTF-8")),
        DATE | DATETIME | TIMESTAMP => {
            let packed = u64_at(data, 0).unwrap_or(u64::MAX);
            crate::Time::from_packed(packed, crate::TimeKind::DateTime, 6).map(|_| len)
        }
        DURATION => {
            let nanos = u64_at(data, 0).unwrap_or(u64::MAX) as i64;
            crate::Duration::from_nanos(nanos, 6).map(|_| len)
        }
        OBJECT | ARRAY => check_members(kind, data, depth, budget).map(|()| len),
        _ => Ok(len),
    }
}

/// Validates the keys and values of an object or array, whose whole payload is `data`.
fn check_members(kind: u8, data: &[u8], depth: usize, budget: &mut usize) -> Result<()> {
    let count = u32_at(data, 0).unwrap_or(0);
    let per_member = VALUE_ENTRY_LEN + if kind == OBJECT { KEY_ENTRY_LEN } else { 0 };
    let entries_end = count
        .checked_mul(per_member)
        .and_then(|n| n.checked_add(HEADER_LEN))
        .filter(|end| *end <= data.len())
        .ok_or_else(|| corrupt("the member count exceeds the size of the object or array"))?;
    if kind == OBJECT {
        let mut last: Option<&[u8]> = None;
        for i in 0..count {
            let at = HEADER_LEN + i * KEY_ENTRY_LEN;
            let offset = u32_at(data, at).unwrap_or(0);
            let key_len = usize::from(u16::from_le_bytes([data[at + 4], data[at + 5]]));
            let key = data.get(offset..offset + key_len);
            let Some(key) = key.filter(|key| offset >= entries_end && is_utf8(key)) else {
                return Err(corrupt("an object key is out of bounds or is not valid UTF-8"));
            };
            if last.is_some_and(|last| last.iter().ge(key)) {
                return Err(corrupt("the object's keys are not sorted"));
            }
            last = Some(key);
        }
    }
    for i in 0..count {
        let at = entries_end - (count - i) * VALUE_ENTRY_LEN;
        let (kind, word) = (data[at], u32_at(data, at + 1).unwrap_or(0));
        if kind == LITERAL {
            check(kind, &data[at + 1..at + 2], depth + 1, budget)?;
        } else {
            let inner = data
                .get(word..)
                .filter(|_| word >= entries_end)
                .ok_or_else(|| corrupt("a value's offset is out of bounds"))?;
            check(kind, inner, depth + 1, budget)?;
        }
    }
    Ok(())
}

#[inline]
fn is_utf8(text: &[u8]) -> bool {
    // The test for ASCII is inlined, which matters for the short strings of a typical document.
    text.is_ascii() || std::str::from_utf8(text).is_ok()
}

#[inline(always)]
fn string_len(data: &[u8]) -> Result<usize> {
    let (len, used) = read_uvarint(data)?;
    usize::try_from(len)
        .ok()
        .and_then(|len| len.checked_add(used))
        .ok_or_else(|| corrupt("a string's length is too large"))
}

/// Returns the bytes of a length-prefixed string.
#[inline(always)]
fn prefixed(data: &[u8]) -> Option<&[u8]> {
    let (len, used) = read_uvarint(data).ok()?;
    data.get(used..)?.get(..usize::try_from(len).ok()?)
}

fn text_of(data: &[u8]) -> &str {
    prefixed(data)
        .and_then(|bytes| std::str::from_utf8(bytes).ok())
        .unwrap_or("")
}

fn u32_at(data: &[u8], at: usize) -> Option<usize> {
    let bytes = data.get(at..)?.first_chunk::<4>()?;
    Some(u32::from_le_bytes(*bytes) as usize)
}

fn u64_at(data: &[u8], at: usize) -> Option<u64> {
    let bytes = data.get(at..)?.first_chunk::<8>()?;
    Some(u64::from_le_bytes(*bytes))
}

#[cold]
fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "json",
        detail: detail.into(),
    }
}
