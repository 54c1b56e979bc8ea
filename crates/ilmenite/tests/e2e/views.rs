//! Tests the uses of views that need a file or several accounts. The expected results are those of MySQL 8.4.

use mysql_async::Conn;

use crate::support::upgrade::texts;
use crate::support::{Server, refused, run};

async fn run_all(conn: &mut Conn, script: &str) {
    for sql in script.split(';') {
        run(conn, sql).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn load_data_writes_through_a_view() {
    let server = Server::start().await;
    let path = server.dir().join("rows.txt");
    std::fs::write(&path, "a\t1\nb\t20\n").expect("the file is written");
    let conn = &mut server.connect().await;
    let script = "SET ilmenite_load_import_min_bytes = 1;
        CREATE TABLE t (id INT PRIMARY KEY, hidden INT DEFAULT 7, s VARCHAR(9));
        CREATE VIEW v AS SELECT s AS name, id AS n FROM t;
        CREATE VIEW small AS SELECT s, id FROM t WHERE id < 10 WITH CHECK OPTION;
        CREATE VIEW grouped AS SELECT s, MAX(id) m FROM t GROUP BY s";
    run_all(conn, script).await;
    let load = |rest: &str| format!("LOAD DATA INFILE '{}' {rest}", path.display());
    assert_eq!(refused(conn, &load("INTO TABLE small")).await, 1369);
    assert_eq!(refused(conn, &load("INTO TABLE grouped")).await, 1471);
    assert_eq!(refused(conn, &load("INTO TABLE v (name, hidden)")).await, 1054);
    run(conn, &load("INTO TABLE v")).await;
    run(conn, &load("INTO TABLE v (name, @n) SET n = @n + 100")).await;
    run(conn, &load("IGNORE INTO TABLE small (s, @n) SET id = @n + 1")).await;
    let all = texts(conn, "SELECT * FROM t ORDER BY id").await;
    assert_eq!(all, ["1|7|a", "2|7|a", "20|7|b", "101|7|a", "120|7|b"]);
}
