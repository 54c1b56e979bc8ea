//! Encodes and decodes variable-length integers (LEB128), which binary JSON and keys use.

use crate::{Error, Result};

/// Reads an unsigned LEB128 integer and returns it with its encoded length.
#[inline]
pub fn read_uvarint(bytes: &[u8]) -> Result<(u64, usize)> {
    match bytes.first() {
        Some(byte @ ..0x80) => Ok((u64::from(*byte), 1)),
        _ => read_long_uvarint(bytes),
    }
}

fn read_long_uvarint(bytes: &[u8]) -> Result<(u64, usize)> {
    let mut value = 0u64;
    for (i, byte) in bytes.iter().take(10).enumerate() {
        let bits = u64::from(byte & 0x7f);
        if i == 9 && bits > 1 {
            return Err(corrupt("a variable-length number is too large"));
        }
        value |= bits << (7 * i);
        if byte & 0x80 == 0 {
            return Ok((value, i + 1));
        }
    }
    Err(corrupt("truncated variable-length integer"))
}

/// Appends an unsigned LEB128 integer.
#[inline]
pub fn write_uvarint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

fn corrupt(detail: &str) -> Error {
    Error::Corrupt {
        what: "encoded value",
        detail: detail.into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn varints_round_trip(n in any::<u64>()) {
            let mut out = Vec::new();
            write_uvarint(n, &mut out);
            prop_assert_eq!(read_uvarint(&out).unwrap(), (n, out.len()));
        }
    }
}
