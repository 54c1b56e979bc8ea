//! Tests `ilmenite migrate` with another Ilmenite as the source.

use std::collections::HashMap;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ilmenite_testkit::data_directory;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Opts};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::replication::{assert_same_rows, catch_up, replica_status, start_source};
use crate::support::{Server, admin_check, binary, code, output, rows, run, text, value, wait_until};

const PASSWORD: &str = "hush-Source-1";
/// The tables cover each way of copying: by integer ranges, by ranges of a collated composite key, by a
/// single query for an ENUM key, and from exact snapshots for a table without a key and for a cascade.
const SCHEMA: [&str; 10] = [
    "CREATE DATABASE shop",
    "USE shop",
    "CREATE TABLE ledger (id INT AUTO_INCREMENT PRIMARY KEY, token VARCHAR(20) UNIQUE, f FLOAT, KEY (f))",
    "CREATE TABLE names (a VARCHAR(9) COLLATE utf8mb4_general_ci, b INT, n INT, PRIMARY KEY (a, b))",
    "CREATE TABLE kinds (e ENUM('z', 'a') PRIMARY KEY, n INT, at TIMESTAMP NULL, UNIQUE KEY (n))",
    "CREATE TABLE keyless (n INT)",
    "CREATE TABLE parent (id INT AUTO_INCREMENT PRIMARY KEY)",
    "CREATE TABLE child (id INT PRIMARY KEY, p INT, FOREIGN KEY (p) REFERENCES parent(id) ON DELETE CASCADE)",
    "CREATE VIEW tokens AS SELECT token FROM ledger",
    "INSERT INTO kinds VALUES ('z', 1, '2020-06-01 12:00:00'), ('a', 2, NULL)",
];
/// The rows of `names` in a throttled import. They fill more than one batch, because the first never waits.
const THROTTLED_ROWS: u32 = 10_000;
/// At this speed, the import of `names` takes minutes, and that of each other table a few seconds at most.
const THROTTLE: &str = "SET GLOBAL tidb_ddl_reorg_max_write_speed = 128";
const TABLES: [&str; 6] = ["ledger", "names", "kinds", "keyless", "parent", "child"];

async fn create_shop(conn: &mut Conn, name_rows: u32) {
    for sql in SCHEMA {
        run(conn, sql).await;
    }
    let name = |n: u32| format!("('{}{}', {n}, 0)", ["a", "B", "é", "Z"][n as usize % 4], n % 7);
    let names: Vec<String> = (0..name_rows).map(name).collect();
    run(conn, &format!("INSERT INTO names VALUES {}", names.join(", "))).await;
    run(conn, "ANALYZE TABLE names").await;
    run(
        conn,
        &format!("CREATE USER mover IDENTIFIED WITH mysql_native_password BY '{PASSWORD}'"),
    )
    .await;
    run(conn, "GRANT ALL ON *.* TO mover").await;
}

fn command(source: &Server, target: &Server, args: &[&str]) -> Command {
    let mut command = binary();
    command.env(
        "ILMENITE_FROM",
        format!("mysql://mover:{PASSWORD}@{}", source.address()),
    );
    command.arg("migrate").args(args);
    command.args(["--port", &target.address().port().to_string()]);
    command
}

/// Runs `ilmenite migrate`, checks its exit code, and returns its output.
async fn migrate(source: &Server, target: &Server, args: &[&str], exit_code: i32) -> String {
    let (status, said) = output(command(source, target, args), 300).await;
    assert_eq!(status, Some(exit_code), "{args:?}: {said}");
    assert!(!said.contains(PASSWORD), "{said}");
    said
}

/// Waits until the newest job's `column` contains `wanted`.
async fn wait_for_job(target: &Server, column: &str, wanted: &str) {
    let (conn, deadline) = (
        &mut target.connect().await,
        Instant::now() + Duration::from_secs(120),
    );
    loop {
        let row: Option<mysql_async::Row> = conn.query_first("ADMIN SHOW MIGRATIONS").await.unwrap();
        let job: HashMap<String, String> = row.map_or_else(HashMap::new, |row| {
            let columns = row.columns();
            let names = columns.iter().map(|column| column.name_str().into_owned());
            names.zip(row.unwrap().iter().map(text)).collect()
        });
        if job.get(column).is_some_and(|found| found.contains(wanted)) {
            return;
        }
        assert!(Instant::now() < deadline, "{column} is not '{wanted}': {job:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits for the import of `names` and returns its job id. Later imports are not throttled.
async fn wait_for_throttled_import(target: &Server) -> String {
    let import = || async {
        let objects = rows(&mut target.connect().await, "ADMIN SHOW MIGRATION OBJECTS").await;
        let names = objects.into_iter().find(|object| object[0] == "shop.names");
        names.map(|names| names[5].clone()).filter(|job| job != "NULL")
    };
    wait_for_job(target, "ACTIVITY", "copying shop.names").await;
    wait_until(120, "the import has begun", || async { import().await.is_some() }).await;
    run(
        &mut target.connect().await,
        "SET GLOBAL tidb_ddl_reorg_max_write_speed = 0",
    )
    .await;
    import().await.unwrap()
}

/// Writes to all tables until `stop` fires, and tolerates every error. Returns the tokens of the transactions
/// that were acknowledged.
fn write(server: &Server, label: &'static str, stop: &CancellationToken) -> JoinHandle<Vec<String>> {
    let (opts, stop) = (Opts::from(server.opts()), stop.clone());
    tokio::spawn(async move {
        let (mut acknowledged, mut connection) = (Vec::new(), None);
        for n in 1_u32.. {
            if stop.is_cancelled() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(60)).await;
            if connection.is_none() {
                connection = Conn::new(opts.clone()).await.ok();
            }
            let Some(conn) = &mut connection else { continue };
            let id = n % 4 + 1;
            let sql = format!(
                "BEGIN; INSERT INTO shop.ledger (token, f) VALUES ('{label}{n}', {n} / 7); \
                 UPDATE shop.names SET n = n + 1 WHERE a = 'a0' AND b = 0; \
                 UPDATE shop.kinds SET n = -n ORDER BY n; INSERT INTO shop.keyless VALUES ({n} % 3); \
                 DELETE FROM shop.parent WHERE id = {id}; INSERT INTO shop.parent VALUES ({id}); \
                 REPLACE INTO shop.child VALUES ({n} % 9, {id}); COMMIT"
            );
            let mut is_committed = true;
            for statement in sql.split("; ") {
                is_committed = is_committed && conn.query_drop(statement).await.is_ok();
            }
            match is_committed {
                true => acknowledged.push(format!("{label}{n}")),
                false if conn.query_drop("ROLLBACK").await.is_ok() => {}
                false => connection = None,
            }
        }
        acknowledged
    })
}

async fn assert_same_tables(old: &mut Conn, new: &mut Conn) {
    catch_up(old, new).await;
    for table in TABLES {
        assert_same_rows(old, new, &format!("shop.{table}")).await;
        admin_check(new, &format!("shop.{table}")).await;
    }
}

/// Runs a statement on the source that the replica skips.
async fn run_unreplicated(old: &mut Conn, new: &mut Conn, sql: &str) {
    catch_up(old, new).await;
    run(new, "STOP REPLICA").await;
    run(old, sql).await;
    run(new, "SET GLOBAL sql_replica_skip_counter = 1").await;
    run(new, "START REPLICA").await;
}

async fn wait_for_token(server: &Server, pattern: &str) {
    let sql = format!("SELECT 1 FROM shop.ledger WHERE token LIKE '{pattern}' LIMIT 1");
    let has_token = || async { !rows(&mut server.connect().await, &sql).await.is_empty() };
    wait_until(120, pattern, has_token).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_follows_verifies_cuts_over_and_falls_back_without_losing_a_write() {
    let (source, mut target) = tokio::join!(start_source(&[]), start_source(&[]));
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    create_shop(old, 4200).await;
    run(
        old,
        "CREATE USER app IDENTIFIED WITH mysql_native_password BY 'of-app'",
    )
    .await;
    run(old, "GRANT SELECT ON shop.* TO app").await;
    // The copy must not depend on the time zone of new sessions, which differs from that of `old` and `new`.
    run(old, "SET GLOBAL time_zone = '+05:45'").await;

    let stop = CancellationToken::new();
    let writer = write(&source, "a", &stop);
    let said = migrate(&source, &target, &["--follow", "--accounts", "shop"], 0).await;
    assert!(
        said.contains("shop.names: 4200 rows copied") && said.contains("is following"),
        "{said}"
    );
    assert_eq!(
        migrate(&source, &target, &["verify"], 0)
            .await
            .matches(": equal")
            .count(),
        6
    );
    stop.cancel();
    let mut acknowledged = writer.await.unwrap();
    assert_same_tables(old, new).await;
    assert_eq!(rows(new, "SHOW INDEX FROM shop.ledger").await.len(), 3);
    assert_eq!(code(new, "DELETE FROM shop.ledger").await.0, 1290);
    let app = target
        .opts()
        .user(Some("app"))
        .pass(Some("of-app"))
        .db_name(Some("shop"));
    run(&mut target.connect_with(app).await, "SELECT * FROM kinds").await;

    run_unreplicated(old, new, "INSERT INTO names VALUES ('planted', 1, 1)").await;
    assert!(
        migrate(&source, &target, &["verify"], 1)
            .await
            .contains("shop.names: DIFFERENT")
    );
    assert!(
        migrate(&source, &target, &["cut-over", "--yes"], 1)
            .await
            .contains("obstacle: shop.names")
    );
    run_unreplicated(old, new, "DELETE FROM names WHERE a = 'planted'").await;
    migrate(&source, &target, &["verify"], 0).await;
    assert!(
        migrate(&source, &target, &["cut-over"], 1)
            .await
            .contains("nothing was changed")
    );

    // A source that cannot reach this server takes writes again.
    let unreachable = format!("127.0.0.1:{}", crate::support::reserve_port());
    let said = migrate(
        &source,
        &target,
        &["cut-over", "--yes", "--advertise", &unreachable],
        1,
    )
    .await;
    assert!(said.contains("the cut-over was reverted"), "{said}");
    assert!(replica_status(old).await.is_empty());
    // The counter on the source is now above every value that the log has shown.
    run(old, "BEGIN; INSERT INTO parent VALUES (500000); ROLLBACK").await;

    // Each switch waits for an open transaction, and meanwhile this server crashes.
    let stop = CancellationToken::new();
    let writers = [write(&source, "old", &stop), write(&target, "new", &stop)];
    run(old, "BEGIN; INSERT INTO ledger (token) VALUES ('open on old')").await;
    run(new, "ADMIN CUT OVER MIGRATION WITH timeout = 120").await;
    wait_for_job(&target, "ACTIVITY", "stopping writes on the source").await;
    target.kill();
    if old.query_drop("COMMIT").await.is_ok() {
        acknowledged.push("open on old".into());
    }
    // The crash may have preceded or interrupted this statement, and a cut-over resumes only if it took effect.
    run(&mut source.connect().await, "SET GLOBAL super_read_only = ON").await;
    target.restart().await;
    wait_for_job(&target, "STATE", "cut over").await;
    assert_eq!(code(old, "DELETE FROM ledger").await.0, 1290);
    wait_for_token(&source, "new%").await;
    let new = &mut target.connect().await;
    run(new, "INSERT INTO shop.parent VALUES (NULL)").await;
    assert!(new.last_insert_id() > Some(500_000));

    run(
        new,
        "BEGIN; INSERT INTO shop.ledger (token) VALUES ('open on new')",
    )
    .await;
    run(
        &mut target.connect().await,
        "ADMIN FALL BACK MIGRATION WITH timeout = 3000",
    )
    .await;
    wait_for_job(&target, "ACTIVITY", "this server's open transactions").await;
    target.kill();
    target.restart().await;
    wait_for_job(&target, "STATE", "following").await;
    let new = &mut target.connect().await;
    assert_eq!(code(new, "DELETE FROM shop.ledger").await.0, 1290);
    // New connections have the time zone that the cut-over has adopted.
    run(old, "SET time_zone = DEFAULT").await;
    run(old, "INSERT INTO ledger (token) VALUES ('back')").await;
    stop.cancel();
    for writer in writers {
        acknowledged.extend(writer.await.unwrap());
    }
    assert_same_tables(old, new).await;
    let stored = rows(old, "SELECT token FROM ledger ORDER BY id").await.concat();
    acknowledged.retain(|token| !stored.contains(token));
    assert_eq!(acknowledged, [""; 0], "acknowledged writes were lost");
    let is_new = |token: &String| token.starts_with("new");
    let changes = stored
        .windows(2)
        .filter(|pair| is_new(&pair[0]) != is_new(&pair[1]));
    assert_eq!(
        changes.count(),
        2,
        "the servers did not take writes in turn: {stored:?}"
    );

    // A client that leaves its transaction open is disconnected, and does not prevent the fall-back.
    migrate(&source, &target, &["cut-over", "--yes", "--timeout=300"], 0).await;
    let idle = &mut target.connect().await;
    run(idle, "BEGIN; DELETE FROM shop.kinds").await;
    migrate(&source, &target, &["fall-back", "--yes", "--timeout=120"], 0).await;
    assert!(idle.query_drop("COMMIT").await.is_err());
    assert_same_tables(old, new).await;

    assert!(
        migrate(&source, &target, &["cancel"], 0)
            .await
            .contains("cancelled")
    );
    run(new, "DELETE FROM shop.keyless").await;
    assert!(!target.log().contains(PASSWORD) && !source.log().contains(PASSWORD));
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_survives_crashes_and_repeats_only_a_table_whose_definition_changes() {
    let (mut source, mut target) = tokio::join!(start_source(&[]), start_source(&[]));
    let old = &mut source.connect().await;
    create_shop(old, THROTTLED_ROWS).await;
    run(&mut target.connect().await, THROTTLE).await;
    let mut client = command(&source, &target, &["--follow", "shop"]);
    let mut client = client
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let import = wait_for_throttled_import(&target).await;
    client.kill().and_then(|()| client.wait()).unwrap();
    target.kill();
    source.kill();
    source.restart().await;

    // These changes concern tables that have already been copied. The definition ends as it began.
    let old = &mut source.connect().await;
    run(old, "INSERT INTO shop.ledger (token) VALUES ('during the copy')").await;
    run(old, "ALTER TABLE shop.kinds ADD COLUMN x INT").await;
    run(old, "ALTER TABLE shop.kinds DROP COLUMN x").await;
    target.restart().await;
    let new = &mut target.connect().await;
    run(new, &format!("ADMIN ALTER DDL JOBS {import} MAX_WRITE_SPEED = 0")).await;
    let said = migrate(&source, &target, &["--follow", "shop"], 0).await;
    assert!(said.contains("Migration 1 is following"), "{said}");
    assert_eq!(target.log().matches("will be copied again").count(), 1);
    let resumed = format!("SELECT STATE FROM information_schema.ddl_jobs WHERE JOB_ID = {import}");
    assert_eq!(value(new, &resumed).await, "synced");
    run(old, "ALTER TABLE shop.ledger DROP INDEX f").await;
    assert_same_tables(old, new).await;
    assert!(
        migrate(&source, &target, &["--follow", "test"], 1)
            .await
            .contains("migration 1 is in progress")
    );
    assert!(
        migrate(&source, &target, &["status"], 0)
            .await
            .contains("following")
    );
    assert!(
        !rows(new, "ADMIN SHOW DDL JOBS 100")
            .await
            .concat()
            .concat()
            .contains(PASSWORD)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_without_replication_resumes_with_a_new_snapshot() {
    let (source, mut target) = tokio::join!(Server::start(), start_source(&[]));
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    create_shop(old, THROTTLED_ROWS).await;
    assert!(
        migrate(&source, &target, &["--follow", "shop"], 1)
            .await
            .contains("log")
    );
    run(new, "CREATE USER plain").await;
    let plain = &mut target
        .connect_with(target.opts().user(Some("plain")).db_name(None::<String>))
        .await;
    let create = format!(
        "ADMIN CREATE MIGRATION FROM 'mysql://root@{}' DATABASES shop",
        source.address()
    );
    assert_eq!(code(plain, &create).await.0, 1227);

    run(new, THROTTLE).await;
    run(new, &create).await;
    wait_for_throttled_import(&target).await;
    target.kill();
    run(old, "UPDATE kinds SET n = n + 10").await;
    target.restart().await;
    wait_for_job(&target, "STATE", "finished").await;
    let new = &mut target.connect().await;
    for table in TABLES {
        assert_same_rows(old, new, &format!("shop.{table}")).await;
    }
    let objects = rows(new, "ADMIN SHOW MIGRATION OBJECTS").await.concat().concat();
    assert_eq!(objects.matches(": equal").count(), 6, "{objects}");
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_store_does_not_continue_a_migration() {
    let archive = data_directory();
    let uri = format!("file://{}", archive.path().display());
    let shipping = ["--ship-to", &uri, "--ship", "sync"];
    let (source, mut target) = tokio::join!(start_source(&[]), Server::with_args(&shipping));
    let old = &mut source.connect().await;
    run(old, "CREATE TABLE t (id INT PRIMARY KEY)").await;
    let from = format!("mysql://root@{}", source.address());
    migrate(&source, &target, &["--follow", "test", "--from", &from], 0).await;
    target.stop().await;

    let (mut copy, mut restore) = (Server::stopped(None, &[]), binary());
    restore
        .args(["restore-store", &uri, "--store"])
        .arg(copy.data_dir());
    let (status, printed) = output(restore, 120).await;
    assert_eq!(status, Some(0), "{printed}");
    copy.restart().await;
    let said = migrate(&source, &copy, &["status"], 0).await;
    assert!(said.contains("failed") && said.contains("restored"), "{said}");
    let (old, new) = (&mut source.connect().await, &mut copy.connect().await);
    assert_eq!(replica_status(new).await["Replica_IO_Running"], "No");
    run(old, "INSERT INTO t VALUES (1)").await;
    run(new, "START REPLICA").await;
    catch_up(old, new).await;
    assert_eq!(rows(new, "SELECT id FROM t").await, [["1"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn json_decimal_that_was_copied_as_text_does_not_stop_the_replica() {
    let (source, target) = tokio::join!(start_source(&[]), Server::start());
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    run(
        old,
        "CREATE TABLE t (id INT PRIMARY KEY, d JSON); CREATE TABLE keyless (id INT, d JSON)",
    )
    .await;
    run(
        old,
        "INSERT INTO t VALUES (1, JSON_ARRAY(1.50)); INSERT INTO keyless SELECT * FROM t",
    )
    .await;
    let from = format!("mysql://root@{}", source.address());
    migrate(&source, &target, &["--follow", "test", "--from", &from], 0).await;
    run(old, "UPDATE t SET id = 2; UPDATE keyless SET id = 2").await;
    catch_up(old, new).await;
    assert_eq!(
        rows(new, "SELECT t.id, keyless.id FROM t, keyless").await,
        [["2", "2"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn vector_whose_bytes_read_as_text_is_copied_unchanged() {
    let (source, target) = tokio::join!(start_source(&[]), Server::start());
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    run(old, "CREATE TABLE t (id INT PRIMARY KEY, v VECTOR(1))").await;
    run(old, "INSERT INTO t VALUES (1, _binary'[12]')").await;
    let from = format!("mysql://root@{}", source.address());
    migrate(&source, &target, &["--follow", "test", "--from", &from], 0).await;
    assert_eq!(rows(new, "SELECT HEX(v) FROM t").await, [["5B31325D"]]);
}
