//! Tests of IMPORT INTO with files as other programs write them. `ilmenite_formats` tests the detection itself.

use std::path::Path;

use ilmenite_session::SessionContext;

use super::imports::{uri, write};
use super::{fails, ok, rows};
use crate::testing::{Node, run, run_with_file};

fn warnings(s: &SessionContext) -> String {
    s.warnings
        .kept()
        .iter()
        .map(|warning| format!("{}\n", warning.message))
        .collect()
}

/// Imports a file into the emptied table `t`. Returns the rows, or nothing, and the warnings or the error.
async fn import(s: &mut SessionContext, path: &Path, content: &[u8], with: &str) -> (Vec<String>, String) {
    std::fs::write(path, content).unwrap();
    ok(s, "TRUNCATE TABLE t").await;
    if let Err(error) = run(s, &format!("IMPORT INTO t FROM '{}' {with}", path.display())).await {
        return (Vec::new(), format!("{} {}", error.code, error.message));
    }
    let warnings = warnings(s);
    (rows(s, "SELECT * FROM t ORDER BY 1").await, warnings)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ordinary_files_give_the_same_rows_as_a_clean_one() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, full_name TEXT, paid DECIMAL(7,3), due DATE, vip BOOLEAN, at TIME)").await;
    let expected = [
        "1|Søren \\new|1250.500|2022-01-31|1|NULL",
        "2||1.250|2022-02-03|0|13:05:00",
    ];
    let german = "Kunden\r\n\r\nAt;VIP;Due;Paid;Full Name;ID\r\n;TRUE;31.01.2022;1.250,5;Søren \\\\new;1\r\n\
                  1:05 PM;f;03.02.2022;1,250;;2\r\n;;;;;\r\n";
    let wide: Vec<u8> = format!("\u{feff}{german}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    let american = b"1\tS\xf8ren \\new\t1,250.5\t1/31/22\t1\t\n\n2\t\t1.25\t2/3/22\t0\t13:05";
    let options = "WITH character_set = 'windows-1252', date_format = '%m/%d/%y', fields_escaped_by = ''";
    let dump = "-- MySQL dump 10.13\nCREATE TABLE x (vip INT, id INT, full_name TEXT, paid FLOAT, due DATE, at TIME);\n\
                DELIMITER //\nINSERT INTO x VALUES (1, 1, 'Søren \\\\new', 1250.5, '2022-01-31', NULL)//\n\
                INSERT INTO x VALUES (0, 2, '', 1.25, '2022-02-03', '13:05')//";
    for (name, content, with) in [
        ("100% sure?.csv", &wide[..], r"WITH fields_escaped_by = '\\'"),
        ("a.tsv", american, options),
        ("dump.txt", dump.as_bytes(), ""),
    ] {
        let (found, message) = import(s, &dir.path().join(name), content, with).await;
        assert_eq!(found, expected, "{name}: {message}");
    }
    for preamble in ["", "BEGIN;\n", "-- rows\n\nSET NAMES utf8mb4;\n"] {
        let bare = format!("{preamble}{}", dump.split_once('\n').unwrap().1);
        let path = dir.path().join("bare.dump");
        let message = import(s, &path, bare.as_bytes(), "").await.1;
        assert!(message.contains("--format sql"), "{message}");
        assert_eq!(
            import(s, &path, bare.as_bytes(), "FORMAT 'sql'").await.0,
            expected
        );
    }
    let reversed = "SELECT at, vip, due, paid, full_name, id FROM t";
    ok(
        s,
        &format!(
            "EXPORT QUERY '{reversed}' TO {} FORMAT 'parquet'",
            uri(dir.path(), "out")
        ),
    )
    .await;
    let parquet = std::fs::read(dir.path().join("out/result.0000000000.parquet")).unwrap();
    assert_eq!(
        import(s, &dir.path().join("part-0"), &parquet, "").await.0,
        expected
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_name_the_file_the_line_the_value_and_the_option() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(
        s,
        "CREATE TABLE t (id INT, v CHAR(9), day DATE, at TIME NOT NULL)",
    )
    .await;
    let path = dir.path().join("f.csv");
    for (line, parts) in [
        (
            &b"2.345,a,,1:00"[..],
            ["1366", "column 'id'", "'2.345' is not an integer"],
        ),
        (
            b"\"2,345\",a,,1:00",
            ["1366", "'2,345' is ambiguous", "decimal_separator"],
        ),
        (b"n/a,a,,1:00", ["1366", "'n/a'", "fields_defined_null_by"]),
        (b"2,G\xf6del,,1:00", ["1366", "'G\\xF6del'", "character_set"]),
        (b"2,a,05.06.07,1:00", ["1292", "column 'day'", "date_format"]),
        (b"2,a,,", ["1292", "column 'at'", "is empty"]),
        (
            b"2;a",
            ["1261", "'2;a' does not have 4 fields", "fields_terminated_by"],
        ),
        (b"2,\"a,,1:00", ["8160", "quoted field", "fields_enclosed_by"]),
    ] {
        let content = [&b"id,v,day,at\n1,\"a\nb\",,1:00\n"[..], line].concat();
        let (found, message) = import(s, &path, &content, "").await;
        let is_named = parts
            .iter()
            .chain(&["file 'f.csv', line 4"])
            .all(|part| message.contains(part));
        assert!(found.is_empty() && is_named, "{message}");
    }
    for (content, with, part) in [
        (&b"Nr,Wert,Tag,Zeit\n"[..], "", "add WITH header"),
        (b"PK\x03\x04\x14\0\0\0", "WITH skip_rows = 1", "zip archive"),
        (b"1,a,,1:00", "WITH character_set = 'klingon'", "1115"),
        (b"1,a,,1:00", "WITH date_format = 'dd.mm.yyyy'", "8164"),
        (b"", "FORMAT 'sql' WITH header", "8166"),
    ] {
        let (found, message) = import(s, &path, content, with).await;
        assert!(found.is_empty() && message.contains(part), "{message}");
    }
    ok(s, "SET sql_mode = ''").await;
    let (found, message) = import(s, &path, b"2.345,a,,1:00", "").await;
    assert!(
        found == ["2|a|NULL|01:00:00"] && message.contains("is not an integer"),
        "{message}"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_file_has_its_own_header_in_all_its_parts() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id INT PRIMARY KEY, twice INT)").await;
    let lines = |from: u32, line: fn(u32) -> String| (from..from + 400).map(line).collect::<String>();
    write(
        dir.path(),
        "a.csv",
        &format!("id;twice\n{}", lines(0, |n| format!("{n};{}\n", 2 * n))),
    );
    write(
        dir.path(),
        "b.csv",
        &format!("B\n\ntwice;id\n{}", lines(400, |n| format!("{};{n}\n", 2 * n))),
    );
    write(dir.path(), "c.csv", &lines(800, |n| format!("{n};{}\n", 2 * n)));
    let import = format!(
        "IMPORT INTO t FROM {} WITH split_file = '1KiB'",
        uri(dir.path(), "*.csv")
    );
    let id = ok(s, &import).await.column("Job_ID")[0].parse().unwrap();
    assert_eq!(
        warnings(s).matches("in file 'b.csv'").count(),
        1,
        "{}",
        warnings(s)
    );
    assert_eq!(
        rows(s, "SELECT COUNT(*), SUM(twice = 2 * id) FROM t").await,
        ["1200|1200"]
    );
    let job = node.engine.ddl.job_details(id).await.unwrap().unwrap();
    let mut job = job.statement.import().unwrap().clone();
    assert!(job.files.iter().all(|file| !file.divisions.is_empty()));

    // A job without the results of detection, as stored by an older version, keeps the rules of LOAD DATA.
    write(dir.path(), "old.csv", "1.5,\\7\n");
    job.uri = format!("file://{}/old.csv", dir.path().display());
    job.files = ilmenite_import::find_files(&job.uri, &Default::default())
        .await
        .unwrap();
    job.read_settings
        .as_object_mut()
        .unwrap()
        .remove("detected")
        .unwrap();
    let (mut preview, cancel) = Default::default();
    node.engine
        .importer
        .first_rows(&job, false, &mut preview, &cancel)
        .await
        .unwrap();
    assert_eq!(preview.rows, ["id = '2', twice = '7'"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_arrive_unchanged_in_binary_and_latin1_columns() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    ok(s, "CREATE TABLE t (id BINARY(16), v VARCHAR(9) CHARSET latin1)").await;
    let hex = "SELECT HEX(id), HEX(v) FROM t";
    import(
        s,
        &dir.path().join("f.csv"),
        "00112233-4455-6677-8899-aabbccddeeff,é".as_bytes(),
        "",
    )
    .await;
    assert_eq!(rows(s, hex).await, ["00112233445566778899AABBCCDDEEFF|E9"]);
    let dump = b"/*!40101 SET NAMES binary*/; INSERT INTO t VALUES (NULL, \"\xc3\xa9\"), (NULL, \"\xe9\");";
    import(s, &dir.path().join("f.sql"), dump, "").await;
    assert_eq!(rows(s, hex).await, ["NULL|C3A9", "NULL|E9"]);
    node.stop().await;
}

/// The expected results are those of MySQL 8.4.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn load_data_local_fails_on_a_byte_that_starts_no_character() {
    let node = Node::open().await;
    let s = &mut node.session();
    ok(s, "CREATE TABLE t (v VARCHAR(9))").await;
    let load = "LOAD DATA LOCAL INFILE 'f' INTO TABLE t";
    let failed = run_with_file(s, load, b"ok\nG\xf6del\n"[..].into()).await;
    assert_eq!(failed.err().map(|error| error.code), Some(1300));
    run_with_file(s, load, b"caf\xe9\n"[..].into()).await.unwrap();
    assert!(warnings(s).starts_with("Incorrect string value"));
    assert_eq!(rows(s, "SELECT v FROM t").await, ["caf"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn explain_shows_the_dialect_and_the_first_rows_and_infers_a_table() {
    let node = Node::open().await;
    let (s, dir) = (&mut node.session(), tempfile::tempdir().unwrap());
    write(dir.path(), "f.csv", "Unit Price;id\n0,5;1\n");
    let import = format!("IMPORT INTO t FROM {}", uri(dir.path(), "f.csv"));
    assert_eq!(fails(s, &format!("{import} WITH infer_table")).await, 8166);
    let create = ok(s, &format!("EXPLAIN {import} WITH infer_table"))
        .await
        .column("info")
        .remove(0);
    assert_eq!(
        create,
        "CREATE TABLE `test`.`t` (\n  `Unit Price` DECIMAL(10,1),\n  `id` INT\n)"
    );
    ok(s, "CREATE TABLE t (id INT, unit_price DOUBLE)").await;
    let explained = rows(s, &format!("EXPLAIN {import}")).await.join("\n");
    for part in [
        "fields_terminated_by = ';'",
        "decimal_separator = ','",
        "Unit Price, id; lines before the first row: 1",
        "the fields go to unit_price, id",
        "id = '1', unit_price = '0.5'",
    ] {
        assert!(explained.contains(part), "{part}: {explained}");
    }
    run_with_file(s, "EXPLAIN IMPORT INTO t FROM LOCAL 'f'", "2|3".into())
        .await
        .unwrap();
    assert!(
        warnings(s).contains("row 1: id = '2', unit_price = '3'"),
        "{}",
        warnings(s)
    );
    assert!(rows(s, "SHOW IMPORT JOBS").await.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rfc4180_export_and_a_schema_with_a_zero_date_load_again() {
    let node = Node::open().await;
    let (s, other, dir) = (
        &mut node.session(),
        &mut node.session(),
        tempfile::tempdir().unwrap(),
    );
    ok(s, "SET sql_mode = ''").await;
    ok(
        s,
        "CREATE TABLE t (id INT PRIMARY KEY, v TEXT, day DATE DEFAULT '0000-00-00')",
    )
    .await;
    ok(
        s,
        "INSERT INTO t VALUES (1, 'a\"\\\\n', NULL), (2, '', NULL), (3, NULL, NULL)",
    )
    .await;
    ok(
        s,
        &format!(
            "EXPORT TABLE t TO {} WITH rfc4180, header, byte_order_mark",
            uri(dir.path(), "")
        ),
    )
    .await;
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let expected = "\u{feff}\"id\",\"v\",\"day\"\r\n1,\"a\"\"\\n\",\r\n2,\"\",\r\n3,,\r\n";
    assert_eq!(read("test.t.0000000000.csv"), expected);
    let before = rows(s, "SELECT * FROM t").await;
    ok(s, "DROP TABLE t").await;
    for statement in read("test.t-schema.sql").split_terminator(";\n") {
        ok(other, statement).await;
    }
    ok(
        s,
        &format!("IMPORT INTO t FROM {} WITH rfc4180", uri(dir.path(), "*.csv")),
    )
    .await;
    assert_eq!(rows(s, "SELECT * FROM t").await, before);
    node.stop().await;
}
