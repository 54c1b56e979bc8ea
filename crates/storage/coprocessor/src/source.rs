//! Describes the scan of a query fragment, and decides whether TiKV can decode the scanned pairs.

use ilmenite_codec::{
    ColumnCodec, ColumnId, HIDDEN_HANDLE_ID, HandleColumn, HandleLayout, IndexLayout, PartitionIdLocation,
    RowColumn, RowEncoder,
};
use ilmenite_types::FieldType;

use crate::column_class::ColumnClass;
use crate::datum::put_bytes;
use crate::tipb::{self, executor_type};

/// A scan of a table's rows or of an index's entries.
#[derive(Debug, Clone)]
pub struct Source {
    scan: ScanDescription,
    /// The caller's columns.
    pub(crate) columns: Vec<SourceColumn>,
}

#[derive(Debug, Clone)]
pub(crate) struct SourceColumn {
    /// The column's position among the columns that the scan declares.
    pub offset: usize,
    pub class: ColumnClass,
    pub codec: ColumnCodec,
}

#[derive(Debug, Clone)]
pub(crate) struct ScanDescription {
    pub is_index: bool,
    pub columns: Vec<tipb::ColumnInfo>,
    pub primary_column_ids: Vec<ColumnId>,
}

impl ScanDescription {
    pub(crate) fn executor(self, desc: bool) -> tipb::Executor {
        let (columns, primary_column_ids) = (self.columns, self.primary_column_ids);
        let mut executor = tipb::Executor::default();
        if self.is_index {
            executor.tp = executor_type::INDEX_SCAN;
            executor.index_scan = Some(tipb::IndexScan {
                columns,
                desc,
                primary_column_ids,
            });
        } else {
            executor.tp = executor_type::TABLE_SCAN;
            executor.table_scan = Some(tipb::TableScan {
                columns,
                desc,
                primary_column_ids,
            });
        }
        executor
    }
}

/// Returns an id for the n-th part of a common handle. No row stores it, and TiKV gives it no special
/// meaning.
pub(crate) fn key_part_id(part: usize) -> ColumnId {
    -1000 - part as ColumnId
}

/// Declares a scan's integer handle.
pub(crate) fn int_handle_column(id: Option<ColumnId>, unsigned: bool) -> tipb::ColumnInfo {
    let class = ColumnClass::Integer {
        unsigned,
        range: None,
    };
    tipb::ColumnInfo {
        pk_handle: true,
        ..class.column(id.unwrap_or(HIDDEN_HANDLE_ID))
    }
}

/// Returns whether a value of this type can be recovered from its key encoding alone.
fn has_lossless_keys(field_type: &FieldType) -> bool {
    let whole = HandleColumn {
        id: HIDDEN_HANDLE_ID,
        field_type: field_type.clone(),
        prefix_len: None,
    };
    !field_type.array && RowEncoder::is_given_by_handle(&whole).unwrap_or(false)
}

impl Source {
    /// Describes a scan of a table's stored columns. The hidden row id has the id `HIDDEN_HANDLE_ID`.
    pub fn table(columns: &[RowColumn], handle: &HandleLayout) -> Option<Source> {
        let mut scan = ScanDescription {
            is_index: false,
            columns: Vec::new(),
            primary_column_ids: Vec::new(),
        };
        // The scan always declares a part of the handle, because TiKV returns no rows for no columns.
        match handle {
            HandleLayout::Int { column, .. } => {
                let declared = columns.iter().find(|c| Some(c.id) == *column);
                let unsigned = declared.is_some_and(|c| ColumnClass::of(&c.field_type).is_unsigned());
                scan.columns.push(int_handle_column(*column, unsigned));
            }
            HandleLayout::Common { columns: parts } => {
                // TiKV does not read the row if all columns are parts of the handle. A part that loses
                // information must therefore not have its column's id.
                let id = |(at, part): (usize, &HandleColumn)| match part.prefix_len.is_none()
                    && has_lossless_keys(&part.field_type)
                {
                    true => part.id,
                    false => key_part_id(at),
                };
                scan.primary_column_ids = parts.iter().enumerate().map(id).collect();
                if columns.is_empty() {
                    let first = scan.primary_column_ids.first().copied();
                    scan.columns
                        .push(ColumnClass::Opaque.column(first.unwrap_or(key_part_id(0))));
                }
            }
        }
        Source::with(scan, columns, |scan, column| {
            if let Some(offset) = scan.columns.iter().position(|c| c.column_id == column.id) {
                return Some(offset);
            }
            // TiKV never finds a column whose id is not positive.
            if column.id <= 0 {
                return None;
            }
            let class = ColumnClass::of(&column.field_type);
            scan.columns.push(tipb::ColumnInfo {
                default_val: default_datum(column, class)?.into(),
                ..class.column(column.id)
            });
            Some(scan.columns.len() - 1)
        })
    }

    /// Describes a scan of an index that covers `columns`. Returns `None` for an index whose entries need
    /// more than their keys and handles to be decoded.
    ///
    /// That excludes descending, multi-valued and global indexes, and those with restored data. TiKV guesses
    /// the layout of all values from the first one, and misreads ours if the handle is an integer.
    pub fn index(columns: &[RowColumn], layout: &IndexLayout) -> Option<Source> {
        let mut parts = Vec::new();
        for column in &layout.columns {
            if column.descending {
                return None;
            }
            parts.push((column.id, &column.field_type, column.prefix_len.is_none()));
        }
        let mut primary_column_ids = Vec::new();
        if let HandleLayout::Common { columns } = &layout.handle {
            parts.extend(
                columns
                    .iter()
                    .map(|c| (c.id, &c.field_type, c.prefix_len.is_none())),
            );
            primary_column_ids.extend(columns.iter().map(|c| c.id));
            if columns.is_empty() {
                return None;
            }
        }
        let is_decodable = parts.iter().all(|(_, ty, _)| has_lossless_keys(ty));
        if !is_decodable || layout.partition != PartitionIdLocation::Prefix {
            return None;
        }
        let mut declared: Vec<_> = parts
            .iter()
            .map(|(id, ty, _)| ColumnClass::of(ty).column(*id))
            .collect();
        let mut whole: Vec<_> = parts
            .iter()
            .map(|(id, _, is_whole)| is_whole.then_some(*id))
            .collect();
        if let HandleLayout::Int { column, .. } = layout.handle {
            let wanted = columns.iter().find(|c| Some(c.id) == column);
            let unsigned = wanted.is_some_and(|c| ColumnClass::of(&c.field_type).is_unsigned());
            declared.push(int_handle_column(column, unsigned));
            whole.push(Some(column.unwrap_or(HIDDEN_HANDLE_ID)));
        }
        let scan = ScanDescription {
            is_index: true,
            columns: declared,
            primary_column_ids,
        };
        Source::with(scan, columns, |_, column| {
            whole.iter().position(|id| *id == Some(column.id))
        })
    }

    fn with(
        mut scan: ScanDescription,
        columns: &[RowColumn],
        offset_of: impl Fn(&mut ScanDescription, &RowColumn) -> Option<usize>,
    ) -> Option<Source> {
        let describe = |column: &RowColumn| {
            Some(SourceColumn {
                offset: offset_of(&mut scan, column).filter(|_| !column.field_type.array)?,
                class: ColumnClass::of(&column.field_type),
                codec: ColumnCodec::new(&column.field_type).ok()?,
            })
        };
        let columns = columns.iter().map(describe).collect::<Option<_>>()?;
        Some(Source { scan, columns })
    }

    pub(crate) fn executor(&self, reverse: bool) -> tipb::Executor {
        self.scan.clone().executor(reverse)
    }
}

/// Encodes the value that a column has in the rows that lack it.
fn default_datum(column: &RowColumn, class: ColumnClass) -> Option<Vec<u8>> {
    let codec = ColumnCodec::new(&column.field_type).ok()?;
    let mut datum = Vec::new();
    if class.is_string() && !column.missing.is_null() {
        let mut cell = Vec::new();
        codec.encode_cell(&column.missing, None, &mut cell).ok()?;
        put_bytes(&cell, &mut datum);
    } else {
        codec.encode_key(&column.missing, None, &mut datum).ok()?;
    }
    Some(datum)
}
