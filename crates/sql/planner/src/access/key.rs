//! The keys of a table, and the orders that they give.

use ilmenite_catalog::{IndexInfo, TableInfo};

use crate::binder::Binder;
use crate::keys::{handle_behind, has_unsigned_handle};
use crate::ranges::ColumnBound;
use crate::switches::Optimization;
use crate::{Path, Slot, TableScan};

/// A key that a table can be read by.
pub(super) struct Key<'k> {
    pub index: Option<&'k IndexInfo>,
    pub columns: Vec<KeyColumn>,
    pub unique: bool,
    /// Its last column is an unsigned handle, which is in order only within one value of all others: see `keys::unsigned`.
    pub ends_unsigned: bool,
}

#[derive(Clone, Copy)]
pub(super) struct KeyColumn {
    /// Position in `TableInfo::columns`.
    pub at: usize,
    /// No prefix of it.
    pub whole: bool,
    pub descending: bool,
}

impl KeyColumn {
    pub(super) fn ascending(at: usize) -> Self {
        KeyColumn {
            at,
            whole: true,
            descending: false,
        }
    }
}

impl<'k> Key<'k> {
    /// The rows themselves, by the clustered primary key if there is one.
    pub(super) fn of_rows(info: &TableInfo) -> Self {
        let columns = match (info.handle_column(), info.primary_index()) {
            (Some(column), _) => vec![KeyColumn::ascending(column.offset)],
            (None, Some(index)) if info.is_common_handle => parts(index),
            _ => Vec::new(),
        };
        Key {
            index: None,
            unique: !columns.is_empty(),
            ends_unsigned: false,
            columns,
        }
    }

    /// `extended`: with the handle behind its columns.
    pub(super) fn of_index(info: &TableInfo, index: &'k IndexInfo, extended: bool) -> Self {
        let mut columns = parts(index);
        columns.extend(
            handle_behind(info, index)
                .filter(|_| extended)
                .map(KeyColumn::ascending),
        );
        Key {
            index: Some(index),
            ends_unsigned: columns.len() > index.columns.len() && has_unsigned_handle(info),
            columns,
            unique: index.unique,
        }
    }

    /// No column's prefix is among its columns.
    pub(super) fn is_whole(&self) -> bool {
        self.columns.iter().all(|column| column.whole)
    }
}

pub(super) fn parts(index: &IndexInfo) -> Vec<KeyColumn> {
    index
        .columns
        .iter()
        .map(|part| KeyColumn {
            at: part.offset,
            whole: part.length < 0,
            descending: part.descending,
        })
        .collect()
}

/// Do the key's rows come in the order wanted, and read backwards? Where that takes one more of `bounds`, it is added.
pub(super) fn order_given(
    table: &TableInfo,
    key: &Key<'_>,
    bounds: &mut Vec<ColumnBound>,
    wanted: &[(usize, bool)],
) -> (bool, bool) {
    let columns = &key.columns;
    let single = |column: usize| {
        bounds
            .iter()
            .any(|bound| bound.column == column && bound.is_single(&table.columns[column].field_type))
    };
    let mut halved = None;
    let mut at = 0;
    let mut reverse = None;
    for (column, descending) in wanted {
        // A column that has one value only sorts nothing.
        while columns
            .get(at)
            .is_some_and(|c| c.at != *column && c.whole && single(c.at))
        {
            at += 1;
        }
        match columns.get(at) {
            _ if single(*column) => at += usize::from(columns.get(at).is_some_and(|c| c.at == *column)),
            Some(c) if c.whole && c.at == *column => {
                let against = c.descending != *descending;
                if *reverse.get_or_insert(against) != against {
                    return (false, false);
                }
                at += 1;
                if key.ends_unsigned && at == columns.len() {
                    if !columns[..at - 1].iter().all(|c| c.whole && single(c.at)) {
                        return (false, false);
                    }
                    halved = Some(c.at).filter(|_| bounds.len() < at);
                }
            }
            _ => return (false, false),
        }
        // All columns of a unique key without NULLs are given: nothing after them matters.
        if at == key.columns.len() && key.unique && key.index.is_none() {
            break;
        }
    }
    bounds.extend(halved.map(ColumnBound::not_null));
    (true, reverse.unwrap_or(false))
}

impl Binder<'_> {
    /// Do the rows of a scan that is planned already come sorted by these, ascending?
    pub(crate) fn comes_in_order(&self, scan: &TableScan, by: &[Slot]) -> bool {
        let column = |slot: &Slot| Some((scan.columns.iter().find(|(_, at)| at == slot)?.0, false));
        let wanted: Option<Vec<_>> = by.iter().map(column).collect();
        let extended = self.env.may(Optimization::IndexExtensions);
        let key = match scan.path {
            Path::Table { .. } => Some(Key::of_rows(&scan.table)),
            Path::Index { index, .. } => {
                let index = scan.table.index_by_id(index).filter(|index| !index.multi_valued);
                index.map(|index| Key::of_index(&scan.table, index, extended))
            }
        };
        let mut bounds = scan.path.bounds().to_vec();
        scan.partitions.is_none()
            && !scan.path.is_point()
            && wanted.zip(key).is_some_and(|(wanted, key)| {
                order_given(&scan.table, &key, &mut bounds, &wanted) == (true, scan.reverse)
            })
            && bounds.len() == scan.path.bounds().len()
    }
}
