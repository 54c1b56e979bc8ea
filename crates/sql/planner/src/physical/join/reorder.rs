//! Cost-based join reordering for inner joins. Up to `ALL_WAYS` inputs are ordered by dynamic programming
//! over all subsets. With more inputs, a greedy search repeatedly picks the join with the lowest sum of cost
//! and output rows.
//!
//! Predicates with subqueries are treated as join inputs too. Each is placed at the cheapest position after
//! the tables that it references.

mod limit_aware;

use std::collections::BTreeMap;

use ahash::AHashMap;
use ilmenite_error::{Error, Result};
use ilmenite_expr::Expr;
use ilmenite_plan::{Candidate, JoinKind, Node};

use super::graph::{JoinGraph, JoinInputEstimate, classes};
use super::method::PendingJoin;
use super::unit::{FromPlan, JoinUnit};
use crate::logical::join_tree::FromTree;
use crate::physical::Planner;
use crate::physical::access::WantedOrder;
use crate::physical::candidates::best_of;
use crate::physical::cost::{self, JOINED_ROW, hashed, kept, looked_up, paired};
use crate::physical::node_builders::prefer_early_rows;
use crate::physical::subquery::per_row::PerRowSubplan;
use limit_aware::DrivingTable;

/// The maximum number of inputs for exhaustive join enumeration. Each additional input triples the work.
const ALL_WAYS: usize = 10;

/// An input to join reordering.
enum ReorderInput {
    /// A base table or lateral table, whose access path depends on the inputs that it is joined to.
    Unit(JoinUnit),
    /// An input that is already planned. A derived table may also have an alternative plan that runs for each
    /// row of another input.
    Rows(Box<Node>, Option<PerRowSubplan>),
    /// A predicate that contains a subquery, and a bit set of the FROM entries that it references.
    Condition(Expr, u64),
}

/// A plan for joining a set of inputs, with its estimated cost and cardinality.
#[derive(Debug, Clone, Copy)]
struct JoinSubplan {
    cost: f64,
    rows: f64,
    /// The startup cost, which is the part of `cost` incurred before the first row is returned.
    before: f64,
    /// The set of inputs on the left side of the topmost join, or 0 for a single input.
    left: u64,
    /// Whether the right side is evaluated for each left row, by an index lookup or a correlated subquery.
    by_index: bool,
}

/// The result of join enumeration: the best plan for each set of inputs.
struct JoinSearchResult {
    ways: AHashMap<u64, JoinSubplan>,
    /// The alternatives compared for each set of inputs in the final plan. Empty unless `PlanMode::weighs` is
    /// set.
    candidates: BTreeMap<u64, Vec<Candidate>>,
}

/// A predicate and a bit set of the FROM entries that it references.
type PredicateWithSources = (Expr, u64);

struct JoinOrderSearch<'s, 'a> {
    planner: &'s Planner<'a>,
    sides: &'s [ReorderInput],
    graph: &'s JoinGraph,
    ways: AHashMap<u64, JoinSubplan>,
    /// The fraction of the result rows that the query needs. It is below 1 only with a LIMIT.
    part: f64,
    /// A bit set of the FROM entries that must come first in the join order, because their scan determines
    /// the output order. It is 0 if no order is required.
    leading: u64,
    /// Whether the search obeys join hints. It is cleared if no plan satisfies them.
    goes_by_hints: bool,
    /// A cache of the lookup cost per outer row, keyed by the inner input and the set of connecting
    /// predicates.
    lookups: BTreeMap<(usize, u64), Option<f64>>,
}

impl Planner<'_> {
    /// Chooses the join order for the inputs in `units` and builds the plan. `between` holds the join
    /// predicates and `late` holds the subquery predicates, each with the FROM entries that it references.
    /// `limit` is the number of rows needed if they are produced in `order`.
    pub(super) fn order_joins(
        &mut self,
        mut units: Vec<JoinUnit>,
        (mut between, mut late): (Vec<PredicateWithSources>, Vec<PredicateWithSources>),
        mut fixed_order: bool,
        (order, limit): (&WantedOrder, Option<u64>),
    ) -> Result<FromPlan> {
        if !self.env.assigned.borrow().is_empty() {
            // A derived table such as `(SELECT @x := 1) AS start` must run before the rows that read the
            // variable. Move it to the right, because the right side of a join is evaluated first.
            units.sort_by_key(|unit| self.is_without_tables(unit));
            fixed_order = true;
        }
        // Subquery predicates are ordered like join inputs, and sets of inputs are 64-bit masks. Predicates
        // for which no bit is left are applied after all joins.
        let room = (u64::BITS as usize).saturating_sub(units.len());
        let rest = late.split_off(late.len().min(room));
        let mut classes = classes(&mut between);
        self.spread(&mut classes, &mut units);
        let (mut sides, mut inputs, mut queries) = (
            Vec::<ReorderInput>::new(),
            Vec::new(),
            Vec::<(usize, JoinUnit)>::new(),
        );
        for unit in units {
            // Do not consider running a derived table once for each outer row if the statement assigns user
            // variables. The derived table would then run later, and would see different values of those
            // variables.
            if self.whole_work(&unit).is_some() && self.env.assigned.borrow().is_empty() {
                queries.push((sides.len(), unit.clone()));
            }
            let (side, input) = self.side(unit)?;
            sides.push(side);
            inputs.push(input);
        }
        for (condition, sources) in late {
            let rows = cost::selectivity([&condition]);
            sides.push(ReorderInput::Condition(condition, sources));
            inputs.push(JoinInputEstimate::of_condition(rows));
        }
        let graph = self.graph(inputs, classes, between);
        for (at, unit) in queries {
            if let ReorderInput::Rows(_, runs) = &mut sides[at] {
                *runs = self.runs_of(&graph, (at, unit), limit)?;
            }
        }
        let mut search = JoinOrderSearch {
            planner: self,
            sides: &sides,
            graph: &graph,
            ways: AHashMap::new(),
            part: 1.0,
            leading: 0,
            goes_by_hints: true,
            lookups: BTreeMap::new(),
        };
        search.alone();
        let all = search.find(fixed_order)?;
        let first = match limit {
            Some(limit) if rest.is_empty() => search.for_first_rows(all, fixed_order, order, limit)?,
            _ => None,
        };
        let is_first = first.is_some();
        let (found, leading) = match first {
            Some(first) => first,
            None => (search.found(all)?, None),
        };
        let mut sides: Vec<Option<ReorderInput>> = sides.into_iter().map(Some).collect();
        let joined = self.joined((all, leading), &found, &graph, &mut sides)?;
        Ok(FromPlan {
            node: self.kept(joined, rest.into_iter().map(|(condition, _)| condition).collect())?,
            ordered: is_first,
        })
    }

    fn is_without_tables(&self, unit: &JoinUnit) -> bool {
        let FromTree::Source(source) = unit.tree else {
            return false;
        };
        self.derived_plan(source)
            .is_some_and(|plan| plan.root.is_without_tables())
    }

    /// Converts a `JoinUnit` to an input of join reordering. Anything other than a table is planned
    /// immediately, because its plan does not depend on the join order.
    fn side(&mut self, unit: JoinUnit) -> Result<(ReorderInput, JoinInputEstimate)> {
        if let Some(input) = self.input(&unit)? {
            return Ok((ReorderInput::Unit(unit), input));
        }
        self.check_is_whole(&unit)?;
        let sources = unit.sources;
        let node = self.plan_unit(unit, &[], None)?.node;
        let input = self.input_of(sources, &node);
        Ok((ReorderInput::Rows(Box::new(node), None), input))
    }

    /// Builds the operator tree for the chosen plan of `set`, consuming its inputs from `sides`.
    fn joined(
        &mut self,
        (set, leading): (u64, Option<DrivingTable<'_>>),
        found: &JoinSearchResult,
        graph: &JoinGraph,
        sides: &mut [Option<ReorderInput>],
    ) -> Result<Node> {
        let way = found
            .ways
            .get(&set)
            .ok_or_else(|| Error::bug("join reordering found no plan for a set of tables"))?;
        let mut take = |set: u64| {
            let side = sides[set.trailing_zeros() as usize].take();
            side.ok_or_else(|| Error::bug("a join input appears twice in the chosen join order"))
        };
        if way.left == 0 {
            return match take(set)? {
                ReorderInput::Unit(unit) => match leading {
                    Some(leading) => Ok(self.plan_table(&leading.request(&unit))?.node),
                    None => Ok(self.plan_unit(unit, &[], None)?.node),
                },
                ReorderInput::Rows(node, _) => Ok(*node),
                ReorderInput::Condition(..) => Err(Error::bug(
                    "a subquery predicate was placed before the tables that it references",
                )),
            };
        }
        let right = set & !way.left;
        let single = if right.count_ones() == 1 {
            Some(take(right)?)
        } else {
            None
        };
        // The table whose scan provides the ORDER BY order is either the right side of this join or part of
        // its left subtree.
        let ordered = leading.filter(|leading| leading.behind == way.left);
        let left = self.joined(
            (way.left, leading.filter(|_| ordered.is_none())),
            found,
            graph,
            sides,
        )?;
        let sides_of_join = |left: Node| PendingJoin {
            kind: JoinKind::Inner,
            left,
            left_set: graph.sources(way.left),
            right_set: graph.sources(right),
            on: graph.between(way.left, right),
            rows: way.rows,
            keeps_order: leading.is_some(),
        };
        let node = match single {
            Some(ReorderInput::Condition(condition, _)) => self.kept(left, vec![condition])?,
            Some(ReorderInput::Unit(unit)) if way.by_index => {
                let (sides, first) = (
                    sides_of_join(left),
                    ordered.map(|leading| (leading.order, leading.rows)),
                );
                let lookup = self.lookup(sides.left_set, &unit, &sides.on, first)?;
                let lookup = lookup.filter(|lookup| first.is_none() || lookup.is_ordered());
                let mut node = self.by_index(
                    sides,
                    lookup.ok_or_else(|| {
                        Error::bug("an index join was chosen, but the inner table has no usable key")
                    })?,
                )?;
                // Set `returns_rows_early` on the join to select the row-at-a-time index join, which is the
                // only form of index join that preserves the required row order.
                first
                    .iter()
                    .for_each(|(_, rows)| prefer_early_rows(&mut node, *rows));
                node
            }
            Some(ReorderInput::Unit(unit)) => match self.query_of(&unit) {
                Some(subquery) => self.by_run(sides_of_join(left), unit, subquery),
                None => {
                    let right = self.plan_unit(unit, &[], None)?.node;
                    self.by_rows(sides_of_join(left), right)
                }
            },
            Some(ReorderInput::Rows(_, Some(runs))) if way.by_index => Node {
                rows: way.rows,
                ..self.by_run(sides_of_join(left), runs.unit, runs.subquery)
            },
            Some(ReorderInput::Rows(right, _)) => self.by_rows(sides_of_join(left), *right),
            None => {
                let right = self.joined((right, None), found, graph, sides)?;
                self.by_rows(sides_of_join(left), right)
            }
        };
        Ok(node.among(found.candidates.get(&set).cloned().unwrap_or_default()))
    }
}

impl JoinSubplan {
    /// Returns the cost of producing the fraction `part` of the rows, including the full startup cost.
    fn price(&self, part: f64) -> f64 {
        self.before + (self.cost - self.before) * part
    }
}

impl JoinOrderSearch<'_, '_> {
    fn price(&self, way: &JoinSubplan) -> f64 {
        way.price(self.part)
    }

    /// Finishes the join order search. If the rejected alternatives are to be recorded for display, they are
    /// costed again, but only for the few sets of inputs in the final plan.
    fn found(mut self, all: u64) -> Result<JoinSearchResult> {
        let (planner, graph) = (self.planner, self.graph);
        let (mut candidates, mut open) = (
            BTreeMap::new(),
            Vec::from_iter(planner.env.mode.weighs.then_some(all)),
        );
        while let Some(set) = open.pop() {
            let Some(chosen) = self.ways.get(&set).copied().filter(|way| way.left != 0) else {
                continue;
            };
            open.extend([chosen.left, set & !chosen.left]);
            let parts = self
                .ways
                .keys()
                .filter(|part| **part & set == **part && **part != set);
            let (mut parts, mut weighed) = (Vec::from_iter(parts.copied()), Vec::new());
            parts.sort_unstable();
            for left in parts {
                let (of_left, of_right) = (graph.sources(left), graph.sources(set & !left));
                let ways = self.ways_to_join(left, set & !left, chosen.rows)?;
                weighed.extend(ways.into_iter().flatten().map(|way| Candidate {
                    way: planner.join_in_words(way.by_index, of_left, of_right),
                    rows: way.rows,
                    cost: self.price(&way),
                    is_chosen: (way.left, way.by_index) == (chosen.left, chosen.by_index),
                }));
            }
            candidates.insert(set, best_of(weighed));
        }
        let ways = self.ways;
        Ok(JoinSearchResult { ways, candidates })
    }

    /// Initializes the search with a plan for each input that can be read independently.
    fn alone(&mut self) {
        for (at, input) in self
            .graph
            .inputs
            .iter()
            .enumerate()
            .filter(|(_, input)| input.sources != 0)
        {
            // An input that is not a table is assumed to compute all rows before it returns the first, so its
            // whole cost is startup cost.
            let is_table = matches!(self.sides[at], ReorderInput::Unit(_));
            let way = JoinSubplan {
                cost: input.cost,
                before: if is_table { 0.0 } else { input.cost },
                rows: input.rows,
                left: 0,
                by_index: false,
            };
            self.ways.insert(1 << at, way);
        }
    }

    /// Searches for a plan that joins all inputs, and returns the set of all inputs.
    fn find(&mut self, fixed_order: bool) -> Result<u64> {
        let hints = &self.planner.block.hints;
        let has_hints = !hints.first.is_empty() || hints.by_index != 0;
        let all = match self.sides.len() {
            _ if fixed_order => self.as_written()?,
            count if count <= ALL_WAYS => self.every_way()?,
            _ => self.greedily()?,
        };
        if self.goes_by_hints && has_hints && !self.ways.contains_key(&all) {
            self.goes_by_hints = false;
            return self.find(fixed_order);
        }
        Ok(all)
    }

    fn all(&self) -> u64 {
        u64::MAX >> (u64::BITS as usize - self.sides.len())
    }

    /// Returns the cheapest method for joining two sets of inputs, or the method that a hint requires.
    fn join(&mut self, left: u64, right: u64, rows: f64) -> Result<Option<JoinSubplan>> {
        let [Some(by_rows), by_index] = self.ways_to_join(left, right, rows)? else {
            return Ok(None);
        };
        let hints = &self.planner.block.hints;
        let wanted = |by_index: &JoinSubplan| {
            hints.by_index & self.graph.sources(right) != 0
                || (self.price(by_index) <= self.price(&by_rows)
                    && hints.by_hash & self.graph.sources(left | right) == 0)
        };
        Ok(Some(by_index.filter(wanted).unwrap_or(by_rows)))
    }

    /// Returns two candidate plans for joining the sets. The first buffers the right side (hash or nested
    /// loop join), and the second looks up the right side for each left row.
    fn ways_to_join(&mut self, left: u64, right: u64, rows: f64) -> Result<[Option<JoinSubplan>; 2]> {
        let Some(outer) = self.ways.get(&left).copied() else {
            return Ok([None; 2]);
        };
        let hints = &self.planner.block.hints;
        let (of_left, of_right) = (self.graph.sources(left), self.graph.sources(right));
        if self.leading & of_right != 0 {
            return Ok([None; 2]);
        }
        let is_inner = left.count_ones() == 1 && hints.by_index & of_left != 0;
        if self.goes_by_hints && (is_inner || !hints.allow(of_left, of_right)) {
            return Ok([None; 2]);
        }
        let way = |cost: f64, before: f64, by_index| JoinSubplan {
            cost: outer.cost + cost + rows * JOINED_ROW,
            before: outer.before + before,
            rows,
            left,
            by_index,
        };
        let only = &self.sides[right.trailing_zeros() as usize];
        if let (1, ReorderInput::Condition(condition, sources)) = (right.count_ones(), only) {
            let possible = sources & !self.graph.sources(left) == 0;
            let cost = self.planner.cost_of_runs(condition, outer.rows);
            return Ok([possible.then(|| way(cost, 0.0, false)), None]);
        }
        let Some(inner) = self.ways.get(&right).copied() else {
            return Ok([None; 2]);
        };
        let by_rows = match self.graph.are_equal(left, right) {
            true => hashed(outer.rows, inner.rows),
            false => paired(outer.rows, inner.rows),
        };
        let by_rows = way(inner.cost + by_rows, inner.cost + kept(inner.rows), false);
        let by_index = self
            .lookup(left, right)?
            .map(|cost| way(looked_up(outer.rows, cost), 0.0, true));
        Ok([Some(by_rows), by_index])
    }

    fn lookup(&mut self, left: u64, right: u64) -> Result<Option<f64>> {
        let at = right.trailing_zeros() as usize;
        let unit = match &self.sides[at] {
            _ if !right.is_power_of_two() => return Ok(None),
            ReorderInput::Unit(unit) => unit,
            ReorderInput::Rows(_, Some(runs)) if runs.behind & left != 0 => return Ok(Some(runs.cost)),
            _ => return Ok(None),
        };
        let ties = self.graph.ties(left, right);
        if ties == 0 {
            return Ok(None);
        }
        if let Some(known) = self.lookups.get(&(at, ties)) {
            return Ok(*known);
        }
        let (sources, on) = (self.graph.sources(left), self.graph.between(left, right));
        let lookup = self.planner.lookup(sources, unit, &on, None)?;
        let cost = lookup.map(|lookup| lookup.cost);
        self.lookups.insert((at, ties), cost);
        Ok(cost)
    }

    fn keep(&mut self, set: u64, way: Option<JoinSubplan>) {
        let Some(way) = way else { return };
        let best = self.ways.entry(set).or_insert(way);
        // Break ties in favour of a left-deep plan in the order in which the tables are written.
        let rank = |way: &JoinSubplan| {
            let right = set & !way.left;
            (right.count_ones(), u64::MAX - right)
        };
        let (price, least) = (way.price(self.part), best.price(self.part));
        if price < least || (price == least && rank(&way) < rank(best)) {
            *best = way;
        }
    }

    /// Returns a lower bound on the cost of joining two sets of inputs. The search can skip most pairs of
    /// sets, because this bound usually exceeds the cost of the best plan found so far.
    fn least_price(&self, left: u64, right: u64) -> f64 {
        let outer = self.ways.get(&left).map_or(0.0, |way| self.price(way));
        // Count the right side's cost only if it has several inputs, because a single input may be read more
        // cheaply by lookups.
        let kept = self.ways.get(&right).filter(|_| !right.is_power_of_two());
        outer + kept.map_or(0.0, |way| way.cost)
    }

    fn every_way(&mut self) -> Result<u64> {
        let all = self.all();
        for set in 1..=all {
            let rows = self.graph.rows(set);
            // Enumerate all non-empty proper subsets of `set`.
            let (mut left, mut best) = ((set - 1) & set, f64::INFINITY);
            while left != 0 {
                if self.least_price(left, set & !left) <= best {
                    let way = self.join(left, set & !left, rows)?;
                    best = way.as_ref().map_or(best, |way| best.min(self.price(way)));
                    self.keep(set, way);
                }
                left = (left - 1) & set;
            }
        }
        Ok(all)
    }

    fn greedily(&mut self) -> Result<u64> {
        let mut open: Vec<u64> = (0..self.sides.len()).map(|at| 1 << at).collect();
        while open.len() > 1 {
            let mut best: Option<(f64, u64, JoinSubplan)> = None;
            for &left in &open {
                for &right in open.iter().filter(|right| **right != left) {
                    let rows = self.graph.rows(left | right);
                    let Some(way) = self.join(left, right, rows)? else {
                        continue;
                    };
                    let cost_of = |side| self.ways.get(&side).map_or(0.0, |way| way.cost);
                    let price = way.cost - cost_of(left) - cost_of(right) + rows;
                    if best.as_ref().is_none_or(|(least, ..)| price < *least) {
                        best = Some((price, left | right, way));
                    }
                }
            }
            let Some((_, set, way)) = best else {
                // No remaining join satisfies the hints.
                break;
            };
            open.retain(|side| side & set == 0);
            open.push(set);
            self.ways.insert(set, way);
        }
        Ok(self.all())
    }

    fn as_written(&mut self) -> Result<u64> {
        let mut done = 1;
        for at in 1..self.sides.len() {
            let set = done | 1 << at;
            let way = self.join(done, 1 << at, self.graph.rows(set))?;
            self.keep(set, way);
            done = set;
        }
        Ok(done)
    }
}
