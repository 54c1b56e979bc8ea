//! Generates session settings that change how a query is planned and executed, but must not change its
//! result.

use super::SqlGenerator;
use crate::tree::Tree;

const SWITCHES: &[&str] = &[
    "derived_condition_pushdown",
    "derived_merge",
    "index_merge",
    "outer_join_simplification",
    "semijoin",
    "partial_aggregation",
    "partial_order",
    "skip_scan",
    "subquery_ranges",
    "subquery_to_derived",
    "table_elimination",
    "use_index_extensions",
];

pub(crate) const DEFAULT_SETTINGS: &str = "SET optimizer_switch = DEFAULT, ilmenite_vectorized_min_rows = DEFAULT, \
    tidb_executor_concurrency = DEFAULT, tidb_mem_quota_query = DEFAULT";

impl SqlGenerator {
    /// Generates five SET statements:
    /// - all optimizations and index joins disabled
    /// - some optimizations and hash joins disabled
    /// - the same optimizations disabled, with merge joins only
    /// - vectorized execution on 1 to 8 threads
    /// - a small memory quota
    pub(crate) fn settings(&mut self) -> Vec<Tree> {
        let off = |name: &&str| format!("optimizer_switch = '{name}=off'");
        let few: Vec<&str> = SWITCHES
            .iter()
            .copied()
            .filter(|_| self.chance.percent(25))
            .collect();
        let in_columns = vec![
            "ilmenite_vectorized_min_rows = 0".to_owned(),
            format!("tidb_executor_concurrency = {}", self.chance.between(1, 8)),
            off(self.chance.pick(&["hash_join", "index_join", "semijoin"])),
        ];
        let quota = format!(
            "SET tidb_mem_quota_query = {}",
            self.chance.pick(&[16 << 10, 64 << 10])
        );
        vec![
            switched_off(SWITCHES, "index_join"),
            switched_off(&few, "hash_join"),
            switched_off(&few, "hash_join=off,index_join"),
            Tree::fixed(
                "SET {}",
                vec![Tree::list(
                    in_columns.into_iter().map(Tree::text).collect(),
                    ", ",
                    1,
                )],
            ),
            Tree::text(quota),
        ]
    }
}

fn switched_off(names: &[&str], join: &str) -> Tree {
    let items = names
        .iter()
        .chain([&join])
        .map(|name| Tree::text(format!("{name}=off")));
    Tree::fixed(
        "SET optimizer_switch = '{}'",
        vec![Tree::list(items.collect(), ",", 0)],
    )
}
