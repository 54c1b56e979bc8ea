//! Records the round trips and calls of ordinary operations in `operations.trips`.
//!
//! Each line of a block is a statement. A first line `-- TiDB: n` gives TiDB's estimated round trips, and `-- cold`
//! measures the first run on a new node. Otherwise the caches are warm. `{run}` is a number that differs between runs.
//! A block with `{rows}` or with a list such as `[(#, 1)]`, in which `#` counts the rows, runs for 10 and for 100 rows.

use std::path::Path;

use tokio::runtime::Runtime;

use crate::cluster::{Cluster, Cost, rows, settle};
use crate::connection::Connection;

const SCHEMA: &str = include_str!("schema.sql");
const TABLES: [&str; 6] = ["t", "plain", "numbered", "parent", "child", "lines"];
const REGIONS: [i64; 2] = [10, 10_000];

struct Clusters {
    clusters: Vec<Cluster>,
    run: u64,
    runtime: Runtime,
}

impl Default for Clusters {
    fn default() -> Self {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().start_paused(true).build().unwrap();
        let start = async |regions: i64| {
            let cluster = Cluster::start().await;
            let conn = &mut cluster.connect().await;
            for sql in SCHEMA.split_terminator(";\n") {
                rows(conn, sql).await;
            }
            for table in TABLES {
                cluster.split(table, if table == "t" { regions - 1 } else { 0 });
            }
            cluster
        };
        Clusters {
            clusters: REGIONS.map(|regions| runtime.block_on(start(regions))).into(),
            run: 0,
            runtime,
        }
    }
}

fn expand(template: &str, count: usize, run: u64) -> String {
    let mut sql = template
        .replace("{rows}", &count.to_string())
        .replace("{run}", &run.to_string());
    while let Some((open, close)) = sql.find('[').zip(sql.find(']')) {
        let items = (1..=count).map(|row| sql[open + 1..close].replace('#', &row.to_string()));
        sql.replace_range(open..=close, &Vec::from_iter(items).join(", "));
    }
    sql
}

async fn run_lines(conn: &mut Connection, script: &str) {
    for sql in script.lines().filter(|line| !line.starts_with("--")) {
        rows(conn, sql).await;
    }
}

impl Clusters {
    /// Returns the cost of the block, after checking that it is no higher with more regions.
    fn measure(&mut self, block: &str, count: usize) -> Cost {
        let is_cold = block.starts_with("-- cold");
        // The first run warms the caches. One of the others may reload the size of a table that has changed much.
        let scripts = Vec::from_iter((0..if is_cold { 1 } else { 3 }).map(|_| {
            self.run += 1000;
            expand(block, count, 10_000 + self.run)
        }));
        let costs = self.clusters.iter_mut().map(|cluster| {
            self.runtime.block_on(async {
                if is_cold {
                    cluster.add_node().await;
                }
                let (conn, mut costs) = (&mut cluster.connect().await, Vec::new());
                let (warm_up, measured) = scripts.split_at(usize::from(!is_cold));
                for script in warm_up {
                    run_lines(conn, script).await;
                }
                for script in measured {
                    settle().await;
                    costs.push(cluster.cost_of(run_lines(conn, script)).await);
                }
                costs.into_iter().min().unwrap()
            })
        });
        let costs = Vec::from_iter(costs);
        let is_flat = costs[1].trips <= costs[0].trips && costs[1].calls <= costs[0].calls;
        assert!(
            is_flat,
            "{block}\nhas these costs at {REGIONS:?} regions: {costs:?}"
        );
        costs[0]
    }
}

#[test]
fn operations_take_the_recorded_round_trips() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster_cost");
    let outputs = ilmenite_golden::check(&dir, "trips", |clusters: &mut Clusters, block| {
        let format = |cost: Cost| format!("{} trips, {} calls", cost.trips, cost.calls);
        let cost = clusters.measure(block, 10);
        if let Some(estimate) = block.lines().find_map(|line| line.strip_prefix("-- TiDB: ")) {
            assert!(
                cost.trips <= 2 * estimate.parse::<usize>().unwrap() + 2,
                "{block}\n{cost:?}"
            );
        }
        if !block.contains(['[']) && !block.contains("{rows}") {
            return format(cost);
        }
        let larger = clusters.measure(block, 100);
        assert!(larger.trips <= cost.trips + 2, "{block}\n{cost:?} and {larger:?}");
        format!("10 rows: {}\n100 rows: {}", format(cost), format(larger))
    });
    assert!(outputs >= 30);
}
