//! Tests of partition pruning and partition maintenance, and that a partitioned table gives the same results
//! as an unpartitioned copy.

use std::sync::atomic::{AtomicBool, Ordering};

use ilmenite_catalog::{BINARY_LOG_HOLD, pending_deletion};
use ilmenite_session::SessionContext;
use ilmenite_store::GcHold;
use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::views_and_temporary_tables::keys_left;
use super::{fails, ok, plan, rows};
use crate::testing::{Node, run};

/// Returns the partitions that EXPLAIN lists for `query`, or the whole plan if it lists none.
async fn read(s: &mut SessionContext, query: &str) -> String {
    let plan = plan(s, query).await.unwrap();
    match plan.split_once("partition:") {
        Some((_, rest)) => {
            let names = rest.split([' ', '\n']).next().unwrap_or_default();
            names.trim_end_matches(',').to_owned()
        }
        None => plan,
    }
}

/// Pruning must keep every partition that can hold a matching row. Range bounds may be mapped through a
/// partitioning function only if the function is monotonic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pruning_reads_only_partitions_that_can_match() {
    let node = Node::open().await;
    let s = &mut node.session();
    for table in [
        "r (id INT PRIMARY KEY, v INT, KEY (v)) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30))",
        "d (d DATE) PARTITION BY RANGE COLUMNS (d) (PARTITION p0 VALUES LESS THAN ('2020-01-01'), PARTITION p1 VALUES LESS THAN (MAXVALUE))",
        "two (a INT, s VARCHAR(10), PRIMARY KEY (a, s)) PARTITION BY RANGE COLUMNS (a, s) (PARTITION p0 VALUES LESS THAN (1, 'a'), PARTITION p1 VALUES LESS THAN (1, MAXVALUE), PARTITION p2 VALUES LESS THAN (MAXVALUE, MAXVALUE))",
        "h (a INT) PARTITION BY HASH (a) PARTITIONS 4",
        "l (a INT) PARTITION BY LIST (a + 1) (PARTITION p0 VALUES IN (1, 2, NULL), PARTITION p1 VALUES IN (3))",
        "ld (a INT) PARTITION BY LIST (a) (PARTITION p0 VALUES IN (1, 2), PARTITION p1 VALUES IN (3), PARTITION p2 DEFAULT)",
        "ts (t TIMESTAMP) PARTITION BY RANGE (UNIX_TIMESTAMP(t)) (PARTITION p0 VALUES LESS THAN (1577836800), PARTITION p1 VALUES LESS THAN MAXVALUE)",
        "y (d DATE) PARTITION BY RANGE (YEAR(d)) (PARTITION p0 VALUES LESS THAN (2000), PARTITION p1 VALUES LESS THAN (2010), PARTITION p2 VALUES LESS THAN MAXVALUE)",
        "ym (d DATE) PARTITION BY RANGE (EXTRACT(YEAR_MONTH FROM d)) (PARTITION p0 VALUES LESS THAN (202001), PARTITION p1 VALUES LESS THAN (202002), PARTITION p2 VALUES LESS THAN MAXVALUE)",
        "td (d DATETIME) PARTITION BY RANGE (TO_DAYS(d)) (PARTITION p0 VALUES LESS THAN (737791), PARTITION p1 VALUES LESS THAN (737822), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    ] {
        ok(s, &format!("CREATE TABLE {table}")).await;
    }
    ok(s, "SET time_zone = '+00:00'").await;
    for (from, expected) in [
        ("r WHERE id = 5", "p0"),
        ("r WHERE id < 10", "p0"),
        ("r WHERE id <= 10", "p0,p1"),
        ("r WHERE id BETWEEN 5 AND 25", "all"),
        ("r WHERE id IN (5, 25)", "p0,p2"),
        ("r WHERE id > 100", "dual"),
        ("r WHERE id = 5 OR id = 15", "p0,p1"),
        ("r WHERE v = 1", "all"),
        ("r WHERE v = 1 AND id > 12", "p1,p2"),
        ("r PARTITION (p1) WHERE v = 1", "p1"),
        ("r PARTITION (p1) WHERE id = 1", "dual"),
        ("d WHERE d < '2020-01-01'", "p0"),
        ("d WHERE d = '2020-01-01'", "p1"),
        ("d WHERE d IS NULL", "p0"),
        ("two WHERE a = 1 AND s = 'a'", "p1"),
        ("two WHERE a = 1", "p0,p1"),
        ("two WHERE a < 1", "p0"),
        ("two WHERE a = 1 AND s > 'b'", "p1"),
        ("h WHERE a = 5", "p1"),
        ("h WHERE a IN (5, 6)", "p1,p2"),
        ("h WHERE a > 5", "all"),
        ("h WHERE a IS NULL", "p0"),
        ("l WHERE a = 1", "p0"),
        ("l WHERE a = 7", "dual"),
        ("l WHERE a > 1", "all"),
        ("ld WHERE a = 3", "p1"),
        ("ld WHERE a = 9", "p2"),
        ("ld WHERE a > 2", "p1,p2"),
        ("ts WHERE t < '2020-01-01'", "p0"),
        ("ts WHERE t = '2020-01-01'", "p1"),
        // The date '2000-00-00' matches this condition but is stored in the second partition.
        ("y WHERE d < '2000-01-01'", "p0,p1"),
        ("y WHERE d <= '1999-12-31'", "p0"),
        ("y WHERE d <= '2000-01-01'", "p0,p1"),
        ("y WHERE d = '2005-01-01'", "p1"),
        ("y WHERE d >= '2010-01-01'", "p2"),
        ("td WHERE d < '2020-01-01'", "p0"),
        // Dates with a zero day are stored in the same partition as NULL, because TO_DAYS returns NULL for
        // them.
        ("td WHERE d >= '2020-01-15' AND d < '2020-02-01'", "p0,p1"),
        ("td WHERE d BETWEEN '2020-01-15' AND '2020-01-20'", "p1"),
        ("td WHERE d > '2020-01-02 10:00:00'", "all"),
        ("ym WHERE d >= '2020-01-15' AND d < '2020-02-01'", "p1,p2"),
    ] {
        assert_eq!(
            read(s, &format!("SELECT * FROM {from}")).await,
            expected,
            "{from}"
        );
    }
    node.stop().await;
}

/// Row estimates exclude pruned partitions. Otherwise an index scan that covers a whole partition would
/// wrongly appear cheaper than a table scan.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn row_estimates_exclude_pruned_partitions() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (a INT, b INT, c INT, KEY (b)) PARTITION BY RANGE (a) (PARTITION p0 VALUES LESS THAN (1), PARTITION p1 VALUES LESS THAN (2), PARTITION p2 VALUES LESS THAN MAXVALUE)").await;
    let values: Vec<String> = (0..2000)
        .map(|n| format!("({}, {}, 0)", 2 * i32::from(n >= 50), n % 20))
        .collect();
    ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    ok(s, "ANALYZE TABLE t").await;
    for (from, estimate) in [
        ("t WHERE a = 0", "50.00"),
        ("t PARTITION (p0)", "50.00"),
        ("t WHERE a > 1", "1950.00"),
        ("t WHERE c = 0", "2000.00"),
    ] {
        let explained = rows(s, &format!("EXPLAIN FORMAT = ROW SELECT * FROM {from}")).await;
        let scan = explained.iter().find(|row| row.contains("TableFullScan"));
        let scan = scan.unwrap_or_else(|| panic!("{from}: {explained:?}"));
        assert_eq!(scan.split('|').nth(1), Some(estimate), "{from}");
    }
    node.stop().await;
}

/// Table definitions with local and global indexes. A unique index without the partitioning column `a` must
/// be global, and any other index may be global.
const COLUMNS: [&str; 3] = [
    "(id INT, a INT, b INT, c VARCHAR(9), PRIMARY KEY (id, a), UNIQUE KEY (a, c), KEY (b, c))",
    "(id INT, a INT, b INT, c VARCHAR(9), PRIMARY KEY (id) NONCLUSTERED GLOBAL, UNIQUE KEY (c, a) GLOBAL, KEY (b, c) GLOBAL, KEY (a))",
    "(id INT, a INT, b INT, c VARCHAR(9), PRIMARY KEY (id, a), UNIQUE KEY (id, c) GLOBAL, KEY (b) GLOBAL, KEY (c, b))",
];

const WAYS: [&str; 6] = [
    "PARTITION BY RANGE (a) (PARTITION p0 VALUES LESS THAN (2), PARTITION p1 VALUES LESS THAN (5), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "PARTITION BY RANGE (a * 3) (PARTITION p0 VALUES LESS THAN (4), PARTITION p1 VALUES LESS THAN MAXVALUE)",
    "PARTITION BY LIST (a) (PARTITION p0 VALUES IN (1, 3, 5), PARTITION p1 DEFAULT)",
    "PARTITION BY LIST COLUMNS (a) (PARTITION p0 VALUES IN (0, 2), PARTITION p1 DEFAULT, PARTITION p2 VALUES IN (4))",
    "PARTITION BY HASH (a) PARTITIONS 3",
    "PARTITION BY KEY (a) PARTITIONS 4",
];

fn change(rng: &mut StdRng) -> String {
    let mut number = |below: i32| rng.random_range(0..below);
    let (id, a, b, c) = (number(12), number(7), number(5), number(4));
    let values = format!(
        "({id}, {a}, {b}, 'c{c}'), ({}, {}, NULL, 'c{}')",
        id + 1,
        number(7),
        number(4)
    );
    match number(10) {
        0 => format!("INSERT INTO t VALUES {values}"),
        1 => format!("INSERT IGNORE INTO t VALUES {values}"),
        2 => format!("REPLACE INTO t VALUES {values}"),
        3 => format!("INSERT INTO t VALUES {values} ON DUPLICATE KEY UPDATE a = (t.a + 1) % 7, b = {b}"),
        4 => format!("UPDATE t SET a = {a} WHERE id = {id}"),
        5 => format!("UPDATE IGNORE t SET a = (a + 3) % 7, c = 'c{c}' WHERE b = {b} ORDER BY id, a"),
        6 => format!("UPDATE t SET b = b + 1 WHERE a > {a}"),
        7 => format!("DELETE FROM t WHERE id = {id} AND a = {a}"),
        8 => format!("DELETE FROM t WHERE c = 'c{c}' ORDER BY b, id, a LIMIT 1"),
        _ => format!("UPDATE t x JOIN t y ON x.id = y.id + 1 SET x.b = y.a WHERE y.a = {a}"),
    }
}

fn query(rng: &mut StdRng) -> String {
    let (x, y) = (rng.random_range(0..8), rng.random_range(0..8));
    let condition = match rng.random_range(0..9) {
        0 => format!("a = {x}"),
        1 => format!("a IN ({x}, {y}) AND id = {y}"),
        2 => format!("a BETWEEN {x} AND {y}"),
        3 => format!("a < {x} AND b > 1"),
        4 => format!("b = {x}"),
        5 => format!("id = {x}"),
        6 => format!("a = {x} AND c = 'c1'"),
        7 => format!("a IN (SELECT b FROM t WHERE id > {x})"),
        _ => "TRUE".to_owned(),
    };
    let order = ["a, id", "a DESC, id DESC", "id, a", "b, c, id, a", "a, c, id"][rng.random_range(0..5)];
    match rng.random_range(0..4) {
        3 => format!(
            "SELECT x.id, x.b, y.id, y.a FROM t x LEFT JOIN t y ON y.a = x.b AND y.id < {x} ORDER BY x.id, x.a, y.id, y.a"
        ),
        0 => format!("SELECT * FROM t WHERE {condition} ORDER BY {order} LIMIT {y}"),
        1 => format!("SELECT a, COUNT(*), MAX(b), MIN(c) FROM t WHERE {condition} GROUP BY a ORDER BY a"),
        _ => format!("SELECT * FROM t WHERE {condition} ORDER BY {order}"),
    }
}

/// Runs random DML, transactions and queries on partitioned tables and on an unpartitioned copy, and compares
/// the results. This covers global indexes, rows that move between partitions, reads of uncommitted writes,
/// ordering across partitions and pruning in joins.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_table_matches_an_unpartitioned_copy() {
    for columns in COLUMNS {
        answers_like_its_twin(columns).await;
    }
}

async fn answers_like_its_twin(columns: &str) {
    let seed = ilmenite_testkit::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let node = Node::open().await;
    let mut twins = Vec::new();
    for (at, way) in std::iter::once(&"").chain(&WAYS).enumerate() {
        let mut s = node.session();
        ok(&mut s, &format!("CREATE DATABASE twin{at}")).await;
        s.database = Some(format!("twin{at}"));
        let columns = match way.is_empty() {
            true => columns.replace(" GLOBAL", ""),
            false => columns.to_owned(),
        };
        ok(&mut s, &format!("CREATE TABLE t {columns} {way}")).await;
        twins.push((way, s));
    }
    for round in 0..by_tier(50, 250) {
        let text = match rng.random_range(0..12) {
            0 => "BEGIN".to_owned(),
            1 => "COMMIT".to_owned(),
            2 => "ROLLBACK".to_owned(),
            3..7 => query(&mut rng),
            _ => change(&mut rng),
        };
        let mut first = None;
        for (way, s) in &mut twins {
            let answer = match run(s, &text).await {
                Ok(captured) => Ok((captured.outcome.affected, captured.text())),
                // Compare only the error code, because the duplicate named in the message depends on the scan
                // order.
                Err(error) => Err(error.code),
            };
            match &first {
                None => first = Some(answer),
                Some(first) => assert_eq!(answer, *first, "{way}: {text} (round {round}, seed {seed})"),
            }
        }
    }
    let mut all = None;
    for (way, s) in &mut twins {
        ok(s, "COMMIT").await;
        ok(s, "ADMIN CHECK TABLE t").await;
        let found = rows(s, "SELECT * FROM t ORDER BY id, a").await;
        assert_eq!(*all.get_or_insert(found.clone()), found, "{way} (seed {seed})");
    }
    node.stop().await;
}

/// The data of dropped and truncated partitions must eventually be deleted from the store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_of_dropped_and_truncated_partitions_is_deleted() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, v INT, KEY (v)) PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (10), PARTITION p1 VALUES LESS THAN (20), PARTITION p2 VALUES LESS THAN (30))").await;
    ok(s, "INSERT INTO t VALUES (1, 1), (11, 1), (12, 1), (21, 1)").await;
    let ids: Vec<i64> = {
        let view = node.engine.catalog.view();
        view.table("test", "t").unwrap().physical_ids().collect()
    };
    assert_eq!(keys_left(&node, &ids[..2]).await, 6);
    ok(s, "SET ilmenite_ddl_undo_hours = 0").await;
    ok(s, "ALTER TABLE t DROP PARTITION p0").await;
    ok(s, "ALTER TABLE t TRUNCATE PARTITION p1").await;
    ok(s, "INSERT INTO t VALUES (5, 1)").await;
    ok(s, "DROP TABLE t").await;
    let gone = async {
        while keys_left(&node, &ids).await > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), gone)
        .await
        .expect("rows of partitions that are gone are deleted");
    node.stop().await;
}

/// Writes random values of the globally unique column `u` to all partitions until `done` is set. Returns the
/// number of successful statements.
async fn take_keys_until(done: &AtomicBool, mut s: SessionContext, seed: u64) -> u32 {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut written = 0;
    while !done.load(Ordering::Relaxed) {
        let (id, a, u) = (
            rng.random_range(0..1000),
            rng.random_range(0..30),
            rng.random_range(0..400),
        );
        let text = match rng.random_range(0..4) {
            0 => format!("DELETE FROM t WHERE u = {u}"),
            1 => format!("UPDATE IGNORE t SET a = {a}, u = {u} WHERE u = {}", (u + a) % 400),
            _ => format!("REPLACE INTO t VALUES ({id}, {a}, {u}, {u})"),
        };
        match run(&mut s, &text).await {
            Ok(_) => written += 1,
            // The expected errors are a duplicate key, a deadlock, and a value whose partition is temporarily
            // dropped.
            Err(error) => assert!([1062, 1213, 1526].contains(&error.code), "{text}: {error}"),
        }
    }
    written
}

/// After DROP PARTITION or TRUNCATE PARTITION, the partition's values in a global unique index are
/// immediately reusable. The index cleanup must neither block writers nor delete the entries of new rows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn global_unique_keys_of_dropped_partitions_are_reusable_immediately() {
    let node = Node::open().await;
    let s = &mut node.session();
    let p1 = "PARTITION p1 VALUES LESS THAN (20)";
    ok(s, &format!("CREATE TABLE t (id INT, a INT, u INT, v INT, PRIMARY KEY (id, a), UNIQUE KEY (u) GLOBAL, KEY (v) GLOBAL) PARTITION BY RANGE (a) (PARTITION p0 VALUES LESS THAN (10), {p1}, PARTITION p2 VALUES LESS THAN (30))")).await;
    let done = AtomicBool::new(false);
    let changes = async {
        for round in 0..6 {
            let values: Vec<String> = (0..400).map(|n| format!("({n}, {}, {n}, {n})", n % 30)).collect();
            ok(s, &format!("REPLACE INTO t VALUES {}", values.join(","))).await;
            match round % 2 {
                0 => ok(s, "ALTER TABLE t TRUNCATE PARTITION p0, p1").await,
                _ => {
                    ok(s, "ALTER TABLE t DROP PARTITION p2").await;
                    ok(
                        s,
                        "ALTER TABLE t ADD PARTITION (PARTITION p2 VALUES LESS THAN (30))",
                    )
                    .await
                }
            };
            ok(s, "ADMIN CHECK TABLE t").await;
        }
        done.store(true, Ordering::Relaxed);
    };
    let (first, second, ()) = tokio::join!(
        take_keys_until(&done, node.session(), 1),
        take_keys_until(&done, node.session(), 2),
        changes
    );
    assert!(first.min(second) > 10, "{first} and {second} statements wrote");
    ok(s, "ADMIN CHECK TABLE t").await;
    // Each row has three keys: the row itself and one entry in each of the two indexes.
    let count = rows(s, "SELECT COUNT(*) * 3 FROM t").await;
    let sum = rows(s, "ADMIN CHECKSUM TABLE t").await;
    assert_eq!(sum[0].split('|').nth(3), Some(&*count[0]));
    node.stop().await;
}

/// FOR UPDATE must lock the row's key in its partition, whichever index is used to find the row.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn for_update_locks_the_row_in_its_partition() {
    let node = Node::open().await;
    let (a, b) = (&mut node.session(), &mut node.session());
    ok(
        a,
        "CREATE TABLE t (id INT PRIMARY KEY, v INT, KEY (v), UNIQUE KEY g (v) GLOBAL) PARTITION BY HASH (id) PARTITIONS 4",
    )
    .await;
    ok(a, "INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)").await;
    ok(b, "SET innodb_lock_wait_timeout = 1").await;
    for from in [
        "t WHERE v = 2",
        "t FORCE INDEX (g) WHERE v = 2",
        "t WHERE id = 2",
        "t PARTITION (p2)",
    ] {
        ok(a, "BEGIN").await;
        ok(a, &format!("SELECT * FROM {from} FOR UPDATE")).await;
        assert_eq!(fails(b, "UPDATE t SET v = 5 WHERE id = 2").await, 1205, "{from}");
        ok(b, "UPDATE t SET v = 3 WHERE id = 3").await;
        ok(a, "ROLLBACK").await;
    }
    node.stop().await;
}

/// Writes rows and moves them between partitions until `done` is set, keeping `(u, a)` unique. Returns the
/// number of successful statements.
async fn write_until(done: &AtomicBool, mut s: SessionContext, seed: u64) -> u32 {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut written = 0;
    while !done.load(Ordering::Relaxed) {
        let (id, a) = (rng.random_range(0..300), rng.random_range(0..9));
        let text = match rng.random_range(0..4) {
            0 => format!("REPLACE INTO t VALUES ({id}, {a}, {id})"),
            1 => format!("DELETE FROM t WHERE id = {id} AND a = {a}"),
            _ => format!("UPDATE t SET a = (a + {a}) % 9 WHERE id = {id} ORDER BY a LIMIT 1"),
        };
        match run(&mut s, &text).await {
            Ok(_) => written += 1,
            // A duplicate primary key is the only expected error.
            Err(error) => assert_eq!(error.code, 1062, "{text}: {error}"),
        }
        // A statement rarely has to wait, so the writer would starve the schema changes in the same task.
        tokio::task::yield_now().await;
    }
    written
}

/// Builds local and global indexes while rows move between partitions. Every index entry must refer to the
/// partition that holds its row.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn indexes_are_built_while_rows_move_between_partitions() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (id INT, a INT, u INT, PRIMARY KEY (id, a)) PARTITION BY RANGE (a) (PARTITION p0 VALUES LESS THAN (3), PARTITION p1 VALUES LESS THAN (6), PARTITION p2 VALUES LESS THAN MAXVALUE)").await;
    let values: Vec<String> = (0..300).map(|n| format!("({n}, {}, {n})", n % 9)).collect();
    ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    let done = AtomicBool::new(false);
    let builds = async {
        for _ in 0..4 {
            ok(s, "ALTER TABLE t ADD UNIQUE KEY uk (u, a), ADD KEY k (a, u), ADD UNIQUE KEY gu (a, u) GLOBAL, ADD KEY gk (u) GLOBAL").await;
            ok(s, "ADMIN CHECK TABLE t").await;
            ok(
                s,
                "ALTER TABLE t DROP KEY uk, DROP KEY k, DROP KEY gu, DROP KEY gk",
            )
            .await;
        }
        ok(s, "ALTER TABLE t ADD UNIQUE KEY uk (u, a)").await;
        done.store(true, Ordering::Relaxed);
    };
    let (first, second, ()) = tokio::join!(
        write_until(&done, node.session(), 1),
        write_until(&done, node.session(), 2),
        builds
    );
    assert!(first.min(second) > 10, "{first} and {second} statements wrote");
    ok(s, "ADMIN CHECK TABLE t").await;
    assert_eq!(
        rows(s, "SELECT COUNT(*) FROM t FORCE INDEX (uk) WHERE u >= 0").await,
        rows(s, "SELECT COUNT(*) FROM t IGNORE INDEX (uk)").await
    );
    node.stop().await;
}

/// A sequence of ALTER TABLE clauses that repartition `t`. All values of its column `a` are below 9.
const DIVISIONS: [&str; 8] = [
    "PARTITION BY RANGE (a) (PARTITION p0 VALUES LESS THAN (3), PARTITION p1 VALUES LESS THAN (6), PARTITION p2 VALUES LESS THAN MAXVALUE)",
    "REORGANIZE PARTITION p0, p1 INTO (PARTITION q0 VALUES LESS THAN (1), PARTITION q1 VALUES LESS THAN (4), PARTITION q2 VALUES LESS THAN (6))",
    "PARTITION BY HASH (a) PARTITIONS 3",
    "ADD PARTITION PARTITIONS 2",
    "COALESCE PARTITION 1",
    "PARTITION BY LIST (a) (PARTITION p0 VALUES IN (0, 1, 2, 3), PARTITION p1 DEFAULT)",
    "REORGANIZE PARTITION p0 INTO (PARTITION p0 VALUES IN (0, 3), PARTITION p2 VALUES IN (1, 2, 7))",
    "REMOVE PARTITIONING",
];

/// Returns `DIVISIONS` with one of the UPDATE INDEXES clauses in `indexes` appended to each PARTITION BY, so
/// that indexes switch between local and global.
fn divisions(indexes: [&str; 3]) -> Vec<String> {
    let mut indexes = indexes.into_iter().cycle();
    let given = |change: &&str| match change.starts_with("PARTITION BY") {
        true => format!("{change} {}", indexes.next().unwrap()),
        false => (*change).to_owned(),
    };
    DIVISIONS.iter().map(given).collect()
}

/// Repartitioning during concurrent writes must not lose, duplicate or overwrite rows. The indexes must stay
/// consistent, and the old partitions' data must be deleted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repartitioning_is_consistent_during_concurrent_writes() {
    repartition_under_writes("UNIQUE KEY u_2 (u, a), KEY u (u)", [""; 3]).await;
    let indexes = [
        "UPDATE INDEXES (g GLOBAL, u GLOBAL)",
        "UPDATE INDEXES (u LOCAL, u_2 GLOBAL)",
        "UPDATE INDEXES (u GLOBAL, u_2 LOCAL)",
    ];
    repartition_under_writes("UNIQUE KEY u_2 (u, a), UNIQUE KEY g (u), KEY u (u)", indexes).await;
}

async fn repartition_under_writes(keys: &str, indexes: [&str; 3]) {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(
        s,
        &format!("CREATE TABLE t (id INT, a INT, u INT, PRIMARY KEY (id, a), {keys})"),
    )
    .await;
    let values: Vec<String> = (0..300).map(|n| format!("({n}, {}, {n})", n % 9)).collect();
    ok(s, &format!("INSERT INTO t VALUES {}", values.join(","))).await;
    let done = AtomicBool::new(false);
    let mut ids = Vec::new();
    let changes = async {
        for round in 0..by_tier(1, 2) {
            for change in divisions(indexes) {
                ids.extend(
                    node.engine
                        .catalog
                        .view()
                        .table("test", "t")
                        .unwrap()
                        .physical_ids(),
                );
                ok(s, &format!("ALTER TABLE t {change}")).await;
                ok(s, "ADMIN CHECK TABLE t").await;
                let by_rows = rows(s, "SELECT COUNT(*), SUM(u) FROM t USE INDEX ()").await;
                let count: u32 = by_rows[0].split('|').next().unwrap().parse().unwrap();
                assert!(count > 100, "{change}, round {round}: {by_rows:?}");
            }
        }
        done.store(true, Ordering::Relaxed);
    };
    let (first, second, ()) = tokio::join!(
        write_until(&done, node.session(), 1),
        write_until(&done, node.session(), 2),
        changes
    );
    assert!(first.min(second) > 10, "{first} and {second} statements wrote");
    ok(s, "ADMIN CHECK TABLE t").await;
    let table = node.engine.catalog.view().table("test", "t").unwrap().id;
    ids.retain(|id| *id != table);
    let gone = async {
        while keys_left(&node, &ids).await > 0 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), gone)
        .await
        .expect("where rows were nothing is left");
    node.stop().await;
}

/// Runs the same random statements on a table that is repartitioned periodically and on an unpartitioned
/// copy, and compares the results.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repartitioned_table_matches_an_unpartitioned_copy() {
    compare_with_unpartitioned_copy(COLUMNS[0], [""; 3]).await;
    let columns = "(id INT, a INT, b INT, c VARCHAR(9), PRIMARY KEY (id) NONCLUSTERED, UNIQUE KEY ca (c, a), KEY bc (b, c), KEY (a))";
    let indexes = [
        "UPDATE INDEXES (`PRIMARY` GLOBAL, ca GLOBAL)",
        "UPDATE INDEXES (ca LOCAL, bc GLOBAL)",
        "UPDATE INDEXES (ca GLOBAL, bc LOCAL)",
    ];
    compare_with_unpartitioned_copy(columns, indexes).await;
}

async fn compare_with_unpartitioned_copy(columns: &str, indexes: [&str; 3]) {
    let divisions = divisions(indexes);
    let seed = ilmenite_testkit::seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let node = Node::open().await;
    let (s, twin) = (&mut node.session(), &mut node.session());
    ok(s, "CREATE DATABASE twin").await;
    twin.database = Some("twin".to_owned());
    for s in [&mut *s, &mut *twin] {
        ok(s, &format!("CREATE TABLE t {columns}")).await;
    }
    // The fast tier goes through `DIVISIONS` once, and the long tier twice.
    for round in 0..by_tier(80, 160) {
        if round % 10 == 9 {
            let change = &divisions[round / 10 % divisions.len()];
            ok(s, &format!("ALTER TABLE t {change}")).await;
            ok(s, "ADMIN CHECK TABLE t").await;
        }
        let text = match rng.random_range(0..3) {
            0 => query(&mut rng),
            _ => change(&mut rng),
        };
        let mut answers = Vec::new();
        for s in [&mut *s, &mut *twin] {
            answers.push(match run(s, &text).await {
                Ok(captured) => Ok((captured.outcome.affected, captured.text())),
                Err(error) => Err(error.code),
            });
        }
        assert_eq!(answers[0], answers[1], "{text} (round {round}, seed {seed})");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_backup_that_retains_the_old_rows_prevents_removing_the_partitioning() {
    const REMOVE: &str = "ALTER TABLE t REMOVE PARTITIONING";
    let node = Node::open().await;
    let (s, store) = (&mut node.session(), node.engine.catalog.store());
    let hold = async |id: &str| {
        let (id, ts) = (id.to_owned(), store.timestamp().await.unwrap());
        store.set_gc_hold(GcHold { id, ts }).await.unwrap();
        ts
    };
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    ok(s, "INSERT INTO t VALUES (1), (2)").await;
    let backup = format!("{}1", pending_deletion::HOLD_PREFIX);
    hold(&backup).await;
    // This hold keeps the deletion of the old rows pending after the first backup.
    let before = hold(BINARY_LOG_HOLD).await;
    ok(s, "ALTER TABLE t PARTITION BY HASH (id) PARTITIONS 2").await;
    assert_eq!(fails(s, REMOVE).await, 8200);
    let recorded = async {
        while pending_deletion::since(store, before).await.unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    let limit = std::time::Duration::from_secs(60);
    tokio::time::timeout(limit, recorded).await.unwrap();
    assert_eq!(fails(s, REMOVE).await, 8200);

    hold(&backup).await;
    ok(s, &format!("EXPLAIN {REMOVE}")).await;
    store.release_gc_hold(BINARY_LOG_HOLD).await.unwrap();
    ok(s, REMOVE).await;
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["2"]);
}
