//! Encodes rows as a byte stream that can be decoded in arbitrary chunks. The values have the encoding of
//! spill files, which is not stable across versions.
//!
//! Each row starts with its number of values and its size in bytes, as little-endian 32-bit integers.

use bytes::{Buf, BytesMut};
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_types::Datum;

use crate::result::Row;
use crate::spill::{decode, encode};

const HEADER_BYTES: usize = 8;

/// Appends the encoding of `row` to `out`.
pub fn encode_row(row: &[Datum], out: &mut Vec<u8>) -> Result<()> {
    out.extend_from_slice(&(row.len() as u32).to_le_bytes());
    let size_at = out.len();
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    row.iter().try_for_each(|value| encode(value, out))?;
    let size = u32::try_from(out.len() - start);
    let size = size.map_err(|_| Error::other(ErrorClass::User, "a row exceeds the limit of 4 GiB"))?;
    out[size_at..start].copy_from_slice(&size.to_le_bytes());
    Ok(())
}

/// An incremental decoder for the output of [`encode_row`].
#[derive(Default)]
pub struct EncodedRowReader {
    /// The start of a row whose end has not arrived yet.
    pending: BytesMut,
}

impl EncodedRowReader {
    /// Returns the rows that end in `chunk`. An empty chunk marks the end of the input, and is an error
    /// within a row.
    pub fn decode(&mut self, chunk: &[u8]) -> Result<Vec<Row>> {
        if chunk.is_empty() && !self.pending.is_empty() {
            return Err(Error::other(ErrorClass::Permanent, "the file ends within a row"));
        }
        self.pending.extend_from_slice(chunk);
        let mut rows = Vec::new();
        while let Some(mut header) = self.pending.get(..HEADER_BYTES) {
            let (values, size) = (header.get_u32_le() as usize, header.get_u32_le() as usize);
            if self.pending.len() < HEADER_BYTES + size {
                break;
            }
            let bytes = self.pending.split_to(HEADER_BYTES + size).freeze();
            // Each value takes at least one byte, which bounds the allocation if the header is corrupt.
            let (mut row, mut at) = (Row::with_capacity(values.min(size)), HEADER_BYTES);
            for _ in 0..values {
                row.push(decode(&bytes, &mut at)?);
            }
            rows.push(row);
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8], chunk_bytes: usize) -> Result<Vec<Row>> {
        let (mut reader, mut rows) = (EncodedRowReader::default(), Vec::new());
        for chunk in bytes.chunks(chunk_bytes).chain([&[][..]]) {
            rows.extend(reader.decode(chunk)?);
        }
        Ok(rows)
    }

    #[test]
    fn rows_are_decoded_from_chunks_of_any_size_and_truncation_is_an_error() {
        let rows = vec![
            vec![Datum::Int(-5), Datum::text("some text"), Datum::Null],
            vec![Datum::UInt(u64::MAX), Datum::text(""), Datum::Double(0.25)],
        ];
        let mut bytes = Vec::new();
        for row in &rows {
            encode_row(row, &mut bytes).unwrap();
        }
        for chunk_bytes in 1..=bytes.len() {
            assert_eq!(decoded(&bytes, chunk_bytes).unwrap(), rows);
            assert!(decoded(&bytes[..bytes.len() - 1], chunk_bytes).is_err());
        }
    }
}
