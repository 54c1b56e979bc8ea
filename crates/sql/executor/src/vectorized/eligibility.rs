//! Decides which plan fragments are eligible for vectorized execution.

use ilmenite_expr::Expr;
use ilmenite_plan::{AccessPath, JoinMethod, Node, NodeKind, TableScan};

/// The approximate cost of one key lookup, expressed as the number of rows that a sequential scan reads in
/// the same time.
const LOOKUP_ROWS: f64 = 10.0;
/// A join whose left input cannot be vectorized can still be vectorized itself if that input has fewer
/// estimated rows than this.
const FEW_ROWS: f64 = 50_000.0;

/// Returns the largest estimated number of rows that the fragment reads from any one table. Returns `None` if
/// the fragment cannot be vectorized or its root operator would not benefit.
pub(super) fn rows_read(node: &Node) -> Option<f64> {
    // A scan without a filter gains nothing from vectorization when it is the whole fragment.
    let worth_it = match &node.kind {
        NodeKind::Table(scan) => !scan.filter.is_empty(),
        NodeKind::Filter { .. } | NodeKind::Join(_) | NodeKind::SemiJoin(_) | NodeKind::Aggregate(_) => true,
        _ => false,
    };
    if worth_it { rows_of(node) } else { None }
}

/// Returns the fragment's table scan, if that scan is its only input.
pub(super) fn only_scan(node: &Node) -> Option<&TableScan> {
    match &node.kind {
        NodeKind::Table(scan) => Some(scan),
        NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } | NodeKind::Cut { input, .. } => {
            only_scan(input)
        }
        NodeKind::Aggregate(aggregate) => only_scan(&aggregate.input),
        _ => None,
    }
}

pub(super) fn runs_in_columns(node: &Node) -> bool {
    rows_of(node).is_some()
}

fn rows_of(node: &Node) -> Option<f64> {
    if !node.exprs().into_iter().all(Expr::is_vectorizable) {
        return None;
    }
    match &node.kind {
        NodeKind::Table(scan) => {
            let needed = scan.forecast.early_end.map_or(f64::INFINITY, |end| end.entries);
            is_plain(scan).then(|| cost_rows(scan, scan.scan_rows.min(needed)))
        }
        NodeKind::Filter { input, .. } | NodeKind::Project { input, .. } | NodeKind::Cut { input, .. } => {
            rows_of(input)
        }
        NodeKind::Derived(derived) => {
            let query = &derived.query;
            rows_of(&query.root)
        }
        NodeKind::SemiJoin(join) => rows_of(&join.input),
        NodeKind::Join(join) => {
            // A left input that cannot be vectorized is acceptable if it is small. It runs row by row, and
            // its rows are converted to columnar batches.
            let left = rows_of(&join.left).or((join.left.rows < FEW_ROWS).then_some(join.left.rows))?;
            match (&join.method, &join.right.kind) {
                (JoinMethod::Hash { keys }, _) => {
                    let right = rows_of(&join.right).unwrap_or(join.right.rows);
                    (!keys.is_empty()).then(|| left.max(right))
                }
                (JoinMethod::Index, NodeKind::Table(scan)) => {
                    let lookups = join.left.rows * (LOOKUP_ROWS + cost_rows(scan, scan.scan_rows));
                    (!join.returns_rows_early && is_read_plainly(scan)).then(|| left.max(lookups))
                }
                _ => None,
            }
        }
        NodeKind::Aggregate(aggregate) if aggregate.sorted_by.is_empty() => rows_of(&aggregate.input),
        _ => None,
    }
}

/// Returns the cost of reading `rows` rows through the scan's access path, in units of one sequentially
/// scanned row.
pub(super) fn cost_rows(scan: &TableScan, rows: f64) -> f64 {
    match scan.path {
        AccessPath::Index { covering: false, .. } => LOOKUP_ROWS * rows,
        _ => rows,
    }
}

/// Returns whether the scan is a forward range scan of a table or index.
fn is_plain(scan: &TableScan) -> bool {
    let (AccessPath::Table { point, .. } | AccessPath::Index { point, .. }) = scan.path;
    !point && is_read_plainly(scan)
}

/// Returns whether vectorized execution supports the way the scan reads rows. The scan must run forward, must
/// not output the raw record key or value, and must not use a multi-valued index, an index of terms, a
/// loose index scan or a limit.
fn is_read_plainly(scan: &TableScan) -> bool {
    scan.index()
        .is_none_or(|index| !index.is_multi_valued() && index.has_column_keys())
        && scan.key_slot.is_none()
        && scan.raw_slot.is_none()
        && scan.fulltext.is_none()
        && !scan.reverse
        && scan.skip.is_none()
        && scan.limit.or(scan.limit_per_range).is_none()
        && scan.readers.extension.is_empty()
}
