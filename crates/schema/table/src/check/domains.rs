//! Checks that every stored value lies in its column's domain, and that every virtual column can be computed.
//!
//! The domains are stated here a second time, without the conversions that writes and schema changes use, so
//! that a bug in those conversions cannot hide its own damage.

use bytes::Bytes;
use ilmenite_catalog::{ColumnInfo, TableInfo};
use ilmenite_codec::{HandleRef, RowDecoder};
use ilmenite_types::{Datum, FieldType, TypeCode};

use crate::encoding::{handle_layout, row_column};
use crate::error::{Error, Result};
use crate::generated_columns::RowExtender;

pub(super) struct DomainCheck<'t> {
    stored: Vec<&'t ColumnInfo>,
    decoder: RowDecoder,
    values: Vec<Datum>,
    /// The evaluators of the virtual columns, as a query computes them and as a strict write does.
    lenient: RowExtender,
    strict: RowExtender,
    extended: Vec<u8>,
}

/// A value that violates its column's definition.
pub(super) enum DomainProblem {
    Invalid(String),
    /// A virtual column's value is adjusted to fit its type. INSERT IGNORE can store such a row too.
    Clipped(String),
}

impl<'t> DomainCheck<'t> {
    pub(super) fn new(table: &'t TableInfo) -> Result<Self> {
        let stored = Vec::from_iter(table.public_columns().filter(|column| !column.is_virtual()));
        let columns: Vec<_> = stored
            .iter()
            .map(|column| row_column(column))
            .collect::<Result<_>>()?;
        let is_virtual = |column: &ColumnInfo| column.is_virtual() && column.is_shown();
        Ok(DomainCheck {
            stored,
            decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
            values: Vec::new(),
            lenient: RowExtender::new(table, is_virtual)?,
            strict: RowExtender::for_validation(table, is_virtual)?,
            extended: Vec::new(),
        })
    }

    pub(super) fn problem(&mut self, row: &Bytes, handle: HandleRef<'_>) -> Result<Option<DomainProblem>> {
        self.values.clear();
        self.decoder.decode(row, handle, None, &mut self.values)?;
        let mut values = self.stored.iter().zip(&self.values);
        if let Some((column, _)) = values.find(|(column, value)| !is_in_domain(value, &column.field_type)) {
            let problem = format!(
                "column '{}' holds a value that its type does not allow",
                column.name
            );
            return Ok(Some(DomainProblem::Invalid(problem)));
        }
        let error = match self.strict.extend_shared(row, handle, &mut self.extended) {
            Err(Error::Expression(error)) => error,
            result => return result.map(|_| None),
        };
        let (name, _) = self.strict.failed_column().unwrap_or_default();
        Ok(Some(
            match self.lenient.extend_shared(row, handle, &mut self.extended) {
                Err(Error::Expression(error)) => {
                    DomainProblem::Invalid(format!("a virtual column cannot be computed: {}", error.message))
                }
                Err(error) => return Err(error),
                Ok(_) => DomainProblem::Clipped(format!(
                    "the value of virtual column '{name}' is adjusted to fit its type (error {})",
                    error.code
                )),
            },
        ))
    }
}

fn is_in_domain(value: &Datum, ty: &FieldType) -> bool {
    let members = ty.elems.as_ref().map_or(0, |members| members.len()) as u32;
    let fits_bits = |bits: u64, width: u32| bits.checked_shr(width).unwrap_or(0) == 0;
    match value {
        Datum::Int(year) if ty.tp == TypeCode::Year => *year == 0 || (1901..=2155).contains(year),
        Datum::Int(number) => is_in_range(i128::from(*number), ty),
        Datum::UInt(number) => is_in_range(i128::from(*number), ty),
        Datum::Float(number) => number.is_finite() && (*number >= 0.0 || !ty.is_unsigned()),
        Datum::Double(number) => number.is_finite() && (*number >= 0.0 || !ty.is_unsigned()),
        Datum::Decimal(number) => {
            let ((precision, scale), number) = (ty.decimal_shape(), number.normalized());
            let fits = number.int_digits() <= precision - scale && number.scale() <= scale;
            number.is_zero() || (fits && !(ty.is_unsigned() && number.is_negative()))
        }
        Datum::Bytes(bytes) => fits_length(bytes, ty),
        Datum::Time(time) => has_at_most_digits(time.microsecond(), ty),
        Datum::Duration(time) => has_at_most_digits(time.microsecond(), ty),
        Datum::Enum(number) => *number <= u64::from(members),
        Datum::Set(bits) => fits_bits(*bits, members),
        Datum::Bit(bits) => fits_bits(*bits, ty.flen.max(1).unsigned_abs()),
        // Decoding validates a JSON document, and `ValueCheck` validates NOT NULL.
        Datum::Json(_) | Datum::Null => true,
    }
}

fn is_in_range(number: i128, ty: &FieldType) -> bool {
    let bits = match ty.tp {
        TypeCode::Tiny => 8,
        TypeCode::Short => 16,
        TypeCode::Int24 => 24,
        TypeCode::Long => 32,
        _ => 64,
    };
    let least = if ty.is_unsigned() {
        0
    } else {
        -(1_i128 << (bits - 1))
    };
    (least..least + (1 << bits)).contains(&number)
}

/// Returns whether a string has at most as many characters as its type allows. Strings are stored as UTF-8,
/// so this is a necessary condition for the TEXT types, whose limit counts bytes of their own character set.
fn fits_length(bytes: &[u8], ty: &FieldType) -> bool {
    let limit = match ty.tp {
        _ if ty.subtype.is_some() => return true,
        TypeCode::TinyBlob => 255,
        TypeCode::Blob => 65_535,
        TypeCode::MediumBlob => 16_777_215,
        TypeCode::LongBlob => return true,
        _ => usize::try_from(ty.flen).unwrap_or(usize::MAX),
    };
    let starts_character = |byte: &&u8| **byte & 0xc0 != 0x80;
    bytes.len() <= limit || (!ty.is_binary_string() && bytes.iter().filter(starts_character).count() <= limit)
}

fn has_at_most_digits(microsecond: u32, ty: &FieldType) -> bool {
    microsecond.is_multiple_of(10_u32.pow(6 - ty.decimal.clamp(0, 6).unsigned_abs()))
}
