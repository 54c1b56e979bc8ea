//! The `optimizer_switch` variable, with which a session can disable individual optimizations. No switch may
//! change a query's result, which the test oracles verify.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Optimization {
    DerivedMerge,
    DerivedPushdown,
    HashJoin,
    IndexJoin,
    IndexMerge,
    OuterToInner,
    PartialAggregation,
    PartialOrder,
    SemiJoin,
    SkipScan,
    SubqueryByKey,
    SubqueryRanges,
    TableElimination,
    IndexExtensions,
    InvisibleIndexes,
}

/// The switch names. They match MySQL's or MariaDB's names where those systems have the same optimization.
const NAMES: [(Optimization, &str); 15] = [
    (Optimization::DerivedPushdown, "derived_condition_pushdown"),
    (Optimization::DerivedMerge, "derived_merge"),
    (Optimization::HashJoin, "hash_join"),
    (Optimization::IndexJoin, "index_join"),
    (Optimization::IndexMerge, "index_merge"),
    (Optimization::OuterToInner, "outer_join_simplification"),
    (Optimization::PartialAggregation, "partial_aggregation"),
    (Optimization::PartialOrder, "partial_order"),
    (Optimization::SemiJoin, "semijoin"),
    (Optimization::SkipScan, "skip_scan"),
    (Optimization::SubqueryRanges, "subquery_ranges"),
    (Optimization::SubqueryByKey, "subquery_to_derived"),
    (Optimization::TableElimination, "table_elimination"),
    (Optimization::IndexExtensions, "use_index_extensions"),
    (Optimization::InvisibleIndexes, "use_invisible_indexes"),
];

const OFF_BY_DEFAULT: u16 = 1 << Optimization::InvisibleIndexes as u16;

/// The set of enabled optimizations. `Display` formats the set as a value of `optimizer_switch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OptimizerSwitches {
    off: u16,
}

impl Default for OptimizerSwitches {
    fn default() -> Self {
        OptimizerSwitches { off: OFF_BY_DEFAULT }
    }
}

impl OptimizerSwitches {
    pub(crate) fn has(self, optimization: Optimization) -> bool {
        self.off & (1 << optimization as u16) == 0
    }

    /// Applies a list of the form `name=on,name=off,…`, and returns the new switches and the unrecognized
    /// names. Returns `None` if the list is malformed.
    pub fn changed(mut self, text: &str) -> Option<(OptimizerSwitches, Vec<&str>)> {
        let mut unknown = Vec::new();
        for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            if item.eq_ignore_ascii_case("default") {
                self = OptimizerSwitches::default();
                continue;
            }
            let (name, value) = item.split_once('=')?;
            let known = NAMES
                .iter()
                .find(|(_, known)| known.eq_ignore_ascii_case(name.trim()));
            let bit = known.map_or(0, |(optimization, _)| 1 << *optimization as u16);
            unknown.extend(known.is_none().then_some(name));
            match value.trim().to_ascii_lowercase().as_str() {
                "default" => self.off = (self.off & !bit) | (OFF_BY_DEFAULT & bit),
                "on" => self.off &= !bit,
                "off" => self.off |= bit,
                _ => return None,
            }
        }
        Some((self, unknown))
    }
}

impl fmt::Display for OptimizerSwitches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = NAMES.map(|(optimization, name)| {
            format!("{name}={}", if self.has(optimization) { "on" } else { "off" })
        });
        f.write_str(&items.join(","))
    }
}
