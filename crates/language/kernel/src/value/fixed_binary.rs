//! Converts values to and from the types UUID, INET4 and INET6.

use bytes::Bytes;
use ilmenite_types::{Datum, FieldType, FixedBinary, FixedBinaryType};

use super::{bytes_of, text_of};

/// Returns the canonical text of `value`, or `None` if it is no value of the type `kind`. A binary string of the
/// type's size is the binary form. Other binary strings count as text, which files and `SET NAMES binary` deliver so.
pub fn to_fixed_binary(value: &Datum, from: &FieldType, kind: FixedBinaryType) -> Option<Datum> {
    let text = text_of(value, from);
    let binary = kind.decode(&text).filter(|_| from.is_binary_string());
    // Drivers may send bytes as a character string, which a control character tells from a mistyped value.
    let is_unreadable = || text.iter().any(u8::is_ascii_control);
    let converted = binary
        .or_else(|| kind.parse(&text))
        .or_else(|| kind.decode(&text).filter(|_| is_unreadable()))
        .filter(FixedBinary::is_valid)?;
    Some(Datum::text(converted.to_string()))
}

/// Returns a value as a binary string. Unlike `bytes_of`, it gives the binary form of a UUID or an address.
pub fn binary_of(value: &Datum, ty: &FieldType) -> Bytes {
    let bytes = bytes_of(value, ty);
    match ty.fixed_binary().and_then(|kind| kind.parse(&bytes)) {
        Some(value) => Bytes::copy_from_slice(value.as_bytes()),
        None => bytes,
    }
}
