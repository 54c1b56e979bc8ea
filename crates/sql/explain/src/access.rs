//! Describes a table scan in MySQL's terms: the access type, the key and its length, and the notes.

use ilmenite_catalog::{IndexInfo, TableInfo};
use ilmenite_expr::{EvalContext, Expr, Op};
use ilmenite_plan::expr_analysis::is_fixed;
use ilmenite_plan::{AccessPath, ColumnBound, Interval, Node, TableScan, handle_behind};
use ilmenite_types::{FieldType, TypeCode};

use crate::model::{AccessType, Estimate, Note, TableAccess, UsedKey, list, selectivity};
use crate::range_counts::{RangeCounts, has_constant_bounds};

/// Describes the scan of `node`, except for its range predicate and subqueries.
pub(crate) fn describe<'p>(
    node: &Node,
    scan: &'p TableScan,
    eval: &EvalContext,
    counts: &RangeCounts,
) -> TableAccess<'p> {
    use AccessType::*;
    let (kind, is_covering) = (access_type(scan), is_covering(scan));
    let is_filtered = kind != Const && !(scan.filter.is_empty() && scan.index_filter.is_empty());
    let mut rows = counts.rows(node, scan);
    if let (Index, Some(limit)) = (kind, scan.limit) {
        rows = rows.min(limit as f64);
    }
    if scan.nearest.is_some() {
        rows = node.rows;
    }
    // MySQL counts the predicate of a range scan among the conditions.
    let has_range = matches!(kind, Range | RefOrNull) && !scan.path.bounds().is_empty();
    let fetches_rows = matches!(scan.path, AccessPath::Index { covering: false, .. });
    let notes = [
        (
            !scan.index_filter.is_empty() || (has_range && fetches_rows),
            Note::IndexCondition,
        ),
        (
            (is_filtered && !scan.filter.is_empty()) || (has_range && !fetches_rows),
            Note::Where,
        ),
        (scan.reverse, Note::BackwardScan),
        (scan.nearest.is_some(), Note::VectorSearch),
        (is_covering && scan.skip.is_none(), Note::CoveringIndex),
        (scan.skip.is_some(), Note::LooseScan),
    ];
    let places = scan.partitions.as_ref().filter(|_| has_constant_bounds(scan));
    let places = places.and_then(|partitions| partitions.known_places(eval));
    let mut positions = Vec::from_iter(scan.columns.iter().map(|(at, _)| *at));
    positions.sort_unstable();
    let mut table = TableAccess {
        name: scan.alias.clone(),
        partitions: partition_names(&scan.table, places.as_deref()),
        access_type: kind,
        possible_keys: scan
            .notes
            .iter()
            .flat_map(|notes| &notes.possible_keys)
            .map(String::as_str)
            .collect(),
        references: match kind {
            Const | EqRef | Ref | RefOrNull => scan.path.bounds().iter().map(reference).collect(),
            Fulltext => vec!["const".into()],
            _ => Vec::new(),
        },
        estimate: Some(Estimate {
            rows,
            selectivity: if is_filtered && scan.nearest.is_none() {
                selectivity(node.rows, scan.scan_rows)
            } else {
                1.0
            },
            prefix_cost: 0.0,
        }),
        notes: notes
            .into_iter()
            .filter_map(|(applies, note)| applies.then_some(note))
            .collect(),
        columns: positions
            .into_iter()
            .map(|at| column_name(&scan.table, at))
            .collect(),
        index_conditions: scan.index_filter.iter().collect(),
        conditions: scan.filter.iter().collect(),
        ..TableAccess::default()
    };
    match kind {
        All => {}
        Index => table.keys.push(used_key(scan)),
        _ => add_key(&mut table, used_key(scan)),
    }
    if !scan.intersected.is_empty() {
        merge_keys(&mut table, "intersect", scan.intersected.iter().map(used_key));
    }
    table
}

fn add_key<'p>(table: &mut TableAccess<'p>, key: UsedKey<'p>) {
    if !table.possible_keys.contains(&key.name) {
        table.possible_keys.push(key.name);
    }
    match table.keys.iter_mut().find(|known| known.name == key.name) {
        // The range that uses the most parts of the key determines `key_len`.
        Some(known) if known.bytes < key.bytes => *known = key,
        Some(_) => {}
        None => table.keys.push(key),
    }
}

/// Adds the other keys of an index merge. Several scans of one key are a range scan in MySQL's terms.
pub(crate) fn merge_keys<'p>(
    table: &mut TableAccess<'p>,
    operation: &str,
    others: impl IntoIterator<Item = UsedKey<'p>>,
) {
    others.into_iter().for_each(|key| add_key(table, key));
    table.references.clear();
    table.notes = [Note::Where].into();
    table.access_type = AccessType::Range;
    if table.keys.len() > 1 {
        let names = list(table.keys.iter().map(|key| key.name)).unwrap_or_default();
        table
            .notes
            .insert(Note::IndexMerge(format!("{operation}({names})")));
        table.access_type = AccessType::IndexMerge;
    }
}

/// Returns the names of the partitions at `places`, or of all partitions.
pub(crate) fn partition_names<'p>(table: &'p TableInfo, places: Option<&[usize]>) -> Vec<&'p str> {
    let all = table
        .partition
        .iter()
        .flat_map(|partition| &partition.definitions)
        .enumerate();
    all.filter(|(at, _)| places.is_none_or(|places| places.binary_search(at).is_ok()))
        .map(|(_, partition)| partition.name.original.as_str())
        .collect()
}

pub(crate) fn column_name(table: &TableInfo, at: usize) -> &str {
    let column = &table.columns[at];
    if column.generated.hidden {
        &column.generated.expression
    } else {
        &column.name.original
    }
}

pub(crate) fn access_type(scan: &TableScan) -> AccessType {
    let bounds = scan.path.bounds();
    let is_single = |bound: &ColumnBound| bound.pinned() == Some(1);
    let is_or_null = |bound: &ColumnBound| {
        use Interval::{Null, Point};
        bound
            .all
            .iter()
            .any(|union| matches!(union[..], [Point { .. }, Null] | [Null, Point { .. }]))
    };
    if scan.search_driver().is_some() {
        AccessType::Fulltext
    } else if scan.nearest.is_some() {
        AccessType::Index
    } else if scan.skip.is_some() || !scan.readers.branches.is_empty() {
        AccessType::Range
    } else if bounds.is_empty() {
        let provides_order = scan.reverse || scan.notes.as_ref().is_some_and(|notes| notes.provides_order);
        let uses_key = matches!(scan.path, AccessPath::Index { .. })
            || is_covering(scan)
            || (provides_order && scan.table.has_clustered_key());
        if uses_key {
            AccessType::Index
        } else {
            AccessType::All
        }
    } else if bounds.iter().all(is_single) {
        match scan.path.is_point() {
            true if bounds.iter().all(|bound| reference(bound) == "const") => AccessType::Const,
            true => AccessType::EqRef,
            false => AccessType::Ref,
        }
    } else if bounds.iter().all(|bound| is_single(bound) || is_or_null(bound)) {
        AccessType::RefOrNull
    } else {
        AccessType::Range
    }
}

/// Returns whether the scan needs only the columns of its key.
pub(crate) fn is_covering(scan: &TableScan) -> bool {
    if let AccessPath::Index { covering, .. } = scan.path {
        return covering;
    }
    let parts = declared_parts(scan);
    !parts.is_empty()
        && scan.raw_slot.is_none()
        && scan.columns.iter().all(|(at, _)| parts.contains(&(*at, None)))
}

fn index_of(scan: &TableScan) -> Option<&IndexInfo> {
    scan.index()
        .or_else(|| scan.table.primary_index().filter(|_| scan.table.is_common_handle))
}

/// Returns the column position and prefix length of each part of the scan's key.
fn declared_parts(scan: &TableScan) -> Vec<(usize, Option<usize>)> {
    match index_of(scan) {
        Some(index) => index
            .columns
            .iter()
            .map(|part| (part.offset, part.length.try_into().ok()))
            .collect(),
        None => Vec::from_iter(scan.table.handle_column().map(|column| (column.offset, None))),
    }
}

pub(crate) fn used_key(scan: &TableScan) -> UsedKey<'_> {
    let (table, index, mut parts) = (&*scan.table, index_of(scan), declared_parts(scan));
    let lengths = scan
        .readers
        .branches
        .iter()
        .map(Vec::len)
        .chain(scan.skip.as_ref().map(|skip| skip.columns));
    let bounded = lengths.fold(scan.path.bounds().len(), usize::max);
    if bounded > 0 {
        parts.extend(
            index
                .into_iter()
                .flat_map(|index| handle_behind(table, index))
                .map(|at| (at, None)),
        );
        parts.truncate(bounded);
    }
    let bytes = parts
        .iter()
        .map(|(at, prefix)| part_bytes(&table.columns[*at].field_type, *prefix));
    UsedKey {
        name: index
            .filter(|index| !index.primary)
            .map_or("PRIMARY", |index| &index.name.original),
        bytes: if scan.search_driver().is_some() || scan.nearest.is_some() {
            0
        } else if index.is_some_and(|index| index.is_spatial()) {
            // MySQL counts a bounding rectangle and its length.
            34
        } else {
            bytes.sum()
        },
        parts: parts.iter().map(|(at, _)| column_name(table, *at)).collect(),
    }
}

/// Returns the length of a key part in MySQL's format, from which readers work out how many parts are used.
fn part_bytes(ty: &FieldType, prefix: Option<usize>) -> usize {
    use TypeCode::*;
    let (length, scale) = (ty.flen.max(0) as usize, ty.decimal.max(0) as usize);
    let members = ty.elems.as_deref().unwrap_or_default().len();
    let string = prefix.unwrap_or(length) * ty.charset().max_len as usize;
    let digits = |count: usize| count / 9 * 4 + (count % 9).div_ceil(2);
    let value = match ty.tp {
        Null => 0,
        Tiny | Year => 1,
        Short => 2,
        Int24 | Date => 3,
        Long | Float => 4,
        LongLong | Double => 8,
        Duration => 3 + scale.div_ceil(2),
        Timestamp => 4 + scale.div_ceil(2),
        DateTime => 5 + scale.div_ceil(2),
        NewDecimal => digits(length.saturating_sub(scale)) + digits(scale),
        Bit => length.max(1).div_ceil(8),
        Enum => 1 + usize::from(members > 255),
        Set if members > 32 => 8,
        Set => members.div_ceil(8),
        String => string,
        Varchar | VarString | TinyBlob | Blob | MediumBlob | LongBlob | Json => string + 2,
    };
    value + usize::from(!ty.is_not_null())
}

/// Returns the value of the bound's equality, or `None` if it looks up only NULL.
pub(crate) fn looked_up_value(bound: &ColumnBound) -> Option<&Expr> {
    let equalities = bound
        .all
        .iter()
        .find(|union| ilmenite_plan::pinned(union) == bound.pinned())?;
    let mut values = Vec::new();
    equalities.iter().for_each(|interval| interval.exprs(&mut values));
    values.first().copied()
}

fn reference(bound: &ColumnBound) -> String {
    let Some(value) = looked_up_value(bound) else {
        return "const".into();
    };
    match &value.op {
        Op::Column { name, .. } | Op::Outer { name, .. } if !name.is_empty() => name.to_string(),
        Op::Subquery { fixed: true, .. } => "const".into(),
        _ if is_fixed(value) && !value.has_outer() => "const".into(),
        _ => "func".into(),
    }
}
