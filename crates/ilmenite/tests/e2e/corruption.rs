//! Tests the reports of corrupt data files, and the ways to recover that the manual describes.

use std::path::PathBuf;

use crate::support::{Server, admin_check, binary, error, files_below, output, run, value, wait_until};

/// Flips a bit in the first block of the only SST that contains `text` but not `without`, and returns its
/// path.
fn corrupt(server: &Server, text: &str, without: &str) -> PathBuf {
    let find = |bytes: &[u8], text: &str| bytes.windows(text.len()).position(|at| at == text.as_bytes());
    let mut found = Vec::new();
    for file in files_below(&server.data_dir().join("keyspaces")) {
        let mut bytes = std::fs::read(&file).unwrap();
        if let (Some(at), None) = (find(&bytes, text), find(&bytes, without)) {
            bytes[at] ^= 1;
            std::fs::write(&file, bytes).unwrap();
            found.push(file);
        }
    }
    assert_eq!(found.len(), 1, "{found:?}");
    found.remove(0)
}

#[tokio::test]
async fn corrupt_index_is_rebuilt_and_corrupt_table_is_restored() {
    let mut server = Server::start().await;
    let mut conn = server.connect().await;
    let values: Vec<_> = (0..500)
        .map(|id| format!("({id}, CONCAT('indexed', {id}), CONCAT('payload', {id}))"))
        .collect();
    let uri = format!("file://{}", server.dir().join("backup").display());
    let restore = format!("RESTORE TABLE test.t TO test.r FROM '{uri}'");
    // RESTORE and ADD INDEX write SSTs directly.
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, v VARCHAR(20), w VARCHAR(20))",
        &format!("INSERT INTO t VALUES {}", values.join(", ")),
        &format!("BACKUP DATABASE test TO '{uri}'"),
        &restore,
        "ALTER TABLE t ADD INDEX k (v)",
    ] {
        run(&mut conn, sql).await;
    }
    drop(conn);
    server.stop().await;
    let of_index = corrupt(&server, "indexed0", "payload");
    let of_rows = corrupt(&server, "payload0", "CREATE TABLE");
    server.restart().await;

    let mut conn = server.connect().await;
    let by_index = "SELECT MIN(id) FROM t FORCE INDEX (k) WHERE v > 'a'";
    let by_rows = "SELECT MIN(w) FROM r";
    for (sql, file, name) in [
        (by_index, &of_index, "index k of table test.t"),
        (by_rows, &of_rows, "the rows of table test.r"),
    ] {
        let (message, file) = (error(&mut conn, sql).await.message, file.display().to_string());
        assert!(message.contains(&file) && message.contains(name), "{message}");
        let parts = ["a data file is corrupt", &file, name];
        let reports = |line: &str| parts.iter().all(|part| line.contains(part));
        wait_until(60, "the report", || async { server.log().lines().any(reports) }).await;
    }
    assert!(server.log().contains("storage engine: Checksum mismatch"));

    for sql in [
        "SET ilmenite_ddl_undo_hours = 0",
        "ALTER TABLE t DROP INDEX k, ADD INDEX k (v)",
        "DROP TABLE r",
        &restore,
    ] {
        run(&mut conn, sql).await;
    }
    admin_check(&mut conn, "t").await;
    assert_eq!(value(&mut conn, by_index).await, "0");
    assert_eq!(value(&mut conn, by_rows).await, "payload0");
    let are_gone = || async { !of_index.exists() && !of_rows.exists() };
    wait_until(60, "the deletion of the corrupt files", are_gone).await;
}

#[tokio::test]
async fn store_that_does_not_open_is_salvaged() {
    let mut server = Server::start().await;
    let mut conn = server.connect().await;
    let uri = format!("file://{}", server.dir().join("backup").display());
    for sql in [
        "CREATE TABLE t (id INT PRIMARY KEY, w VARCHAR(200), KEY k (id DESC))",
        "INSERT INTO t WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 900) \
         SELECT i, CONCAT('payload', i, '.', SHA2(i, 512)) FROM n",
        &format!("BACKUP DATABASE test TO '{uri}'"),
        &format!("RESTORE TABLE test.t TO test.r FROM '{uri}'"),
    ] {
        run(&mut conn, sql).await;
    }
    let marker = value(&mut conn, "SELECT LEFT(SHA2(450, 512), 40)").await;
    drop(conn);
    server.stop().await;
    let file = corrupt(&server, &marker, "CREATE TABLE");
    std::fs::remove_file(server.data_dir().join("keyspaces/0/current")).unwrap();
    let mut start = binary();
    start.args(["server", "--port", "0", "--status-port", "0", "--store"]);
    start.arg(server.data_dir());
    let (status, said) = output(start, 120).await;
    assert!(status == Some(1) && said.contains("`ilmenite salvage`"), "{said}");

    let (mut copy, mut salvage) = (Server::stopped(None, &[]), binary());
    salvage.args(["salvage", "--store"]).arg(server.data_dir());
    salvage.arg("--to").arg(copy.data_dir());
    let (status, said) = output(salvage, 300).await;
    assert!(
        status == Some(3) && said.contains(file.to_str().unwrap()),
        "{said}"
    );
    assert_eq!(said.matches("lost: ").count(), 1, "{said}");
    let (_, range) = said
        .split_once("the rows of table test.r, from id = ")
        .expect(&said);
    let (first, last) = range
        .split_once(" (")
        .unwrap()
        .0
        .split_once(", up to id = ")
        .unwrap();
    copy.restart().await;
    let mut conn = copy.connect().await;
    assert_eq!(value(&mut conn, "SELECT COUNT(w) FROM t").await, "900");
    let lost =
        "SELECT CONCAT(MIN(id) - 1, ' ', MAX(id) + 1) FROM t LEFT JOIN r USING (id, w) WHERE r.id IS NULL";
    assert_eq!(value(&mut conn, lost).await, format!("{first} {last}"));
    run(&mut conn, "SET ilmenite_ddl_undo_hours = 0").await;
    run(&mut conn, "ALTER TABLE r DROP INDEX k, ADD INDEX k (id DESC)").await;
    admin_check(&mut conn, "t").await;
    admin_check(&mut conn, "r").await;
}
