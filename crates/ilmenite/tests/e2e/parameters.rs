//! Tests the binary protocol's parameters in statements other than queries and DML.

use mysql_async::prelude::Queryable;

use crate::support::upgrade::texts;
use crate::support::{Server, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn show_and_create_table_take_parameters() {
    let server = Server::with_args(&["--log-bin"]).await;
    let conn = &mut server.connect().await;
    let create = "CREATE TABLE t AS SELECT ? a, ? b, ? c";
    conn.exec_drop(create, (7, "seven", 0.5)).await.expect("runs");
    assert_eq!(texts(conn, "SELECT * FROM t").await, ["7|seven|0.5"]);
    // The binary log gets the table's definition and its rows, and not the statement.
    let events = || async {
        texts(&mut server.connect().await, "SHOW BINLOG EVENTS")
            .await
            .join("\n")
    };
    wait_until(60, "the rows are logged", || async {
        events().await.contains("Write_rows")
    })
    .await;
    let logged = events().await;
    assert!(
        logged.contains("CREATE TABLE") && !logged.contains('?'),
        "{logged}"
    );
    for (name, count) in [("t", 1), ("u", 0)] {
        let show = "SHOW TABLES WHERE Tables_in_test = ?";
        let found: Vec<String> = conn.exec(show, (name,)).await.expect("runs");
        assert_eq!(found.len(), count);
    }
}
