//! Tests the protocol commands and statements that MySQL's own programs send, such as `mysqladmin`,
//! `mysqlslap` and the interactive client. `scripts/client-tools` runs the programs themselves.

use mysql_async::Conn;

use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, code, rows, run, value};

const DEPRECATE_EOF: u32 = 1 << 24;
const COM_FIELD_LIST: u8 = 0x04;
const COM_REFRESH: u8 = 0x07;
const COM_SHUTDOWN: u8 = 0x08;
const COM_DEBUG: u8 = 0x0d;
const COM_STMT_PREPARE: u8 = 0x16;
const COM_SET_OPTION: u8 = 0x1b;

async fn command(raw: &mut RawMysqlClient, command: u8, payload: &[u8]) -> Vec<u8> {
    raw.send(0, &[&[command], payload].concat()).await;
    raw.read().await.expect("a reply").1
}

async fn unprivileged(server: &Server, root: &mut Conn) -> Conn {
    run(root, "CREATE USER guest").await;
    let opts = server.opts().user(Some("guest")).db_name(None::<&str>);
    server.connect_with(opts).await
}

#[tokio::test(flavor = "multi_thread")]
async fn field_list_has_defaults_and_replies_end_as_the_client_negotiated() {
    let server = Server::start().await;
    let create = "CREATE TABLE t (id INT, label CHAR(5) DEFAULT 'none')";
    run(&mut server.connect().await, create).await;
    let (eof, ok): (&[u8], &[u8]) = (&[0xfe, 0, 0, 2, 0], &[0xfe, 0, 0, 2, 0, 0, 0]);
    for (capabilities, end) in [(0, eof), (DEPRECATE_EOF, ok)] {
        let (mut raw, _) = RawMysqlClient::log_in(server.address(), "root", capabilities).await;
        assert_eq!(raw.query("USE test").await, 0);
        let id = command(&mut raw, COM_FIELD_LIST, b"t\0").await;
        assert!(id.ends_with(&[0, 0, 0xfb]), "{id:?}");
        let (_, label) = raw.read().await.expect("the second column");
        assert!(label.ends_with(b"\0\0\x04none"), "{label:?}");
        assert_eq!(raw.read().await.expect("the end").1, end);
        assert_eq!(command(&mut raw, COM_FIELD_LIST, b"t\0L%").await, label);
        assert_eq!(raw.read().await.expect("the end").1, end);
        assert_eq!(command(&mut raw, COM_SET_OPTION, &[0, 0]).await, end);
        assert_eq!(command(&mut raw, COM_DEBUG, &[]).await, end);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sql_text_may_end_with_a_zero_byte() {
    let server = Server::start().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(raw.query("DO 1\0").await, 0);
    assert_eq!(raw.query("DO \x001").await, 1064);
    assert_eq!(command(&mut raw, COM_STMT_PREPARE, b"DO 1\0").await[0], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn refresh_and_flush_work_in_every_form_and_need_reload() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    let mut guest = unprivileged(&server, &mut root).await;
    for statement in ["FLUSH PRIVILEGES, STATUS", "FLUSH HOSTS"] {
        assert_eq!(code(&mut guest, statement).await.0, 1227, "{statement}");
        run(&mut root, statement).await;
        assert!(rows(&mut root, "SHOW WARNINGS").await.is_empty(), "{statement}");
    }
    for statement in [
        "TRUNCATE TABLE performance_schema.host_cache",
        "RESET REPLICA, BINARY LOGS AND GTIDS",
    ] {
        assert_eq!(code(&mut guest, statement).await.0, 1227, "{statement}");
        run(&mut root, statement).await;
    }
    assert_eq!(rows(&mut root, "SHOW WARNINGS").await.len(), 2);

    let count = |scope: &str| {
        format!("SELECT VARIABLE_VALUE FROM performance_schema.{scope}_status WHERE VARIABLE_NAME = 'Com_do'")
    };
    run(&mut root, "DO 1").await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    // `mysqladmin refresh` sets these flags, which exclude the one for status variables.
    assert_eq!(command(&mut raw, COM_REFRESH, &[0x2e]).await[0], 0);
    assert_eq!(value(&mut root, &count("session")).await, "1");
    assert_eq!(command(&mut raw, COM_REFRESH, &[0x10]).await[0], 0);
    assert_eq!(value(&mut root, &count("session")).await, "0");
    assert_eq!(value(&mut root, &count("global")).await, "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_needs_its_privilege_and_stops_the_server_gracefully() {
    let mut server = Server::start().await;
    let mut root = server.connect().await;
    let mut guest = unprivileged(&server, &mut root).await;
    assert_eq!(code(&mut guest, "SHUTDOWN").await.0, 1227);
    run(&mut root, "GRANT SHUTDOWN ON *.* TO guest").await;
    run(&mut guest, "SHUTDOWN").await;
    assert!(server.exit(60).await.success());
    assert!(server.log().contains("stopped"));

    server.restart().await;
    let mut raw = RawMysqlClient::logged_in(server.address()).await;
    assert_eq!(command(&mut raw, COM_SHUTDOWN, &[0]).await[0], 0);
    assert!(server.exit(60).await.success());
}
