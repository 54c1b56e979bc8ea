//! Computes the key and the value under which a row is stored in a [`TargetLayout`].
//!
//! The result depends only on the stored row, so writers, the backfill and the verification agree on it.

use bytes::Bytes;
use ilmenite_catalog::{ColumnId, TableId, TableInfo, TargetLayout};
use ilmenite_codec::{Handle, HandleLayout, HandleRef, RowDecoder};
use ilmenite_types::{Datum, FieldFlags};

use crate::convert::RowConverter;
use crate::encoding::{handle_layout, row_column};
use crate::error::Result;
use crate::handle_maker::HandleMaker;
use crate::row_numbers::NumberColumn;
use crate::row_order::SortedHandleMaker;

pub(crate) struct RowRelocator {
    /// The only partition whose rows are copied, if not all are.
    pub partition: Option<TableId>,
    method: RelocationMethod,
    converted: Vec<u8>,
}

enum RelocationMethod {
    /// The row and its handle are unchanged.
    Keep,
    /// The row is unchanged, and gets a handle that determines its position among the sorted rows.
    Sort(Box<SortedHandleMaker>),
    /// The row is unchanged, and its number becomes its row id.
    Renumber(NumberColumn),
    /// The row is unchanged, and its primary key becomes its handle.
    Cluster {
        /// The decoder of the key's columns, and their positions in the target table.
        decoder: RowDecoder,
        positions: Vec<usize>,
        handles: HandleMaker,
        key: Vec<Datum>,
        row: Vec<Datum>,
    },
    /// The row is encoded with the target's column ids.
    Convert {
        converter: Box<RowConverter>,
        /// The column with the new row ids, if the target needs any.
        row_ids: Option<NumberColumn>,
        keeps_handle: bool,
    },
}

/// Returns the id and prefix length of each column of the clustered key. They determine the key's encoding,
/// because a column gets a new id with a new encoding.
fn key_parts(table: &TableInfo) -> Result<Vec<(ColumnId, Option<usize>)>> {
    Ok(match handle_layout(table)? {
        HandleLayout::Int { column, .. } => Vec::from_iter(column.map(|id| (id, None))),
        HandleLayout::Common { columns } => columns.iter().map(|part| (part.id, part.prefix_len)).collect(),
    })
}

impl RowRelocator {
    pub(crate) fn new(table: &TableInfo, layout: &TargetLayout) -> Result<RowRelocator> {
        let target = &layout.table;
        let method = if layout.converts {
            RelocationMethod::Convert {
                converter: Box::new(RowConverter::new(table, target)?),
                row_ids: NumberColumn::for_table(table)?,
                keeps_handle: !target.has_clustered_key() && table.row_numbering.is_none(),
            }
        } else if let Some(numbers) =
            NumberColumn::for_table(table)?.filter(|_| table.new_row_ids().is_some())
        {
            RelocationMethod::Renumber(numbers)
        } else if !layout.order.is_empty() {
            RelocationMethod::Sort(Box::new(SortedHandleMaker::new(table, &layout.order)?))
        } else if !target.has_clustered_key() || key_parts(table)? == key_parts(target)? {
            RelocationMethod::Keep
        } else {
            let key = || {
                target
                    .columns
                    .iter()
                    .filter(|column| column.field_type.flags.has(FieldFlags::PRI_KEY))
            };
            let columns: Vec<_> = key().map(row_column).collect::<Result<_>>()?;
            RelocationMethod::Cluster {
                decoder: RowDecoder::new(&columns, &handle_layout(table)?)?,
                positions: key().map(|column| column.offset).collect(),
                handles: HandleMaker::new(target)?,
                key: Vec::new(),
                row: vec![Datum::Null; target.columns.len()],
            }
        };
        Ok(RowRelocator {
            partition: Some(layout.source).filter(|source| *source != table.id),
            method,
            converted: Vec::new(),
        })
    }

    /// Returns the row's handle and value in the target, or `None` if the row lacks a value of its new key.
    /// Only an optimistic transaction whose snapshot predates the job's rewrite reads such a row version, and
    /// its commit then conflicts with the rewritten version.
    pub(crate) fn relocate<'a>(
        &'a mut self,
        from: TableId,
        stored: &'a [u8],
        handle: HandleRef<'_>,
    ) -> Result<Option<(Handle, &'a [u8])>> {
        match &mut self.method {
            RelocationMethod::Keep => Ok(Some((handle.to_owned(), stored))),
            RelocationMethod::Renumber(numbers) => {
                Ok(numbers.read(stored)?.map(|id| (Handle::Int(id as i64), stored)))
            }
            RelocationMethod::Sort(handles) => Ok(Some((
                handles.handle(from, &Bytes::copy_from_slice(stored), handle)?,
                stored,
            ))),
            RelocationMethod::Cluster {
                decoder,
                positions,
                handles,
                key,
                row,
            } => {
                key.clear();
                decoder.decode(&Bytes::copy_from_slice(stored), handle, None, key)?;
                if key.contains(&Datum::Null) {
                    return Ok(None);
                }
                for (at, value) in positions.iter().zip(key.drain(..)) {
                    row[*at] = value;
                }
                Ok(Some((handles.handle(row, None, None)?, stored)))
            }
            RelocationMethod::Convert {
                converter,
                row_ids,
                keeps_handle,
            } => {
                let Some(row_id) = row_ids.as_ref().map_or(Ok(Some(0)), |ids| ids.read(stored))? else {
                    return Ok(None);
                };
                let new = converter.convert(stored, handle, row_id as i64, &mut self.converted)?;
                Ok(Some((
                    if *keeps_handle { handle.to_owned() } else { new },
                    &self.converted,
                )))
            }
        }
    }
}
