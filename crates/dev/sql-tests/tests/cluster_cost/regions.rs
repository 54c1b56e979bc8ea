//! Tests SPLIT TABLE, PRE_SPLIT_REGIONS and the regions of the cluster's own keys.

use std::collections::BTreeSet;
use std::time::Duration;

use sqllogictest::AsyncDB;

use crate::cluster::{Cluster, rows};
use crate::connection::Connection;

/// Returns the start keys of the regions within the rows or the index, without their prefix.
async fn boundaries(conn: &mut Connection, target: &str) -> Vec<String> {
    let regions = rows(conn, &format!("SHOW TABLE {target} REGIONS")).await;
    let keys = regions
        .iter()
        .filter(|row| target.contains("INDEX") || row[1].contains("_r_"));
    let suffixes = keys.filter_map(|row| row[1].rsplit('_').next().filter(|suffix| !suffix.is_empty()));
    suffixes.map(str::to_owned).collect()
}

#[tokio::test(start_paused = true)]
async fn split_table_divides_rows_and_indexes_and_spreads_their_leaders() {
    let cluster = Cluster::start().await;
    cluster.world.lock().scatters = Some(Vec::new());
    let conn = &mut cluster.connect().await;
    rows(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, s VARCHAR(9), n INT, KEY s (s, n), KEY n (n), FULLTEXT f (s))",
    )
    .await;
    rows(
        conn,
        "INSERT INTO t VALUES (-5, 'a', 1), (300, 'n', NULL), (999, 'z', 3)",
    )
    .await;
    let between = "SPLIT TABLE t BETWEEN (0) AND (500 + 500) REGIONS 4";
    assert_eq!(rows(conn, between).await, [["4", "1"]]);
    assert_eq!(rows(conn, between).await, [["0", "0"]]);
    assert_eq!(
        rows(conn, "SPLIT REGION FOR TABLE t INDEX PRIMARY BY ('-1'), (250)").await,
        [["1", "1"]]
    );
    assert_eq!(boundaries(conn, "t").await, ["-1", "250", "500", "750"]);
    let regions = rows(conn, "SHOW TABLE t REGIONS").await;
    assert_eq!(
        BTreeSet::from_iter(regions.iter().map(|row| &row[4])).len(),
        3,
        "{regions:?}"
    );

    rows(conn, "SPLIT TABLE t INDEX n BY (NULL), (2)").await;
    assert_eq!(boundaries(conn, "t INDEX n").await, ["00", "038000000000000002"]);
    assert_eq!(
        rows(
            conn,
            "SPLIT TABLE t INDEX s BETWEEN ('a') AND ('z', 5) REGIONS 25"
        )
        .await,
        [["25", "1"]]
    );
    rows(conn, "ADMIN CHECK TABLE t").await;

    for (sql, code) in [
        ("BETWEEN (5) AND (1) REGIONS 2", 1105),
        ("BETWEEN (1) AND (3) REGIONS 5", 1105),
        ("BETWEEN (1) AND (99999) REGIONS 1001", 1105),
        ("BETWEEN (1) AND (99999) REGIONS 0", 1105),
        ("BY (1, 2)", 1105),
        ("BY (NULL)", 1048),
        ("BY ('x')", 1366),
        ("INDEX missing BY (1)", 1176),
        ("INDEX f BY ('a')", 1235),
    ] {
        let error = conn.run(&format!("SPLIT TABLE t {sql}")).await.err();
        assert_eq!(error.map(|error| error.code), Some(code), "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn split_table_applies_to_the_named_partitions() {
    let cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    rows(conn, "CREATE TABLE p (a INT) PARTITION BY HASH (a) PARTITIONS 3").await;
    rows(conn, "SPLIT PARTITION TABLE p BY (10)").await;
    rows(conn, "SPLIT PARTITION TABLE p PARTITION (P1) BY (20)").await;
    assert_eq!(boundaries(conn, "p").await, ["10", "10", "20", "10"]);
}

#[tokio::test(start_paused = true)]
async fn new_key_range_of_a_sharded_table_is_split_in_advance() {
    let cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    let quarters = [1_u64 << 61, 2 << 61, 3 << 61].map(|id| id.to_string());
    for (table, sql) in [
        (
            "r",
            "CREATE TABLE r (id BIGINT PRIMARY KEY AUTO_RANDOM) PRE_SPLIT_REGIONS = 2",
        ),
        (
            "s",
            "CREATE TABLE s (a INT) /*T! SHARD_ROW_ID_BITS=2 PRE_SPLIT_REGIONS=9 */",
        ),
        ("r", "TRUNCATE r"),
        ("copy", "CREATE TABLE copy LIKE s"),
    ] {
        rows(conn, sql).await;
        assert_eq!(boundaries(conn, table).await, quarters, "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn leases_anchors_and_tables_get_separate_regions_again_after_a_merge() {
    let cluster = Cluster::start().await;
    tokio::time::sleep(Duration::from_secs(40)).await;
    cluster.world.lock().merge(b"t");
    tokio::time::sleep(Duration::from_secs(600)).await;
    let world = cluster.world.lock();
    let keys = [
        &b"i/node/"[..],
        b"i/txn/\x01",
        b"i/txn/\x80",
        b"i/txn/\xff",
        b"m",
        b"t\x80",
    ];
    assert_eq!(
        BTreeSet::from(keys.map(|key| world.region_of(key).id)).len(),
        keys.len()
    );
}

#[tokio::test(start_paused = true)]
async fn bounds_of_an_unsigned_key_are_in_numeric_order() {
    let cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    rows(conn, "CREATE TABLE u (id BIGINT UNSIGNED PRIMARY KEY)").await;
    let split = |lower: u64, upper: u64| format!("SPLIT TABLE u BETWEEN ({lower}) AND ({upper}) REGIONS 4");
    assert_eq!(rows(conn, &split(0, u64::MAX)).await[0][0], "4");
    let reversed = conn.run(&split(1 << 63, 1 << 62)).await.err();
    assert_eq!(reversed.map(|error| error.code), Some(1105));
}

#[tokio::test(start_paused = true)]
async fn pre_split_regions_is_not_shown_without_shards() {
    let cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    rows(
        conn,
        "CREATE TABLE t (a INT) SHARD_ROW_ID_BITS = 4 PRE_SPLIT_REGIONS = 2",
    )
    .await;
    rows(conn, "ALTER TABLE t SHARD_ROW_ID_BITS = 0").await;
    let definition = &rows(conn, "SHOW CREATE TABLE t").await[0][1];
    assert!(!definition.contains("PRE_SPLIT"), "{definition}");
}
