//! Tests of EXPORT, of importing the exported files, and of incremental backups.

use std::path::Path;

use ilmenite_auth::Grants;
use ilmenite_session::SessionContext;
use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sha2::{Digest, Sha256};

use super::imports::uri;
use super::{fails, ok, rows};
use crate::testing::{Node, run};

/// One line per column type, with two extreme values and one value that is hard to serialize.
const ZOO: &str = r#"TINYINT | -128 | 127 | 0
    SMALLINT UNSIGNED | 0 | 65535 | 1
    INT UNSIGNED | 0 | 4294967295 | 2147483648
    BIGINT | -9223372036854775808 | 9223372036854775807 | -1
    BIGINT UNSIGNED | 0 | 18446744073709551615 | 9223372036854775808
    FLOAT | -3.4028234e38 | 1.17549435e-38 | 0.123456789
    DOUBLE | -1.7976931348623157e308 | 5e-324 | 0.1e0 + 0.2e0
    DECIMAL(5,2) | -999.99 | 999.99 | -0.01
    DECIMAL(18,0) | -999999999999999999 | 999999999999999999 | 0
    DECIMAL(38,30) | -99999999.999999999999999999999999999999 | 0.5 | 0.000000000000000000000000000001
    DECIMAL(65,30) | -99999999999999999999999999999999999.999999999999999999999999999999 | 1 | -0.5
    BIT(64) | 0 | 18446744073709551615 | 0x2c0a
    YEAR | 0 | 2155 | 2000
    DATE | '0001-01-01' | '9999-12-31' | '1582-10-10'
    DATETIME(6) | '0001-01-01 00:00:00' | '9999-12-31 23:59:59.999999' | '1969-12-31 23:59:59.5'
    TIMESTAMP(3) NULL | '1970-01-02' | '2038-01-18 00:00:00.001' | '2021-07-01 12:00:00'
    TIME(1) | '-838:59:59' | '838:59:59' | '-00:00:00.5'
    VARCHAR(20) | '' | 'NULL' | 'a,"b"\\N\n\r\0''é😀'
    TEXT CHARACTER SET latin1 | '\\N' | 'ÿ' | ' = '
    VARBINARY(9) | '' | 0xff00fe5c | 0x5c4e
    ENUM('1','0','a,b') | '1' | '0' | 'a,b'
    SET('x','y') | '' | 'x,y' | 'y'
    JSON | 'null' | '{"a": [1.5, "\\"\\n"]}' | '18446744073709551615'"#;

async fn zoo(s: &mut SessionContext) {
    let nth = |at| ZOO.lines().map(move |line| line.split(" | ").nth(at).unwrap());
    let columns: String = nth(0).zip(0..).map(|(tp, at)| format!("c{at} {tp}, ")).collect();
    let rest = "next BIGINT AS (id + 1)) PARTITION BY HASH (id) PARTITIONS 2";
    ok(
        s,
        &format!("CREATE TABLE zoo (id INT PRIMARY KEY, {columns}{rest}"),
    )
    .await;
    for at in 1..=3 {
        let values: Vec<&str> = nth(at).collect();
        ok(
            s,
            &format!("INSERT INTO zoo VALUES ({at}, {}, DEFAULT)", values.join(", ")),
        )
        .await;
    }
    ok(s, "INSERT INTO zoo (id) VALUES (4)").await;
}

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

fn check_sums(dir: &Path) {
    let line = |name: String| {
        format!(
            "{}  {name}\n",
            hex::encode(Sha256::digest(std::fs::read(dir.join(&name)).unwrap()))
        )
    };
    let expected: String = names(dir)
        .into_iter()
        .filter(|name| name != "SHA256SUMS")
        .map(line)
        .collect();
    assert_eq!(std::fs::read_to_string(dir.join("SHA256SUMS")).unwrap(), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exported_rows_that_look_like_a_header_are_not_lost() {
    let node = Node::open().await;
    let s = &mut node.session();
    for (columns, values, writing, reading) in [
        ("a TEXT", "('sep=;'), ('x')", "", ""),
        (
            "a TEXT, b TEXT",
            "('a', 'b'), ('x', 'y')",
            "WITH header",
            "WITH header",
        ),
        (
            "a TEXT, b TEXT",
            "('a', 'b'), ('x', 'y')",
            "",
            "WITH skip_rows = 0",
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        ok(s, &format!("CREATE TABLE t ({columns})")).await;
        ok(s, &format!("INSERT INTO t VALUES {values}")).await;
        let expected = rows(s, "SELECT * FROM t ORDER BY a").await;
        ok(s, &format!("EXPORT TABLE t TO {} {writing}", uri(dir.path(), ""))).await;
        ok(s, "TRUNCATE t").await;
        let import = format!("IMPORT INTO t FROM {}", uri(dir.path(), "test.t.0*"));
        if !reading.is_empty() {
            assert_eq!(fails(s, &import).await, 8160, "{values}");
        }
        ok(s, &format!("{import} {reading}")).await;
        assert_eq!(rows(s, "SELECT * FROM t ORDER BY a").await, expected);
        ok(s, "DROP TABLE t").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_occurrences_of_a_repeated_hour_round_trip() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET time_zone = 'Europe/Berlin'").await;
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, at TIMESTAMP)").await;
    ok(
        s,
        "INSERT INTO t VALUES (1, '2024-10-27 00:30:00+00:00'), (2, '2024-10-27 01:30:00+00:00')",
    )
    .await;
    for format in ["csv", "sql"] {
        let dir = tempfile::tempdir().unwrap();
        ok(
            s,
            &format!("EXPORT TABLE t TO {} FORMAT '{format}'", uri(dir.path(), "")),
        )
        .await;
        ok(s, "CREATE TABLE back LIKE t").await;
        ok(
            s,
            &format!("IMPORT INTO back FROM {}", uri(dir.path(), "test.t.0*")),
        )
        .await;
        let instants = rows(s, "SELECT UNIX_TIMESTAMP(at) FROM back ORDER BY id").await;
        assert_eq!(instants, ["1729989000", "1729992600"], "{format}");
        ok(s, "DROP TABLE back").await;
    }
    node.stop().await;
}

/// Every column type must survive an export and import in every format. This guards against unreadable
/// decimals and dates in Parquet, and against confusing NULL with the empty string in CSV.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_type_round_trips_through_every_export_format() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "SET time_zone = 'Europe/Berlin'").await;
    zoo(s).await;
    let expected = ok(s, "SELECT * FROM zoo ORDER BY id").await.rows;
    let odd = "fields_terminated_by = '|-', lines_terminated_by = '.;', fields_enclosed_by = ''''";
    for (format, with, reading) in [
        ("csv", "header, compression = 'gzip'", "skip_rows = 1"),
        ("csv", "fields_escaped_by = '', fields_defined_null_by = ''", ""),
        ("csv", "fields_enclosed_by = '', fields_terminated_by = '\t'", ""),
        ("csv", odd, ""),
        ("sql", "compression = 'zstd'", "thread = 1"),
        ("parquet", "file_size = 1", "thread = 1"),
        ("parquet", "compression = 'zstd'", "split_file = 1000"),
    ] {
        for (what, begin) in [("TABLE zoo", "test.zoo"), ("QUERY 'SELECT * FROM zoo'", "result")] {
            let dir = tempfile::tempdir().unwrap();
            let export = format!(
                "EXPORT {what} TO {} FORMAT '{format}' WITH {with}",
                uri(dir.path(), "")
            );
            assert_eq!(ok(s, &export).await.column("Rows"), ["4"]);
            check_sums(dir.path());
            assert_eq!(fails(s, &export).await, 8124, "the place is taken");
            ok(s, "CREATE TABLE back LIKE zoo").await;
            let reading = if reading.is_empty() { with } else { reading };
            ok(
                s,
                &format!(
                    "IMPORT INTO back FROM {} WITH {reading}",
                    uri(dir.path(), &format!("{begin}.0*"))
                ),
            )
            .await;
            assert_eq!(
                ok(s, "SELECT * FROM back ORDER BY id").await.rows,
                expected,
                "{export}"
            );
            ok(s, "DROP TABLE back").await;
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_writes_all_files_or_none() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(
        s,
        "CREATE TABLE `a/b.c` (id INT PRIMARY KEY, day DATE, cell TEXT)",
    )
    .await;
    ok(s, "CREATE TABLE nothing (id INT)").await;
    ok(s, "CREATE VIEW v AS SELECT 1 AS one").await;
    ok(
        s,
        "INSERT IGNORE INTO `a/b.c` VALUES (1, '2020-01-01', '=1+1'), (2, '0000-00-00', '')",
    )
    .await;
    let export = |rest: &str| format!("EXPORT DATABASE test TO {} {rest}", uri(dir.path(), ""));
    let refused = run(s, &export("FORMAT 'parquet'")).await.err().unwrap();
    assert!(
        refused.message.contains("'0000-00-00' of column 'day'"),
        "{refused}"
    );
    assert_eq!(names(dir.path()), [""; 0]);
    for (rest, code) in [
        ("FORMAT 'sql' WITH header", 8166),
        ("WITH fields_terminated_by = 'n'", 8124),
        ("WITH snapshot = '2999-01-01'", 8124),
        ("WITH file_size = '1TiB'", 8164),
    ] {
        assert_eq!(fails(s, &export(rest)).await, code, "{rest}");
    }
    let changes = format!("EXPORT QUERY 'DELETE FROM nothing' TO {}", uri(dir.path(), ""));
    assert_eq!(fails(s, &changes).await, 8124);
    assert_eq!(
        fails(&mut node.session_of(Grants::default()), &export("")).await,
        1227
    );
    let then = node.engine.store.timestamp().await.unwrap();
    ok(s, "DELETE FROM `a/b.c`").await;
    ok(
        s,
        &export(&format!("WITH escape_formulas, file_size = 1, snapshot = {then}")),
    )
    .await;
    let expected = [
        "SHA256SUMS",
        "test-schema-create.sql",
        "test.a@002fb@002ec-schema.sql",
        "test.a@002fb@002ec.0000000000.csv",
        "test.a@002fb@002ec.0000000001.csv",
        "test.nothing-schema.sql",
        "test.nothing.0000000000.csv",
        "test.v-schema-view.sql",
    ];
    assert_eq!(names(dir.path()), expected);
    assert_eq!(
        std::fs::read_to_string(dir.path().join(expected[3])).unwrap(),
        "1,2020-01-01,\"'=1+1\"\n"
    );
    assert_eq!(
        ok(s, "SHOW EXPORTS").await.column("State"),
        ["Finished", "Failed"]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_locks_its_destination_before_the_first_row() {
    let node = Node::open().await;
    let (first, second) = (&mut node.session(), &mut node.session());
    let dir = tempfile::tempdir().unwrap();
    let export = |query: &str| format!("EXPORT QUERY '{query}' TO {}", uri(dir.path(), ""));
    let (waiting, other) = (export("SELECT GET_LOCK(''gate'', 60)"), export("SELECT 2"));
    ok(second, "DO GET_LOCK('gate', 0)").await;
    let meanwhile = async {
        let pause = |millis| tokio::time::sleep(std::time::Duration::from_millis(millis));
        for _ in 0..600 {
            if dir.path().join("EXPORTING").exists() {
                break;
            }
            pause(50).await;
        }
        // Wait so that the first export does not see the probe object that the second export writes to test
        // the destination.
        pause(1000).await;
        assert_eq!(fails(second, &other).await, 8124);
        ok(second, "DO RELEASE_LOCK('gate')").await;
    };
    tokio::join!(ok(first, &waiting), meanwhile);
    assert_eq!(names(dir.path()), ["SHA256SUMS", "result.0000000000.csv"]);
    check_sums(dir.path());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_reclaims_its_own_stale_export_lock_after_a_crash() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    let export = format!("EXPORT QUERY 'SELECT 1' TO {}", uri(dir.path(), ""));
    let catalog = &node.engine.catalog;
    let here = ilmenite_catalog::directory_of(catalog.local_id());
    let claim =
        |directory: &str, node: &str| serde_json::json!({ "directory": directory, "node": node }).to_string();
    let leave = |claim: String| std::fs::write(dir.path().join("EXPORTING"), claim).unwrap();
    for (others, said) in [
        (claim("elsewhere", "gone"), "another export has"),
        (claim(here, catalog.node_id()), "another export has"),
        ("0a1b".to_owned(), "cannot read the export lock file"),
    ] {
        leave(others);
        let error = run(s, &export).await.map(drop).unwrap_err();
        assert!(
            error.message.contains(said) && error.message.contains("delete the object 'EXPORTING'"),
            "{error:?}"
        );
        assert_eq!(names(dir.path()), ["EXPORTING"]);
    }
    leave(claim(here, "gone"));
    ok(s, &export).await;
    let whole = ["SHA256SUMS", "result.0000000000.csv"];
    assert_eq!(names(dir.path()), whole);
    // Simulate a server that crashed after writing all export files but before removing its lock file.
    leave(claim(here, "gone"));
    assert_eq!(fails(s, &export).await, 8124);
    assert_eq!(names(dir.path()), whole);
    node.stop().await;
}

/// Importing a truncated or corrupted Parquet file must not crash or hang the server. Parquet has no
/// whole-file checksum, so undetected corruption may produce a different value.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_or_corrupt_parquet_fails_cleanly() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    zoo(s).await;
    ok(
        s,
        &format!("EXPORT TABLE zoo TO {} FORMAT 'parquet'", uri(dir.path(), "")),
    )
    .await;
    let sound = std::fs::read(dir.path().join("test.zoo.0000000000.parquet")).unwrap();
    let rng = &mut StdRng::seed_from_u64(14);
    for round in 0..by_tier(12, 60) {
        let (mut bytes, at) = (sound.clone(), rng.random_range(1..sound.len()));
        match round % 6 {
            0 => bytes.truncate(at),
            _ => bytes[at] ^= 1 << rng.random_range(0..8),
        }
        std::fs::write(dir.path().join("damaged.parquet"), bytes).unwrap();
        // The import always fails: if the corruption goes unnoticed, the file's keys already exist in the
        // table.
        let code = fails(
            s,
            &format!("IMPORT INTO zoo FROM {}", uri(dir.path(), "damaged.parquet")),
        )
        .await;
        assert!(
            code == 8160 || (round % 6 != 0 && code != 1105),
            "byte {at}: {code}"
        );
    }
    node.stop().await;
}

fn stored_bytes(dir: &Path) -> u64 {
    let bytes = |entry: std::fs::DirEntry| match entry.metadata().unwrap() {
        found if found.is_dir() => stored_bytes(&entry.path()),
        found => found.len(),
    };
    std::fs::read_dir(dir).unwrap().flatten().map(bytes).sum()
}

/// An incremental backup stores only changed data, yet restores index builds, row deletions and TRUNCATE
/// correctly. Retention must keep the newest backups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_backup_stores_only_changed_data() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    let place = uri(dir.path(), &format!("?encryption-key={}", "0f".repeat(32)));
    for table in ["still", "busy"] {
        ok(
            s,
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, n INT, pad BLOB)"),
        )
        .await;
    }
    let numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)";
    let pad = ["RANDOM_BYTES(1000)"; 12].join(", ");
    ok(
        s,
        &format!("INSERT INTO still {numbers} SELECT i, i, CONCAT({pad}) FROM n"),
    )
    .await;
    let state = "SELECT COUNT(*), SUM(CRC32(CONCAT(id, n, pad))) FROM (SELECT * FROM DB.still UNION ALL SELECT * FROM DB.busy) t";
    let (mut history, mut sizes) = (Vec::new(), vec![0]);
    for change in [
        "DO 0",
        "INSERT INTO busy VALUES (1, 1, 'one')",
        "ALTER TABLE still ADD INDEX (n)",
        "DELETE FROM still WHERE id = 1000",
        "TRUNCATE TABLE busy",
    ] {
        ok(s, change).await;
        let answer = ok(s, &format!("BACKUP DATABASE test TO {place} INCREMENTAL")).await;
        history.push((
            answer.column("BackupTS").remove(0),
            rows(s, &state.replace("DB", "test")).await,
        ));
        sizes.push(stored_bytes(dir.path()));
    }
    let added_mb: Vec<u64> = sizes
        .windows(2)
        .map(|pair| (pair[1] - pair[0]) / 1_000_000)
        .collect();
    assert_eq!(added_mb, [12, 0, 0, 3, 0]);
    assert_eq!(fails(s, &format!("BACKUP DATABASE test TO {place}")).await, 8124);
    ok(
        s,
        &format!(
            "BACKUP DATABASE test TO {place} LAST_BACKUP = {} KEEP = 3",
            history[0].0
        ),
    )
    .await;
    for (at, (ts, expected)) in history.iter().enumerate() {
        let restore = format!("RESTORE DATABASE test TO past FROM {place} SNAPSHOT = {ts}");
        if at < 3 {
            assert_eq!(fails(s, &restore).await, 8125);
            continue;
        }
        ok(s, &restore).await;
        assert_eq!(rows(s, &state.replace("DB", "past")).await, *expected);
        ok(s, "ADMIN CHECK TABLE past.still").await;
        ok(s, "DROP DATABASE past").await;
    }
    for other in [String::new(), format!("?encryption-key={}", "0e".repeat(32))] {
        let refused = run(
            s,
            &format!("RESTORE DATABASE test TO past FROM {}", uri(dir.path(), &other)),
        )
        .await;
        assert!(refused.err().unwrap().message.contains("encrypt"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incremental_backup_does_not_reuse_missing_or_corrupt_objects() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, pad BLOB)").await;
    let numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000)";
    ok(
        s,
        &format!("INSERT INTO t {numbers} SELECT i, RANDOM_BYTES(1000) FROM n"),
    )
    .await;
    let place = uri(dir.path(), "");
    let backup = format!("BACKUP TABLE t TO {place} INCREMENTAL KEEP = 1 CHECKSUM = TRUE");
    ok(s, &backup).await;
    let storage = ilmenite_objstore::ObjectStorage::local(dir.path()).unwrap();
    for is_gone in [false, true] {
        let objects = storage.list("", &Default::default()).await.unwrap();
        let largest = dir
            .path()
            .join(&objects.iter().max_by_key(|object| object.bytes).unwrap().path);
        let mut bytes = std::fs::read(&largest).unwrap();
        bytes[5000] ^= 1;
        match is_gone {
            true => std::fs::remove_file(largest).unwrap(),
            false => std::fs::write(largest, bytes).unwrap(),
        }
        ok(s, &backup).await;
        ok(s, &format!("RESTORE TABLE t TO again FROM {place}")).await;
        assert_eq!(rows(s, "SELECT COUNT(*) FROM again").await, ["1000"]);
        ok(s, "DROP TABLE again").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exported_schema_preserves_counters_and_timestamp_defaults() {
    let node = Node::open().await;
    let s = &mut node.session();
    let dir = tempfile::tempdir().unwrap();
    for statement in [
        "SET time_zone = '+05:00'",
        "CREATE SEQUENCE s INCREMENT BY 3 NOCACHE",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, n INT DEFAULT NEXTVAL(s), at TIMESTAMP DEFAULT '2020-01-01 05:00:00')",
        "INSERT INTO t (id) VALUES (1), (50)",
        "DELETE FROM t",
        &format!("EXPORT DATABASE test TO {} FORMAT 'sql'", uri(dir.path(), "")),
        "DROP TABLE t",
        "DROP SEQUENCE s",
    ] {
        ok(s, statement).await;
    }
    for file in ["test.s-schema-sequence.sql", "test.t-schema.sql"] {
        for statement in std::fs::read_to_string(dir.path().join(file))
            .unwrap()
            .split_terminator(";\n")
        {
            ok(s, statement).await;
        }
    }
    ok(s, "INSERT INTO t VALUES ()").await;
    assert_eq!(
        rows(s, "SELECT id > 50, n, at FROM t").await,
        ["1|7|2020-01-01 00:00:00"]
    );
    node.stop().await;
}
