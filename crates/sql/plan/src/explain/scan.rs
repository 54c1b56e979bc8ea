//! Formats table access for EXPLAIN: table scans, covering index scans, and index scans followed by row
//! lookups.

use std::fmt::Write;

use super::{ExplainWriter, Operator, TreePrefix};
use crate::expr_analysis::is_fixed;
use crate::expr_format::list_text;
use crate::{AccessPath, TableScan};

impl ExplainWriter<'_> {
    pub(super) fn table(&mut self, scan: &TableScan, rows: f64, place: &TreePrefix) {
        let mut table = format!("table:{}", scan.alias);
        if let Some(partitions) = &scan.partitions {
            let _ = write!(
                table,
                ", partition:{}",
                partitions.describe(&scan.table, self.eval)
            );
        }
        let (point, covering) = match &scan.path {
            AccessPath::Table { point, .. } => return self.by_rows(scan, *point, table, rows, place),
            AccessPath::Index { point, covering, .. } => (*point, *covering),
        };
        let access = by_index(scan, &table);
        if point {
            let below = self.selection(place, &scan.filter, rows);
            self.leaf(
                &below,
                Operator::new(point_name(scan), scan.scan_rows).access(access),
            );
            return;
        }
        let scanned = Operator::new(kind_of(scan, "IndexFullScan", "IndexRangeScan"), scan.scan_rows)
            .in_store()
            .access(access)
            .info(self.details(scan));
        if covering {
            let below = self.selection(place, &scan.filter, rows);
            self.reader("IndexReader", "index", scanned, &below);
        } else {
            self.lookup(scan, scanned, table, rows, place);
        }
    }

    fn by_rows(&mut self, scan: &TableScan, point: bool, table: String, rows: f64, place: &TreePrefix) {
        let below = self.selection(place, &scan.filter, rows);
        if point {
            let ranges = self.ranges(scan);
            let info = format!("handle:{}", ranges.trim_start_matches("range:"));
            let operator = Operator::new(point_name(scan), scan.scan_rows);
            self.leaf(&below, operator.access(table).info(info));
            return;
        }
        let scanned = Operator::new(kind_of(scan, "TableFullScan", "TableRangeScan"), scan.scan_rows)
            .in_store()
            .access(table)
            .info(self.details(scan));
        self.reader("TableReader", "data", scanned, &below);
    }

    fn reader(&mut self, name: &str, what: &str, scanned: Operator<'_>, place: &TreePrefix) {
        let reader = Operator::new(name, scanned.rows).info(format!("{what}:{}", scanned.name));
        let below = self.parent(place, reader);
        self.leaf(&below, scanned);
    }

    /// Writes an index lookup: the index scan (build side), followed by the fetch of the matching rows (probe
    /// side).
    fn lookup(
        &mut self,
        scan: &TableScan,
        scanned: Operator<'_>,
        table: String,
        rows: f64,
        place: &TreePrefix,
    ) {
        let operator = match scan.intersected.is_empty() {
            true => Operator::new("IndexLookUp", rows),
            false => Operator::new("IndexMerge", rows).info("type: intersection"),
        };
        self.leaf(place, operator);
        let filtered = |name, conditions| Operator::new(name, rows).in_store().info(list_text(conditions));
        let build = place.input(false);
        if scan.index_filter.is_empty() {
            let name = format!("{}(Build)", scanned.name);
            self.leaf(
                &build,
                Operator {
                    name: &name,
                    ..scanned
                },
            );
        } else {
            let below = self.parent(&build, filtered("Selection(Build)", &scan.index_filter));
            self.leaf(&below, scanned);
        }
        for other in &scan.intersected {
            let scanned = Operator::new("IndexRangeScan(Build)", other.scan_rows).in_store();
            self.leaf(
                &build,
                scanned.access(by_index(other, &table)).info(self.details(other)),
            );
        }
        let probe = place.input(true);
        let (fetch, below) = if scan.filter.is_empty() {
            ("TableRowIDScan(Probe)", probe)
        } else {
            let below = self.parent(&probe, filtered("Selection(Probe)", &scan.filter));
            ("TableRowIDScan", below)
        };
        let fetch = Operator::new(fetch, rows).in_store().access(table);
        self.leaf(&below, fetch.info("keep order:false"));
    }

    /// Returns the operator info for a scan: its key ranges and its `keep order` setting.
    fn details(&self, scan: &TableScan) -> String {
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

/// Returns the access object text for an index scan: the table, the index and the index's columns.
fn by_index(scan: &TableScan, table: &str) -> String {
    let index = match scan.path {
        AccessPath::Index { index, .. } => scan.table.index_by_id(index),
        AccessPath::Table { .. } => None,
    };
    index.map_or_else(String::new, |index| {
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
