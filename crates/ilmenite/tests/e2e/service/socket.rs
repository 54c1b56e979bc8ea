//! Tests the Unix socket.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use ilmenite_testkit::data_directory;
use mysql_async::{Conn, OptsBuilder};
use tokio::io::AsyncWriteExt;

use super::path_in;
use crate::support::{Server, output, rows, run, value, wait_until};

async fn log_in(socket: &str, user: &str, password: &str) -> Result<Conn, String> {
    let opts = OptsBuilder::default()
        .socket(Some(socket))
        .user(Some(user))
        .pass(Some(password));
    Conn::new(opts).await.map_err(|e| e.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn socket_is_localhost_and_a_secure_transport() {
    let dir = data_directory();
    let socket = path_in(dir.path(), "socket");
    let server = Server::with_args(&["--socket", &socket]).await;
    let mode = std::fs::metadata(&socket)
        .expect("the socket")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o777, "other users can connect");
    let mut root = log_in(&socket, "root", "").await.expect("root logs in");
    assert_eq!(value(&mut root, "SELECT @@socket").await, socket);
    for statement in [
        "CREATE USER app@'127.0.0.1' IDENTIFIED BY 'over TCP'",
        "CREATE USER app@localhost IDENTIFIED BY 'over the socket'",
        "CREATE USER encrypted REQUIRE SSL",
        "SET GLOBAL require_secure_transport = ON",
    ] {
        run(&mut root, statement).await;
    }
    // The first login sends the password itself, and the second uses the server's cache.
    for _ in 0..2 {
        let mut app = log_in(&socket, "app", "over the socket")
            .await
            .expect("app logs in");
        let users = rows(&mut app, "SELECT USER(), CURRENT_USER()").await;
        assert_eq!(users, [["app@localhost", "app@localhost"]]);
    }
    for (user, password) in [("app", "over TCP"), ("encrypted", "")] {
        let error = log_in(&socket, user, password).await.expect_err(user);
        assert!(error.contains(&format!("'{user}'@'localhost'")), "{error}");
    }
    let error = Conn::new(server.opts()).await.expect_err("TCP needs TLS");
    assert!(error.to_string().contains("3159"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn statement_ends_when_its_client_leaves_the_socket() {
    let dir = data_directory();
    let socket = path_in(dir.path(), "socket");
    let server = Server::with_args(&["--socket", &socket]).await;
    let mut client = tokio::net::UnixStream::connect(&socket)
        .await
        .expect("a connection");
    // The handshake response of root with protocol 4.1 and no password, followed by a query.
    let login = [&[0x00, 0x82, 0, 0][..], &[0; 28], b"root\0\0"].concat();
    for (sequence, payload) in [(1, &login[..]), (0, b"\x03SELECT SLEEP(600)")] {
        let packet = [&[payload.len() as u8, 0, 0, sequence], payload].concat();
        client.write_all(&packet).await.expect("the packet is sent");
    }
    let sleeping = async || {
        let query = "SELECT COUNT(*) FROM information_schema.processlist WHERE INFO = 'SELECT SLEEP(600)'";
        value(&mut server.connect().await, query).await
    };
    wait_until(60, "the statement runs", || async { sleeping().await == "1" }).await;
    drop(client);
    wait_until(60, "the statement ends", || async { sleeping().await == "0" }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_socket_of_a_crashed_server_is_replaced() {
    let dir = data_directory();
    let (socket, letter) = (path_in(dir.path(), "socket"), path_in(dir.path(), "letter"));
    let mut server = Server::with_args(&["--socket", &socket]).await;
    std::fs::write(&letter, "dear").expect("the file is writable");
    for (path, reason) in [
        (&socket, "another process is listening"),
        (&letter, "not a socket"),
    ] {
        let second = Server::stopped(None, &["--socket", path]);
        let (status, text) = output(second.command(), 60).await;
        assert!(
            status == Some(1) && text.contains(path) && text.contains(reason),
            "{text}"
        );
    }
    assert_eq!(
        std::fs::read_to_string(&letter).expect("the file remains"),
        "dear"
    );
    log_in(&socket, "root", "")
        .await
        .expect("the first server still listens");
    server.kill();
    assert!(Path::new(&socket).exists());
    server.restart().await;
    log_in(&socket, "root", "").await.expect("the new server listens");
    server.stop().await;
    assert!(!Path::new(&socket).exists());
}
