//! Tests that an INSERT behaves the same although its commit may be the first to find a duplicate.

use sqllogictest::AsyncDB;

use crate::cluster::{Cluster, rows};

#[tokio::test(start_paused = true)]
async fn duplicate_row_is_evaluated_once() {
    let cluster = Cluster::start().await;
    let conn = &mut cluster.connect().await;
    for sql in [
        "CREATE SEQUENCE s",
        "CREATE SEQUENCE defaults",
        "CREATE TABLE t (id INT PRIMARY KEY, v INT)",
        "CREATE TABLE d (id INT PRIMARY KEY DEFAULT (NEXTVAL(defaults)))",
        "CREATE TABLE a (id INT PRIMARY KEY AUTO_INCREMENT, u INT UNIQUE)",
        "INSERT INTO t VALUES (1, 0)",
        "INSERT INTO d VALUES (1)",
        "INSERT INTO a (u) VALUES (1)",
    ] {
        rows(conn, sql).await;
    }
    for sql in [
        "INSERT INTO t VALUES (1, 1)",
        "INSERT INTO t VALUES (NEXTVAL(s), 0)",
        "INSERT INTO t VALUES (1, GET_LOCK('l', 0))",
        "INSERT INTO d VALUES ()",
        "INSERT INTO a (u) VALUES (1)",
    ] {
        assert_eq!(
            conn.run(sql).await.err().map(|error| error.code),
            Some(1062),
            "{sql}"
        );
    }
    rows(conn, "INSERT INTO a (u) VALUES (2)").await;
    let effects = "SELECT LAST_INSERT_ID(), RELEASE_ALL_LOCKS()";
    assert_eq!(rows(conn, effects).await, [["3", "1"]]);
}
