//! Tests of IMPORT INTO, including comparisons with LOAD DATA.

use std::io::Write;
use std::path::Path;

use ilmenite_session::SessionContext;
use ilmenite_testkit::by_tier;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{fails, ok, rows};
use crate::testing::{Node, run};

pub(super) fn uri(directory: &Path, name: &str) -> String {
    format!("'file://{}/{name}'", directory.display())
}

pub(super) fn write(directory: &Path, name: &str, text: &str) {
    std::fs::write(directory.join(name), text).unwrap();
}

/// Returns an RNG with the seed of the test run.
pub(super) fn chance() -> StdRng {
    StdRng::seed_from_u64(ilmenite_testkit::seed())
}

/// Imports plain and gzipped CSV files into an empty table, and checks the rows, the indexes and the reported
/// `Imported_Rows`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn imports_csv_files_into_an_empty_table() {
    let node = Node::open().await;
    let s = &mut node.session();
    let files = tempfile::tempdir().unwrap();
    let dir = files.path();
    write(
        dir,
        "a-1.csv",
        "id,name,at\n1,\"x, y\",2020-02-03\n2,NULL,\\N\r\n",
    );
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(b"id,name,at\n7,seven,2021-01-01 10:00:00")
        .unwrap();
    std::fs::write(dir.join("a-2.csv.gz"), gzip.finish().unwrap()).unwrap();
    write(dir, "b.csv", "nobody asks for this\n");
    ok(
        s,
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY, name VARCHAR(9), at DATETIME, n INT, \
         twice INT AS (n * 2) STORED, UNIQUE KEY u (name), KEY a (at, n), KEY e ((n + 1)), CHECK (n > 0))",
    )
    .await;
    let import = format!(
        "IMPORT INTO t (id, name, @at) SET at = @at, n = id + 1 FROM {} FORMAT 'csv' WITH skip_rows = 1, thread = 2",
        uri(dir, "a-*")
    );
    let answer = ok(s, &import).await;
    let shown =
        ["Target_Table", "Status", "Imported_Rows", "Phase"].map(|name| answer.column(name).remove(0));
    assert_eq!(shown, ["`test`.`t`", "finished", "3", ""]);
    assert_eq!(
        rows(s, "SELECT * FROM t ORDER BY id").await,
        [
            "1|x, y|2020-02-03 00:00:00|2|4",
            "2|NULL|NULL|3|6",
            "7|seven|2021-01-01 10:00:00|8|16"
        ]
    );
    assert_eq!(rows(s, "SELECT id FROM t WHERE name = 'seven'").await, ["7"]);
    ok(s, "ADMIN CHECK TABLE t").await;
    ok(s, "INSERT INTO t (name, n) VALUES ('next', 1)").await;
    assert_eq!(rows(s, "SELECT id FROM t WHERE name = 'next'").await, ["8"]);
    assert_eq!(ok(s, "SHOW IMPORT JOBS").await.column("Status"), ["finished"]);
    node.stop().await;
}

/// After any kind of import failure, the table is unchanged and writable.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_import_leaves_the_table_unchanged() {
    let node = Node::open().await;
    let s = &mut node.session();
    let files = tempfile::tempdir().unwrap();
    let dir = files.path();
    ok(
        s,
        "CREATE TABLE t (a INT, b VARCHAR(5), PRIMARY KEY (b, a), UNIQUE KEY u (a), KEY k (b))",
    )
    .await;
    // This file is longer than the prefix that is checked before the import job is created.
    let count = by_tier(70_000, 200_000);
    let long: String = (0..count).map(|n| format!("{n},x\n")).collect();
    let last_row = format!("row {}, in file 'f.csv'", count + 1);
    for (text, code, part) in [
        ("1,x\n1,y\n", 1062, "Duplicate entry '1' for key 't.u'"),
        (
            "1,x\n2,x\n1,x\n",
            1062,
            "Duplicate entry 'x-1' for key 't.PRIMARY'",
        ),
        ("1,x\nz,y\n", 1366, "in file 'f.csv'"),
        ("1,x,3\n", 1262, "in file 'f.csv'"),
        (&format!("{long}-1,too long"), 1406, last_row.as_str()),
    ] {
        write(dir, "f.csv", text);
        for with in ["", "WITH disable_precheck"] {
            let error = run(s, &format!("IMPORT INTO t FROM {} {with}", uri(dir, "f.csv"))).await;
            let error = error.map(drop).unwrap_err();
            assert!(
                error.code == code && error.message.contains(part),
                "{error:?}, not {part}"
            );
        }
        assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
        ok(s, "INSERT INTO t VALUES (1, 'x')").await;
        ok(s, "DELETE FROM t").await;
    }
    let failed = ok(s, "SHOW IMPORT JOBS").await.column("Status");
    assert_eq!(failed, ["failed"; 6]);
    for (statement, code) in [
        (format!("IMPORT INTO t FROM {}", uri(dir, "none.csv")), 8160),
        (format!("IMPORT INTO t FROM {}", uri(dir, "*.none")), 8173),
        (
            format!("IMPORT INTO t FROM {} FORMAT 'avro'", uri(dir, "f.csv")),
            8157,
        ),
        (
            format!("IMPORT INTO t FROM {} WITH thread = 0", uri(dir, "f.csv")),
            8164,
        ),
        (
            format!("IMPORT INTO t FROM {} WITH nothing", uri(dir, "f.csv")),
            8163,
        ),
        (
            format!("IMPORT INTO t FROM {} WITH detached, detached", uri(dir, "f.csv")),
            8165,
        ),
        (
            format!(
                "IMPORT INTO t FROM {} WITH disk_quota = '1GiB'",
                uri(dir, "f.csv")
            ),
            8166,
        ),
        (format!("IMPORT INTO t (a, c) FROM {}", uri(dir, "f.csv")), 1054),
        (
            format!("IMPORT INTO t (a) SET b = @x FROM {}", uri(dir, "f.csv")),
            8200,
        ),
        (format!("IMPORT INTO none FROM {}", uri(dir, "f.csv")), 1146),
        ("IMPORT INTO t FROM 'file:///etc/passwd'".into(), 1290),
        ("LOAD DATA INFILE '/etc/passwd' INTO TABLE t".into(), 1290),
        ("IMPORT INTO t FROM 'x.csv'".into(), 8158),
        ("CANCEL IMPORT JOB 1".into(), 8170),
    ] {
        assert_eq!(fails(s, &statement).await, code, "{statement}");
    }
    ok(s, "CREATE TABLE parent (id INT PRIMARY KEY)").await;
    ok(
        s,
        "CREATE TABLE child (id INT, FOREIGN KEY (id) REFERENCES parent (id))",
    )
    .await;
    write(dir, "f.csv", "1\n");
    let into_child = format!("IMPORT INTO child FROM {}", uri(dir, "f.csv"));
    assert_eq!(fails(s, &into_child).await, 1452);
    ok(s, "SET foreign_key_checks = OFF").await;
    ok(s, &into_child).await;
    ok(s, "SET foreign_key_checks = ON").await;
    // The foreign key is still enforced after the import.
    assert_eq!(fails(s, "INSERT INTO child VALUES (2)").await, 1452);
    assert_eq!(rows(s, "SELECT id FROM child").await, ["1"]);
    node.stop().await;
}

const FIELDS: [&str; 16] = [
    "",
    "1",
    "-7",
    "12.345",
    "x",
    "a b",
    "NULL",
    "\\N",
    "\\\\",
    "\"",
    "a\"b",
    "2020-01-31",
    "\\n",
    "é",
    "0",
    "99999999999",
];

/// Returns the text of a random delimited file, followed by its format options in LOAD DATA syntax and in
/// IMPORT INTO syntax.
pub(super) fn draw_file(rng: &mut StdRng) -> (String, String, String) {
    let pick = |rng: &mut StdRng, of: &[&'static str]| of[rng.random_range(0..of.len())];
    let field_end = pick(rng, &[",", "\t", ";;", "|"]);
    let line_end = pick(rng, &["\n", "\r\n", "|\n", "#"]);
    let quote = pick(rng, &["\"", "", "'"]);
    let escape = pick(rng, &["\\", "", "\\"]);
    let skipped = rng.random_range(0..2);
    let mut text = String::new();
    for line in 0..rng.random_range(0..30) {
        let count = if rng.random_bool(0.9) {
            4
        } else {
            rng.random_range(1..6)
        };
        for at in 0..count {
            let field = match at {
                0 => line.to_string(),
                _ => pick(rng, &FIELDS).to_owned(),
            };
            let quoted = !quote.is_empty() && rng.random_bool(0.3);
            let around = if quoted { quote } else { "" };
            let doubled = field.replace(quote, &quote.repeat(2));
            let field = if quoted { &doubled } else { &field };
            text += &format!("{}{around}{field}{around}", if at > 0 { field_end } else { "" });
        }
        text += line_end;
    }
    if rng.random_bool(0.3) {
        text.truncate(text.len().saturating_sub(line_end.len()));
    }
    let literal = ilmenite_auth::quote::quoted;
    let load = format!(
        "FIELDS TERMINATED BY {} ENCLOSED BY {} ESCAPED BY {} LINES TERMINATED BY {} IGNORE {skipped} LINES",
        literal(field_end),
        literal(quote),
        literal(escape),
        literal(line_end)
    );
    let import = format!(
        "WITH fields_terminated_by = {}, fields_enclosed_by = {}, fields_escaped_by = {}, lines_terminated_by = {}, \
         skip_rows = {skipped}",
        literal(field_end),
        literal(quote),
        literal(escape),
        literal(line_end)
    );
    (text, load, import)
}

/// A pseudo error code for a file that IMPORT INTO rejects or reads differently on purpose, such as one with a
/// stray quote, which LOAD DATA reads as part of a longer value.
const IRREGULAR: u16 = 0;

async fn outcome(s: &mut SessionContext, statement: &str, table: &str) -> Result<Vec<String>, u16> {
    let irregular = |code| if code == 8160 { IRREGULAR } else { code };
    run(s, statement).await.map_err(|error| irregular(error.code))?;
    if s.warnings.kept().iter().any(|warning| warning.code == 8160) {
        return Err(IRREGULAR);
    }
    ok(s, &format!("ADMIN CHECK TABLE {table}")).await;
    Ok(rows(s, &format!("SELECT * FROM {table} ORDER BY id, a, b, c")).await)
}

/// For random files and formats, IMPORT INTO and LOAD DATA produce the same rows or fail with the same error.
/// The formats include terminators that share a prefix and files without a final terminator.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_into_and_load_data_agree_on_random_files() {
    let mut rng = chance();
    let node = Node::open().await;
    let s = &mut node.session();
    let files = tempfile::tempdir().unwrap();
    let path = files.path().join("f.csv");
    let (mut same_rows, mut same_errors) = (0, 0);
    for round in 0..40 {
        // The fast tier stops as soon as it has compared enough results of both kinds.
        if round >= by_tier(8, 40) && same_rows > 3 && same_errors > 0 {
            break;
        }
        let keys = [
            "PRIMARY KEY (id)",
            "KEY (a)",
            "PRIMARY KEY (id), UNIQUE KEY (b)",
            "PRIMARY KEY (a, id), KEY (c)) PARTITION BY HASH (id) PARTITIONS 3 -- ",
        ][rng.random_range(0..4)];
        for table in ["loaded", "imported"] {
            ok(s, &format!("DROP TABLE IF EXISTS {table}")).await;
            // Only LOAD DATA reads an empty field for a nullable number as 0.
            let columns = "id INT, a VARCHAR(8) NOT NULL DEFAULT 'd', b DECIMAL(6,2) NOT NULL, c VARCHAR(20)";
            ok(
                s,
                &format!("CREATE TABLE {table} ({columns}, {keys}\n)").replace("-- \n)", ""),
            )
            .await;
        }
        let mode = if rng.random_bool(0.7) {
            ""
        } else {
            "STRICT_ALL_TABLES"
        };
        ok(s, &format!("SET sql_mode = '{mode}'")).await;
        let (text, load, import) = draw_file(&mut rng);
        std::fs::write(&path, &text).unwrap();
        let load = format!("LOAD DATA INFILE '{}' INTO TABLE loaded {load}", path.display());
        let import = format!("IMPORT INTO imported FROM 'file://{}' {import}", path.display());
        let (loaded, imported) = (
            outcome(s, &load, "loaded").await,
            outcome(s, &import, "imported").await,
        );
        if imported == Err(IRREGULAR) {
            continue;
        }
        assert_eq!(loaded, imported, "round {round}, {mode} {keys}\n{load}\n{text:?}");
        if loaded.is_ok_and(|rows| !rows.is_empty()) {
            same_rows += 1;
        } else {
            same_errors += 1;
        }
    }
    assert!(same_rows > 3 && same_errors > 0, "{same_rows} and {same_errors}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_into_a_global_temporary_table_is_rejected() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(files.path(), "f.csv", "1\n");
    ok(s, "CREATE GLOBAL TEMPORARY TABLE t (a INT) ON COMMIT DELETE ROWS").await;
    let import = format!("IMPORT INTO t FROM {}", uri(files.path(), "f.csv"));
    assert_eq!(fails(s, &import).await, 8200);
    assert_eq!(rows(s, "SELECT COUNT(*) FROM t").await, ["0"]);
    node.stop().await;
}

/// Returns the column statistics, most frequent values and histogram buckets of table `t`.
async fn statistics(s: &mut SessionContext) -> Vec<Vec<String>> {
    let histograms = ok(s, "SHOW STATS_HISTOGRAMS").await;
    let of_columns = ["Column_name", "Distinct_count", "Null_count", "Avg_col_size"];
    let mut all = Vec::from(of_columns.map(|name| histograms.column(name)));
    all.push(rows(s, "SHOW STATS_TOPN").await);
    all.push(rows(s, "SHOW STATS_BUCKETS").await);
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn import_collects_the_same_statistics_as_analyze() {
    let node = Node::open().await;
    let (s, files) = (&mut node.session(), tempfile::tempdir().unwrap());
    let text: String = (1..=600).map(|n| format!("{n},{},x{}\n", n % 7, n % 3)).collect();
    write(files.path(), "f.csv", &text);
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, k INT, c VARCHAR(9), KEY kc (k, c))",
    )
    .await;
    let import = format!(
        "IMPORT INTO t FROM {} WITH split_file = '1KiB'",
        uri(files.path(), "f.csv")
    );
    // The second import processes every row twice (the existing row and its replacement), but the statistics
    // must count each row once.
    let replacing = format!("{import}, on_duplicate_key = 'replace'");
    for import in [&import, &replacing] {
        ok(s, import).await;
        assert_eq!(ok(s, "SHOW STATS_HEALTHY").await.column("Healthy"), ["100"]);
        let gathered = statistics(s).await;
        assert_eq!(gathered[1][..3], ["600", "7", "3"]);
        ok(s, "ANALYZE TABLE t").await;
        assert_eq!(gathered, statistics(s).await);
    }
    let locked = statistics(s).await;
    ok(s, "LOCK STATS t").await;
    write(files.path(), "f.csv", "1000,1000,new\n");
    ok(s, &replacing).await;
    assert_eq!(statistics(s).await, locked);
    assert_eq!(rows(s, "SHOW STATS_LOCKED").await.len(), 1);
    // Rows that an import adds directly to the live table count as modified rows, which lowers the table's
    // value in SHOW STATS_HEALTHY.
    ok(s, "UNLOCK STATS t").await;
    ok(s, "ANALYZE TABLE t").await;
    ok(
        s,
        "IMPORT INTO t FROM (SELECT id + 2000, k, c FROM t WHERE id <= 60)",
    )
    .await;
    let healthy = ok(s, "SHOW STATS_HEALTHY").await.column("Healthy");
    assert_eq!(healthy, ["90"]);
    node.stop().await;
}
