//! The keys by which a table can be read, and the sort orders that they provide.

use ilmenite_catalog::{IndexInfo, TableInfo};
use ilmenite_plan::{AccessPath, ColumnBound, Slot, TableScan, handle_behind, has_unsigned_handle};

use crate::logical::source::Source;
use crate::optimizer_switch::Optimization;
use crate::physical::Planner;

/// A key by which a table can be read: either the clustered key or a secondary index.
pub(super) struct AccessKey<'k> {
    pub index: Option<&'k IndexInfo>,
    pub columns: Vec<KeyColumn>,
    pub unique: bool,
    /// Whether the key's last column is an unsigned integer primary key (the row handle). It is encoded as if
    /// it were signed, so it can provide a sort order only if all other key columns are fixed to one value.
    /// See `key_ranges::unsigned_handle` in the plan crate.
    pub ends_unsigned: bool,
}

#[derive(Clone, Copy)]
pub(super) struct KeyColumn {
    /// The column's position in `TableInfo::columns`.
    pub at: usize,
    /// Whether the key stores the full column value rather than a prefix.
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

impl<'k> AccessKey<'k> {
    /// Returns the table's clustered key, under which its rows are stored. The key has the columns of the
    /// clustered primary key, or no columns if the table has no such primary key.
    pub(super) fn of_rows(info: &TableInfo) -> Self {
        let columns = match (info.handle_column(), info.primary_index()) {
            (Some(column), _) => vec![KeyColumn::ascending(column.offset)],
            (None, Some(index)) if info.is_common_handle => parts(index),
            _ => Vec::new(),
        };
        AccessKey {
            index: None,
            unique: !columns.is_empty(),
            ends_unsigned: false,
            columns,
        }
    }

    /// Returns the key of an index. If `extended` is set, the row handle is appended as an extra key column
    /// (MySQL's index extensions).
    pub(super) fn of_index(info: &TableInfo, index: &'k IndexInfo, extended: bool) -> Self {
        let mut columns = parts(index);
        if index.is_spatial() {
            // A cell does not give the column's value.
            columns[0].whole = false;
        }
        columns.extend(
            handle_behind(info, index)
                .filter(|_| extended && index.has_column_keys())
                .map(KeyColumn::ascending),
        );
        AccessKey {
            index: Some(index),
            ends_unsigned: columns.len() > index.columns.len() && has_unsigned_handle(info),
            columns,
            unique: index.unique,
        }
    }

    /// Returns whether the key stores the full value of every column, rather than a prefix.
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

/// Returns whether scanning the key provides the wanted order, and whether the scan must run in reverse. If
/// ordering by an unsigned handle requires a bound on the handle column, that bound is added to `bounds`.
pub(super) fn order_given(
    table: &TableInfo,
    key: &AccessKey<'_>,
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
        // A key column that is fixed to a single value does not affect the order, so skip it.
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
                    halved = (bounds.len() < at).then_some(c.at);
                }
            }
            _ => return (false, false),
        }
        // The order now covers all columns of the primary key, which is unique and NOT NULL, so further sort
        // keys have no effect.
        if at == key.columns.len() && key.unique && key.index.is_none() {
            break;
        }
    }
    bounds.extend(halved.map(ColumnBound::not_null));
    (true, reverse.unwrap_or(false))
}

impl Planner<'_> {
    /// Returns whether an already planned scan returns its rows in ascending order of the slots in `by`.
    pub(crate) fn comes_in_order(&self, scan: &TableScan, by: &[Slot]) -> bool {
        let column = |slot: &Slot| Some((scan.columns.iter().find(|(_, at)| at == slot)?.0, false));
        let wanted: Option<Vec<_>> = by.iter().map(column).collect();
        let extended = self.env.may(Optimization::IndexExtensions);
        let key = match scan.path {
            AccessPath::Table { .. } => Some(AccessKey::of_rows(&scan.table)),
            AccessPath::Index { index, .. } => {
                let index = scan
                    .table
                    .index_by_id(index)
                    .filter(|index| !index.is_multi_valued() && index.has_column_keys());
                index.map(|index| AccessKey::of_index(&scan.table, index, extended))
            }
        };
        let mut bounds = scan.path.bounds().to_vec();
        scan.partitions.is_none()
            && scan.search_driver().is_none()
            && !scan.path.is_point()
            && wanted.zip(key).is_some_and(|(wanted, key)| {
                order_given(&scan.table, &key, &mut bounds, &wanted) == (true, scan.reverse)
            })
            && bounds.len() == scan.path.bounds().len()
    }
}

/// Returns the slots of the primary key columns that every index entry stores as part of the row handle.
pub(super) fn handle_slots(info: &TableInfo, source: &Source) -> Vec<Slot> {
    match (info.handle_column(), info.primary_index()) {
        (Some(column), _) => source.slot_of(column.offset).into_iter().collect(),
        (None, Some(index)) if info.is_common_handle => {
            // For a non-binary string column, the handle may contain only the collation sort key, so the
            // value must be read from the row.
            let columns = index.columns.iter().filter(|part| part.length < 0);
            columns
                .filter(|part| !needs_restoring(&info.columns[part.offset].field_type))
                .filter_map(|part| source.slot_of(part.offset))
                .collect()
        }
        _ => Vec::new(),
    }
}

fn needs_restoring(ty: &ilmenite_types::FieldType) -> bool {
    ty.is_string() && !ty.is_binary_string()
}
