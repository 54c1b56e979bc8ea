//! Compares the queries' CPU times with MySQL's, and formats the results.

use crate::database::System;
use crate::report::{figure, header, row, thousands};
use crate::stats::Summary;

/// The multiple of MySQL's CPU time above which a query is reported as slow.
const SLOW_RATIO: f64 = 4.0;
/// The growth from the smallest size to the largest below which MySQL's CPU time counts as constant.
const CONSTANT_GROWTH: f64 = 3.0;
/// The multiple of MySQL's growth above which Ilmenite's CPU time counts as growing.
const EXCESS_GROWTH: f64 = 2.0;
const WORST_QUERIES: usize = 5;

pub(super) struct QueryTimes {
    pub name: &'static str,
    /// The CPU milliseconds, indexed by size and then by system.
    pub ms: Vec<Vec<f64>>,
}

pub(super) struct Results {
    /// The numbers of orders, in ascending order.
    pub sizes: Vec<u64>,
    pub systems: Vec<&'static str>,
    pub queries: Vec<QueryTimes>,
}

impl Results {
    /// Returns the CPU times of Ilmenite and MySQL, if both were measured.
    fn pair(&self, query: &QueryTimes, size: usize) -> Option<(f64, f64)> {
        let ms = |system: System| {
            let at = self.systems.iter().position(|name| *name == system.name())?;
            Some(query.ms[size][at])
        };
        ms(System::Ilmenite).zip(ms(System::Mysql))
    }

    fn ratio(&self, query: &QueryTimes, size: usize) -> Option<f64> {
        self.pair(query, size).map(|(ours, mysql)| ours / mysql)
    }

    fn worst_ratio(&self, query: &QueryTimes) -> f64 {
        let ratios = (0..self.sizes.len()).filter_map(|size| self.ratio(query, size));
        ratios.fold(0.0, f64::max)
    }

    fn grows(&self, query: &QueryTimes) -> bool {
        let pairs = self.pair(query, 0).zip(self.pair(query, self.sizes.len() - 1));
        pairs.is_some_and(|(small, large)| {
            let (ours, mysql) = (large.0 / small.0, large.1 / small.1);
            mysql < CONSTANT_GROWTH && ours > EXCESS_GROWTH * mysql.max(1.0)
        })
    }

    /// Formats a table of at most `limit` queries, with the worst ratio first.
    pub(super) fn table(&self, limit: usize) -> String {
        let mut titles = vec!["Query".to_owned()];
        for &size in &self.sizes {
            let title = |system| format!("{system} at {}, ms", thousands(size));
            titles.extend(self.systems.iter().map(title));
            titles.push("Ratio".into());
        }
        let mut queries = Vec::from_iter(&self.queries);
        queries.sort_by(|a, b| self.worst_ratio(b).total_cmp(&self.worst_ratio(a)));
        let mut text = header(&titles);
        for query in queries.into_iter().take(limit) {
            let mut cells = vec![format!("`{}`", query.name)];
            for (size, ms) in query.ms.iter().enumerate() {
                cells.extend(ms.iter().copied().map(figure));
                cells.push(self.ratio(query, size).map_or("–".into(), times));
            }
            text += &row(&cells);
        }
        text
    }

    /// Formats the text for the benchmarks page.
    pub(super) fn summary(&self) -> String {
        let mut text = header(&[
            "Orders",
            "Queries",
            "Median ratio",
            "Worst ratio",
            "Queries over 4×",
        ]);
        for (size, &orders) in self.sizes.iter().enumerate() {
            let ratios = Vec::from_iter(self.queries.iter().filter_map(|query| self.ratio(query, size)));
            let Some(summary) = Summary::of(&ratios) else {
                return "No query was measured on both Ilmenite and MySQL, so there are no ratios.\n".into();
            };
            text += &row(&[
                thousands(orders),
                ratios.len().to_string(),
                times(summary.median),
                times(summary.max),
                ratios
                    .iter()
                    .filter(|ratio| **ratio > SLOW_RATIO)
                    .count()
                    .to_string(),
            ]);
        }
        let slow = self.names(|query| self.worst_ratio(query) > SLOW_RATIO);
        text += &format!("\nQueries over four times MySQL's CPU time: {slow}.\n");
        if self.sizes.len() > 1 {
            let growing = self.names(|query| self.grows(query));
            text += &format!("\nQueries that grow with the table only on Ilmenite: {growing}.\n");
        }
        text + "\nThe queries with the worst ratios:\n\n" + &self.table(WORST_QUERIES)
    }

    fn names(&self, is_listed: impl Fn(&QueryTimes) -> bool) -> String {
        let listed = self.queries.iter().filter(|query| is_listed(query));
        let names = Vec::from_iter(listed.map(|query| format!("`{}`", query.name)));
        match names.is_empty() {
            true => "none".into(),
            false => names.join(", "),
        }
    }
}

fn times(ratio: f64) -> String {
    format!("{}×", figure(ratio))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_and_growing_queries_are_listed_separately() {
        let query = |name, small: [f64; 2], large: [f64; 2]| QueryTimes {
            name,
            ms: vec![small.into(), large.into()],
        };
        let results = Results {
            sizes: vec![10, 100],
            systems: vec!["MySQL", "Ilmenite"],
            queries: vec![
                query("scan", [4.0, 1.0], [16.0, 10.0]),
                query("noise", [1.0, 1.0], [0.5, 1.5]),
                query("growing", [1.0, 0.2], [1.0, 2.0]),
                query("slow", [1.0, 5.0], [1.0, 3.0]),
            ],
        };
        let text = results.summary();
        assert!(text.contains("| 10 | 4 | 0.62× | 5.00× | 1 |"), "{text}");
        assert!(text.contains("| 100 | 4 | 2.50× | 3.00× | 0 |"), "{text}");
        assert!(text.contains("CPU time: `slow`.\n"), "{text}");
        assert!(text.contains("only on Ilmenite: `growing`.\n"), "{text}");
        assert!(
            results
                .table(1)
                .ends_with("| `slow` | 1.00 | 5.00 | 5.00× | 1.00 | 3.00 | 3.00× |\n")
        );
    }
}
