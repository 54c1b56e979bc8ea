//! The hash functions of KEY partitioning. They determine where rows are stored, so their results must never change.
//!
//! Values that compare equal must have the same hash, because pruning and unique keys rely on that.

use std::sync::LazyLock;

use ilmenite_types::decimal::write_bin;
use ilmenite_types::{Collation, Datum, FieldType, TimeKind, TypeCode};
use jiff::tz::TimeZone;

use crate::error::{Error, Result};

/// Returns the hash of the tables that were partitioned before cluster version 8.
pub(super) fn of_tidb<'v>(values: impl Iterator<Item = (&'v Datum, &'v FieldType)>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    for (value, ty) in values {
        if *value == Datum::Null {
            hasher.update(&[0]);
            continue;
        }
        let text = ilmenite_expr::text_of(&normalized(value, ty), ty);
        if ty.is_string() && !ty.is_binary_string() {
            let mut key = Vec::with_capacity(text.len() * 2);
            ty.collation.sort_key(&text, &mut key);
            hasher.update(&key);
        } else {
            hasher.update(&text);
        }
    }
    hasher.finalize()
}

/// Normalizes a value before hashing. A time in a lookup may have more or fewer fractional digits than the
/// column.
fn normalized(value: &Datum, ty: &FieldType) -> Datum {
    let digits = ty.decimal.clamp(0, 6) as u8;
    match value {
        Datum::Time(time) => Datum::Time(time.with_fsp(digits)),
        Datum::Duration(time) => Datum::Duration(time.with_fsp(digits)),
        // Adding 0.0 turns -0.0 into 0.0.
        Datum::Double(number) => Datum::Double(number + 0.0),
        Datum::Float(number) => Datum::Float(number + 0.0),
        other => other.clone(),
    }
}

/// Returns MySQL's hash, which is computed from the bytes that MySQL stores, or from the weights of a string.
/// TIMESTAMP values are in UTC.
pub(super) fn of_mysql<'v>(
    values: impl Iterator<Item = (&'v Datum, &'v FieldType)>,
    is_algorithm_1: bool,
) -> Result<u32> {
    let (mut hash, mut buffer) = (MysqlHash { value: 1, step: 4 }, Vec::new());
    for (value, ty) in values {
        buffer.clear();
        match value {
            Datum::Null => hash.value ^= hash.value << 1 | 1,
            Datum::Bytes(text) => hash.add_string(text, ty, &mut buffer),
            value => {
                write_stored_bytes(&normalized(value, ty), ty, &mut buffer)?;
                // MySQL hashes the bytes of some types as if they were a latin1 string.
                let is_latin1 = match ty.tp {
                    TypeCode::Enum | TypeCode::Set => is_algorithm_1,
                    TypeCode::Bit | TypeCode::DateTime | TypeCode::Timestamp | TypeCode::Duration => false,
                    _ => !is_algorithm_1,
                };
                match is_latin1 {
                    true => hash.add(
                        trimmed(&buffer)
                            .iter()
                            .map(|byte| LATIN1_WEIGHTS[usize::from(*byte)]),
                    ),
                    false => hash.add(buffer.iter().copied()),
                }
            }
        }
    }
    Ok(hash.value as u32)
}

/// Returns whether MySQL's hash of every value is the same in both types.
pub fn hashes_alike(a: &FieldType, b: &FieldType) -> bool {
    let has_same_length = match a.tp {
        TypeCode::NewDecimal | TypeCode::String => a.flen == b.flen,
        TypeCode::Enum | TypeCode::Set => stored_width(a) == stored_width(b),
        _ => true,
    };
    (a.tp, a.decimal, a.collation) == (b.tp, b.decimal, b.collation) && has_same_length
}

/// The weight of each byte in `latin1_swedish_ci`.
static LATIN1_WEIGHTS: LazyLock<[u8; 256]> = LazyLock::new(|| {
    let collation = Collation::stored("latin1", "latin1_swedish_ci");
    std::array::from_fn(|byte| {
        let mut key = Vec::new();
        collation.sort_key(&collation.charset().decode(&[byte as u8]), &mut key);
        key.last().copied().unwrap_or(b' ')
    })
});

struct MysqlHash {
    value: u64,
    step: u64,
}

impl MysqlHash {
    fn add(&mut self, bytes: impl IntoIterator<Item = u8>) {
        for byte in bytes {
            let product = ((self.value & 63) + self.step) * u64::from(byte);
            self.value ^= product.wrapping_add(self.value << 8);
            self.step += 3;
        }
    }

    fn add_string(&mut self, text: &[u8], ty: &FieldType, key: &mut Vec<u8>) {
        let (collation, charset) = (ty.collation, ty.charset());
        if collation.is_binary() {
            return self.add(text.iter().copied());
        }
        if collation.is_bin() {
            return self.add(charset.encode(trimmed(text)).iter().copied());
        }
        collation.sort_key(text, key);
        if collation.name().contains("_0900_") {
            return self.add_uca_9(text, ty, key);
        }
        let is_general = collation.name().contains("_general_");
        let weights = key.as_chunks::<2>().0.iter();
        match charset.name {
            // These sort keys widen MySQL's one-byte weights to two bytes.
            "ascii" | "latin1" => self.add(weights.map(|weight| weight[1])),
            "gbk" => self.add(key.iter().copied().filter(|byte| *byte != 0)),
            "utf32" if is_general => self.add(weights.flat_map(|weight| [0, 0, weight[0], weight[1]])),
            "utf8mb3" | "utf8mb4" | "ucs2" | "utf16" | "utf16le" if is_general => {
                self.add(weights.flat_map(|weight| [weight[1], weight[0]]));
            }
            _ => self.add(key.iter().copied()),
        }
    }

    /// Adds a string whose sort key is `key` by FNV-1a, as the collations of UCA 9.0.0 do.
    fn add_uca_9(&mut self, text: &[u8], ty: &FieldType, key: &mut Vec<u8>) {
        if ty.tp == TypeCode::String {
            // MySQL includes the spaces that fill a CHAR to its size in bytes, and so separates equal strings such as
            // 'e' and 'é'. Counting letters instead of bytes gives the same hash for ASCII.
            let letters = key
                .as_chunks::<2>()
                .0
                .iter()
                .take_while(|weight| **weight != [0, 0])
                .count();
            let spaces = (4 * ty.flen.max(0) as usize).saturating_sub(letters);
            let mut padded = text.to_vec();
            padded.resize(text.len() + spaces, b' ');
            key.clear();
            ty.collation.sort_key(&padded, key);
        }
        self.value ^= 0xcbf2_9ce4_8422_2325;
        for weight in key.as_chunks::<2>().0 {
            self.value ^= u64::from(u16::from_be_bytes([weight[0], weight[1]]));
            self.value = self.value.wrapping_mul(0x100_0000_01b3);
        }
    }
}

fn trimmed(bytes: &[u8]) -> &[u8] {
    Collation::UTF8MB4_BIN.trimmed(bytes)
}

/// Returns the number of bytes in which MySQL stores an integer, an ENUM or a SET.
fn stored_width(ty: &FieldType) -> usize {
    let members = ty.elems.as_ref().map_or(0, |members| members.len());
    match ty.tp {
        TypeCode::Tiny => 1,
        TypeCode::Short => 2,
        TypeCode::Int24 => 3,
        TypeCode::Long => 4,
        TypeCode::Enum => 1 + usize::from(members > 255),
        TypeCode::Set if members <= 32 => members.div_ceil(8),
        _ => 8,
    }
}

/// Appends a value that is not a string in MySQL's storage format.
fn write_stored_bytes(value: &Datum, ty: &FieldType, out: &mut Vec<u8>) -> Result<()> {
    let fraction_bytes = (ty.decimal.clamp(0, 6) as usize).div_ceil(2);
    // Appends the fraction of a second to the whole seconds of a time.
    let with_fraction = |whole: u64, micros: u32| {
        u128::from(whole) << (8 * fraction_bytes) | u128::from(micros / 100u32.pow(3 - fraction_bytes as u32))
    };
    let mut write_time = |time: u128, whole_bytes: usize| {
        out.extend(&time.to_be_bytes()[16 - whole_bytes - fraction_bytes..]);
    };
    match value {
        Datum::Time(date) if ty.tp == TypeCode::Date => {
            let days = u32::from(date.year()) << 9 | u32::from(date.month()) << 5 | u32::from(date.day());
            out.extend(&days.to_le_bytes()[..3]);
        }
        Datum::Time(time) if ty.tp == TypeCode::Timestamp => {
            let time = time.with_kind(TimeKind::DateTime);
            // The zero date is stored as 0.
            let seconds = time.to_unix_micros(&TimeZone::UTC).unwrap_or(0) / 1_000_000;
            write_time(with_fraction(seconds as u64, time.microsecond()), 4);
        }
        Datum::Time(time) => write_time(
            with_fraction(time.to_packed() >> 24 | 1 << 39, time.microsecond()),
            5,
        ),
        Datum::Duration(time) => {
            let whole =
                u64::from(time.hour()) << 12 | u64::from(time.minute()) << 6 | u64::from(time.second());
            let (zero, size) = (
                with_fraction(1 << 23, 0),
                with_fraction(whole, time.microsecond()),
            );
            write_time(
                if time.is_negative() {
                    zero - size
                } else {
                    zero + size
                },
                3,
            );
        }
        Datum::Int(year) if ty.tp == TypeCode::Year => out.push((year - 1900).max(0) as u8),
        Datum::Int(n) => out.extend(&n.to_le_bytes()[..stored_width(ty)]),
        Datum::UInt(n) | Datum::Enum(n) | Datum::Set(n) => out.extend(&n.to_le_bytes()[..stored_width(ty)]),
        Datum::Bit(n) => out.extend(n.to_be_bytes()),
        Datum::Float(n) => out.extend(n.to_le_bytes()),
        Datum::Double(n) => out.extend(n.to_le_bytes()),
        Datum::Decimal(n) => {
            let (precision, scale) = ty.decimal_shape();
            write_bin(n, precision, scale, out)?;
        }
        _ => {
            return Err(Error::Bug(format!(
                "a value of type {:?} cannot be hashed",
                ty.tp
            )));
        }
    }
    Ok(())
}
