//! Has one quick test of each feature whose other end-to-end tests are in the `system` target.

use mysql_async::Conn;

use crate::support::cluster::Cluster;
use crate::support::replication::{assert_same_rows, catch_up, follow, start_source};
use crate::support::{Server, admin_check, binary, output, refused, rows, run, value};

async fn create_orders(conn: &mut Conn) {
    run(conn, "CREATE DATABASE shop").await;
    run(conn, "CREATE TABLE shop.orders (id INT PRIMARY KEY, total INT)").await;
    run(conn, "INSERT INTO shop.orders VALUES (1, 10), (2, 20), (3, 30)").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn worker_builds_an_index() {
    let cluster = Cluster::start(1, &[], &[]).await;
    let conn = &mut cluster.nodes[0].connect().await;
    create_orders(conn).await;
    let worker = Server::worker(cluster.store.url(), &["--service-scope", "builds"]).await;
    run(conn, "SET GLOBAL ilmenite_task_service_scope = 'builds'").await;
    run(conn, "ALTER TABLE shop.orders ADD UNIQUE INDEX (total)").await;
    admin_check(conn, "shop.orders").await;
    assert!(worker.succeeded_subtasks().await > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn replica_follows_rows_and_schema_changes() {
    let (source, replica) = tokio::join!(start_source(&[]), Server::start());
    let (on_source, on_replica) = (&mut source.connect().await, &mut replica.connect().await);
    follow(on_replica, source.address().port()).await;
    create_orders(on_source).await;
    run(on_source, "ALTER TABLE shop.orders ADD note TEXT").await;
    run(on_source, "UPDATE shop.orders SET note = 'late' WHERE id = 2").await;
    catch_up(on_source, on_replica).await;
    assert_same_rows(on_source, on_replica, "shop.orders").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_copies_follows_and_cuts_over() {
    let (source, target) = tokio::join!(start_source(&[]), start_source(&[]));
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    create_orders(old).await;
    run(
        old,
        "CREATE USER mover IDENTIFIED WITH mysql_native_password BY 'secret'",
    )
    .await;
    run(old, "GRANT ALL ON *.* TO mover").await;
    let migrate = async |args: &[&str]| {
        let mut command = binary();
        command.env(
            "ILMENITE_FROM",
            format!("mysql://mover:secret@{}", source.address()),
        );
        command.arg("migrate").args(args);
        command.args(["--port", &target.address().port().to_string()]);
        let (status, text) = output(command, 300).await;
        assert_eq!(status, Some(0), "{args:?}: {text}");
    };
    migrate(&["--follow", "shop"]).await;
    run(old, "DELETE FROM shop.orders WHERE id = 1").await;
    migrate(&["verify"]).await;
    migrate(&["cut-over", "--yes", "--timeout", "120"]).await;
    assert_same_rows(old, new, "shop.orders").await;
    let insert = "INSERT INTO shop.orders VALUES (4, 40)";
    assert_eq!(refused(old, insert).await, 1290);
    run(new, insert).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn table_is_restored_to_the_moment_before_a_mistake() {
    let server = Server::with_args(&["--log-bin"]).await;
    let (conn, archive) = (&mut server.connect().await, server.objects_uri());
    create_orders(conn).await;
    run(conn, &format!("BACKUP LOGS TO '{archive}'")).await;
    run(conn, &format!("BACKUP DATABASE shop TO '{archive}'")).await;
    run(conn, "UPDATE shop.orders SET total = 11 WHERE id = 1").await;
    run(conn, "START TRANSACTION WITH CONSISTENT SNAPSHOT").await;
    let before = value(conn, "SELECT @@tidb_current_ts").await;
    run(conn, "COMMIT").await;
    run(conn, "DELETE FROM shop.orders").await;
    let restore =
        format!("RESTORE TABLE shop.orders TO test.orders FROM '{archive}' UNTIL TIMESTAMP {before}");
    run(conn, &restore).await;
    let totals = rows(conn, "SELECT total FROM test.orders ORDER BY id").await;
    assert_eq!(totals, [["11"], ["20"], ["30"]]);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_locks_and_named_locks_exclude_other_sessions() {
    let server = Server::start().await;
    let (holder, other) = (&mut server.connect().await, &mut server.connect().await);
    create_orders(holder).await;
    run(holder, "LOCK TABLES shop.orders READ").await;
    assert_eq!(value(holder, "SELECT GET_LOCK('report', 0)").await, "1");
    run(other, "SET lock_wait_timeout = 1").await;
    assert_eq!(refused(other, "DELETE FROM shop.orders").await, 1205);
    assert_eq!(value(other, "SELECT GET_LOCK('report', 0)").await, "0");
    run(holder, "UNLOCK TABLES").await;
    run(other, "DELETE FROM shop.orders").await;
}
