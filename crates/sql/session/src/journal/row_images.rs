//! Decodes the stored rows that a journal holds.

use bytes::Bytes;
use ilmenite_catalog::TableInfo;
use ilmenite_codec::key::decode_record_handle;
use ilmenite_codec::row::RowDecoder;
use ilmenite_error::Result;
use ilmenite_table::{handle_layout, row_column};
use ilmenite_types::Datum;

pub(super) fn decoder_of(table: &TableInfo) -> Result<RowDecoder> {
    let columns = table
        .columns
        .iter()
        .map(row_column)
        .collect::<Result<Vec<_>, _>>()?;
    Ok(RowDecoder::new(&columns, &handle_layout(table)?)?)
}

pub fn decode_image(decoder: &RowDecoder, key: &[u8], row: &Bytes) -> Result<Vec<Datum>> {
    let mut values = Vec::new();
    decoder.decode(row, decode_record_handle(key)?, None, &mut values)?;
    Ok(values)
}
