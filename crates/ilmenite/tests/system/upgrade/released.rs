//! Tests opening a data directory, a backup and a shipped log that `scripts/released-data` wrote with
//! each released revision.
//!
//! The jobs in a fixture have time limits that pass as it gets older, so no test may assume that a job is
//! still paused or still has its snapshot.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, OptsBuilder};

use crate::support::upgrade::{texts, unpack};
use crate::support::{Server, admin_check, binary, code, job, number, output, rows, run, value};

const OF_522E1820: &str = "released-522e1820.tar.zst";
pub(super) const OF_4ED2B29B: &str = "released-4ed2b29b.tar.zst";
pub(super) const OF_9D3EFB69: &str = "released-9d3efb69.tar.zst";
pub(super) const OF_A864B524: &str = "released-a864b524.tar.zst";
/// The value of `--ship-to` with which the fixture was written.
const LOG: &str = "file:///proc/self/cwd/log";

/// The tables with an unfinished ALTER TABLE, each with the text that the job adds to SHOW CREATE TABLE. All
/// have the same rows as the table `original`.
const ALTERED: [(&str, &str); 12] = [
    ("add_index", " KEY `added` (`pad`)"),
    ("add_unique", "UNIQUE KEY `added` (`pad`)"),
    ("global_index", "GLOBAL"),
    ("modify_column", "`n` varchar(10)"),
    ("stored_column", "STORED"),
    ("repartition", "PARTITIONS 3"),
    ("multi_clause", "`n` bigint NOT NULL"),
    ("postponed", " KEY `added` (`pad`)"),
    ("paused_by_admin", " KEY `added` (`pad`)"),
    ("add_check", "CONSTRAINT `added` CHECK"),
    ("add_foreign_key", "CONSTRAINT `added` FOREIGN KEY"),
    ("narrow_column", "`n` tinyint NOT NULL"),
];
/// The tables with an unfinished IMPORT INTO, each with its number of rows before the import.
const IMPORTED: [(&str, usize); 2] = [("import_empty", 0), ("import_in_place", 10)];

/// Returns a stopped server whose directory holds the unpacked fixture.
pub(super) fn fixture(archive: &str, args: &[&str]) -> Server {
    // The data directories of the fixtures ship their log.
    let ending = (!args.contains(&"--ship-to")).then_some("--ship=off");
    let mut server = Server::stopped(None, &[args, ending.as_slice()].concat());
    server.set_zone("UTC");
    unpack(archive, server.dir());
    server
}

/// Returns a stopped server that has the fixture's backup and log, but no data directory.
pub(super) fn fixture_without_data(archive: &str) -> Server {
    let server = fixture(archive, &[]);
    std::fs::remove_dir_all(server.data_dir()).expect("the data directory is removed");
    server
}

/// Starts the server with the fixture as its working directory, where the stored URIs expect their files.
pub(super) async fn start(server: &mut Server) -> Conn {
    server.run_in_own_dir();
    server.restart().await;
    server.connect().await
}

pub(super) fn uri(server: &Server, name: &str) -> String {
    format!("file://{}", server.dir().join(name).display())
}

pub(super) fn expected(server: &Server, name: &str) -> String {
    std::fs::read_to_string(server.dir().join("expected").join(name)).expect("the fixture has the file")
}

/// Returns the recorded time for point-in-time recovery, in SQL's format.
pub(super) fn time_between_marks(server: &Server) -> String {
    let time = expected(server, "between-marks");
    time.trim().trim_end_matches('Z').replace('T', " ")
}

/// Runs the queries in `expected/NAME`, and compares their results with those of the released version.
pub(super) async fn assert_recorded_results(server: &Server, conn: &mut Conn, name: &str) {
    let text = format!("\n{}", expected(server, name).trim_end_matches('\n'));
    let cases: Vec<&str> = text.split("\n> ").skip(1).collect();
    assert!(!cases.is_empty(), "expected/{name} has no queries");
    for case in cases {
        let (query, result) = case.split_once('\n').unwrap_or((case, ""));
        let lines: Vec<String> = rows(conn, query).await.iter().map(|row| row.join("\t")).collect();
        assert_eq!(
            without_counter(&lines.join("\n")),
            without_counter(result),
            "{query}"
        );
    }
}

/// Removes the `AUTO_INCREMENT=n` table option before a comparison, because a restart skips the cached
/// AUTO_INCREMENT values and so changes `n`.
fn without_counter(text: &str) -> String {
    let words = text.split_inclusive(' ');
    words
        .filter(|word| !word.starts_with("AUTO_INCREMENT="))
        .collect()
}

/// Checks the definitions and rows of the database `shop`, and that its constraints and counters still work.
async fn check_shop(server: &Server, conn: &mut Conn) {
    assert_recorded_results(server, conn, "schema").await;
    for table in texts(conn, "SHOW TABLES FROM shop").await {
        if table != "seniors" && table != "tickets" {
            admin_check(conn, &format!("shop.{table}")).await;
        }
    }
    for (statement, error) in [
        (
            "INSERT INTO shop.customers (email) VALUES ('ANN@a.example')",
            1062,
        ),
        ("INSERT INTO shop.customers (email, age) VALUES ('kid', 9)", 3819),
        ("INSERT INTO shop.orders (id, customer) VALUES (9, 999)", 1452),
        ("INSERT INTO shop.by_range VALUES (3, 1)", 1062),
        ("UPDATE shop.seniors SET age = 20", 1369),
    ] {
        assert_eq!(code(conn, statement).await.0, error, "{statement}");
    }
    run(
        conn,
        "INSERT INTO shop.customers (email, age) VALUES ('di@c.example', 50)",
    )
    .await;
    let added = "SELECT id > 3, ticket > 110, domain, months FROM shop.customers WHERE age = 50";
    assert_eq!(texts(conn, added).await, ["1|1|c.example|600"]);
    run(conn, "DELETE FROM shop.customers WHERE id = 1").await;
    assert_eq!(
        texts(conn, "SELECT id FROM shop.orders ORDER BY id").await,
        ["3", "4"]
    );
}

/// Checks the accounts, global variables and bindings.
async fn check_settings(server: &Server, conn: &mut Conn) {
    assert_recorded_results(server, conn, "settings").await;
    // The stored SQL plan binding forbids the index `by_total` for the first query only.
    run(conn, "USE shop").await;
    for (columns, uses_index) in [("*", false), ("currency", true)] {
        let plan = texts(
            conn,
            &format!("EXPLAIN FORMAT = ROW SELECT {columns} FROM orders WHERE total = 20"),
        )
        .await;
        assert_eq!(plan.concat().contains("by_total"), uses_index, "{plan:?}");
    }
    run(conn, "USE test").await;
    for (user, forbidden) in [
        ("clerk", "UPDATE orders SET total = 0"),
        ("courier", "SELECT * FROM customers"),
    ] {
        let opts = OptsBuilder::from_opts(server.opts())
            .user(Some(user))
            .pass(Some(format!("{user} password")))
            .db_name(Some("shop"));
        let mut conn = server.connect_with(opts).await;
        run(&mut conn, "SELECT * FROM orders WHERE total = 20").await;
        assert_eq!(code(&mut conn, forbidden).await.0, 1142, "{user}");
    }
}

/// Writes to the tables that are being altered, resumes their jobs, and checks the results.
async fn finish_alters(conn: &mut Conn) {
    for table in ALTERED.map(|(table, _)| table).into_iter().chain(["original"]) {
        for statement in [
            format!("UPDATE {table} SET n = 8 - n, pad = CONCAT('new', id) WHERE id % 30 = 0"),
            format!("DELETE FROM {table} WHERE id % 50 = 2"),
            format!("INSERT INTO {table} (id, n, pad) VALUES (1001, 2, 'inserted by the new version')"),
        ] {
            run(conn, &statement).await;
        }
    }
    for (table, _) in ALTERED {
        let job = resume(conn, table).await;
        assert_eq!(job.state, "synced", "{job:?}");
    }
    check_altered_tables(conn).await;
}

/// Resumes the unfinished job on `table`, and returns it when it has ended.
pub(super) async fn resume(conn: &mut Conn, table: &str) -> job::Job {
    let all = job::jobs(conn, 0).await;
    let found = all.iter().find(|job| job.table == table && !job.is_over());
    let id = found
        .unwrap_or_else(|| panic!("no unfinished job on {table}: {all:?}"))
        .id;
    if table.starts_with("postponed") {
        run(conn, &format!("ADMIN COMPLETE DDL JOBS {id}")).await;
    } else {
        run(conn, &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0")).await;
    }
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let job = job::by_id(conn, id).await;
        if job.is_over() {
            return job;
        }
        assert!(Instant::now() < deadline, "the job does not finish: {job:?}");
        // Resume the job whenever it is paused, because it may not be paused at first. If its maintenance
        // window has opened and closed since the fixture was written, it runs briefly after the server starts
        // and then pauses again.
        if job.state == "paused" {
            run(conn, &format!("ADMIN RESUME DDL JOBS {id}")).await;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

pub(super) async fn contents(conn: &mut Conn, table: &str) -> Vec<String> {
    texts(conn, &format!("SELECT id, n, MD5(pad) FROM {table} ORDER BY id")).await
}

/// Asserts that the table has the 200 rows of the CSV files.
async fn assert_imported(conn: &mut Conn, table: &str) {
    let sql = format!(
        "SELECT COUNT(*), MIN(id), MAX(id), SUM(n = id % 7 + 1 AND pad = CONCAT(REPEAT('x', 2900), id))
         FROM {table}"
    );
    assert_eq!(texts(conn, &sql).await, ["200|1|200|200"], "{table}");
    admin_check(conn, table).await;
}

async fn check_altered_tables(conn: &mut Conn) {
    // The old and the new Ilmenite version have each deleted four rows and inserted one, which leaves 194 of
    // the original 200.
    let original = contents(conn, "original").await;
    assert_eq!(original.len(), 194);
    for (table, added) in ALTERED {
        let definition = texts(conn, &format!("SHOW CREATE TABLE {table}")).await.concat();
        assert!(definition.contains(added), "{definition}");
        assert_eq!(contents(conn, table).await, original, "{table}");
        admin_check(conn, table).await;
    }
    for rows in [
        "stored_column WHERE doubled = n * 2",
        "multi_clause FORCE INDEX (added) WHERE extra = 5 AND pad > ''",
        "global_index FORCE INDEX (added) WHERE pad > ''",
    ] {
        assert_eq!(
            number(conn, &format!("SELECT COUNT(*) FROM {rows}")).await,
            194,
            "{rows}"
        );
    }
    for (statement, error) in [
        ("INSERT INTO add_unique VALUES (2000, 1, 'old20')", 1062),
        ("INSERT INTO global_index VALUES (2001, 1, 'old20')", 1062),
        ("INSERT INTO add_check VALUES (2000, 0, '')", 3819),
        ("INSERT INTO add_foreign_key VALUES (2000, 8, '')", 1452),
    ] {
        assert_eq!(code(conn, statement).await.0, error, "{statement}");
    }
}

/// Runs `ilmenite restore-store` on the fixture's log, into the server's data directory.
async fn restore_store(server: &Server) {
    let mut command = binary();
    command
        .current_dir(server.dir())
        .args(["restore-store", &uri(server, "log"), "--store"])
        .arg(server.data_dir());
    let (status, text) = output(command, 120).await;
    assert_eq!(status, Some(0), "{text}");
}

async fn data_directory_opens_and_its_jobs_finish(archive: &str) {
    let mut server = fixture(archive, &["--ship-to", LOG, "--ship", "sync"]);
    let mut conn = start(&mut server).await;
    assert_recorded_results(&server, &mut conn, "statistics").await;
    check_settings(&server, &mut conn).await;
    check_shop(&server, &mut conn).await;
    finish_alters(&mut conn).await;
    for (table, _) in IMPORTED {
        let job = resume(&mut conn, table).await;
        assert_eq!(job.state, "synced", "{job:?}");
        assert_imported(&mut conn, table).await;
    }

    // The current version has appended to the log that the old version shipped, so a restore from that log
    // alone must contain the results of the finished jobs.
    drop(conn);
    server.stop().await;
    std::fs::remove_dir_all(server.data_dir()).expect("the data directory is removed");
    restore_store(&server).await;
    server.set_args(&[]);
    let mut conn = start(&mut server).await;
    check_altered_tables(&mut conn).await;
    for (table, _) in IMPORTED {
        assert_imported(&mut conn, table).await;
    }
}

async fn interrupted_backup_finishes_and_restores(archive: &str) {
    let mut server = fixture(archive, &[]);
    let mut conn = start(&mut server).await;
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let backup = rows(&mut conn, "SHOW BACKUPS WHERE Destination LIKE '%unfinished%'").await;
        if backup[0][1] == "Finished" {
            break;
        }
        assert!(
            backup[0][1] != "Failed" && Instant::now() < deadline,
            "{backup:?}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let backup = uri(&server, "unfinished-backup");
    run(
        &mut conn,
        &format!("RESTORE TABLE test.original TO test.restored FROM '{backup}'"),
    )
    .await;
    let original = contents(&mut conn, "original").await;
    assert_eq!(original.len(), 197);
    assert_eq!(contents(&mut conn, "restored").await, original);
    admin_check(&mut conn, "restored").await;
}

async fn drops_can_be_undone_until_they_expire(archive: &str) {
    let mut server = fixture(archive, &[]);
    let mut conn = start(&mut server).await;
    // Take the earliest `drop index` job, because a second job of that type removes the index's data when the
    // undo window ends.
    let job =
        "FROM information_schema.ddl_jobs WHERE TABLE_NAME = 'dropped_index' AND JOB_TYPE = 'drop index'";
    let id = value(&mut conn, &format!("SELECT MIN(JOB_ID) {job}")).await;
    let hours_left = 8760
        - number(
            &mut conn,
            &format!("SELECT TIMESTAMPDIFF(HOUR, MIN(END_TIME), NOW()) {job}"),
        )
        .await;

    // The server keeps maintaining a dropped index during the undo window, so the restored index must reflect
    // this update.
    run(&mut conn, "UPDATE dropped_index SET v = 30 WHERE id = 2").await;
    for (statement, table, restored) in [
        (&*format!("ADMIN UNDO DDL JOBS {id}"), "dropped_index", "2|30"),
        ("RECOVER TABLE dropped_table", "dropped_table", "2|20"),
        ("FLASHBACK TABLE truncated TO untruncated", "untruncated", "2|20"),
        (
            "FLASHBACK DATABASE dropped_database",
            "dropped_database.t",
            "2|20",
        ),
    ] {
        let undone = conn.query_drop(statement).await;
        let query = format!("SELECT CONCAT(id, '|', v) FROM {table} FORCE INDEX (by_v) ORDER BY v");
        let found = conn.query::<String, _>(query).await;
        // The fixture's drops can be undone for one year, which is the longest undo window. Once the fixture
        // is older than that, the stored deadline must prevent the undo.
        if hours_left > 1 {
            undone.expect(statement);
            assert_eq!(found.expect(statement), ["1|10", restored], "{statement}");
            admin_check(&mut conn, table).await;
        } else if hours_left < 0 {
            found.expect_err(statement);
        }
    }
}

async fn incremental_backup_restores(archive: &str) {
    let mut server = fixture_without_data(archive);
    let mut conn = start(&mut server).await;
    let backup = uri(&server, "backup");
    run(
        &mut conn,
        &format!("RESTORE DATABASE * FROM '{backup}' WITH_SYS_TABLE = TRUE"),
    )
    .await;
    check_settings(&server, &mut conn).await;
    check_shop(&server, &mut conn).await;
}

async fn shipped_log_restores_a_table_to_a_point_in_time(archive: &str) {
    let mut server = fixture_without_data(archive);
    let mut conn = start(&mut server).await;
    let (log, time) = (uri(&server, "log"), time_between_marks(&server));
    run(
        &mut conn,
        &format!("RESTORE TABLE test.marks FROM '{log}' UNTIL TIMESTAMP '{time}'"),
    )
    .await;
    assert_eq!(texts(&mut conn, "SELECT name FROM marks").await, ["before"]);
}

async fn shipped_log_restores_the_store_and_its_jobs_finish(archive: &str) {
    let mut server = fixture_without_data(archive);
    restore_store(&server).await;
    let mut conn = start(&mut server).await;
    assert_eq!(
        texts(&mut conn, "SELECT name FROM marks ORDER BY name").await,
        ["after", "before"]
    );
    assert_recorded_results(&server, &mut conn, "statistics").await;
    check_settings(&server, &mut conn).await;
    check_shop(&server, &mut conn).await;
    finish_alters(&mut conn).await;
    // The unfinished imports must roll back. An import reads local files only on the node that started it,
    // and a server on the restored store counts as a different node.
    for (table, rows_before) in IMPORTED {
        let job = resume(&mut conn, table).await;
        assert!(
            job.state == "rollback done" && job.comments.contains("error 8160"),
            "{job:?}"
        );
        assert_eq!(contents(&mut conn, table).await.len(), rows_before, "{table}");
        admin_check(&mut conn, table).await;
    }
}

/// Declares one test for each of the functions and each of the archives in the braces.
macro_rules! test_each_release {
    (@one $check:ident { $($test:ident: $archive:ident),* }) => {
        mod $check {$(
            #[tokio::test(flavor = "multi_thread")]
            async fn $test() {
                super::$check(super::$archive).await;
            }
        )*}
    };
    ($archives:tt $($check:ident,)*) => {
        $(test_each_release!(@one $check $archives);)*
    };
}
pub(super) use test_each_release;

test_each_release! {
    { from_522e1820: OF_522E1820, from_4ed2b29b: OF_4ED2B29B, from_9d3efb69: OF_9D3EFB69, from_a864b524: OF_A864B524 }
    data_directory_opens_and_its_jobs_finish,
    interrupted_backup_finishes_and_restores,
    drops_can_be_undone_until_they_expire,
    incremental_backup_restores,
    shipped_log_restores_a_table_to_a_point_in_time,
    shipped_log_restores_the_store_and_its_jobs_finish,
}
