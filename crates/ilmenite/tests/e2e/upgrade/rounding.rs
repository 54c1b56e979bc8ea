//! Tests pairing a `DOUBLE(M,D)` column of version 0.1.0 with a new one. The two store 1.14 as different numbers.

use mysql_async::Conn;

use crate::support::upgrade::texts;
use crate::support::{Server, refused, run};

async fn run_all(conn: &mut Conn, script: &str) {
    for sql in script.split(';') {
        run(conn, sql).await;
    }
}

/// Creates empty tables as version 0.1.0 did, by restoring a backup whose columns lack the mark of the new method.
async fn with_old_tables(server: &Server, definitions: &str) -> Conn {
    let (mut conn, backup) = (server.connect().await, server.dir().join("backup"));
    let uri = format!("file://{}", backup.display());
    let script = format!(
        "CREATE DATABASE old; USE old; {definitions}; BACKUP DATABASE old TO '{uri}'; DROP DATABASE old"
    );
    run_all(&mut conn, &script).await;
    let (path, mark) = (backup.join("backup.manifest"), "\"IlmeniteRoundsFraction\":true");
    let manifest = std::fs::read_to_string(&path).expect("a manifest");
    let (header, json) = manifest.split_once('\n').expect("a header line");
    let (format, _) = header.rsplit_once(' ').expect("a checksum");
    assert!(json.contains(mark), "{json}");
    let json = json.replace(mark, &mark.replace("true", "false"));
    let checksum = xxhash_rust::xxh3::xxh3_64(json.as_bytes());
    std::fs::write(&path, format!("{format} {checksum:016x}\n{json}")).expect("the manifest is written");
    run_all(&mut conn, &format!("RESTORE DATABASE old FROM '{uri}'; USE old")).await;
    conn
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_keys_link_old_and_new_columns() {
    let server = Server::start().await;
    let old = "CREATE TABLE old_parent (d DOUBLE(8,2) PRIMARY KEY); CREATE TABLE old_child (d DOUBLE(8,2))";
    let conn = &mut with_old_tables(&server, old).await;
    let script = "INSERT INTO old_parent VALUES (1.14); INSERT INTO old_child VALUES (1.14);
        CREATE TABLE a (d DOUBLE(8,2), FOREIGN KEY (d) REFERENCES old_parent (d) ON DELETE CASCADE);
        ALTER TABLE a MODIFY d DOUBLE(8,2) COMMENT 'linked'; INSERT INTO a VALUES (1.14);
        CREATE TABLE b (d DOUBLE(8,2)); INSERT INTO b VALUES (1.14);
        ALTER TABLE b ADD FOREIGN KEY (d) REFERENCES old_parent (d) ON DELETE CASCADE;
        DELETE FROM old_parent;
        CREATE TABLE parent (d DOUBLE(8,2) PRIMARY KEY); INSERT INTO parent VALUES (1.14);
        ALTER TABLE old_child ADD FOREIGN KEY (d) REFERENCES parent (d);
        SET foreign_key_checks = 0; DROP TABLE old_parent;
        CREATE TABLE old_parent (d DOUBLE(8,2) PRIMARY KEY); SET foreign_key_checks = 1";
    run_all(conn, script).await;
    assert!(
        texts(conn, "SELECT d FROM a UNION ALL SELECT d FROM b")
            .await
            .is_empty()
    );
    assert_eq!(refused(conn, "DELETE FROM parent").await, 1451);
    run_all(
        conn,
        "INSERT INTO old_parent VALUES (1.14); INSERT INTO a VALUES (1.14)",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn exchanged_rows_take_the_rounding_of_the_partitioned_table() {
    let server = Server::start().await;
    let columns = "(id INT, d DOUBLE(8,2), KEY (d))";
    let old = format!("CREATE TABLE p {columns} PARTITION BY HASH (id) PARTITIONS 1");
    let conn = &mut with_old_tables(&server, &old).await;
    let script = format!(
        "CREATE TABLE t {columns}; INSERT INTO t VALUES (1, 1.14); INSERT INTO p VALUES (2, 1.14);
         ALTER TABLE p EXCHANGE PARTITION p0 WITH TABLE t; ADMIN CHECK TABLE p, t"
    );
    run_all(conn, &script).await;
    assert_eq!(texts(conn, "SELECT id FROM p WHERE d = 1.14").await, ["1"]);
    assert_eq!(texts(conn, "SELECT id FROM t WHERE d = 1.14").await, ["2"]);
}
