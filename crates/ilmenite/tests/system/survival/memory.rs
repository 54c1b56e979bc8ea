//! Tests the server's memory limit with clients that try to exhaust memory in many different ways.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, by_tier};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, connect_as, number, refused, rows, run, value, within};

const MIB: u64 = 1 << 20;
const LIMIT: u64 = 640 * MIB;
/// The amount by which the server's memory use may exceed its memory limit. It covers about 100 MiB for the
/// executable, and the growth of large packets and SQL text between two memory checks.
const MARGIN: u64 = 384 * MIB;

/// A query whose rows are one megabyte each.
const MANY: &str = "SELECT n, REPEAT(CHAR(65 + n % 26), 1000000) c FROM s";

/// Returns statements that each try to use a lot of memory in a different way. Each must fail or return a
/// small correct result.
fn bombs() -> Vec<String> {
    let times = |count: usize, item: &str| vec![item; count].join(", ");
    let nested = |function: &str, depth: usize, inner: &str| {
        let (open, close) = (format!("{function}("), ")");
        format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
    };
    let large = "REPEAT('a', 67108864)";
    let mut all: Vec<String> = [
        // These statements build one huge value.
        "SELECT REGEXP_REPLACE(REPEAT('a', 1000000), 'a', REPEAT('b', 1000000))",
        "SELECT REPLACE(REPEAT('a', 1000000), 'a', REPEAT('b', 1000000))",
        "SELECT LENGTH(LPAD('a', 4000000000, 'b'))",
        "SELECT LENGTH(SPACE(4000000000))",
        "SELECT LENGTH(REPEAT('a', 9223372036854775807))",
        "SELECT LENGTH(INSERT(REPEAT('a', 40000000), 5, 1, REPEAT('b', 40000000)))",
        "SELECT LENGTH(MAKE_SET(-1, REPEAT('a', 40000000), REPEAT('b', 40000000)))",
        "SELECT LENGTH(QUOTE(REPEAT('\\'', 40000000)))",
        "SELECT LENGTH(TO_BASE64(REPEAT('a', 60000000)))",
        "SELECT CHAR_LENGTH(SUBSTRING(REPEAT('ä', 10000000), 1000000))",
        "SELECT LOCATE('b', REPEAT('ä', 3000000))",
        "SELECT JSON_LENGTH(CONCAT('[', REPEAT('1,', 30000000), '1]'))",
        "SELECT JSON_LENGTH(JSON_ARRAY_APPEND(CONCAT('[', REPEAT('1,', 3000000), '1]'), '$', 5))",
        "SELECT JSON_LENGTH(JSON_MERGE_PRESERVE(CONCAT('[', REPEAT('[],', 9000000), '1]'), '[1]'))",
        "SELECT LENGTH(JSON_QUOTE(REPEAT('\"', 20000000)))",
    ]
    .map(str::to_string)
    .into();
    // These statements build many large values in one row.
    all.extend([
        format!("SELECT LENGTH({})", nested("HEX", 33, "'a'")),
        format!("SELECT LENGTH({})", nested("QUOTE", 60, "'\\''")),
        format!("SELECT {}", times(100, large)),
        format!("SELECT {}", times(100, "CAST('a' AS BINARY(67108864))")),
        format!("SELECT LENGTH(CONCAT({}))", times(100, large)),
        format!("SELECT LENGTH(CONCAT_WS(',', {}))", times(100, large)),
        format!("SELECT GREATEST({}) = ''", times(100, "REPEAT('a', 1000000)")),
        format!("SELECT JSON_LENGTH(JSON_ARRAY({}))", times(100, large)),
        format!("SELECT ELT(1, {}) = ''", times(100, "HEX(REPEAT('a', 30000000))")),
    ]);
    // These statements process many large rows.
    all.extend(
        [
            "SELECT COUNT(*) FROM ({} ORDER BY c, n) x",
            "SELECT COUNT(DISTINCT c) FROM ({}) x",
            "SELECT COUNT(*) FROM (SELECT c, n FROM ({}) y GROUP BY c, n) x",
            "SELECT COUNT(*) FROM (SELECT DISTINCT c, n FROM ({}) y) x",
            "SELECT COUNT(*) FROM ({} UNION SELECT -n, REPEAT('x', 1000000) FROM s WHERE n <= 100) x",
            "SELECT COUNT(*) FROM ({} UNION ALL SELECT -n, REPEAT('x', 1000000) FROM s) x WHERE c = ''",
            "SELECT COUNT(*) FROM s a JOIN ({}) b ON a.n = b.n WHERE b.c <> ''",
            "SELECT COUNT(*) FROM s a LEFT JOIN ({}) b ON a.n + 1 > b.n AND b.c = ''",
            "SELECT LENGTH(GROUP_CONCAT(c)) FROM ({}) x",
            "SELECT COUNT(*) FROM (SELECT GROUP_CONCAT(c) g FROM ({}) y GROUP BY n) x WHERE g = ''",
            "SELECT JSON_LENGTH(JSON_ARRAYAGG(c)) FROM ({}) x",
            "SELECT JSON_LENGTH(JSON_OBJECTAGG(n, c)) FROM ({}) x",
            "SELECT MAX(c) > MIN(c) FROM ({}) x",
            "SELECT COUNT(*) FROM s WHERE HEX(n) IN (SELECT c FROM ({}) x)",
            "SELECT COUNT(*) FROM s WHERE n NOT IN (SELECT IF(n > 0, NULL, c) FROM ({}) x)",
            "SELECT SUM(LENGTH((SELECT MAX(REPEAT('a', 1000000 + s.n)) FROM s z WHERE z.n = s.n))) FROM s",
            "INSERT INTO t SELECT n, c FROM ({}) x",
            "{}",
        ]
        .map(|text| text.replace("{}", MANY)),
    );
    // These statements have huge SQL text.
    all.extend([
        format!("SELECT 1 IN ({}1)", "1,".repeat(5_000_000)),
        format!("DO {}1", "1;DO ".repeat(2_000_000)),
        format!("SELECT '{}' = ''", "a".repeat(50_000_000)),
        format!("SELECT 1{}", " + 1".repeat(2_000_000)),
        format!("INSERT INTO t VALUES {}(1,'a')", "(1,'a'),".repeat(2_000_000)),
        format!("SELECT {}1", "`a`,".repeat(5_000_000)),
        format!("PREPARE p FROM 'SELECT {}1'", "1,".repeat(5_000_000)),
        format!("SELECT /*+ {} */ 1", "x ".repeat(20_000_000)),
    ]);
    all
}

/// Runs `text` and returns its error code, or 0 on success. Panics if the connection is lost.
async fn outcome(conn: &mut Conn, text: &str) -> u16 {
    match conn.query_drop(text).await {
        Ok(()) => 0,
        Err(Error::Server(e)) => e.code,
        Err(e) => panic!("{text:.100}: broken off: {e}"),
    }
}

async fn prepared(args: &[&str]) -> Server {
    let limit = LIMIT.to_string();
    let args = [&["--memory-limit", &limit, "--cache-bytes", "33554432"], args].concat();
    let server = Server::with_args(&args).await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE s (n INT PRIMARY KEY)").await;
    run(&mut conn, "CREATE TABLE t (id INT, c LONGTEXT)").await;
    let numbers: Vec<String> = (1..=1500).map(|n| format!("({n})")).collect();
    run(&mut conn, &format!("INSERT INTO s VALUES {}", numbers.join(","))).await;
    run(&mut conn, "SET GLOBAL group_concat_max_len = 1000000000").await;
    server
}

/// Connects a well-behaved client that runs short queries until `stop` is set. Its future returns the latency
/// of the slowest query.
async fn client(server: &Server, stop: Arc<AtomicBool>) -> impl Future<Output = Duration> + use<> {
    let mut conn = server.connect().await;
    async move {
        let mut slowest = Duration::ZERO;
        while !stop.load(Ordering::Relaxed) {
            let began = Instant::now();
            assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM s WHERE n < 10").await, 9);
            slowest = slowest.max(began.elapsed());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        slowest
    }
}

fn assert_within_the_limit(server: &Server, what: &str) {
    let peak = server.peak_resident_bytes();
    assert!(peak < LIMIT + MARGIN, "{what}: {} MiB", peak / MIB);
}

/// Guards against expression values and transaction buffers that escape the server's memory limit.
#[tokio::test(flavor = "multi_thread")]
async fn memory_hungry_statements_fail_before_the_server_runs_out() {
    let server = prepared(&[]).await;
    let stop = Arc::new(AtomicBool::new(false));
    let other = tokio::spawn(client(&server, stop.clone()).await);
    let bombs = bombs();
    assert!(bombs.len() >= 50, "{}", bombs.len());
    // The fast tier samples every group of statements, because each statement takes seconds.
    for text in bombs.iter().step_by(by_tier(16, 1)) {
        let began = Instant::now();
        let mut conn = server.connect().await;
        let code = within(600, &text[..text.len().min(100)], outcome(&mut conn, text)).await;
        println!(
            "{code:5} {:6} ms {:5} MiB {text:.100}",
            began.elapsed().as_millis(),
            server.peak_resident_bytes() / MIB
        );
        assert!(
            [0, 1064, 1153, 1301, 1436, 8025, 8175].contains(&code),
            "{code}: {text:.100}"
        );
        assert_within_the_limit(&server, &text[..text.len().min(100)]);
    }
    // Run several of the statements concurrently, so that together they exceed the limit.
    let mut running = Vec::new();
    for text in bombs
        .into_iter()
        .filter(|text| text.len() < 5000)
        .step_by(by_tier(19, 6))
    {
        let mut conn = server.connect().await;
        running.push(tokio::spawn(async move { outcome(&mut conn, &text).await }));
    }
    for task in running {
        within(600, "bombs at once", task)
            .await
            .expect("an answer or an error");
    }
    assert_within_the_limit(&server, "all at once");
    stop.store(true, Ordering::Relaxed);
    let slowest = other.await.expect("the other client is served");
    println!("the other client's slowest statement: {slowest:?}");
    assert_time_limit(slowest, Duration::from_secs(60), "the other client's statement");
}

/// Guards against imports that escape the memory budget. Here, 30 KB of CSV expands to 180 MB of index
/// entries, with a budget of 64 MiB.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: it sorts 180 MB in a debug build"]
async fn long_tier_import_into_a_table_with_64_indexes_stays_within_its_budget() {
    const ROWS: usize = 6000;
    let server = Server::with_args(&["--slots", "2", "--cache-bytes", "33554432"]).await;
    let mut conn = server.connect().await;
    let keys: Vec<String> = (0..64)
        .map(|n| format!("{} k{n} (c, id)", ["KEY", "UNIQUE KEY"][n % 2]))
        .collect();
    let text: String = (0..ROWS).map(|id| id.to_string() + "\n").collect();
    let file = server.dir().join("t.csv");
    std::fs::write(&file, text).expect("a file");
    for sql in [
        format!("SET GLOBAL ilmenite_ddl_memory_budget = {}", 64 * MIB),
        format!("CREATE TABLE t (id INT, c VARBINARY(400), {})", keys.join(", ")),
    ] {
        run(&mut conn, &sql).await;
    }
    let before = server.peak_resident_bytes();
    let import = format!(
        "IMPORT INTO t (id) SET c = REPEAT('x', 400) FROM 'file://{}'",
        file.display()
    );
    within(600, "the import", run(&mut conn, &import)).await;
    let added = server.peak_resident_bytes() - before;
    println!("the import took {} MiB more", added / MIB);
    // In addition to the import's memory budget, allow for the block cache, the import's sampling of its
    // first rows, and allocator overhead.
    assert!(added < 288 * MIB, "{} MiB", added / MIB);
    for index in ["k0", "k63"] {
        let count = format!("SELECT COUNT(*) FROM t FORCE INDEX ({index}) WHERE c > ''");
        assert_eq!(value(&mut conn, &count).await, ROWS.to_string());
    }
}

/// Memory for user variables, incoming packets and long data parameters counts against the limit too.
#[tokio::test(flavor = "multi_thread")]
async fn user_variables_and_packets_count_against_the_memory_limit() {
    let server = prepared(&[]).await;
    let mut root = server.connect().await;
    // Set user variables until the limit is reached. Other sessions keep working, and clearing a variable
    // frees its memory.
    let mut conn = server.connect().await;
    let kept = async {
        for n in 0..40 {
            if outcome(&mut conn, &format!("SET @v{n} = REPEAT('a', 60000000)")).await == 8175 {
                return n;
            }
        }
        40
    };
    let kept = within(600, "variables", kept).await;
    assert!((2..10).contains(&kept), "{kept} variables");
    let mem = format!(
        "SELECT MEM FROM information_schema.processlist WHERE ID = {}",
        conn.id()
    );
    assert!(number(&mut root, &mem).await as u64 >= kept * 60_000_000);
    assert_eq!(
        value(&mut root, "SELECT LENGTH(REPEAT('a', 50000000))").await,
        "50000000"
    );
    run(&mut conn, "SET @v0 = NULL").await;
    run(&mut conn, "SET @v0 = REPEAT('a', 60000000)").await;
    drop(conn);
    // A packet that does not fit in memory gets an error, and the connection stays usable.
    let large = Arc::new(format!("SELECT LENGTH('{}')", "a".repeat(50_000_000)));
    let mut sending = Vec::new();
    for _ in 0..20 {
        let (mut conn, large) = (server.connect().await, large.clone());
        sending.push(tokio::spawn(async move {
            let code = outcome(&mut conn, &large).await;
            run(&mut conn, "DO 1").await;
            code
        }));
    }
    for task in sending {
        let code = within(600, "large packets", task)
            .await
            .expect("the connection goes on");
        assert!([0, 8175].contains(&code), "{code}");
    }
    // When long data for many prepared statements exceeds the limit, the affected statements fail on
    // execution.
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    let chunk = vec![b'x'; 15 << 20];
    let mut codes = Vec::new();
    let mut ids = Vec::new();
    for _ in 0..10 {
        raw.send(0, b"\x16SELECT LENGTH(?)").await;
        let (_, prepared) = raw.read().await.expect("prepared");
        for _ in 0..4 {
            raw.read().await.expect("columns and their ends");
        }
        let id = prepared[1..5].to_vec();
        for _ in 0..4 {
            let data = [&[0x18], &id[..], &[0, 0], &chunk].concat();
            raw.send(0, &data).await;
        }
        ids.push(id);
    }
    for id in ids.iter().rev() {
        let execute = [&[0x17], &id[..], &[0, 1, 0, 0, 0, 0, 1, 0xfc, 0]].concat();
        raw.send(0, &execute).await;
        let (_, answer) = raw.read().await.expect("an answer");
        if answer[0] == 0xff {
            codes.push(u16::from_le_bytes([answer[1], answer[2]]));
            continue;
        }
        for _ in 0..4 {
            raw.read().await.expect("a row");
        }
    }
    assert!(
        codes.len() >= 4 && codes.iter().all(|code| *code == 8175),
        "{codes:?}"
    );
    assert_within_the_limit(&server, "what is kept and sent");
}

/// Any user may lower `tidb_mem_quota_query`, but raising it requires the privilege to set global variables.
#[tokio::test(flavor = "multi_thread")]
async fn unprivileged_users_cannot_raise_their_memory_quota() {
    let server = prepared(&[]).await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE USER u").await;
    run(&mut root, "GRANT SELECT ON test.* TO u").await;
    let mut user = connect_as(&server, "u").await;
    for text in [
        "SET tidb_mem_quota_query = 0",
        "SET tidb_mem_quota_query = -1",
        "SET SESSION tidb_mem_quota_query = 2000000000",
    ] {
        assert_eq!(refused(&mut user, text).await, 1227, "{text}");
        run(&mut root, text).await;
    }
    run(&mut user, "SET tidb_mem_quota_query = 10000000").await;
    let query = "SELECT JSON_LENGTH(JSON_ARRAYAGG(REPEAT(n, 5000))) FROM test.s";
    assert_eq!(refused(&mut user, query).await, 8175);
    run(&mut user, "SET tidb_mem_quota_query = DEFAULT").await;
    assert_eq!(number(&mut user, query).await, 1500);
    // A sort spills to disk when it exceeds the quota.
    run(&mut user, "SET tidb_mem_quota_query = 50000000").await;
    let sorted = "SELECT n FROM (SELECT n, REPEAT(n, 30000) c FROM test.s ORDER BY c LIMIT 1400, 1) x";
    let by_text = "SELECT n FROM test.s ORDER BY REPEAT(n, 3) LIMIT 1400, 1";
    assert_eq!(number(&mut user, sorted).await, number(&mut user, by_text).await);
    // Even with a raised quota, one statement cannot use all of the server's memory.
    let (code, text) = crate::support::code(
        &mut root,
        &format!("SELECT {}1", "REPEAT('a', 60000000), ".repeat(10)),
    )
    .await;
    assert!(
        code == 8175 && text.contains("tidb_mem_quota_query"),
        "{code} {text}"
    );
    let warned = "SELECT REGEXP_REPLACE(REPEAT('a', 1000000), 'a', REPEAT('b', 1000000))";
    assert_eq!(value(&mut root, warned).await, "NULL");
    assert_eq!(rows(&mut root, "SHOW WARNINGS").await[0][1], "1301");
    assert!(server.metric("ilmenite_memory_limit_bytes").await == LIMIT as f64);
    assert!(server.metric("ilmenite_memory_bytes").await > 0.0);
}
