//! Recovers the bytes of binary fields in input that was converted from another character set.
//!
//! The input is converted to UTF-8 before it is split into fields, because part of a multi-byte character may
//! look like a separator. Bytes that are not text get a reversible escape ([`Charset::decode_statement`]).

use ilmenite_error::{Error, Result};
use ilmenite_types::{Charset, Datum, FieldType, TypeCode};

/// Returns the bytes that a field has in the file, if they were converted and the column stores bytes.
pub(super) fn binary_value(charset: &Charset, column: &FieldType, field: &Datum) -> Option<Datum> {
    let Datum::Bytes(text) = field else { return None };
    let is_reversible = !charset.is_kept() && charset.may_be_clients();
    let stores_bytes = column.is_binary_string() || column.tp == TypeCode::Bit;
    (is_reversible && stores_bytes && !text.is_ascii()).then(|| Datum::Bytes(charset.sent_bytes(text).into()))
}

/// Returns a field as text. If it has invalid bytes, the result is invalid UTF-8, which the conversion to the
/// column's type reports. In a character set such as UTF-16, invalid bytes fail with error 1300 instead.
pub(super) fn text_value(charset: &Charset, field: Datum) -> Result<Datum> {
    match escaped_text(charset, &field) {
        None => Ok(field),
        Some(text) if !charset.may_be_clients() => Err(not_text(charset, text)),
        Some(text) => Ok(Datum::Bytes(
            charset.decode(&charset.sent_bytes(text)).into_owned().into(),
        )),
    }
}

/// Returns a field's value for a user variable. The variable may be assigned to a binary column, so the field
/// must be text from which its bytes can be restored. Fails with error 1300 otherwise.
pub(super) fn variable_value(charset: &Charset, field: Datum) -> Result<Datum> {
    let Some(text) = escaped_text(charset, &field) else {
        return Ok(field);
    };
    let bytes = charset.sent_bytes(text);
    let exact = charset.exact_text(&bytes).filter(|_| charset.may_be_clients());
    let exact = exact.ok_or_else(|| not_text(charset, text))?;
    Ok(Datum::Bytes(exact.into_owned().into()))
}

/// Returns the field if the conversion has escaped some of its bytes.
fn escaped_text<'f>(charset: &Charset, field: &'f Datum) -> Option<&'f [u8]> {
    match field {
        Datum::Bytes(text) if !charset.is_kept() && std::str::from_utf8(text).is_err() => Some(text),
        _ => None,
    }
}

fn not_text(charset: &Charset, text: &[u8]) -> Error {
    let bytes = charset.sent_bytes(text);
    let start: String = bytes.iter().take(16).map(|byte| format!("{byte:02X}")).collect();
    Error::invalid_character_string(charset.name, start)
}
