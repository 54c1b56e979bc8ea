//! Formats locked keys and ranges as column values, for `LOCK_DATA` and the deadlock report.
//!
//! A range's bound is a position between keys, and need not be a key itself. It consists of the values of
//! some leading columns. The position after those values has an appended zero or an incremented last byte.

use ilmenite_catalog::IndexInfo;
use ilmenite_codec::key::{COMMON_HANDLE_MIN_LEN, partition_prefix_len};
use ilmenite_codec::memcomparable::{INT_FLAG, read_f64, read_i64, read_u64};
use ilmenite_codec::{ColumnCodec, encode_bytes};
use ilmenite_types::{Datum, FieldType};

use super::listing::{Extent, RowLock};
use super::names::LockedIndex;

/// The maximum number of 0xFF bytes at the end of a value. Incrementing the value removes them.
const CARRIED_BYTES_MAX: usize = 32;
/// The maximum length of one key's text, so that two of them fit into `LOCK_DATA`.
const TEXT_BYTES_MAX: usize = 4000;

impl RowLock {
    /// Returns the locked values, such as `7, 'a'` for a key and `[10 .. supremum)` for a range.
    pub fn data(&self, index: &LockedIndex) -> String {
        let (prefix, start) = self.key.split_at(partition_prefix_len(&self.key).unwrap_or(0));
        let layout = KeyLayout::of(index);
        match &self.extent {
            Extent::KeySummary { last } if *last != self.key => {
                format!("{} .. {}", layout.key(start), layout.key(&last[prefix.len()..]))
            }
            Extent::Key | Extent::MissingKey | Extent::KeySummary { .. } => layout.key(start),
            Extent::Range { end, is_summary } => {
                let within = if *is_summary { "within " } else { "" };
                format!("{within}{}", layout.range(start, end.strip_prefix(prefix)))
            }
        }
    }
}

enum KeyPart<'t> {
    Column {
        field_type: &'t FieldType,
        is_descending: bool,
    },
    /// An integer primary key or hidden row ID. It has a flag byte only in an index entry.
    IntHandle { is_unsigned: bool, has_flag: bool },
}

/// The parts of an index's keys, without the key prefix.
struct KeyLayout<'t> {
    parts: Vec<KeyPart<'t>>,
    /// The number of parts in every key. An entry of a non-unique index continues with the primary key.
    required_parts: usize,
    /// The length to which a key is padded with zeros.
    min_len: usize,
}

/// A position immediately before or after all keys that start with `values`.
struct Position {
    values: String,
    is_after: bool,
}

impl<'t> KeyLayout<'t> {
    fn of(index: &'t LockedIndex) -> Self {
        let table = &*index.table;
        let columns = |index: &'t IndexInfo| {
            index.columns.iter().map_while(move |part| {
                Some(KeyPart::Column {
                    field_type: &table.columns.get(part.offset)?.field_type,
                    is_descending: part.descending,
                })
            })
        };
        let secondary = index.location.index_id.and_then(|id| table.index_by_id(id));
        let mut parts: Vec<_> = secondary.into_iter().flat_map(columns).collect();
        let clustered = table
            .primary_index()
            .filter(|index| table.is_clustered(index) && !table.pk_is_handle);
        match clustered {
            Some(primary) => parts.extend(columns(primary)),
            None => parts.push(KeyPart::IntHandle {
                is_unsigned: table
                    .handle_column()
                    .is_some_and(|column| column.field_type.is_unsigned()),
                has_flag: secondary.is_some(),
            }),
        }
        KeyLayout {
            required_parts: secondary.map_or(parts.len(), |index| index.columns.len()),
            min_len: if clustered.is_some() && secondary.is_none() {
                COMMON_HANDLE_MIN_LEN
            } else {
                0
            },
            parts,
        }
    }

    fn key(&self, encoded: &[u8]) -> String {
        self.decode(encoded, encoded.len())
            .map_or_else(|| hexadecimal(encoded), |position| position.values)
    }

    /// Formats a range in index order. `end` is `None` at the end of the index.
    fn range(&self, start: &[u8], end: Option<&[u8]>) -> String {
        let start = match (!start.is_empty()).then(|| self.position(start, false)) {
            None => "(infimum".into(),
            Some(start) => format!("{}{}", if start.is_after { '(' } else { '[' }, start.values),
        };
        match end.map(|end| self.position(end, true)) {
            None => format!("{start} .. supremum)"),
            Some(end) => format!(
                "{start} .. {}{}",
                end.values,
                if end.is_after { ']' } else { ')' }
            ),
        }
    }

    /// Decodes a bound. The position before 6 is also the position after 5, so there can be two readings.
    /// The inclusive one is used unless it is clearly longer, as 1.5000000000000002 is compared with 1.5.
    fn position(&self, bound: &[u8], is_end: bool) -> Position {
        // An unsigned primary key is stored as a signed one, so its greatest value is just before zero.
        let is_unsigned = matches!(
            self.parts[..],
            [KeyPart::IntHandle {
                is_unsigned: true,
                ..
            }]
        );
        if is_unsigned && is_end && bound.len() == size_of::<i64>() && read_i64(bound) == Some(0) {
            return Position {
                values: u64::MAX.to_string(),
                is_after: true,
            };
        }
        let literal = self.decode(bound, bound.len());
        let decremented = bound.split_last().and_then(|(last, rest)| {
            let previous = [rest, &[last.checked_sub(1)?], &[0xff; CARRIED_BYTES_MAX]].concat();
            Some(Position {
                is_after: true,
                ..self.decode(&previous, bound.len())?
            })
        });
        let readings = if is_end {
            (decremented, literal)
        } else {
            (literal, decremented)
        };
        match readings {
            (Some(inclusive), Some(other)) if other.values.len() + 1 < inclusive.values.len() => other,
            (Some(position), _) | (None, Some(position)) => position,
            (None, None) => Position {
                values: hexadecimal(bound),
                is_after: false,
            },
        }
    }

    /// Decodes the values that start in the first `len` bytes.
    fn decode(&self, encoded: &[u8], len: usize) -> Option<Position> {
        let (mut values, mut at) = (Vec::new(), 0);
        while at < len {
            if values.len() >= self.required_parts && encoded[at..len].iter().all(|byte| *byte == 0) {
                break;
            }
            let (value, used) = self.parts.get(values.len())?.decode(&encoded[at..])?;
            values.push(value);
            at += used;
        }
        Some(Position {
            values: shortened(&values.join(", "), TEXT_BYTES_MAX),
            is_after: at.max(self.min_len) < len,
        })
    }
}

impl KeyPart<'_> {
    /// Returns the text and the encoded length of the first value.
    fn decode(&self, encoded: &[u8]) -> Option<(String, usize)> {
        match *self {
            KeyPart::IntHandle {
                is_unsigned,
                has_flag,
            } => {
                let id = read_i64(if has_flag {
                    encoded.strip_prefix(&[INT_FLAG])?
                } else {
                    encoded
                })?;
                let text = if is_unsigned {
                    (id as u64).to_string()
                } else {
                    id.to_string()
                };
                Some((text, usize::from(has_flag) + size_of::<i64>()))
            }
            KeyPart::Column {
                field_type,
                is_descending,
            } => match is_descending {
                true => column_value(field_type, &Vec::from_iter(encoded.iter().map(|byte| !byte))),
                false => column_value(field_type, encoded),
            },
        }
    }
}

/// Returns the text and the encoded length of the first value, or `None` if no value has this encoding.
fn column_value(field_type: &FieldType, encoded: &[u8]) -> Option<(String, usize)> {
    let (value, len) = ColumnCodec::new(field_type)
        .ok()?
        .decode_key(encoded, None)
        .ok()?;
    let body = &encoded[1..len];
    let plain = || {
        let mut text = Vec::new();
        value.write_text(field_type, &mut text);
        String::from_utf8_lossy(&text).into_owned()
    };
    let step_micros = 10_u64.pow(6 - field_type.decimal.clamp(0, 6) as u32);
    let text = match &value {
        Datum::Null => "NULL".into(),
        Datum::Enum(number) | Datum::Set(number) | Datum::Bit(number) => number.to_string(),
        Datum::Bytes(bytes) => {
            let mut canonical = Vec::new();
            encode_bytes(bytes, &mut canonical);
            (canonical == body).then(|| string_value(field_type, bytes))?
        }
        Datum::Time(_) => {
            // The low 24 bits of a packed time are its microseconds.
            let micros = read_u64(body)? & 0xff_ffff;
            (micros < 1_000_000 && micros.is_multiple_of(step_micros)).then(|| format!("'{}'", plain()))?
        }
        Datum::Duration(_) => {
            let nanos = read_i64(body)?.unsigned_abs();
            nanos
                .is_multiple_of(step_micros * 1000)
                .then(|| format!("'{}'", plain()))?
        }
        // A FLOAT is stored as a double. Rounding it would hide an incremented last byte.
        Datum::Float(_) => read_f64(body)?.to_string(),
        _ => plain(),
    };
    Some((text, len))
}

/// Formats a string whose key contains its text, or else the collation's sort key.
fn string_value(field_type: &FieldType, key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if field_type.collation.has_text_as_key() => {
            format!("'{}'", text.replace('\0', "\\0").replace('\n', "\\n"))
        }
        _ => hexadecimal(key),
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    shortened(&format!("0x{}", hex::encode_upper(bytes)), TEXT_BYTES_MAX)
}

pub(super) fn shortened(text: &str, max_bytes: usize) -> String {
    let ellipsis = if text.len() > max_bytes { "..." } else { "" };
    format!("{}{ellipsis}", &text[..text.floor_char_boundary(max_bytes)])
}

#[cfg(test)]
mod tests {
    use ilmenite_codec::key::prefix_next;
    use ilmenite_codec::memcomparable::{BYTES_FLAG, FLOAT_FLAG, NULL_FLAG, f64_bytes, i64_bytes};
    use ilmenite_types::TypeCode;

    use super::*;

    fn range(code: TypeCode, is_descending: bool, start: &[u8], end: Option<&[u8]>) -> String {
        let field_type = &FieldType::new(code);
        let handle = KeyPart::IntHandle {
            is_unsigned: false,
            has_flag: true,
        };
        let parts = vec![
            KeyPart::Column {
                field_type,
                is_descending,
            },
            handle,
        ];
        KeyLayout {
            parts,
            required_parts: 1,
            min_len: 0,
        }
        .range(start, end)
    }

    #[test]
    fn integer_bounds_are_readable() {
        let int = |value| [&[INT_FLAG][..], &i64_bytes(value)].concat();
        for (start, end, expected) in [
            (vec![], None, "(infimum .. supremum)"),
            (int(10), Some(prefix_next(&int(10))), "[10 .. 10]"),
            (
                prefix_next(&[NULL_FLAG]),
                Some(prefix_next(&int(255))),
                "(NULL .. 255]",
            ),
            (
                prefix_next(&int(-1)),
                Some([int(5), int(7), vec![0]].concat()),
                "(-1 .. 5, 7]",
            ),
            (vec![99], Some(int(256)), "[0x63 .. 256)"),
        ] {
            assert_eq!(range(TypeCode::Long, false, &start, end.as_deref()), expected);
        }
    }

    #[test]
    fn an_incremented_bound_shows_the_original_value() {
        let string = |text: &str| {
            let mut key = vec![BYTES_FLAG];
            encode_bytes(text.as_bytes(), &mut key);
            key
        };
        for (code, ascending, text) in [
            (TypeCode::Varchar, string("abc"), "'abc'"),
            (TypeCode::Varchar, string("abcdefg"), "'abcdefg'"),
            (TypeCode::Varchar, string("abcdefgh"), "'abcdefgh'"),
            (
                TypeCode::Double,
                [&[FLOAT_FLAG][..], &f64_bytes(1.1)].concat(),
                "1.1",
            ),
        ] {
            let descending = ascending.iter().map(|byte| !byte).collect();
            for (key, is_descending) in [(ascending, false), (descending, true)] {
                let next = prefix_next(&key);
                assert_eq!(
                    range(code, is_descending, &key, Some(&next)),
                    format!("[{text} .. {text}]")
                );
                assert_eq!(
                    range(code, is_descending, &next, Some(&key)),
                    format!("({text} .. {text})")
                );
            }
        }
    }
}
