//! Formats table access for EXPLAIN: table scans, covering index scans, and index scans followed by row
//! lookups.

use std::fmt::Write;
use std::sync::Arc;

use ilmenite_expr::{Expr, SearchMode};

use super::{ExplainWriter, Operator, TreePrefix};
use crate::expr_analysis::is_fixed;
use crate::expr_format::list_text;
use crate::{AccessPath, Pushdown, Reduction, SearchDriver, TableScan};

impl ExplainWriter<'_> {
    pub(super) fn table(&mut self, scan: &Arc<TableScan>, rows: f64, place: &TreePrefix) {
        let (pushdown, reduction) = match self.reduced.take() {
            Some((pushdown, reduction)) => (Some(pushdown), reduction),
            None if self.may_push_down(scan) => (Pushdown::of_scan(scan, &|_| true, self.eval), None),
            None => (None, None),
        };
        // An aggregation may have replaced the planned index scan with a table scan.
        let scan: &TableScan = pushdown.as_ref().map_or(scan, |pushdown| &pushdown.scan);
        let mut table = format!("table:{}", scan.alias);
        if let Some(partitions) = &scan.partitions {
            let _ = write!(
                table,
                ", partition:{}",
                partitions.describe(&scan.table, self.eval)
            );
        }
        if let Some((search, index)) = scan.nearest.as_ref().zip(scan.index()) {
            let searched = Operator::new("VectorSearch", rows)
                .access(by_index(scan, &table))
                .info(index.search_status());
            return self.chain(
                selection_of(&search.filter, rows).into_iter().chain([searched]),
                "",
                place,
            );
        }
        let (access, kind) = match scan.path {
            AccessPath::Table { .. } => (table.clone(), kind_of(scan, "TableFullScan", "TableRangeScan")),
            AccessPath::Index { .. } => (
                by_index(scan, &table),
                kind_of(scan, "IndexFullScan", "IndexRangeScan"),
            ),
        };
        if scan.path.is_point() {
            return self.point(scan, access, rows, place);
        }
        let scanned = Operator::new(kind, scan.scan_rows)
            .access(access)
            .info(self.details(scan));
        let is_lookup = matches!(scan.path, AccessPath::Index { covering: false, .. });
        let conditions = if is_lookup {
            &scan.index_filter
        } else {
            &scan.filter
        };
        let (local, operators) = match &pushdown {
            Some(pushdown) => (&pushdown.local, in_store(pushdown, reduction, scanned, rows)),
            None => (conditions, vec![scanned]),
        };
        if is_lookup {
            let selection = selection_of(local, rows).into_iter();
            return self.lookup(scan, selection.chain(operators).collect(), table, rows, place);
        }
        let (name, what) = match scan.path {
            AccessPath::Table { .. } => ("TableReader", "data"),
            AccessPath::Index { .. } => ("IndexReader", "index"),
        };
        let reader = Operator::new(name, operators[0].rows).info(format!("{what}:{}", operators[0].name));
        let above = selection_of(local, rows).into_iter().chain([reader]);
        self.chain(above.chain(operators), "", place);
    }

    fn point(&mut self, scan: &TableScan, access: String, rows: f64, place: &TreePrefix) {
        let below = self.selection(place, &scan.filter, rows);
        let mut operator = Operator::new(point_name(scan), scan.scan_rows).access(access);
        if let AccessPath::Table { .. } = scan.path {
            let ranges = self.ranges(scan);
            operator = operator.info(format!("handle:{}", ranges.trim_start_matches("range:")));
        }
        self.leaf(&below, operator);
    }

    /// Writes each operator as the input of the previous one. The first name gets the suffix `side`.
    fn chain<'n>(
        &mut self,
        operators: impl IntoIterator<Item = Operator<'n>>,
        side: &str,
        place: &TreePrefix,
    ) {
        let (mut place, mut side) = (place.clone(), side);
        for operator in operators {
            let name = format!("{}{}", operator.name, std::mem::take(&mut side));
            place = self.parent(
                &place,
                Operator {
                    name: &name,
                    ..operator
                },
            );
        }
    }

    /// Writes an index lookup: the operators of the index scan (build side), followed by the fetch of the
    /// matching rows (probe side).
    fn lookup(
        &mut self,
        scan: &TableScan,
        on_index: Vec<Operator<'_>>,
        table: String,
        rows: f64,
        place: &TreePrefix,
    ) {
        let operator = match scan.intersected.is_empty() {
            true => Operator::new("IndexLookUp", rows),
            false => Operator::new("IndexMerge", rows).info("type: intersection"),
        };
        self.leaf(place, operator);
        let build = place.input(false);
        self.chain(on_index, "(Build)", &build);
        for other in &scan.intersected {
            let scanned = Operator::new("IndexRangeScan(Build)", other.scan_rows);
            self.leaf(
                &build,
                scanned.access(by_index(other, &table)).info(self.details(other)),
            );
        }
        let fetch = Operator::new("TableRowIDScan", rows)
            .access(table)
            .info("keep order:false");
        let on_rows = selection_of(&scan.filter, rows).into_iter().chain([fetch]);
        self.chain(on_rows, "(Probe)", &place.input(true));
    }

    /// Returns the operator info for a scan: its key ranges and its `keep order` setting.
    fn details(&self, scan: &TableScan) -> String {
        if let Some(driver) = scan.search_driver() {
            return search_details(scan, driver);
        }
        let order = match (scan.keep_order, scan.reverse) {
            (true, true) => "keep order:true, desc",
            (true, false) if scan.limit.is_some() => "keep order:true",
            _ => "keep order:false",
        };
        match self.ranges(scan) {
            ranges if ranges.is_empty() => order.to_owned(),
            ranges => format!("{ranges}, {order}"),
        }
    }

    /// Formats a scan's key ranges, as values if they are constant, and otherwise as the expressions that
    /// determine them.
    fn ranges(&self, scan: &TableScan) -> String {
        let bounds = scan.path.bounds();
        if bounds.is_empty() {
            return String::new();
        }
        let mut exprs = Vec::new();
        bounds.iter().for_each(|bound| bound.exprs(&mut exprs));
        if !exprs.iter().all(|expr| is_fixed(expr) && !expr.has_outer()) {
            return format!("range: decided by [{}]", list_text(exprs));
        }
        match scan.readers.keys.describe(bounds, self.eval) {
            Ok(text) => format!("range:{text}"),
            Err(_) => "range: decided by values".into(),
        }
    }
}

/// Returns the operator info for a scan that a full-text search drives.
fn search_details(scan: &TableScan, driver: &SearchDriver) -> String {
    let text = |at: usize| {
        let search = &scan.searches()[at];
        let mode = match search.mode {
            SearchMode::Natural => "natural",
            SearchMode::Boolean => "boolean",
            SearchMode::Expansion => "expansion",
        };
        format!("{mode} {}", search.text)
    };
    let mut details = format!("search:{}", text(driver.search));
    if driver.order != driver.search {
        let _ = write!(details, ", order:{}", text(driver.order));
    }
    if let Some(limit) = scan.limit {
        let _ = write!(details, ", limit:{limit}");
    }
    details
}

fn selection_of<'e>(conditions: impl IntoIterator<Item = &'e Expr>, rows: f64) -> Option<Operator<'static>> {
    let mut conditions = conditions.into_iter().peekable();
    conditions.peek()?;
    Some(Operator::new("Selection", rows).info(list_text(conditions)))
}

/// Returns the operators that the coprocessor runs, from the last one down to the scan. `reduction` is the
/// pushed-down top-N or aggregation.
fn in_store<'n>(
    pushdown: &Pushdown,
    reduction: Option<Operator<'n>>,
    scanned: Operator<'n>,
    rows: f64,
) -> Vec<Operator<'n>> {
    let reduction = match pushdown.reduction {
        Reduction::Limit(Some(count)) => {
            Some(Operator::new("Limit", rows.min(count as f64)).info(format!("offset:0, count:{count}")))
        }
        _ => reduction,
    };
    let selection = selection_of(pushdown.pushed(), rows);
    let operators = reduction.into_iter().chain(selection).chain([scanned]);
    operators.map(Operator::in_store).collect()
}

/// Returns the access object text for an index scan: the table, the index and the index's columns.
fn by_index(scan: &TableScan, table: &str) -> String {
    scan.index().map_or_else(String::new, |index| {
        let columns = index.columns.iter().map(|part| part.name.original.as_str());
        format!(
            "{table}, index:{}({})",
            index.name,
            Vec::from_iter(columns).join(", ")
        )
    })
}

fn kind_of(scan: &TableScan, full: &'static str, range: &'static str) -> &'static str {
    match scan.path {
        _ if scan.search_driver().is_some() => "FullTextSearch",
        AccessPath::Table { .. } if scan.skip.is_some() => "TableSkipScan",
        AccessPath::Index { .. } if scan.skip.is_some() => "IndexSkipScan",
        _ if scan.path.bounds().is_empty() => full,
        _ => range,
    }
}

fn point_name(scan: &TableScan) -> &'static str {
    let single = scan.path.bounds().iter().all(|bound| bound.points() == Some(1));
    if single { "Point_Get" } else { "Batch_Point_Get" }
}
