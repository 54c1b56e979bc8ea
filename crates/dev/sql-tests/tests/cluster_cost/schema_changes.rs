//! Bounds the round trips of schema changes on an empty table.

use std::time::Duration;

use ilmenite_fake_tikv::Latency;
use tokio::time::Instant;

use crate::cluster::{Cluster, rows};

#[tokio::test(start_paused = true)]
async fn schema_changes_take_few_round_trips() {
    const TRIP: Duration = Duration::from_millis(10);
    let cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    rows(conn, "CREATE TABLE warm (id INT PRIMARY KEY, v INT)").await;
    rows(conn, "ALTER TABLE warm ADD INDEX (v)").await;
    cluster.set_latency(Latency::Fixed(TRIP));
    for (sql, limit) in [
        ("CREATE TABLE t (id INT PRIMARY KEY, v INT)", 42),
        ("ALTER TABLE t ADD INDEX (v)", 200),
    ] {
        tokio::time::sleep(Duration::from_secs(2)).await;
        let began = Instant::now();
        rows(conn, sql).await;
        let trips = began.elapsed().div_duration_f64(TRIP) as u32;
        println!("{sql}: {trips} trips");
        assert!(trips <= limit, "{sql}: {trips}");
    }
}
