//! How one table is read: by its rows' keys, or by an index.

mod intersect;
mod key;
mod keyset;
mod merge;
mod skip;
mod whole;

use std::cell::OnceCell;

use ilmenite_catalog::{IndexInfo, SchemaState, TableInfo};
use ilmenite_types::TypeCode;

use super::binder::{Binder, Block, Source};
use super::candidates::{Candidate, best_of};
use super::condition::{is_volatile, walk};
use super::cost;
use super::estimate::Estimate;
use super::partitions::PartitionedScan;
use super::ranges::{ColumnBound, Matched, match_condition, pinned};
use super::{EntryReader, Path, Readers, Slot, TableScan, TableUse};
use crate::switches::Optimization;
use ilmenite_error::{Error, Result};
use ilmenite_expr::{Expr, Op, SubqueryUse};
use ilmenite_table::Partitioner;
use key::{Key, KeyColumn, order_given};
pub(crate) use merge::Paths;

/// An order asked of a table: (position of the column, descending).
pub(crate) type WantedOrder = [(usize, bool)];

/// What is asked of a table.
#[derive(Clone, Copy)]
pub(crate) struct Request<'r> {
    pub level: usize,
    pub source: usize,
    /// Conditions that read this table, and others only in `available`.
    pub conditions: &'r [Expr],
    /// Sources whose columns have values when this table is read: those on the left of an index join.
    pub available: u64,
    pub order: &'r WantedOrder,
    /// So many rows are enough when they come in that order …
    pub limit: Option<u64>,
    /// … about: not all of them may be of use further on.
    pub about: bool,
}

impl<'r> Request<'r> {
    /// The source by itself, in any order.
    pub(crate) fn alone(level: usize, source: usize, conditions: &'r [Expr]) -> Self {
        Request {
            level,
            source,
            conditions,
            available: 0,
            order: &[],
            limit: None,
            about: false,
        }
    }
}

pub(crate) struct Choice {
    pub path: Path,
    pub partitions: Option<Box<PartitionedScan>>,
    /// Conditions bound this path's key, or that of another.
    pub by_key: bool,
    pub filter: Vec<Expr>,
    pub index_filter: Vec<Expr>,
    /// See `TableScan::intersected`; each with the entries that it reads.
    pub intersected: Vec<(Path, f64)>,
    /// See `Readers::branches`.
    pub branches: Vec<Vec<ColumnBound>>,
    pub scan_rows: f64,
    /// After all filters.
    pub rows: f64,
    pub reverse: bool,
    /// The rows come in the order asked for.
    pub ordered: bool,
    pub cost: f64,
    /// This path and the others, where the plan is to tell.
    pub candidates: Vec<Candidate>,
}

impl Choice {
    fn as_candidate(&self, alias: &str, key: &Key<'_>, request: &Request<'_>) -> Candidate {
        let name = key
            .index
            .map_or(alias.into(), |index| format!("{alias} by index {}", index.name));
        let remarks = [
            (self.path.bounds().is_empty(), ", all of it"),
            (
                matches!(self.path, Path::Index { covering: true, .. }),
                ", covering",
            ),
            (!request.order.is_empty() && self.ordered, ", in order"),
            (!self.ordered, ", and a sort"),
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

impl Binder<'_> {
    /// The cheapest path for the request.
    pub(crate) fn choose_path(&self, request: &Request<'_>) -> Result<Choice> {
        // Joins of many tables choose thousands of times, each among all conditions.
        self.env.eval.check_cancelled()?;
        let block = &self.blocks[request.level];
        let source = &block.sources[request.source];
        let table = source
            .table()
            .ok_or_else(|| Error::bug("a path for what is no table"))?;
        let mut access = Access {
            binder: self,
            request,
            block,
            source,
            table,
            estimate: Estimate::new(source, self.env),
            rows_left: OnceCell::new(),
            partitions: None,
        };
        access.partitions = access.partitioned()?;
        let mut best: Option<(Key<'_>, Choice)> = None;
        let (mut by_key, mut candidates, mut chosen) = (false, Vec::new(), 0);
        for key in access.keys() {
            let Some(choice) = access.by_key(&key) else {
                continue;
            };
            by_key |= choice.by_key;
            candidates.extend(
                self.env
                    .mode
                    .weighs
                    .then(|| choice.as_candidate(&source.alias, &key, request)),
            );
            if best.as_ref().is_none_or(|(_, best)| choice.cost < best.cost) {
                (best, chosen) = (Some((key, choice)), candidates.len());
            }
        }
        if let Some(candidate) = candidates[..chosen].last_mut() {
            candidate.is_chosen = true;
        }
        let (key, mut best) =
            best.ok_or_else(|| Error::bug(format!("table {} has no path", table.info.name)))?;
        access.intersect(&key, &mut best);
        Ok(Choice {
            by_key,
            branches: access.bounds_of_branches(&key, &best),
            partitions: access.partitions,
            candidates: best_of(candidates),
            ..best
        })
    }

    /// The node that reads a source's table by the path chosen.
    pub(crate) fn table_scan(&self, level: usize, source_at: usize, choice: Choice) -> Result<TableScan> {
        let block = &self.blocks[level];
        let source = &block.sources[source_at];
        let table = source
            .table()
            .ok_or_else(|| Error::bug("a scan of what is no table"))?;
        let columns = block.used_columns(source_at);
        let named = &source.hints.partitions;
        let filter = &choice.filter;
        let mut readers = Readers::new(&table.info, &choice.path, named, &columns, block.width, filter)?;
        readers.branches = choice.branches;
        // An index over all partitions has one range of keys for all of them.
        let in_one = readers.entries.as_ref().is_some_and(EntryReader::selects);
        let is_asked_for = source.hints.only.is_some() || block.hints.by_index >> source_at & 1 == 1;
        let other = |(path, rows)| intersect::scan_of_entries(table, &source.alias, path, rows);
        Ok(TableScan {
            intersected: choice.intersected.into_iter().map(other).collect::<Result<_>>()?,
            table: table.info.clone(),
            alias: source.alias.clone(),
            width: block.width,
            columns,
            key_slot: source.key_slot,
            raw_slot: source.raw_slot,
            path: choice.path,
            partitions: choice.partitions.filter(|_| !in_one),
            by_key: choice.by_key,
            index_filter: choice.index_filter,
            filter: choice.filter,
            reverse: choice.reverse,
            keep_order: choice.ordered,
            limit: None,
            skip: None,
            scan_rows: choice.scan_rows,
            table_rows: (!is_asked_for).then_some(table.rows),
            statistics: table.statistics_of_use().map(|known| (known.clone(), table.rows)),
            readers,
        })
    }
}

/// One table, and what is asked of it.
struct Access<'a> {
    binder: &'a Binder<'a>,
    request: &'a Request<'a>,
    block: &'a Block,
    source: &'a Source,
    table: &'a TableUse,
    estimate: Option<Estimate<'a>>,
    rows_left: OnceCell<f64>,
    partitions: Option<Box<PartitionedScan>>,
}

/// What conditions say of a key.
struct Bounded {
    /// On its first columns.
    bounds: Vec<ColumnBound>,
    /// What the bounds do not say, or not for sure; whether they count it.
    residual: Vec<(Expr, bool)>,
    /// All columns are points: each key has one row at most, if it is unique.
    points: bool,
}

impl<'a> Access<'a> {
    /// What the conditions say of the table's partitions, if it has any.
    fn partitioned(&self) -> Result<Option<Box<PartitionedScan>>> {
        let info = &self.table.info;
        let Some(partitioner) = Partitioner::of(info)? else {
            return Ok(None);
        };
        let columns = partitioner.columns().iter();
        let key = Key {
            index: None,
            columns: columns.map(|column| KeyColumn::ascending(*column)).collect(),
            unique: false,
            ends_unsigned: false,
        };
        let bounds = self.bounded(&key, self.request.conditions, false).bounds;
        let named = self.source.hints.partitions.clone();
        let eval = &self.binder.env.eval;
        let scan = PartitionedScan::new(self.table, partitioner, named, bounds, eval)?;
        Ok(Some(Box::new(scan)))
    }

    /// The keys that hints, visibility and the reader's snapshot allow; the table itself first.
    fn keys(&self) -> Vec<Key<'a>> {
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
            keys.push(Key::of_rows(info));
        }
        let usable = |index: &&IndexInfo| {
            let hinted = match &hints.only {
                Some(only) => only.contains(&index.name.lower),
                None => true,
            };
            index.state == SchemaState::Public
                && !index.invisible
                && !info.is_clustered(index)
                && self.binder.env.may_read(index)
                && self
                    .block
                    .has_all(self.request.source, index, self.request.conditions)
                && hinted
                && !hints.ignore.contains(&index.name.lower)
        };
        keys.extend(
            info.indexes
                .iter()
                .filter(usable)
                .map(|index| Key::of_index(info, index, self.binder.env.may(Optimization::IndexExtensions))),
        );
        // An index that was named but cannot be read yet (or any more): the table answers instead.
        if keys.is_empty() {
            keys.push(Key::of_rows(info));
        }
        keys
    }

    /// Reading by one key; `None` when that would gain nothing.
    fn by_key(&self, key: &Key<'_>) -> Option<Choice> {
        let Bounded {
            mut bounds,
            residual,
            points,
        } = self.bounded(
            key,
            self.request.conditions,
            self.binder.env.may(Optimization::SubqueryRanges),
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
        let ordered = ordered && in_pieces.is_none_or(|scan| scan.keeps(order, handles, reverse));
        // Points go through their entries straight to the rows.
        let (index_filter, filter) = if key.index.is_some() && !covering && !point {
            residual
                .into_iter()
                .partition(|(condition, _)| self.decided_by(condition, &held))
        } else {
            (Vec::new(), residual)
        };
        let part_read = in_pieces.map_or(1.0, |scan| scan.part_read(&bounds)).max(1e-6);
        let within = self.rows_in(key, &bounds);
        let scan_rows = (within * part_read).max(within.min(1.0));
        let path = match key.index {
            None => Path::Table { bounds, point },
            Some(index) => Path::Index {
                index: index.id,
                bounds,
                point,
                covering,
            },
        };
        let wanted_satisfied = self.request.order.is_empty() || ordered;
        let by_index = self.left_of(&index_filter);
        // What decides the partitions is among the filters, too.
        let mut left = (by_index * self.left_of(&filter) / part_read).min(1.0);
        let mut left_by_index = by_index.max(left);
        if !point && let Some(rows) = self.rows_left() {
            left = (rows / scan_rows).min(1.0);
            left_by_index = left_by_index.max(left);
        }
        let conditions =
            |filter: Vec<(Expr, bool)>| filter.into_iter().map(|(condition, _)| condition).collect();
        let cost = self.cost(&path, scan_rows, left_by_index, left, wanted_satisfied);
        Some(Choice {
            partitions: None,
            rows: (scan_rows * left).max(if point { 0.5 } else { 0.0 }),
            by_key: !path.bounds().is_empty(),
            path,
            filter: conditions(filter),
            index_filter: conditions(index_filter),
            scan_rows,
            reverse: ordered && reverse,
            ordered: wanted_satisfied,
            cost,
            candidates: Vec::new(),
            branches: Vec::new(),
            intersected: Vec::new(),
        })
    }

    /// Bounds on the key's first columns, from the conditions that are ranges of them.
    /// `by_subqueries`: also from those that are run before the table is read: once, or for each row that it is joined to.
    fn bounded(&self, key: &Key<'_>, conditions: &[Expr], by_subqueries: bool) -> Bounded {
        let fixed = |expr: &Expr| self.is_known(expr, by_subqueries);
        let mut used = vec![false; conditions.len()];
        let mut counted = vec![false; conditions.len()];
        // As long as every column so far is tied to one value, and surely so, the next one's bounds all take effect.
        let mut certain = true;
        let mut bounds: Vec<ColumnBound> = Vec::new();
        for &KeyColumn {
            at: column, whole, ..
        } in &key.columns
        {
            let ty = &self.table.info.columns[column].field_type;
            if ty.array {
                let at = self.request.source;
                let Some(elements) = self.block.elements_bound(at, column, conditions, &fixed) else {
                    break;
                };
                let all = vec![vec![elements]];
                bounds.push(ColumnBound { column, all });
                certain = false;
                continue;
            }
            let Some(slot) = self.source.slot_of(column) else {
                break;
            };
            let mut all = Vec::new();
            let mut tied = false;
            for (at, condition) in conditions.iter().enumerate() {
                let Some(Matched { union, exact }) =
                    match_condition(condition, slot, ty, &fixed, &self.binder.env.eval)
                else {
                    continue;
                };
                // A TIMESTAMP's local time may stand for two moments: the condition is looked at again.
                let exact = exact && whole && ty.tp != TypeCode::Timestamp;
                used[at] |= exact && certain;
                counted[at] = true;
                tied |= exact && pinned(&union) == Some(1);
                all.push(union);
            }
            if all.is_empty() {
                break;
            }
            let bound = ColumnBound { column, all };
            let goes_on = whole && bound.pinned().is_some();
            certain &= tied;
            bounds.push(bound);
            if !goes_on {
                break;
            }
        }
        let points = bounds.len() == key.columns.len()
            && !bounds.is_empty()
            && key.is_whole()
            && bounds.iter().all(|bound| bound.points().is_some());
        // A column given several conditions may leave some out of the key once one of them is a point: they were all
        // intersected, so what `used` says stands.
        let left = conditions
            .iter()
            .zip(&counted)
            .zip(&used)
            .filter(|(_, used)| !**used);
        Bounded {
            residual: left
                .map(|((condition, counted), _)| (condition.clone(), *counted))
                .collect(),
            bounds,
            points,
        }
    }

    /// What a bound is computed from must not be this table, nor one not read yet.
    fn is_known(&self, expr: &Expr, by_subqueries: bool) -> bool {
        let mut known = true;
        walk(expr, &mut |node| {
            known &= match &node.op {
                Op::Column { slot, .. } => self
                    .block
                    .owners
                    .get(*slot)
                    .is_some_and(|owner| self.request.available & (1 << owner) != 0),
                Op::Subquery { fixed, usage, .. } => {
                    let Request { level, available, .. } = *self.request;
                    let is_of_others = || self.binder.sources_of(level, node) & !available == 0;
                    by_subqueries
                        && match available {
                            0 => *fixed,
                            _ => !fixed && *usage == SubqueryUse::Scalar && is_of_others(),
                        }
                }
                Op::Aggregate { .. } | Op::Window { .. } | Op::Row => false,
                _ => true,
            };
        });
        known && !is_volatile(expr)
    }

    /// Slots of the columns that stand in every entry of the key.
    fn slots_held(&self, key: &Key<'_>) -> Vec<Slot> {
        let own = key.index.map_or(key.columns.len(), |index| index.columns.len());
        let whole = key.columns[..own].iter().filter(|column| column.whole);
        whole
            .filter_map(|column| self.source.slot_of(column.at))
            .chain(handle_slots(&self.table.info, self.source))
            .collect()
    }

    /// Is all that the statement uses of the table among these?
    fn covered_by(&self, held: &[Slot]) -> bool {
        let used = self.block.used_columns(self.request.source);
        self.source.raw_slot.is_none() && used.iter().all(|(_, slot)| held.contains(slot))
    }

    /// Does the condition read no other column of the table than these?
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

    fn rows_in(&self, key: &Key<'_>, bounds: &[ColumnBound]) -> f64 {
        let stats = self.table.stats();
        if bounds.is_empty() {
            return stats.rows;
        }
        if key.unique && key.is_whole() && bounds.len() == key.columns.len() {
            let pinned = bounds.iter().map(|bound| Some(bound.pinned()? as f64));
            if let Some(points) = pinned.product() {
                return points;
            }
        }
        if let Some(estimate) = &self.estimate {
            return (stats.rows * estimate.within(bounds)).max(1.0);
        }
        let int_handle = key.index.is_none() && self.table.info.pk_is_handle;
        let values = |column| self.values_of(column);
        cost::rows_in(stats, bounds, int_handle, values, &self.binder.env.eval)
    }

    /// How much of the rows within the key's bounds other conditions leave, given whether the bounds count them.
    fn left_of(&self, filter: &[(Expr, bool)]) -> f64 {
        let uncounted = filter.iter().filter(|(_, counted)| !counted);
        let uncounted = uncounted.map(|(condition, _)| condition);
        match &self.estimate {
            Some(estimate) => estimate.left(uncounted),
            None => cost::selectivity(uncounted),
        }
    }

    /// Rows that all conditions leave, by whatever key they are found; `None`: nothing is known of the values.
    fn rows_left(&self) -> Option<f64> {
        let estimate = self.estimate.as_ref()?;
        let rows = || self.table.rows * estimate.left(self.request.conditions);
        // For a row of another table it may well be less than one.
        let least = if self.request.available == 0 { 1.0 } else { 0.001 };
        Some(self.rows_left.get_or_init(rows).max(least))
    }

    fn values_of(&self, column: usize) -> Option<f64> {
        let slot = self.source.slot_of(column)?;
        let mut known = self.block.values.iter().rev();
        known.find(|(of, _)| *of == slot).map(|(_, values)| *values)
    }

    /// `left_by_index` and `left`: how much of the rows in the ranges the index's filter, and all filters, leave.
    fn cost(&self, path: &Path, scan_rows: f64, left_by_index: f64, left: f64, ordered: bool) -> f64 {
        let needed = match self.request.limit {
            Some(limit) if ordered => (limit as f64 / left.max(1e-6)).min(scan_rows),
            _ => scan_rows,
        };
        let mut cost = cost::of_path(path, needed, left_by_index);
        if !ordered {
            cost += cost::sorted(scan_rows * left);
        }
        // Of equals, the one that ties down more of its columns.
        cost - 0.001 * path.bounds().len() as f64
    }
}

/// Slots of the columns that every index entry carries as its row's handle.
fn handle_slots(info: &TableInfo, source: &Source) -> Vec<Slot> {
    match (info.handle_column(), info.primary_index()) {
        (Some(column), _) => source.slot_of(column.offset).into_iter().collect(),
        (None, Some(index)) if info.is_common_handle => {
            // Of strings the handle may hold sort keys only; those come from the row.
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
