//! Encodes the primary key of a clustered table as a row's handle.

use ilmenite_types::{Datum, Error, Result};
use jiff::tz::TimeZone;

use crate::row::HandleColumn;
use crate::{ColumnCodec, Handle};

/// An encoder for common handles, which are the encoded columns of a clustered primary key.
#[derive(Debug)]
pub struct HandleEncoder {
    codecs: Vec<ColumnCodec>,
}

impl HandleEncoder {
    pub fn new(columns: &[HandleColumn]) -> Result<HandleEncoder> {
        let codecs = columns
            .iter()
            .map(|c| ColumnCodec::with_prefix(&c.field_type, c.prefix_len))
            .collect::<Result<_>>()?;
        Ok(HandleEncoder { codecs })
    }

    /// Returns the handle of the row with these primary key values. Fails if a value is NULL.
    pub fn encode(&self, values: &[Datum], zone: Option<&TimeZone>) -> Result<Handle> {
        if values.len() != self.codecs.len() || values.iter().any(|v| matches!(v, Datum::Null)) {
            return Err(Error::Invalid {
                what: "primary key",
                value: format!(
                    "got {} values, expected {} non-NULL values",
                    values.len(),
                    self.codecs.len()
                ),
            });
        }
        let mut encoded = Vec::new();
        self.encode_prefix(values, zone, &mut encoded)?;
        Ok(Handle::common(&encoded))
    }

    /// Appends the values of the leading key columns as a handle prefix, for range scans over rows. The
    /// result is not padded.
    pub fn encode_prefix(&self, values: &[Datum], zone: Option<&TimeZone>, out: &mut Vec<u8>) -> Result<()> {
        for (codec, value) in self.codecs.iter().zip(values) {
            codec.encode_key(value, zone, out)?;
        }
        Ok(())
    }
}
