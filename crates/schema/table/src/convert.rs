//! Converts stored rows between two tables that have the same definition but different storage layouts.
//!
//! The layout depends on a table's DDL history, which determines its column ids, the values of columns that
//! old rows lack, and whether its primary key is clustered.

use bytes::Bytes;
use ilmenite_catalog::TableInfo;
use ilmenite_codec::row::RowWriter;
use ilmenite_codec::{Handle, HandleRef, RowDecoder};
use ilmenite_types::Datum;

use crate::encoding::{TableCodec, handle_layout, row_column};
use crate::error::{Error, Result};
use crate::handle_maker::HandleMaker;

pub struct RowConverter {
    decoder: RowDecoder,
    codec: TableCodec,
    handles: HandleMaker,
    values: Vec<Datum>,
    writer: RowWriter,
}

impl RowConverter {
    /// Both tables must have the same public columns in the same order.
    pub fn new(from: &TableInfo, to: &TableInfo) -> Result<Self> {
        if from.public_columns().count() != to.public_columns().count() {
            return Err(Error::Bug(
                "cannot convert rows between tables with different columns".into(),
            ));
        }
        let columns: Vec<_> = from.public_columns().map(row_column).collect::<Result<_>>()?;
        Ok(RowConverter {
            decoder: RowDecoder::new(&columns, &handle_layout(from)?)?,
            codec: TableCodec::new(to)?,
            handles: HandleMaker::new(to)?,
            values: Vec::new(),
            writer: RowWriter::default(),
        })
    }

    /// Replaces `out` with the converted row and returns its handle. `row_id` is used if the key is not
    /// clustered.
    pub fn convert(
        &mut self,
        row: &[u8],
        handle: HandleRef<'_>,
        row_id: i64,
        out: &mut Vec<u8>,
    ) -> Result<Handle> {
        self.values.clear();
        self.decoder
            .decode(&Bytes::copy_from_slice(row), handle, None, &mut self.values)?;
        out.clear();
        self.codec
            .encode_row(&self.values, None, None, &mut self.writer, out)?;
        self.handles.handle(&self.values, Some(row_id), None)
    }
}
