//! Tests index builds and checksums that read through the coprocessor. ADMIN CHECK is the independent judge,
//! because it always reads whole rows.

use super::*;

async fn received_bytes(cluster: &Cluster) -> f64 {
    let page = cluster.nodes[0].get("/metrics").await;
    let samples = page
        .lines()
        .filter(|line| line.starts_with("ilmenite_tikv_received_bytes_total{"));
    samples
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}

/// Runs a statement and returns the number of bytes that the node's scans received meanwhile.
async fn bytes_for(cluster: &Cluster, conn: &mut Conn, sql: &str) -> f64 {
    let before = received_bytes(cluster).await;
    run(conn, sql).await;
    received_bytes(cluster).await - before
}

/// Returns a query for the numbers `n` from 0 to `count - 1`. `count` is at most 100,000.
fn numbers(count: u32) -> String {
    let digits = "(SELECT 0 d UNION SELECT 1 UNION SELECT 2 UNION SELECT 3 UNION SELECT 4 UNION SELECT 5 \
                  UNION SELECT 6 UNION SELECT 7 UNION SELECT 8 UNION SELECT 9)";
    let n = "a.d + 10 * b.d + 100 * c.d + 1000 * e.d + 10000 * f.d";
    format!(
        "(SELECT {n} n FROM {digits} a, {digits} b, {digits} c, {digits} e, {digits} f WHERE {n} < {count}) s"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn indexing_an_integer_reads_a_fraction_of_the_table() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    run(&mut conn, "SET GLOBAL tidb_enable_auto_analyze = OFF").await;
    run(
        &mut conn,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, c CHAR(120), pad CHAR(60))",
    )
    .await;
    let values = "n, n * 7, REPEAT('c', 119), REPEAT('p', 59)";
    run(
        &mut conn,
        &format!("INSERT INTO t SELECT {values} FROM {}", numbers(20_000)),
    )
    .await;
    // A job starts with an estimate, whose sample of whole rows does not grow with the table.
    let sample = bytes_for(&cluster, &mut conn, "EXPLAIN ALTER TABLE t ADD INDEX k (k)").await;
    let build = bytes_for(&cluster, &mut conn, "ALTER TABLE t ADD INDEX k (k)").await - sample;
    let check = bytes_for(&cluster, &mut conn, "ADMIN CHECK INDEX t k").await;
    let checksum = bytes_for(&cluster, &mut conn, "ADMIN CHECKSUM TABLE t").await;
    // Without a projection, the build would read the table once more than the check does.
    let unprojected = check + 20_000.0 * 215.0;
    println!("bytes received: build {build}, without projection {unprojected}, checksum {checksum}");
    assert!(build < unprojected / 3.0, "{build} of {unprojected} bytes");
    assert!(checksum < check / 20.0, "{checksum} of {check} bytes");
}

/// Each column's type, and its value as an expression of `n`.
const COLUMNS: [(&str, &str); 13] = [
    ("BIGINT UNSIGNED", "18446744073709551615 - n"),
    ("FLOAT", "n / 7 - 50"),
    ("DECIMAL(40, 9)", "n / 7 - 50"),
    ("DATE", "IF(n % 5 = 0, '0000-00-00', '2024-02-00')"),
    (
        "TIMESTAMP(3) NULL",
        "TIMESTAMP '2024-10-27 00:30:00.123' + INTERVAL n MINUTE",
    ),
    ("TIME(2)", "SEC_TO_TIME(n * 1000 - 300000)"),
    ("YEAR", "1901 + n % 200"),
    ("ENUM('x', 'y')", "n % 3"),
    ("SET('x', 'y')", "n % 4"),
    ("BIT(64)", "18446744073709551615 - n"),
    ("VARCHAR(20)", "CONCAT('ä', n % 9, SPACE(n % 3))"),
    ("CHAR(9) COLLATE latin1_swedish_ci", "CONCAT('Å', n % 9)"),
    ("VARBINARY(9)", "UNHEX(HEX(n * 255))"),
];

#[tokio::test(flavor = "multi_thread")]
async fn projected_builds_are_consistent_for_all_types_defaults_and_handles() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let mut conn = cluster.nodes[0].connect().await;
    run(&mut conn, "SET sql_mode = '', time_zone = 'Europe/Berlin'").await;
    let list = |item: &dyn Fn(usize, &str, &str) -> String| {
        let items = COLUMNS
            .iter()
            .enumerate()
            .map(|(at, (ty, value))| item(at, ty, value));
        items.collect::<Vec<_>>().join(", ")
    };
    let columns = list(&|at, ty, _| format!("c{at} {ty}"));
    let values = list(&|at, _, value| format!("IF(n % 17 = {at}, NULL, {value})"));
    let indexes = list(&|at, _, _| format!("ADD INDEX (c{at})"));
    for (key, options) in [
        ("PRIMARY KEY (id)", "PARTITION BY HASH (id) PARTITIONS 2"),
        ("PRIMARY KEY (name, id) CLUSTERED", ""),
        ("KEY (id)", ""),
    ] {
        let fixed = "id INT, name VARCHAR(9) COLLATE utf8mb4_general_ci, pad TEXT, j JSON";
        let fixed_values = "n, CONCAT('Nä', n % 5, ' '), REPEAT('p', 600), JSON_ARRAY(n, n + 1)";
        for sql in [
            format!("CREATE TABLE t ({fixed}, {columns}, {key}) {options}"),
            format!(
                "INSERT INTO t SELECT {fixed_values}, {values} FROM {}",
                numbers(1000)
            ),
            "ALTER TABLE t ADD added TIMESTAMP NULL DEFAULT '2020-06-01 12:00:00', ADD v INT AS (id + c6)"
                .into(),
            "UPDATE t SET added = NULL WHERE id % 3 = 0".into(),
        ] {
            run(&mut conn, &sql).await;
        }
        let more = "ADD INDEX (added, c10(1) DESC), ADD INDEX (v), ADD INDEX ((CAST(j AS SIGNED ARRAY)))";
        run(&mut conn, &format!("ALTER TABLE t {indexes}, {more}")).await;
        let page = cluster.nodes[0].get("/metrics").await;
        assert!(page.contains("ilmenite_tikv_received_bytes_total{method=\"Coprocessor\"}"));
        assert!(
            !page.contains("ilmenite_tikv_coprocessor_fallbacks_total{"),
            "{key}"
        );
        for sql in [
            "ADMIN CHECK TABLE t",
            "ALTER TABLE t MODIFY c2 VARCHAR(50)",
            "ADMIN CHECK TABLE t",
            "DROP TABLE t",
        ] {
            run(&mut conn, sql).await;
        }
    }
}
