//! Access path selection: chooses whether a table is read by its clustered key or by a secondary index, and
//! with which key ranges.

mod branch_bounds;
mod fallback_scan;
mod fulltext;
mod index_intersection;
mod index_merge;
mod key;
mod key_bounds;
mod nearest;
mod possible_keys;
mod skip_scan;
mod spatial;

use std::cell::OnceCell;

use ilmenite_catalog::{IndexInfo, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op};
use ilmenite_plan::expr_analysis::walk;
use ilmenite_plan::{
    AccessPath, Candidate, ColumnBound, EntryReader, FulltextScan, PartitionedScan, ProbedRange,
    ResolvedTable, ScanDecoders, ScanForecast, SearchDriver, Slot, TableScan,
};
use ilmenite_table::Partitioner;

use super::Planner;
use super::candidates::best_of;
use super::cardinality::SelectivityEstimator;
use crate::condition::has_op;
use crate::logical::block::QueryBlock;
use crate::logical::source::Source;
use crate::optimizer_switch::Optimization;
use crate::physical::cost;
use key::{AccessKey, KeyColumn, handle_slots, order_given};
use key_bounds::KeyPredicateMatch;

pub(crate) use fallback_scan::attach_fallback_scan;
pub(crate) use fulltext::relevance_position;
pub(crate) use index_merge::TableAccessPlan;

/// A requested sort order of a table's rows, as (column position, descending) pairs.
pub(crate) type WantedOrder = [(usize, bool)];

/// The input to access path selection for one table: its predicates, the requested order and the row limit.
#[derive(Clone, Copy)]
pub(crate) struct AccessRequest<'r> {
    pub source: usize,
    /// The predicates on this table. They may also reference the tables in `available`, but no other tables.
    pub conditions: &'r [Expr],
    /// A bit set of the FROM entries whose column values are known when this table is read. They are the
    /// outer tables of an index join.
    pub available: u64,
    pub order: &'r WantedOrder,
    /// The number of rows that the query needs, provided that they arrive in the requested order.
    pub limit: Option<u64>,
    /// Whether `limit` is only approximate, because later joins may discard some of the rows.
    pub about: bool,
}

impl<'r> AccessRequest<'r> {
    /// Creates a request for a standalone scan of the source, with no outer tables, order or limit.
    pub(crate) fn alone(source: usize, conditions: &'r [Expr]) -> Self {
        AccessRequest {
            source,
            conditions,
            available: 0,
            order: &[],
            limit: None,
            about: false,
        }
    }
}

pub(crate) struct CostedAccessPath {
    pub path: AccessPath,
    pub partitions: Option<Box<PartitionedScan>>,
    /// Whether the predicates restrict the range of any usable key of the table, even one that this path does
    /// not use.
    pub by_key: bool,
    pub filter: Vec<Expr>,
    pub index_filter: Vec<Expr>,
    /// The additional index paths of an index intersection, each with the estimated number of entries it
    /// reads. See `TableScan::intersected`.
    pub intersected: Vec<(AccessPath, f64)>,
    /// Tighter key bounds for each branch of an OR predicate, for keyset pagination. See
    /// `ScanDecoders::branches`.
    pub branches: Vec<Vec<ColumnBound>>,
    /// Set if a full-text search supplies the rows.
    pub driver: Option<SearchDriver>,
    pub scan_rows: f64,
    /// The estimated number of rows after all filters.
    pub rows: f64,
    pub reverse: bool,
    /// Whether the path returns rows in the requested order.
    pub ordered: bool,
    /// Whether the scan returns the rows of each partition in the requested order, and can end each at the LIMIT.
    pub ordered_by_partition: bool,
    pub cost: f64,
    /// The access paths that were compared, including this path. Empty unless `PlanMode::weighs` is set.
    pub candidates: Vec<Candidate>,
    /// The other paths that have bounds.
    pub rivals: Vec<AccessPath>,
}

impl CostedAccessPath {
    fn as_candidate(&self, alias: &str, key: &AccessKey<'_>, request: &AccessRequest<'_>) -> Candidate {
        let name = key
            .index
            .map_or(alias.into(), |index| format!("{alias} by index {}", index.name));
        let remarks = [
            (self.path.bounds().is_empty(), ", full scan"),
            (
                matches!(self.path, AccessPath::Index { covering: true, .. }),
                ", covering",
            ),
            (!request.order.is_empty() && self.ordered, ", in order"),
            (!self.ordered, ", needs a sort"),
        ];
        let remarks = remarks.into_iter().filter(|(holds, _)| *holds);
        Candidate {
            way: remarks.fold(name, |way, (_, remark)| way + remark),
            rows: self.scan_rows,
            cost: self.cost,
            is_chosen: false,
        }
    }
}

impl Planner<'_> {
    /// Returns the cheapest access path for the request.
    pub(crate) fn choose_path(&self, request: &AccessRequest<'_>) -> Result<CostedAccessPath> {
        // Check for cancellation here, because planning a join of many tables calls this function thousands
        // of times, and each call examines all predicates.
        self.env.eval.check_cancelled()?;
        let block = &self.block;
        let source = &block.sources[request.source];
        let table = source.table().ok_or_else(|| {
            Error::bug("cannot choose an access path for a source that is not a base table")
        })?;
        let mut access = AccessPathSelector {
            planner: self,
            request,
            block,
            source,
            table,
            estimate: SelectivityEstimator::new(source, self.env),
            rows_left: OnceCell::new(),
            partitions: None,
        };
        access.partitions = access.partitioned()?;
        let mut best: Option<(AccessKey<'_>, CostedAccessPath)> = None;
        let (mut by_key, mut candidates, mut chosen) = (false, Vec::new(), 0);
        let mut rivals = Vec::new();
        for key in access.keys() {
            let Some(choice) = access.by_key(&key) else {
                continue;
            };
            by_key |= choice.by_key;
            let is_one_stored_row = key.index.is_none() && choice.path.is_point() && choice.scan_rows <= 1.0;
            candidates.extend(
                self.env
                    .mode
                    .weighs
                    .then(|| choice.as_candidate(&source.alias, &key, request)),
            );
            let loser = if best.as_ref().is_none_or(|(_, best)| choice.cost < best.cost) {
                chosen = candidates.len();
                best.replace((key, choice)).map(|(_, loser)| loser)
            } else {
                Some(choice)
            };
            rivals.extend(loser.filter(|loser| loser.by_key).map(|loser| loser.path));
            // No index is cheaper than fetching one row by its clustered key.
            if is_one_stored_row && !self.env.mode.weighs {
                break;
            }
        }
        if let Some(candidate) = candidates[..chosen].last_mut() {
            candidate.is_chosen = true;
        }
        let (key, mut best) =
            best.ok_or_else(|| Error::bug(format!("found no access path for table {}", table.info.name)))?;
        if let Some(search) = access.by_search(&best) {
            return Ok(search);
        }
        if !access.takes_locks() {
            access.intersect(&key, &mut best);
        }
        Ok(CostedAccessPath {
            by_key,
            rivals,
            branches: access.bounds_of_branches(&key, best.path.bounds()),
            partitions: access.partitions,
            candidates: best_of(candidates),
            ..best
        })
    }

    /// Builds the scan operator that reads a source's table by the chosen access path.
    pub(crate) fn table_scan(&self, source_at: usize, mut choice: CostedAccessPath) -> Result<TableScan> {
        let block = &self.block;
        let source = &block.sources[source_at];
        let table = source
            .table()
            .ok_or_else(|| Error::bug("cannot build a table scan for a source that is not a base table"))?;
        let columns = block.used_columns(source_at);
        let named = &source.hints.partitions;
        for list in choice.filter.iter_mut().chain(&mut choice.index_filter) {
            if list.is_long_list()
                && (!has_op(list, |op| matches!(op, Op::Param(_))) || self.env.asks_for_values())
            {
                list.hash_list(&self.env.eval);
            }
        }
        let filter = &choice.filter;
        let mut readers = ScanDecoders::new(&table.info, &choice.path, named, &columns, block.width, filter)?;
        readers.branches = choice.branches;
        // A global index has a single key range for all partitions, so it is not scanned partition by
        // partition.
        let in_one = readers.entries.as_ref().is_some_and(EntryReader::selects);
        let is_asked_for = source.hints.only.is_some() || block.hints.by_index >> source_at & 1 == 1;
        let other = |(path, rows)| index_intersection::scan_of_entries(table, &source.alias, path, rows);
        let fulltext = block.is_searched(source_at).then(|| {
            Box::new(FulltextScan {
                searches: block.searches_of(source_at),
                driver: choice.driver,
                table_rows: table.rows,
            })
        });
        Ok(TableScan {
            fulltext,
            nearest: None,
            intersected: choice.intersected.into_iter().map(other).collect::<Result<_>>()?,
            table: table.info.clone(),
            alias: source.alias.clone(),
            width: block.width,
            columns,
            key_slot: source.key_slot,
            raw_slot: source.raw_slot,
            lock: source.lock,
            path: choice.path,
            partitions: choice.partitions.filter(|_| !in_one),
            by_key: choice.by_key,
            index_filter: choice.index_filter,
            filter: choice.filter,
            reverse: choice.reverse,
            keep_order: choice.ordered,
            limit: None,
            limit_per_range: None,
            skip: None,
            scan_rows: choice.scan_rows,
            table_rows: (!is_asked_for).then_some(table.rows),
            statistics: table.statistics_of_use().map(|known| (known.clone(), table.rows)),
            forecast: ScanForecast {
                entries_per_row: choice.scan_rows / choice.rows.max(1e-3),
                ..ScanForecast::default()
            },
            readers,
            notes: self.env.mode.explains.then(|| self.scan_notes(source_at, table)),
        })
    }
}

/// The state of access path selection for one table and one request.
struct AccessPathSelector<'a> {
    planner: &'a Planner<'a>,
    request: &'a AccessRequest<'a>,
    block: &'a QueryBlock,
    source: &'a Source,
    table: &'a ResolvedTable,
    estimate: Option<SelectivityEstimator<'a>>,
    rows_left: OnceCell<f64>,
    partitions: Option<Box<PartitionedScan>>,
}

impl<'a> AccessPathSelector<'a> {
    fn takes_locks(&self) -> bool {
        self.source.lock.is_some() || self.planner.env.locks_all_reads
    }

    /// Derives the partition pruning bounds from the predicates. Returns `None` if the table is not
    /// partitioned.
    fn partitioned(&self) -> Result<Option<Box<PartitionedScan>>> {
        let info = &self.table.info;
        let Some(partitioner) = Partitioner::for_table(info)? else {
            return Ok(None);
        };
        let columns = partitioner.columns().iter();
        let key = AccessKey {
            index: None,
            columns: columns.map(|column| KeyColumn::ascending(*column)).collect(),
            unique: false,
            ends_unsigned: false,
        };
        let bounds = self.bounded(&key, self.request.conditions, false).bounds;
        let named = self.source.hints.partitions.clone();
        let eval = &self.planner.env.eval;
        let scan = PartitionedScan::new(self.table, partitioner, named, bounds, eval)?;
        Ok(Some(Box::new(scan)))
    }

    /// Returns the keys that may be used, given index hints, index visibility and the statement's snapshot.
    /// The table's clustered key comes first.
    fn keys(&self) -> Vec<AccessKey<'a>> {
        let info: &TableInfo = &self.table.info;
        let hints = &self.source.hints;
        let mut keys = Vec::new();
        let row_allowed = match &hints.only {
            Some(only) => {
                only.is_empty() || (info.has_clustered_key() && only.iter().any(|name| name == "primary"))
            }
            None => true,
        };
        if row_allowed {
            keys.push(self.key_of_rows());
        }
        let usable = |index: &&IndexInfo| {
            self.may_use(index) && (index.has_column_keys() || self.serves_spatial_search(index))
        };
        keys.extend(info.indexes.iter().filter(usable).map(|index| {
            AccessKey::of_index(info, index, self.planner.env.may(Optimization::IndexExtensions))
        }));
        // If the hinted indexes are not readable yet, or no longer readable, fall back to a table scan.
        if keys.is_empty() {
            keys.push(self.key_of_rows());
        }
        keys
    }

    /// Returns the clustered key. If a hint ignores it, it has no columns, and so gives no range or order.
    fn key_of_rows(&self) -> AccessKey<'a> {
        let mut key = AccessKey::of_rows(&self.table.info);
        if self.source.hints.ignore.iter().any(|name| name == "primary") {
            (key.columns, key.unique) = (Vec::new(), false);
        }
        key
    }

    fn may_use(&self, index: &IndexInfo) -> bool {
        let (hints, name) = (&self.source.hints, &index.name.lower);
        self.planner.env.is_visible(index)
            && !self.table.info.is_clustered(index)
            && self.planner.env.may_read(index)
            && self
                .planner
                .has_all(self.request.source, index, self.request.conditions)
            && hints.only.as_ref().is_none_or(|only| only.contains(name))
            && !hints.ignore.contains(name)
    }

    /// Builds and costs the access path that uses `key`. Returns `None` for an unhinted index that restricts
    /// no range, is not covering and does not provide the requested order.
    fn by_key(&self, key: &AccessKey<'_>) -> Option<CostedAccessPath> {
        let KeyPredicateMatch {
            mut bounds,
            residual,
            points,
        } = self.bounded(
            key,
            self.request.conditions,
            self.planner.env.may(Optimization::SubqueryRanges),
        );
        let (ordered, reverse) = order_given(&self.table.info, key, &mut bounds, self.request.order);
        let held = self.slots_held(key);
        let covering = key.index.is_some() && self.covered_by(&held);
        let useful = key.index.is_none()
            || self.source.hints.only.is_some()
            || !bounds.is_empty()
            || covering
            || (ordered && !self.request.order.is_empty());
        if !useful {
            return None;
        }
        let point = points && key.unique;
        let in_one = key.index.is_some_and(IndexInfo::is_global);
        let in_pieces = self.partitions.as_ref().filter(|_| !in_one);
        let handles = point && key.index.is_none() && bounds.iter().all(ColumnBound::is_surely_numbers);
        let order = self.request.order;
        let is_locked = self.source.lock.is_some() || self.source.raw_slot.is_some();
        let counts_entries = residual.is_empty() && !self.request.about && !self.planner.may_lose_rows;
        let ordered_by_partition = ordered && (is_locked || counts_entries) && self.request.limit.is_some();
        let ordered = ordered && in_pieces.is_none_or(|scan| scan.keeps(order, handles, reverse));
        // A point lookup fetches the row directly from its index entry, so it has no separate index filter.
        let (index_filter, filter) = if key.index.is_some() && !covering && !point {
            residual
                .into_iter()
                .partition(|(condition, _)| self.decided_by(condition, &held))
        } else {
            (Vec::new(), residual)
        };
        let part_read = in_pieces.map_or(1.0, |scan| scan.part_read(&bounds)).max(1e-6);
        let within = self
            .rows_in(key, &bounds)
            .min(self.rows_in_branches(key, &bounds));
        let scan_rows = (within * part_read).max(within.min(1.0));
        let path = match key.index {
            None => AccessPath::Table { bounds, point },
            Some(index) => AccessPath::Index {
                index: index.id,
                bounds,
                point,
                covering,
            },
        };
        let wanted_satisfied = self.request.order.is_empty() || ordered;
        let by_index = self.left_of(&index_filter);
        let left = match (!point).then(|| self.rows_left()).flatten() {
            Some(rows) => (rows / scan_rows).min(1.0),
            // The predicates that prune partitions are also among the filters. Divide the filters' selectivity by
            // the fraction of the table that remains after pruning, so that those predicates are not counted
            // twice.
            None => (by_index * self.left_of(&filter) / part_read).min(1.0),
        };
        let left_by_index = by_index.max(left);
        let conditions = |filter: Vec<(&Expr, bool)>| {
            filter
                .into_iter()
                .map(|(condition, _)| condition.clone())
                .collect()
        };
        let cost = self.cost(
            &path,
            scan_rows,
            left_by_index,
            left,
            wanted_satisfied || ordered_by_partition,
        );
        Some(CostedAccessPath {
            partitions: None,
            rows: (scan_rows * left).max(if point { 0.5 } else { 0.0 }),
            by_key: !path.bounds().is_empty(),
            path,
            filter: conditions(filter),
            index_filter: conditions(index_filter),
            scan_rows,
            reverse: (ordered || ordered_by_partition) && reverse,
            ordered_by_partition,
            ordered: wanted_satisfied,
            cost,
            candidates: Vec::new(),
            rivals: Vec::new(),
            branches: Vec::new(),
            driver: None,
            intersected: Vec::new(),
        })
    }

    /// Returns the slots of the columns whose full values are stored in every entry of the key.
    fn slots_held(&self, key: &AccessKey<'_>) -> Vec<Slot> {
        if key.index.is_some_and(|index| index.is_spatial()) {
            return Vec::new();
        }
        let own = key.index.map_or(key.columns.len(), |index| index.columns.len());
        let whole = key.columns[..own].iter().filter(|column| column.whole);
        whole
            .filter_map(|column| self.source.slot_of(column.at))
            .chain(handle_slots(&self.table.info, self.source))
            .collect()
    }

    /// Returns whether `held` contains every column of the table that the statement uses, which makes the
    /// index covering.
    fn covered_by(&self, held: &[Slot]) -> bool {
        let used = self.block.used_columns(self.request.source);
        self.source.raw_slot.is_none()
            && !self.block.is_searched(self.request.source)
            && used.iter().all(|(_, slot)| held.contains(slot))
    }

    /// Returns whether the predicate can be evaluated on an index entry that provides only the columns in
    /// `held`.
    fn decided_by(&self, condition: &Expr, held: &[Slot]) -> bool {
        let mut decided = true;
        walk(condition, &mut |node| match &node.op {
            Op::Column { slot, .. } => {
                let own = self.block.owners.get(*slot) == Some(&self.request.source);
                decided &= !own || held.contains(slot);
            }
            Op::Subquery { .. } => decided = false,
            _ => {}
        });
        decided && !condition.may_wait()
    }

    fn rows_in(&self, key: &AccessKey<'_>, bounds: &[ColumnBound]) -> f64 {
        let stats = cost::TableStats {
            rows: self.table.rows,
        };
        if bounds.is_empty() {
            return stats.rows;
        }
        if key.unique && key.is_whole() && bounds.len() == key.columns.len() {
            let pinned = bounds.iter().map(|bound| Some(bound.pinned()? as f64));
            if let Some(points) = pinned.product() {
                return points;
            }
        }
        if let Some(estimate) = &self.estimate
            && !key.index.is_some_and(|index| index.is_spatial())
        {
            return (stats.rows * estimate.within(bounds)).max(1.0);
        }
        let int_handle = key.index.is_none() && self.table.info.pk_is_handle;
        let values = |column| self.values_of(column);
        let env = self.planner.env;
        let rows = cost::rows_in(stats, bounds, int_handle, values, &env.eval);
        ProbedRange::correct(env.probed, self.table.info.id, bounds, rows)
    }

    /// Returns the selectivity of the residual predicates. Predicates flagged as already counted in the
    /// estimate for the key bounds are skipped.
    fn left_of(&self, filter: &[(&Expr, bool)]) -> f64 {
        let uncounted = filter.iter().filter(|(_, counted)| !counted);
        let uncounted = uncounted.map(|(condition, _)| *condition);
        match &self.estimate {
            Some(estimate) => estimate.left(uncounted),
            None => cost::selectivity(uncounted),
        }
    }

    /// Returns the estimated number of rows that satisfy all predicates, which is independent of the access
    /// path. Returns `None` if the table has no usable statistics.
    fn rows_left(&self) -> Option<f64> {
        let estimate = self.estimate.as_ref()?;
        let rows = || self.table.rows * estimate.left(self.request.conditions);
        // In an index join, the estimate is per outer row and may be well below 1.
        let least = if self.request.available == 0 { 1.0 } else { 0.001 };
        Some(self.rows_left.get_or_init(rows).max(least))
    }

    fn values_of(&self, column: usize) -> Option<f64> {
        let slot = self.source.slot_of(column)?;
        let mut known = self.planner.values.iter().rev();
        known.find(|(of, _)| *of == slot).map(|(_, values)| *values)
    }

    /// Returns the cost of a path, including a sort if the path does not provide the requested order.
    /// `left_by_index` is the selectivity of the index filter, and `left` is the selectivity of all filters
    /// together.
    fn cost(&self, path: &AccessPath, scan_rows: f64, left_by_index: f64, left: f64, ordered: bool) -> f64 {
        let needed = match self.request.limit {
            Some(limit) if ordered => (limit as f64 / left.max(1e-6)).min(scan_rows),
            _ => scan_rows,
        };
        let mut cost = cost::of_path(path, needed, left_by_index);
        if self.takes_locks() {
            let stops_early = ordered && self.request.limit.is_some() && !self.request.order.is_empty();
            cost += cost::of_locks(path, needed, stops_early);
        } else if self.request.available == 0 && self.request.limit.is_none() && self.request.order.is_empty()
        {
            cost += cost::of_bulk_fetch(path, &self.table.info, needed * left_by_index);
        }
        if !ordered {
            cost += cost::sorted(scan_rows * left);
        }
        // Break ties in favour of the path that has bounds on more key columns.
        cost - 0.001 * path.bounds().len() as f64
    }
}
