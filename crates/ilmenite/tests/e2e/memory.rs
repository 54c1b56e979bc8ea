//! Tests that an index build's memory use is bounded regardless of the row count. The bound is the build's
//! memory budget plus a fixed allowance for the rest of the server (block cache, write buffers and
//! connections).

use std::time::{Duration, Instant};

use ilmenite_testkit::by_tier;

use crate::support::load::{TABLE, create};
use crate::support::{Server, admin_check, job, run, value, within};

const BUDGET_BYTES: u64 = 256 << 20;
/// The allowance for the rest of the server: 256 MiB for the default block cache, 256 MiB for write buffers
/// and flushes, and the remainder for the program itself.
const BASE_BYTES: u64 = 640 << 20;

const BUILDS: [&str; 2] = [
    "ALTER TABLE w ADD INDEX i_c (c, s), ADD INDEX i_k (k)",
    "ALTER TABLE w ADD UNIQUE INDEX u_u (u)",
];

/// Returns the peak resident memory of a freshly started server while it builds indexes on `count` rows.
async fn peak_bytes(count: i64) -> u64 {
    let mut server = Server::start().await;
    let mut conn = server.connect().await;
    create(&mut conn, count).await;
    // Restart so that the memory used for loading the rows is not counted.
    drop(conn);
    server.stop().await;
    server.restart().await;
    let mut conn = server.connect().await;
    let uri = server.objects_uri();
    run(
        &mut conn,
        &format!("SET GLOBAL ilmenite_ddl_memory_budget = {BUDGET_BYTES}"),
    )
    .await;
    run(&mut conn, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'")).await;
    let before = server.peak_resident_bytes();
    for ddl in BUILDS {
        job::run_unaided(&server, &mut conn, ddl).await;
    }
    let peak = server.peak_resident_bytes();
    println!(
        "{count} rows: {} MiB before the builds, at most {} MiB with a budget of {} MiB",
        before >> 20,
        peak >> 20,
        BUDGET_BYTES >> 20
    );
    job::assert_no_objects(&server);
    admin_check(&mut conn, TABLE).await;
    peak
}

async fn assert_bounded(counts: &[i64]) {
    for &count in counts {
        let peak = peak_bytes(count).await;
        assert!(
            peak <= BUDGET_BYTES + BASE_BYTES,
            "{count} rows took {} MiB",
            peak >> 20
        );
    }
}

/// Guards against a build that runs out of memory while merging, or whose buffers are not counted against the
/// memory limit.
#[tokio::test(flavor = "multi_thread")]
async fn index_build_stays_within_its_memory_budget() {
    within(600, "the builds", assert_bounded(&[by_tier(10_000, 50_000)])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (ten minutes)"]
async fn soak_builds_on_ten_million_rows_stay_within_their_memory_budget() {
    within(
        3600,
        "the builds",
        assert_bounded(&[1_000_000, 3_000_000, 10_000_000]),
    )
    .await;
}

const TABLES: usize = 2_000;
const OPEN_WITHIN: Duration = Duration::from_secs(5);
const OPEN_BYTES: u64 = 1 << 30;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (four minutes)"]
async fn soak_thousands_of_tables_open_in_seconds() {
    within(1200, "the tables", async {
        let mut server = Server::start().await;
        let mut conn = server.connect().await;
        for table in 0..TABLES {
            let columns = "id INT PRIMARY KEY, a INT, b VARCHAR(50), c INT, KEY (a), KEY (b), KEY (c)";
            run(&mut conn, &format!("CREATE TABLE t{table} ({columns})")).await;
            run(&mut conn, &format!("INSERT INTO t{table} VALUES (1, 1, 'x', 2), (2, 3, 'y', {table})")).await;
        }
        for killed in [false, true] {
            match killed {
                true => server.kill(),
                false => server.stop().await,
            }
            let began = Instant::now();
            server.restart().await;
            let mut conn = server.connect().await;
            let open = began.elapsed();
            for table in 0..TABLES {
                let c = value(&mut conn, &format!("SELECT c FROM t{table} WHERE a = 3")).await;
                assert_eq!(c, table.to_string());
            }
            let peak = server.peak_resident_bytes();
            println!(
                "{TABLES} tables with three indexes each open in {open:.2?} (killed: {killed}), {} MiB once all were read",
                peak >> 20
            );
            assert!(open <= OPEN_WITHIN && peak <= OPEN_BYTES);
        }
    })
    .await;
}
