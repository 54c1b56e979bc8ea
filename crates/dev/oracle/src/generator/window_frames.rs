//! Generates window functions that have frames or that depend on a row's position. Position-dependent
//! functions need a total order, so their ORDER BY ends with the primary key.

use super::schema::Column;
use super::types::SqlTypeClass;
use super::{Dialect, GeneratedQuery, SqlGenerator, Table};
use crate::tree::{Kind, Tree};

/// The order-independent aggregates over a frame, as (template, argument type code).
const AGGREGATES: &[(&str, char)] = &[
    ("COUNT(*)", 'a'),
    ("COUNT({})", 'a'),
    ("SUM({})", 'i'),
    ("SUM({})", 'n'),
    ("AVG({})", 'i'),
    ("MIN({})", 'n'),
    ("MAX({})", 'd'),
    ("BIT_OR({})", 'i'),
    ("BIT_XOR({})", 'i'),
];
/// The functions that depend on the row order within the frame.
const OF_FRAME: &[&str] = &["FIRST_VALUE({})", "LAST_VALUE({})", "NTH_VALUE({}, 2)"];
/// The functions that take no frame. MariaDB does not support the last entry.
const OF_PARTITION: &[&str] = &[
    "ROW_NUMBER()",
    "NTILE(3)",
    "NTILE(20)",
    "LAG({})",
    "LAG({}, 0)",
    "LEAD({}, 2)",
    "LEAD({}, 1, {})",
];
const INTERVALS: &[&str] = &[
    "INTERVAL 0 DAY",
    "INTERVAL 1 SECOND",
    "INTERVAL '10:11' HOUR_MINUTE",
    "INTERVAL 30 DAY",
    "INTERVAL 1 MONTH",
    "INTERVAL 21 YEAR",
];

impl SqlGenerator {
    /// Generates a query with one to three window functions over one table.
    pub(super) fn framed(&mut self) -> GeneratedQuery {
        let table = self.any_table();
        self.see(&table);
        let mut limits = String::new();
        let calls = (0..self.chance.between(1, 3)).map(|_| self.framed_call(&table, &mut limits));
        let calls = Tree::list(calls.collect(), ", ", 1);
        let condition = match self.chance.percent(30) {
            true => self.condition(0),
            false => Tree::text("TRUE"),
        };
        self.scopes.pop();
        let key = table
            .primary
            .iter()
            .map(|at| format!("{}, ", table.columns[*at].name));
        let key = Tree::optional(Tree::text(key.collect::<String>()));
        let parts = vec![key, calls, Tree::Keys(table.keys.clone()), condition];
        let form = format!("SELECT {{}}{{}} FROM {}{{}} WHERE {{}}{limits}", table.name);
        GeneratedQuery::of(Tree::form(Kind::Query, &form, parts), false)
    }

    /// Generates one window function call. Appends any filters that the call requires to `limits`.
    fn framed_call(&mut self, table: &Table, limits: &mut String) -> Tree {
        let order = self.chance.pick(&table.columns).clone();
        let mut keys = format!("{}{}", order.name, self.chance.pick(&["", " DESC"]));
        let is_total = !table.primary.is_empty() && self.chance.percent(55);
        if is_total {
            keys.extend(
                table
                    .primary
                    .iter()
                    .map(|at| format!(", {}", table.columns[*at].name)),
            );
        }
        let of_partition = OF_PARTITION.len() - usize::from(self.dialect == Dialect::MariaDb);
        let ((form, letter), frame) = match self.chance.below(if is_total { 4 } else { 1 }) {
            0 | 1 if is_total => (
                *self.chance.pick(AGGREGATES),
                self.frame("ROWS", &["0", "1", "2", "100"]),
            ),
            0 => {
                let offsets = self.offsets(&order);
                // Filter out extreme values of the ORDER BY column. If a RANGE frame's bound overflows the
                // column's type, MySQL's frame does not even contain the current row.
                let within = match order.ty.class {
                    SqlTypeClass::Date | SqlTypeClass::Datetime => Some("'1000-01-01' AND '9000-01-01'"),
                    SqlTypeClass::Time => Some("TIME'-25:00:00' AND TIME'25:00:00'"),
                    _ => None,
                };
                let name = &order.name;
                limits.extend(within.map(|ends| format!(" AND ({name} IS NULL OR {name} BETWEEN {ends})")));
                (*self.chance.pick(AGGREGATES), self.frame("RANGE", offsets))
            }
            2 => (
                (*self.chance.pick(OF_FRAME), 'a'),
                self.frame("ROWS", &["1", "3"]),
            ),
            _ => (
                (*self.chance.pick(&OF_PARTITION[..of_partition]), 'a'),
                String::new(),
            ),
        };
        // Avoid summing doubles, because the result depends on the order in which rows enter and leave the
        // frame.
        let argument = self
            .seen(letter, false)
            .filter(|seen| letter == 'a' || seen.class != SqlTypeClass::Double);
        let argument = argument.map_or_else(|| Tree::leaf(Tree::text("2")), |seen| seen.tree);
        let call = Tree::fixed(form, vec![argument.clone(), argument]);
        let partition = match self.chance.percent(50) {
            true => Tree::optional(Tree::text(format!(
                "PARTITION BY {} ",
                self.chance.pick(&table.columns).name
            ))),
            false => Tree::none(),
        };
        let form = format!("{{}} OVER ({{}}ORDER BY {keys}{{}})");
        Tree::fixed(&form, vec![call, partition, Tree::optional(Tree::text(frame))])
    }

    /// Returns the possible offsets for a RANGE frame ordered by this column.
    fn offsets(&self, order: &Column) -> &'static [&'static str] {
        match order.ty.class {
            SqlTypeClass::Int | SqlTypeClass::Decimal => &["0", "1", "2", "1.5", "100"],
            SqlTypeClass::Double => &["0", "1", "300"],
            SqlTypeClass::Date | SqlTypeClass::Datetime if self.dialect != Dialect::MariaDb => INTERVALS,
            SqlTypeClass::Time if self.dialect != Dialect::MariaDb => &INTERVALS[..3],
            _ => &[],
        }
    }

    fn frame(&mut self, unit: &str, offsets: &[&str]) -> String {
        // The kinds of frame bound, in ascending order. A frame whose bounds are of the same kind may be
        // empty.
        let kinds: &[&str] = match offsets.is_empty() {
            true => &["UNBOUNDED PRECEDING", "CURRENT ROW", "UNBOUNDED FOLLOWING"],
            false => &[
                "UNBOUNDED PRECEDING",
                "$ PRECEDING",
                "CURRENT ROW",
                "$ FOLLOWING",
                "UNBOUNDED FOLLOWING",
            ],
        };
        let start = self.chance.below(kinds.len() - 1);
        let end = self.chance.between(start.max(1), kinds.len() - 1);
        let [start, end] = [start, end].map(|at| match kinds[at].strip_prefix('$') {
            Some(side) => format!("{}{side}", self.chance.pick(offsets)),
            None => kinds[at].to_owned(),
        });
        format!(" {unit} BETWEEN {start} AND {end}")
    }
}
