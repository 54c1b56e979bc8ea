//! Tests storage failures: corrupted reads, unusual object prefixes, lost leases, truncated journals and full
//! disks.

use std::path::PathBuf;
#[cfg(target_os = "linux")]
use std::process::Command;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use rand::distr::Alphanumeric;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::{Cluster, lease, lease_arg};
use crate::support::load::{TABLE, create};
use crate::support::s3::S3;
use crate::support::{Server, admin_check, code, files_below, job, number, output, refused, run, within};

/// Guards against one flipped bit in a read from object storage failing an index build.
#[tokio::test(flavor = "multi_thread")]
async fn corrupted_object_storage_reads_are_retried() {
    within(600, "the build", async {
        let server = Server::with_small_slots().await;
        let s3 = S3::unreliable().await;
        let mut conn = server.connect().await;
        create(&mut conn, 120_000).await;
        run(
            &mut conn,
            &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", s3.uri()),
        )
        .await;
        let probed = s3.reads();
        job::run_unaided(&server, &mut conn, "ALTER TABLE w ADD INDEX i (c, s)").await;
        assert!(s3.reads() > probed + 4, "nothing was read from object storage");
        admin_check(&mut conn, TABLE).await;
        assert_eq!(
            number(&mut conn, "SELECT COUNT(*) FROM w USE INDEX (i)").await,
            120_000
        );
    })
    .await;
}

/// Guards against rejecting S3 prefixes that contain `~ * % ? # { }` or non-ASCII characters.
#[tokio::test(flavor = "multi_thread")]
async fn storage_uri_prefix_may_contain_special_characters() {
    within(600, "the prefixes", async {
        let server = Server::start().await;
        let s3 = S3::start(&[]).await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY, b INT)").await;
        run(&mut conn, "INSERT INTO t VALUES (1, 1), (2, 2)").await;
        for prefix in [
            "~me/a*b",
            "100%/what%3F/%2541",
            "{x}#y/[z]^`|",
            "größe/数据/with a space",
            "a=b&c+d;e,f@g$h",
        ] {
            let uri = s3.uri_below(prefix);
            run(&mut conn, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'")).await;
            run(&mut conn, "ALTER TABLE t ADD INDEX i (b)").await;
            assert_eq!(
                job::newest(&mut conn).await.job_type,
                "add index /* ingest cloud */"
            );
            run(&mut conn, "ALTER TABLE t DROP INDEX i").await;
            assert!(s3.objects().is_empty(), "{prefix}: {:?}", s3.objects());
        }
    })
    .await;
}

/// Returns how long a node is frozen, which is longer than its lease.
fn standstill() -> Duration {
    lease() + Duration::from_secs(3)
}

/// Guards against a standalone node losing its lease when it is starved of CPU time.
#[tokio::test(flavor = "multi_thread")]
async fn standalone_node_keeps_its_lease_while_frozen() {
    within(600, "the test", async {
        let server = Server::with_args(&[&lease_arg()]).await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY)").await;
        run(&mut conn, "BEGIN").await;
        run(&mut conn, "INSERT INTO t VALUES (1)").await;
        server.signal("STOP");
        tokio::time::sleep(standstill()).await;
        server.signal("CONT");
        run(&mut conn, "INSERT INTO t VALUES (2)").await;
        run(&mut conn, "COMMIT").await;
        run(&mut conn, "ALTER TABLE t ADD COLUMN b INT").await;
        assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 2);
        assert_eq!(server.metric("ilmenite_catalog_leases_lost_total").await, 0.0);
    })
    .await;
}

/// A cluster node that is frozen for longer than its lease must fail its open transactions with an error that
/// says so.
#[tokio::test(flavor = "multi_thread")]
async fn lost_lease_is_reported_to_open_transactions() {
    within(600, "the test", async {
        let cluster = Cluster::start(2, &[], &[&lease_arg()]).await;
        let mut other = cluster.nodes[0].connect().await;
        run(&mut other, "CREATE TABLE t (a INT PRIMARY KEY)").await;
        // Freeze the node that is not the DDL owner. The owner cannot miss a schema change while frozen, so
        // it would be allowed to continue its transactions.
        let frozen = &cluster.nodes[1 - cluster.owner(&mut other).await];
        let mut conn = frozen.connect().await;
        run(&mut conn, "BEGIN").await;
        run(&mut conn, "INSERT INTO t VALUES (1)").await;
        let mut reader = frozen.connect().await;
        run(&mut reader, "BEGIN").await;
        assert_eq!(number(&mut reader, "SELECT COUNT(*) FROM t").await, 0);
        frozen.signal("STOP");
        tokio::time::sleep(standstill()).await;
        frozen.signal("CONT");
        // After the lease is lost, even reads must fail. An index in the transaction's outdated schema may
        // have been dropped and emptied, which would give a wrong empty result.
        for (conn, statement) in [(&mut reader, "SELECT COUNT(*) FROM t"), (&mut conn, "COMMIT")] {
            let (code, text) = code(conn, statement).await;
            assert_eq!(code, 8027, "{statement}: {text}");
            assert!(text.contains("lost its lease"), "{text}");
        }
        // Retry until the node has rejoined the cluster.
        while conn.query_drop("REPLACE INTO t VALUES (2)").await.is_err() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 1);
    })
    .await;
}

/// Returns the path of the newest journal file and the number of bytes written to it.
fn journal(server: &Server) -> (PathBuf, usize) {
    let files = files_below(&server.data_dir()).into_iter();
    let journals = files.filter(|file| file.extension().is_some_and(|e| e == "jnl"));
    let number = |file: &PathBuf| file.file_stem()?.to_str()?.parse::<u64>().ok();
    let newest = journals.max_by_key(number).expect("a journal");
    let bytes = std::fs::read(&newest).expect("the journal");
    let used = bytes.iter().rposition(|&byte| byte != 0).expect("entries") + 1;
    (newest, used)
}

/// Guards against silently opening a store whose journal has lost acknowledged commits from its end.
#[tokio::test(flavor = "multi_thread")]
async fn truncated_journal_is_refused() {
    within(600, "the test", async {
        let mut server = Server::start().await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY)").await;
        let (_, before) = journal(&server);
        run(&mut conn, "INSERT INTO t VALUES (1)").await;
        run(&mut conn, "CREATE USER somebody").await;
        server.kill();

        let (file, used) = journal(&server);
        assert!(before < used, "what was acknowledged is in the journal");
        let whole = std::fs::read(&file).expect("the journal");
        let cut = |at: usize| whole[..at].to_vec();
        let zeroed = |at: usize| {
            let mut damaged = whole.clone();
            damaged[at..].fill(0);
            damaged
        };
        for damaged in [cut(before), zeroed(before), cut(used - 10), zeroed(used - 10)] {
            std::fs::write(&file, damaged).expect("the journal is written");
            let (code, text) = output(server.command(), 60).await;
            assert_eq!(code, Some(1), "{text}");
            assert!(text.contains("were synced"), "{text}");
        }
        std::fs::write(&file, whole).expect("the journal is written");
        server.restart().await;
        let mut conn = server.connect().await;
        assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 1);
        run(&mut conn, "DROP USER somebody").await;
    })
    .await;
}

/// When the disk is full, reads and deletes must still work so that space can be freed.
#[tokio::test(flavor = "multi_thread")]
async fn full_store_allows_reads_and_deletes() {
    within(600, "the test", async {
        let mut server = Server::start().await;
        let mut conn = server.connect().await;
        for table in ["deleted", "truncated", "dropped"] {
            run(
                &mut conn,
                &format!("CREATE TABLE {table} (a INT PRIMARY KEY, b INT, KEY (b))"),
            )
            .await;
            run(&mut conn, &format!("INSERT INTO {table} VALUES (1, 1), (2, 2)")).await;
        }
        server.stop().await;
        // Set `--reserve-bytes` to 4/3 of the free disk space. The store then counts as full, but deletes are
        // still allowed, because more than half of the reserve is free.
        let free = rustix::fs::statvfs(server.dir()).expect("the disk");
        let reserve = (free.f_bavail * free.f_frsize / 3 * 4).to_string();
        server.set_args(&["--reserve-bytes", &reserve]);
        server.restart().await;
        let mut conn = server.connect().await;
        assert_eq!(number(&mut conn, "SELECT SUM(b) FROM deleted").await, 3);
        for text in ["INSERT INTO deleted VALUES (3, 3)", "UPDATE deleted SET b = 5"] {
            assert_eq!(refused(&mut conn, text).await, 1021, "{text}");
        }
        run(&mut conn, "DELETE FROM deleted WHERE a = 1").await;
        run(&mut conn, "BEGIN").await;
        run(&mut conn, "DELETE FROM deleted").await;
        run(&mut conn, "COMMIT").await;
        run(&mut conn, "TRUNCATE TABLE truncated").await;
        run(&mut conn, "DROP TABLE dropped").await;
        for table in ["deleted", "truncated"] {
            assert_eq!(
                number(&mut conn, &format!("SELECT COUNT(*) FROM {table}")).await,
                0
            );
            admin_check(&mut conn, table).await;
        }
    })
    .await;
}

/// Limits the size of the files that the server may write, which simulates a full disk.
#[cfg(target_os = "linux")]
fn limit_files(server: &Server, bytes: &str) {
    let limited = Command::new(crate::support::required_program(&["prlimit"]))
        .args(["--pid", &server.pid().to_string()])
        .arg(format!("--fsize={bytes}"))
        .status();
    assert!(limited.expect("prlimit runs").success());
}

/// Guards against a server that stays unusable after its disk was temporarily full.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs prlimit"]
async fn reads_continue_and_the_server_recovers_after_a_failed_write() {
    within(600, "the test", async {
        let mut server = Server::start().await;
        let mut conn = server.connect().await;
        run(&mut conn, "CREATE TABLE t (a INT PRIMARY KEY, b LONGTEXT)").await;
        // Use incompressible data so that the journal exceeds the file size limit while the server's log
        // stays below it.
        let letters = StdRng::seed_from_u64(1).sample_iter(Alphanumeric);
        let text: String = letters.take(4_000_000).map(char::from).collect();
        run(&mut conn, &format!("INSERT INTO t VALUES (1, '{text}')")).await;
        limit_files(&server, "2000000:unlimited");
        let mut failed = 0;
        while failed < 3 {
            let done = conn.query_drop("INSERT INTO t VALUES (2, 'y')").await;
            assert!(done.is_err(), "written beyond the limit");
            failed += 1;
        }
        // The store persists an upper bound for its timestamps, and cannot advance that bound while writes
        // fail. Reads must keep working even after the clock has passed the bound.
        for _ in 0..30 {
            assert_eq!(
                number(&mut conn, "SELECT LENGTH(b) FROM t WHERE a = 1").await,
                4_000_000
            );
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let mut newcomer = server.connect().await;
        assert_eq!(number(&mut newcomer, "SELECT COUNT(*) FROM t").await, 1);

        let logged = server.log_bytes();
        limit_files(&server, "unlimited:unlimited");
        server.ready(logged).await;
        let mut conn = server.connect().await;
        run(&mut conn, "REPLACE INTO t VALUES (2, 'y')").await;
        assert_eq!(number(&mut conn, "SELECT COUNT(*) FROM t").await, 2);
        admin_check(&mut conn, "t").await;
        server.stop().await;
    })
    .await;
}
