//! Computes the keys at which the rows or an index of a table are split.

use ilmenite_catalog::{IndexInfo, TableId, TableInfo};
use ilmenite_codec::key::{INDEX_PREFIX_LEN, index_prefix, record_prefix};
use ilmenite_codec::{Handle, IndexEncoder};
use ilmenite_error::{Error, Result};
use ilmenite_table::{HandleMaker, index_layout};
use ilmenite_types::{Datum, FieldType, TypeCode};
use jiff::tz::TimeZone;

/// The rows of a table, or one of its indexes.
pub(super) struct SplitTarget<'t> {
    table: &'t TableInfo,
    index: Option<&'t IndexInfo>,
    /// The names and types of the key's columns.
    pub columns: Vec<(String, FieldType)>,
}

impl<'t> SplitTarget<'t> {
    pub(super) fn new(table: &'t TableInfo, index: Option<&'t IndexInfo>) -> Result<Self> {
        let positions = match (index, HandleMaker::new(table)?) {
            (Some(index), _) => Vec::from_iter(index.columns.iter().map(|part| part.offset)),
            (None, HandleMaker::Column(at)) => vec![at],
            (None, HandleMaker::Columns(positions, _)) => positions,
            (None, HandleMaker::Generated(_)) => Vec::new(),
        };
        let columns = positions.iter().filter_map(|at| table.columns.get(*at));
        let mut columns =
            Vec::from_iter(columns.map(|column| (column.name.original.clone(), column.field_type.clone())));
        if index.is_some_and(|index| !index.has_column_keys()) || columns.iter().any(|(_, ty)| ty.array) {
            return Err(Error::not_supported_yet(
                "splitting a FULLTEXT, spatial, vector or multi-valued index",
            ));
        }
        if columns.is_empty() {
            columns.push(("_tidb_rowid".into(), FieldType::new(TypeCode::LongLong)));
        }
        Ok(SplitTarget {
            table,
            index,
            columns,
        })
    }

    pub(super) fn is_of_rows(&self) -> bool {
        self.index.is_none()
    }

    /// Returns the prefix of the keys in the table or partition `id`.
    pub(super) fn prefix(&self, id: TableId) -> Vec<u8> {
        match self.index {
            Some(index) => index_prefix(id, index.id).to_vec(),
            None => record_prefix(id).to_vec(),
        }
    }

    /// Returns a generated id as a value of the key's first column.
    pub(super) fn integer(&self, id: u64) -> Datum {
        match self.columns[0].1.is_unsigned() {
            true => Datum::UInt(id),
            false => Datum::Int(id as i64),
        }
    }

    /// Encodes the values of the leading columns as the part of a key that follows its prefix.
    pub(super) fn encode(&self, values: &[Datum], zone: &TimeZone) -> Result<Vec<u8>> {
        let encode = || -> ilmenite_table::Result<Vec<u8>> {
            let mut key = Vec::new();
            if let Some(index) = self.index {
                IndexEncoder::new(&index_layout(self.table, index)?)?.encode_values(
                    values,
                    Some(zone),
                    &mut key,
                )?;
                return Ok(key.split_off(INDEX_PREFIX_LEN));
            }
            let id = match values[0] {
                Datum::Int(id) => id,
                Datum::UInt(id) => id as i64,
                _ => 0,
            };
            match HandleMaker::new(self.table)? {
                HandleMaker::Columns(_, encoder) => encoder.encode_prefix(values, Some(zone), &mut key)?,
                HandleMaker::Column(_) => Handle::Int(id).as_ref().encode(&mut key),
                HandleMaker::Generated(handle_of) => handle_of(id).as_ref().encode(&mut key),
            }
            Ok(key)
        };
        Ok(encode()?)
    }

    /// Works like `evenly_between`, for bounds in the order of their values.
    pub(super) fn boundaries(&self, lower: &[u8], upper: &[u8], regions: usize) -> Option<Vec<Vec<u8>>> {
        // An unsigned integer primary key is stored as a signed one, which inverts its first bit.
        let key = self.table.handle_column().filter(|_| self.is_of_rows());
        let inversion = u8::from(key.is_some_and(|key| key.field_type.is_unsigned())) << 7;
        let inverted = |key: &[u8]| {
            let mut key = key.to_vec();
            key.iter_mut().take(1).for_each(|byte| *byte ^= inversion);
            key
        };
        let boundaries = evenly_between(&inverted(lower), &inverted(upper), regions)?;
        Some(boundaries.iter().map(|key| inverted(key)).collect())
    }
}

/// Returns the boundaries that divide `lower..upper` into `regions` equal parts, or `None` if there is no room for
/// them. It interpolates in the eight bytes that follow the common prefix.
fn evenly_between(lower: &[u8], upper: &[u8], regions: usize) -> Option<Vec<Vec<u8>>> {
    let common = lower.iter().zip(upper).take_while(|(a, b)| a == b).count();
    // The boundaries between two integers must be whole integers too.
    let common = common.min(lower.len().max(upper.len()).saturating_sub(8));
    let number = |key: &[u8]| {
        u64::from_be_bytes(std::array::from_fn(|at| {
            key.get(common + at).copied().unwrap_or(0)
        }))
    };
    let step = number(upper).checked_sub(number(lower))? / regions as u64;
    let boundary = |at: u64| [&lower[..common], &(number(lower) + at * step).to_be_bytes()].concat();
    (step > 0).then(|| (1..regions as u64).map(boundary).collect())
}
