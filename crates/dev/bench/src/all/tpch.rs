//! Runs the 22 TPC-H queries with the specification's validation parameters, and fails unless all systems
//! return the same rows.

mod data;

use super::compare;
use super::testbed::{SectionReport, Testbed};
use crate::database::System;
use crate::report::{Better, Samples};

const MEAN: &str = "Geometric mean, ms";
const QUERIES: [&str; 22] = [
    include_str!("../../tpch/q01.sql"),
    include_str!("../../tpch/q02.sql"),
    include_str!("../../tpch/q03.sql"),
    include_str!("../../tpch/q04.sql"),
    include_str!("../../tpch/q05.sql"),
    include_str!("../../tpch/q06.sql"),
    include_str!("../../tpch/q07.sql"),
    include_str!("../../tpch/q08.sql"),
    include_str!("../../tpch/q09.sql"),
    include_str!("../../tpch/q10.sql"),
    include_str!("../../tpch/q11.sql"),
    include_str!("../../tpch/q12.sql"),
    include_str!("../../tpch/q13.sql"),
    include_str!("../../tpch/q14.sql"),
    include_str!("../../tpch/q15.sql"),
    include_str!("../../tpch/q16.sql"),
    include_str!("../../tpch/q17.sql"),
    include_str!("../../tpch/q18.sql"),
    include_str!("../../tpch/q19.sql"),
    include_str!("../../tpch/q20.sql"),
    include_str!("../../tpch/q21.sql"),
    include_str!("../../tpch/q22.sql"),
];

/// Returns the SQL text of a query. Query 11's threshold fraction is divided by the scale factor.
fn query(number: usize, scale: f64, system: System) -> String {
    let mut text = QUERIES[number - 1].to_owned();
    if number == 11 {
        text = text.replace("0.0001", &format!("{:.10}", 0.0001 / scale));
    }
    if system == System::Postgres {
        for length in [1, 3, 90] {
            text = text.replace(&format!("INTERVAL {length} "), &format!("INTERVAL '{length}' "));
        }
    }
    text
}

pub(super) async fn measure(testbed: &mut Testbed) -> Result<SectionReport, String> {
    // Below 0.01, the generator can repeat primary keys of `partsupp`.
    let scale = (testbed.scaled(100) as f64 / 1000.0).max(0.01);
    for table in data::generate(&testbed.dir, scale)? {
        testbed.load(&table).await?;
    }
    compare_results(testbed, scale).await?;
    let (mut means, mut queries) = (Samples::default(), Samples::default());
    for at in testbed.schedule() {
        let (database, mut logarithms) = (testbed.settled(at).await, 0.0);
        for number in 1..=QUERIES.len() {
            let ms = database.run(&query(number, scale, database.system)).await? * 1e3;
            queries.add(&format!("Q{number}, ms"), database.name, ms);
            logarithms += ms.ln();
        }
        means.add(MEAN, database.name, (logarithms / QUERIES.len() as f64).exp());
    }
    let headline = format!("TPC-H query at scale {scale}, geometric mean, ms");
    Ok(SectionReport {
        text: format!(
            "The scale factor is {scale}.\n\n{}\n<details><summary>Each query</summary>\n\n{}\n</details>\n",
            means.by_contender(),
            queries.by_measure(Some(Better::Lower))
        ),
        headline: means.headline(headline, MEAN, Better::Lower),
    })
}

/// Runs each query once on each system, which also warms the caches.
async fn compare_results(testbed: &mut Testbed, scale: f64) -> Result<(), String> {
    for number in 1..=QUERIES.len() {
        let mut first = None;
        for database in &mut testbed.databases {
            let rows = database.query(&query(number, scale, database.system)).await?.rows;
            let (name, expected) = first.get_or_insert_with(|| (database.name, rows.clone()));
            if let Some(difference) = compare::difference(expected, &rows) {
                return Err(format!(
                    "query {number} differs between {name} and {}: {difference}",
                    database.name
                ));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn query_11_fraction_depends_on_the_scale_factor() {
        assert!(query(11, 0.1, System::Mysql).contains("* 0.0010000000\n"));
        assert_eq!(query(12, 0.1, System::Mysql), QUERIES[11]);
    }
}
