//! Tests that geometry and VECTOR values keep their bytes in the protocol, the binary log, files and backups.

use ilmenite_testkit::data_directory;
use mysql_async::Conn;
use mysql_async::consts::ColumnType;
use mysql_async::prelude::Queryable;

use crate::support::replication::{catch_up, follow, start_source};
use crate::support::{Server, admin_check, code, rows, run, value};

const CREATE: &str = "CREATE TABLE places (id INT PRIMARY KEY, p POINT NOT NULL SRID 4326, g GEOMETRY, \
                      v VECTOR(3), SPATIAL KEY (p))";
/// The bytes of the second vector are the readable text `AAAA`.
const INSERT: &str = "INSERT INTO places VALUES \
    (1, ST_GeomFromText('POINT(1.1 2)', 4326), ST_GeomFromText('POLYGON((0 0,9 0,9 9,0 0))'), '[0.1,2,3]'), \
    (2, ST_GeomFromText('POINT(-3 4)', 4326), NULL, X'41414141'), \
    (3, ST_GeomFromText('POINT(0 0)', 4326), GeomCollection(), NULL)";

async fn contents(conn: &mut Conn, table: &str) -> Vec<Vec<String>> {
    rows(
        conn,
        &format!("SELECT id, HEX(p), HEX(g), HEX(v) FROM {table} ORDER BY id"),
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_gets_the_same_values_and_definitions() {
    let (source, replica) = (start_source(&[]).await, Server::start().await);
    let (from, to) = (&mut source.connect().await, &mut replica.connect().await);
    follow(to, source.address().port()).await;
    for sql in [
        CREATE,
        INSERT,
        "UPDATE places SET g = p, v = '[7]' WHERE id = 3",
        "ALTER TABLE places ADD q POINT DEFAULT (POINT(1, 2)), MODIFY v VECTOR(4)",
        "ALTER TABLE places MODIFY q POINT NOT NULL, ADD KEY (q)",
        "DELETE FROM places WHERE id = 2",
    ] {
        run(from, sql).await;
    }
    catch_up(from, to).await;
    assert_eq!(contents(to, "places").await, contents(from, "places").await);
    let definition = rows(from, "SHOW CREATE TABLE places").await;
    assert_eq!(rows(to, "SHOW CREATE TABLE places").await, definition);
    for line in [
        "`p` point NOT NULL /*!80003 SRID 4326 */,",
        "`v` vector(4) DEFAULT NULL,",
        "SPATIAL KEY `q` (`q`)",
    ] {
        assert!(definition[0][1].contains(line), "{definition:?}");
    }
    admin_check(to, "places").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_survive_prepared_statements_export_and_backup() {
    let server = Server::start().await;
    let conn = &mut server.connect().await;
    run(conn, CREATE).await;
    run(conn, INSERT).await;
    let expected = contents(conn, "places").await;

    let select = conn.prep("SELECT p, v FROM places WHERE id = 1").await.unwrap();
    let types: Vec<ColumnType> = select
        .columns()
        .iter()
        .map(|column| column.column_type())
        .collect();
    assert_eq!(
        types,
        [ColumnType::MYSQL_TYPE_GEOMETRY, ColumnType::MYSQL_TYPE_BLOB]
    );
    let values: (Vec<u8>, Vec<u8>) = conn.exec_first(select, ()).await.unwrap().unwrap();
    conn.exec_drop("UPDATE places SET p = ?, v = ? WHERE id = 1", values)
        .await
        .unwrap();
    assert_eq!(contents(conn, "places").await, expected);

    let dir = data_directory();
    let uri = format!("file://{}", dir.path().display());
    for format in ["csv", "sql", "parquet"] {
        let table = format!("from_{format}");
        run(
            conn,
            &format!("EXPORT TABLE places TO '{uri}/{format}' FORMAT '{format}'"),
        )
        .await;
        run(conn, &format!("CREATE TABLE {table} LIKE places")).await;
        run(
            conn,
            &format!("IMPORT INTO {table} FROM '{uri}/{format}/test.places.0*'"),
        )
        .await;
        assert_eq!(contents(conn, &table).await, expected, "{format}");
        admin_check(conn, &table).await;
    }
    run(conn, &format!("BACKUP TABLE places TO '{uri}/backup'")).await;
    run(
        conn,
        &format!("RESTORE TABLE test.places TO test.restored FROM '{uri}/backup'"),
    )
    .await;
    assert_eq!(contents(conn, "restored").await, expected);

    std::fs::write(dir.path().join("text.csv"), "\"[1, 2.5]\"\n").unwrap();
    run(conn, "CREATE TABLE vectors (v VECTOR(2))").await;
    run(conn, "CREATE TABLE shapes (g GEOMETRY)").await;
    run(conn, &format!("IMPORT INTO vectors FROM '{uri}/text.csv'")).await;
    assert_eq!(value(conn, "SELECT VEC_AS_TEXT(v) FROM vectors").await, "[1,2.5]");
    assert_eq!(
        code(conn, &format!("IMPORT INTO shapes FROM '{uri}/text.csv'"))
            .await
            .0,
        1416
    );
}
