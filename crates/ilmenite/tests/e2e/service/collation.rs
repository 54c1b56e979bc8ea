//! Tests the defaults of a new store, and `--default-collation` and `--mysql-defaults`, which choose others.

use mysql_async::prelude::Queryable;
use mysql_async::{Row, Value};
use tokio::io::AsyncReadExt;

use crate::support::{Server, columns, refused, rows, run, value};

/// Returns the ID of the collation in the server's greeting.
async fn greeting_collation(server: &Server) -> u8 {
    let mut socket = tokio::net::TcpStream::connect(server.address()).await.unwrap();
    let mut greeting = vec![0; socket.read_u32_le().await.unwrap() as usize];
    socket.read_exact(&mut greeting).await.unwrap();
    // The version ends with a zero. The connection id, a part of the nonce, a zero and two bytes of flags follow.
    greeting[greeting.iter().position(|byte| *byte == 0).unwrap() + 16]
}

#[tokio::test(flavor = "multi_thread")]
async fn new_store_has_the_collations_of_mysql() {
    let server = Server::start().await;
    assert_eq!(greeting_collation(&server).await, 255);
    let mut conn = server.connect().await;
    run(&mut conn, "SET GLOBAL collation_server = DEFAULT").await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE DATABASE app").await;
    for (table, options, collation) in [
        ("app.plain", "", "utf8mb4_0900_ai_ci"),
        ("test.plain", "", "utf8mb4_0900_ai_ci"),
        ("app.unicode", "CHARSET utf8mb4", "utf8mb4_0900_ai_ci"),
        ("app.western", "CHARSET latin1", "latin1_swedish_ci"),
    ] {
        run(
            &mut conn,
            &format!("CREATE TABLE {table} (a CHAR(9) UNIQUE) {options}"),
        )
        .await;
        run(&mut conn, &format!("INSERT INTO {table} VALUES ('a')")).await;
        let query = format!("SELECT COLLATION(a) FROM {table} WHERE a = 'A'");
        assert_eq!(value(&mut conn, &query).await, collation);
        assert_eq!(
            refused(&mut conn, &format!("INSERT INTO {table} VALUES ('A')")).await,
            1062
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_store_has_the_explain_output_of_mysql() {
    let server = Server::start().await;
    let mut conn = server.connect().await;
    run(&mut conn, "CREATE TABLE test.t (id INT PRIMARY KEY)").await;
    run(&mut conn, "INSERT INTO test.t VALUES (1), (2), (3)").await;
    let plan: Vec<Row> = conn
        .exec("EXPLAIN SELECT * FROM test.t WHERE id > ?", (1,))
        .await
        .unwrap();
    let numbers = ["id", "rows", "filtered"].map(|column| plan[0][column].clone());
    assert_eq!(numbers, [Value::Int(1), Value::Int(2), Value::Double(100.0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn defaults_of_tidb_apply_only_to_a_new_store_and_last() {
    let mut server = Server::with_args(&["--mysql-defaults=false"]).await;
    for args in [&[][..], &["--mysql-defaults"]] {
        assert!(!server.log().contains("only to a new store"));
        server.stop().await;
        server.set_args(args);
        server.restart().await;
        assert_eq!(greeting_collation(&server).await, 46);
        let conn = &mut server.connect().await;
        assert_eq!(value(conn, "SELECT @@collation_server").await, "utf8mb4_bin");
        assert_eq!(columns(conn, "EXPLAIN SELECT 1").await[1], "estRows");
    }
    assert!(server.log().contains("only to a new store"));

    run(
        &mut server.connect().await,
        "SET GLOBAL collation_server = DEFAULT",
    )
    .await;
    server.stop().await;
    server.restart().await;
    let collation = value(&mut server.connect().await, "SELECT @@collation_server").await;
    assert_eq!(collation, "utf8mb4_0900_ai_ci");
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_store_keeps_its_default_collation() {
    let mut server = Server::with_args(&["--default-collation", "latin1_bin"]).await;
    server.stop().await;
    server.set_args(&["--default-collation", "utf8mb4_0900_ai_ci"]);
    server.restart().await;
    let query = "SELECT @@character_set_server, @@collation_server, @@default_collation_for_utf8mb4";
    let defaults = rows(&mut server.connect().await, query).await;
    assert_eq!(defaults, [["latin1", "latin1_bin", "utf8mb4_bin"]]);
    assert!(server.log().contains("only to a new store"));
}
