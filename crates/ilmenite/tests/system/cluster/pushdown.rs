//! Tests coprocessor push-down by comparing a connection that has it on with one that has it off.
//!
//! `operators` enumerates the pushed-down operators over edge values, and `transfer` measures the bytes that
//! they save. This file tests the situations in which push-down must not apply or needs special care.

mod operators;
mod transfer;

use mysql_async::Params;

use super::*;
use crate::support::{code, text, value};

/// A result's rows in order and its number of warnings, or an error code.
type Outcome = Result<(Vec<Vec<String>>, u16), u16>;

struct Pair {
    on: Conn,
    off: Conn,
    cluster: Cluster,
}

impl Pair {
    async fn start(store_args: &[&str]) -> Pair {
        // The coprocessor compares no strings in the default collation.
        let cluster = Cluster::start(1, store_args, &["--default-collation", "utf8mb4_bin"]).await;
        let (on, mut off) = (cluster.nodes[0].connect().await, cluster.nodes[0].connect().await);
        run(&mut off, "SET ilmenite_enable_pushdown = OFF").await;
        // New statistics could change the plan between the two runs of a query.
        run(&mut off, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
        Pair { on, off, cluster }
    }

    async fn set(&mut self, assignments: &str) {
        run(&mut self.on, &format!("SET {assignments}")).await;
        run(&mut self.off, &format!("SET {assignments}")).await;
    }

    /// Returns the sum of the node's samples of a metric for one RPC method.
    async fn metric(&self, name: &str, method: &str) -> f64 {
        let (page, prefix) = (
            self.cluster.nodes[0].get("/metrics").await,
            format!("{name}{{method=\"{method}"),
        );
        let samples = page.lines().filter(|line| line.starts_with(&prefix));
        samples
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }

    async fn coprocessor_requests(&self) -> f64 {
        self.metric("ilmenite_tikv_requests_total", "Coprocessor").await
    }

    /// Asserts that a query has the same outcome with push-down on and off, and returns that outcome.
    async fn agree(&mut self, sql: &str, params: Params) -> Outcome {
        let (pushed, local) = tokio::join!(
            outcome(&mut self.on, sql, params.clone()),
            outcome(&mut self.off, sql, params.clone())
        );
        assert_eq!(pushed, local, "{sql} {params:?}");
        pushed
    }

    /// Asserts that a query succeeds and agrees, and that the coprocessor runs `operator` for it.
    async fn pushes(&mut self, operator: &str, sql: &str) -> Vec<Vec<String>> {
        let pushed = in_store(&mut self.on, sql).await;
        assert!(
            pushed.iter().any(|name| name == operator),
            "{sql}: only {pushed:?}"
        );
        let outcome = self.agree(sql, Params::Empty).await;
        outcome.unwrap_or_else(|code| panic!("{sql}: error {code}")).0
    }

    /// Asserts that neither EXPLAIN nor the execution of a statement uses the coprocessor.
    async fn stays_local(&mut self, sql: &str) -> Vec<Vec<String>> {
        assert_eq!(in_store(&mut self.on, sql).await, [""; 0], "{sql}");
        let before = self.coprocessor_requests().await;
        let found = rows(&mut self.on, sql).await;
        assert_eq!(self.coprocessor_requests().await, before, "{sql}");
        found
    }
}

/// Runs a query, as a prepared statement if it has parameters.
async fn outcome(conn: &mut Conn, sql: &str, params: Params) -> Outcome {
    let result: Result<Vec<mysql_async::Row>, Error> = match params {
        Params::Empty => conn.query(sql).await,
        params => conn.exec(sql, params).await,
    };
    match result {
        Ok(rows) => {
            let rows = rows
                .into_iter()
                .map(|row| row.unwrap().iter().map(text).collect());
            Ok((rows.collect(), conn.get_warnings()))
        }
        Err(Error::Server(e)) if e.code != 1105 => Err(e.code),
        Err(e) => panic!("{sql}: {e}"),
    }
}

/// Returns the names of the operators that EXPLAIN shows in the coprocessor.
async fn in_store(conn: &mut Conn, sql: &str) -> Vec<String> {
    names_in_store(rows(conn, &format!("EXPLAIN FORMAT = ROW {sql}")).await)
}

fn names_in_store(plan: Vec<Vec<String>>) -> Vec<String> {
    let pushed = plan
        .iter()
        .filter(|row| row.iter().any(|cell| cell == "cop[tikv]"));
    pushed
        .map(|row| row[0].chars().filter(char::is_ascii_alphabetic).collect())
        .collect()
}

/// Returns a query for the numbers `i` from 1 to `count`, of which there may be up to 40,000.
fn numbers(count: usize) -> String {
    format!(
        "(WITH RECURSIVE d (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM d WHERE n < 199) \
         SELECT x.n * 200 + y.n + 1 AS i FROM d x, d y WHERE x.n * 200 + y.n < {count}) numbers"
    )
}

async fn create_small(conn: &mut Conn) {
    run(
        conn,
        "CREATE TABLE t (id INT PRIMARY KEY, a INT, b INT, s VARCHAR(20))",
    )
    .await;
    let fill = format!("INSERT INTO t SELECT i, i % 7, i % 10, 'x' FROM {}", numbers(100));
    run(conn, &fill).await;
}

const COUNT: &str = "SELECT COUNT(*) FROM t WHERE b = 3";

#[tokio::test(flavor = "multi_thread")]
async fn own_writes_locks_and_read_tracking_prevent_pushdown() {
    within(600, "the test", async {
        let mut pair = Pair::start(&[]).await;
        create_small(&mut pair.on).await;
        run(&mut pair.on, "CREATE TABLE other (id INT PRIMARY KEY)").await;
        let before = pair.coprocessor_requests().await;
        assert_eq!(pair.pushes("StreamAgg", COUNT).await, [["10"]]);
        assert!(pair.coprocessor_requests().await > before);
        assert_eq!(in_store(&mut pair.off, COUNT).await, [""; 0]);

        // A write to another table changes nothing, and the snapshot hides later commits.
        run(&mut pair.on, "BEGIN").await;
        run(&mut pair.on, "INSERT INTO other VALUES (1)").await;
        assert_eq!(pair.pushes("StreamAgg", COUNT).await, [["10"]]);
        run(&mut pair.off, "INSERT INTO t VALUES (101, 0, 3, '')").await;
        assert_eq!(value(&mut pair.on, COUNT).await, "10");
        run(&mut pair.on, "DELETE FROM t WHERE id IN (3, 13)").await;
        assert_eq!(pair.stays_local(COUNT).await, [["8"]]);
        run(&mut pair.on, "ROLLBACK").await;

        run(&mut pair.on, "BEGIN").await;
        assert_eq!(pair.stays_local(&format!("{COUNT} FOR UPDATE")).await, [["11"]]);
        pair.stays_local("SELECT id FROM t WHERE b = 3 FOR UPDATE").await;
        pair.stays_local("INSERT INTO other SELECT id FROM t WHERE b = 3")
            .await;
        pair.stays_local("UPDATE t SET a = 0 WHERE b = 3").await;
        run(&mut pair.on, "ROLLBACK").await;

        run(&mut pair.on, "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE").await;
        run(&mut pair.on, "BEGIN").await;
        assert_eq!(pair.stays_local(COUNT).await, [["11"]]);
        run(&mut pair.on, "COMMIT").await;

        let hinted = "SELECT /*+ SET_VAR(ilmenite_enable_pushdown = OFF) */ COUNT(*) FROM t WHERE b = 3";
        assert_eq!(pair.stays_local(hinted).await, [["11"]]);
        run(&mut pair.on, "SET GLOBAL ilmenite_enable_pushdown = OFF").await;
        pair.on = pair.cluster.nodes[0].connect().await;
        assert_eq!(pair.stays_local(COUNT).await, [["11"]]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn altered_generated_and_temporary_tables_give_the_same_results() {
    within(600, "the test", async {
        let mut pair = Pair::start(&[]).await;
        create_small(&mut pair.on).await;
        pair.set("time_zone = '+05:00'").await;
        for change in [
            "ADD n INT NOT NULL DEFAULT 5, ADD d DECIMAL(6,2) DEFAULT 1.5, ADD w CHAR(3) DEFAULT 'ab', \
             ADD e ENUM('x', 'y') NOT NULL, ADD ts TIMESTAMP DEFAULT '2020-01-01 02:00:00', ADD z DATE",
            "ALTER n SET DEFAULT 6",
            "MODIFY a BIGINT, MODIFY d DECIMAL(12,2)",
            "MODIFY b VARCHAR(5)",
            "ADD v INT AS (a + 1), ADD st INT AS (a + 2) STORED",
        ] {
            run(&mut pair.on, &format!("ALTER TABLE t {change}")).await;
        }
        let insert = "INSERT INTO t (id, d, w, e, ts) VALUES (200, NULL, NULL, 'y', NULL)";
        run(&mut pair.on, insert).await;
        for (condition, count) in [
            ("n = 5 AND d = 1.5 AND w = 'ab ' AND e = 'x' AND z IS NULL", "100"),
            ("ts = '2020-01-01 02:00:00'", "100"),
            ("d IS NULL AND w IS NULL AND n = 6", "1"),
            ("b = '3' AND a >= 0", "10"),
            ("st = 2", "14"),
        ] {
            let sql = format!("SELECT COUNT(*), SUM(d), MAX(ts), MIN(w) FROM t WHERE {condition}");
            assert_eq!(pair.pushes("StreamAgg", &sql).await[0][0], count, "{sql}");
            pair.pushes(
                "Selection",
                &format!("SELECT n, d, w, e, ts, z FROM t WHERE {condition}"),
            )
            .await;
        }
        assert_eq!(
            pair.stays_local("SELECT COUNT(*) FROM t WHERE v = 1").await,
            [["14"]]
        );
        run(&mut pair.on, "ALTER TABLE t ADD KEY v (v)").await;
        assert_eq!(
            pair.pushes("StreamAgg", "SELECT COUNT(*) FROM t WHERE v = 1")
                .await,
            [["14"]]
        );

        // A volatile predicate must see the same rows.
        pair.set("@n = 0").await;
        let numbered = "SELECT id, @n FROM t WHERE (@n := @n + 1) % 2 = 0 AND a = 3";
        assert!(!pair.pushes("TableFullScan", numbered).await.is_empty());

        for conn in [&mut pair.on, &mut pair.off] {
            run(conn, "CREATE TEMPORARY TABLE t (id INT PRIMARY KEY, b INT)").await;
            run(conn, "INSERT INTO t VALUES (1, 3), (2, 4)").await;
        }
        assert_eq!(pair.pushes("StreamAgg", COUNT).await, [["1"]]);
    })
    .await;
}

/// Every kind of row handle and partitioning, over several regions. The queries leave ties and the order of
/// groups unspecified.
#[tokio::test(flavor = "multi_thread")]
async fn pushdown_keeps_the_order_of_rows_ties_and_groups() {
    within(900, "the test", async {
        let mut pair = Pair::start(&["--region-bytes", "65536"]).await;
        let wrapping = "IF(i % 2, i, 18446744073709551615 - i)";
        let ranges = "PARTITION BY RANGE (id) (PARTITION p0 VALUES LESS THAN (500), \
                      PARTITION p1 VALUES LESS THAN MAXVALUE)";
        let reorganize = "REORGANIZE PARTITION p0 INTO (PARTITION q0 VALUES LESS THAN (200), \
                          PARTITION q1 VALUES LESS THAN (500))";
        let tables = [
            ("id INT PRIMARY KEY", "i", "", ""),
            ("id BIGINT UNSIGNED PRIMARY KEY", wrapping, "", ""),
            ("id INT", "i", "PARTITION BY HASH (id) PARTITIONS 3", ""),
            ("id VARBINARY(9), PRIMARY KEY (g, id) CLUSTERED", "i", "", ""),
            // After this change, the partitions' ids no longer ascend.
            ("id INT PRIMARY KEY", "i", ranges, reorganize),
        ];
        pair.set("sql_mode = ''").await;
        for (number, (key, id, partitions, change)) in tables.into_iter().enumerate() {
            let t = format!("t{number}");
            let columns = "g INT NOT NULL, a INT, b INT, s VARCHAR(9), pad VARCHAR(200), KEY k (a, b)";
            run(
                &mut pair.on,
                &format!("CREATE TABLE {t} ({columns}, {key}) {partitions}"),
            )
            .await;
            let values = format!(
                "i * 7 % 11, i * 13 % 17, NULLIF(i % 5, 0), CONCAT(i % 3, SPACE(i % 2)), \
                 REPEAT('x', 200), {id}"
            );
            run(
                &mut pair.on,
                &format!("INSERT INTO {t} SELECT {values} FROM {}", numbers(700)),
            )
            .await;
            if !change.is_empty() {
                run(&mut pair.on, &format!("ALTER TABLE {t} {change}")).await;
            }
            let (rows, index) = (format!("{t} IGNORE INDEX (k)"), format!("{t} FORCE INDEX (k)"));
            for vectorized_from in [0, 1_000_000_000] {
                pair.set(&format!("ilmenite_vectorized_min_rows = {vectorized_from}"))
                    .await;
                for (operator, sql) in ordered_queries(&rows, &index) {
                    assert!(!pair.pushes(operator, &sql).await.is_empty(), "{sql}");
                }
                let top = format!("SELECT id FROM {index} WHERE a > 3 ORDER BY b DESC LIMIT 400");
                assert!(pair.agree(&top, Params::Empty).await.is_ok());
            }
        }
    })
    .await;
}

/// Returns queries that read the table `rows` or the same table through its `index`, each with an operator
/// that it pushes down.
fn ordered_queries(rows: &str, index: &str) -> Vec<(&'static str, String)> {
    let select = |operator, rest: String| (operator, format!("SELECT {rest}"));
    vec![
        select("TableFullScan", format!("id, s FROM {rows}")),
        select(
            "Selection",
            format!("id FROM {rows} WHERE b = 2 AND LENGTH(s) = 2"),
        ),
        select(
            "Selection",
            format!("id FROM {rows} WHERE b = 2 ORDER BY id DESC"),
        ),
        select("Limit", format!("id FROM {rows} WHERE b = 2 LIMIT 50, 80")),
        select("Limit", format!("a FROM {index} WHERE b = 2 LIMIT 7")),
        select(
            "TopN",
            format!("id, a + 1 FROM {rows} WHERE a > 2 ORDER BY b DESC, s LIMIT 5, 30"),
        ),
        select(
            "HashAgg",
            format!("s, id, COUNT(b), AVG(a), MAX(s) FROM {rows} GROUP BY s, b"),
        ),
        select(
            "HashAgg",
            format!("b, a, SUM(a) FROM {index} GROUP BY b HAVING COUNT(*) > 1"),
        ),
        select("HashAgg", format!("id + 0, COUNT(*) FROM {rows} GROUP BY id")),
        select(
            "StreamAgg",
            format!("COUNT(*), SUM(a), AVG(a), MIN(s), s FROM {rows} WHERE b > 9"),
        ),
        select(
            "SelectionBuild",
            format!("id, s FROM {index} WHERE b = 2 AND g < 5"),
        ),
        select(
            "Selection",
            format!("id, s FROM {index} WHERE b = 2 AND ABS(a) > 3 ORDER BY a DESC"),
        ),
        select(
            "HashAgg",
            format!(
                "id, n FROM {rows} JOIN (SELECT g AS h, COUNT(*) AS n FROM {rows} GROUP BY g) d ON a = h \
                 WHERE b = 1"
            ),
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn pushed_down_scans_are_counted_profiled_and_interruptible() {
    within(600, "the test", async {
        let mut pair = Pair::start(&[]).await;
        create_small(&mut pair.on).await;
        let rows_read = async |conn: &mut Conn| -> u64 {
            let status = rows(conn, "SHOW GLOBAL STATUS LIKE 'Innodb_rows_read'").await;
            status[0][1].parse().expect("a number")
        };
        let before = rows_read(&mut pair.on).await;
        run(&mut pair.on, COUNT).await;
        assert_eq!(rows_read(&mut pair.on).await - before, 100);
        let profile = rows(&mut pair.on, &format!("EXPLAIN ANALYZE FORMAT = ROW {COUNT}")).await;
        assert_eq!(
            names_in_store(profile),
            ["StreamAgg", "Selection", "TableFullScan"]
        );

        let slow = "id FROM t WHERE b = 3 AND SLEEP(100) = 0";
        let limited = format!("SELECT /*+ MAX_EXECUTION_TIME(50) */ {slow}");
        assert_eq!(code(&mut pair.on, &limited).await.0, 3024);
        let id = pair.on.id();
        let kill = async {
            let explain = format!("EXPLAIN FORMAT = ROW FOR CONNECTION {id}");
            while names_in_store(rows(&mut pair.off, &explain).await).is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            run(&mut pair.off, &format!("KILL QUERY {id}")).await;
        };
        let slow = format!("SELECT {slow}");
        let (killed, ()) = tokio::join!(code(&mut pair.on, &slow), kill);
        assert_eq!(killed.0, 1317);

        // The partial groups spill like rows.
        let fill = format!("INSERT INTO t SELECT i + 100, i, 1, 'y' FROM {}", numbers(5000));
        run(&mut pair.on, &fill).await;
        let groups = "SELECT COUNT(*), SUM(n), SUM(m) FROM (SELECT COUNT(*) n, AVG(b) m FROM t GROUP BY a) g";
        let unlimited = pair.pushes("HashAgg", groups).await;
        run(&mut pair.on, "SET tidb_mem_quota_query = 262144").await;
        assert_eq!(rows(&mut pair.on, groups).await, unlimited);
    })
    .await;
}
