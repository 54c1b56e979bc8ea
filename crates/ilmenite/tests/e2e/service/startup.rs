//! Tests the settings that are read at startup, and what a failed start leaves behind.

use std::net::TcpListener;

use ilmenite_testkit::data_directory;

use super::{ilmenite, path_in};
use crate::support::{Server, binary, output, run, value};

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_creates_no_data_directory() {
    let dir = data_directory();
    std::fs::write(dir.path().join("bad.sql"), "CREATE DATABASE d; SELEC").expect("the file is writable");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let used = listener.local_addr().expect("an address").port();
    let archive = format!("--ship-to file://{}", path_in(dir.path(), "archive"));
    let server = "server --store new/data --port 0 --status-port 0";
    let store = "store --path new/data --listen 127.0.0.1:0";
    let cases = [
        (
            format!("{server} --log-level inof"),
            2,
            "unknown log level 'inof'",
        ),
        (
            format!("{store} --log-level warning"),
            2,
            "unknown log level 'warning'",
        ),
        (
            format!("{server} --default-collation klingon_ci"),
            2,
            "unknown collation",
        ),
        (format!("{server} --memory-limit 2GiBs"), 2, "a size with a unit"),
        (
            format!("{server} --memory-limit 255MiB"),
            2,
            "the minimum is 256MiB",
        ),
        (
            format!("{server} {archive} --ship-retention 59m"),
            2,
            "at least one hour",
        ),
        (format!("{server} {archive} --ship-lease 0.4s"), 2, "at least 500"),
        (
            format!("{server} --tls-cert no.pem --tls-key no.key"),
            2,
            "no.key",
        ),
        (format!("{server} --init-file no.sql"), 2, "no.sql"),
        (format!("{server} --init-file bad.sql"), 1, "bad.sql"),
        (
            format!("{server} --secure-file-priv bad.sql/files"),
            2,
            "bad.sql/files",
        ),
        (format!("{server} --socket no/socket"), 2, "no/socket"),
        (
            format!("server --store new/data --port {used} --status-port 0 {archive}"),
            1,
            "cannot listen",
        ),
        (
            format!("server --store new/data --port 0 --status-port {used}"),
            1,
            "cannot listen",
        ),
        (
            format!("store --path new/data --listen 127.0.0.1:{used} {archive}"),
            1,
            "cannot listen",
        ),
        (format!("{store} --cluster-ssl-ca no.pem {archive}"), 2, "no.pem"),
        (
            "store --path new/data --listen 0.0.0.0:0 --advertise localhost:1".into(),
            2,
            "--allow-insecure",
        ),
        (format!("{server} --root-password="), 2, "must not be empty"),
    ];
    for (args, code, message) in cases {
        let mut command = binary();
        command.args(args.split(' ')).current_dir(dir.path());
        let (status, text) = output(command, 60).await;
        assert!(
            status == Some(code) && text.contains(message),
            "{args}: {status:?} {text}"
        );
        assert!(!dir.path().join("new").exists(), "{args}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_keeps_an_existing_data_directory() {
    let mut server = Server::start().await;
    run(&mut server.connect().await, "CREATE TABLE t (a INT)").await;
    server.stop().await;
    let (init_file, data) = (
        path_in(server.dir(), "bad.sql"),
        path_in(server.dir(), "new/../data"),
    );
    std::fs::write(&init_file, "SELEC").expect("the file is writable");
    for store in [path_in(server.dir(), "data"), data] {
        let ports = ["--port", "0", "--status-port", "0"];
        let args = [
            &["server", "--store", &store, "--init-file", &init_file][..],
            &ports,
        ]
        .concat();
        let (status, text) = ilmenite(&args).await;
        assert!(status == Some(1) && text.contains("bad.sql"), "{text}");
    }
    server.restart().await;
    assert_eq!(
        value(&mut server.connect().await, "SELECT COUNT(*) FROM t").await,
        "0"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sizes_and_durations_take_units_in_flags_and_in_the_file() {
    let dir = data_directory();
    let config = path_in(dir.path(), "server.toml");
    let settings = format!(
        "memory-limit = '1.5GiB'\ncache-bytes = 33554432\n[shipping]\nship-to = 'file://{}'\n\
         ship-retention = '2d'\nship-lease-ms = 60000",
        path_in(dir.path(), "archive")
    );
    std::fs::write(&config, settings).expect("the file is writable");
    // The default memory budget of index builds is a third of the limit.
    let budget = "SELECT @@ilmenite_ddl_memory_budget >> 20";
    let server = Server::with_args(&["--config", &config]).await;
    let mut conn = server.connect().await;
    assert_eq!(value(&mut conn, budget).await, "512");
    let retention =
        "SELECT VALUE FROM information_schema.cluster_config WHERE `KEY` = 'ship-retention-hours'";
    assert_eq!(value(&mut conn, retention).await, "2d");
    let server = Server::with_args(&["--memory-limit", "3GiB", "--reserve-bytes", "64M"]).await;
    assert_eq!(value(&mut server.connect().await, budget).await, "1024");
    assert!(
        !server.log().contains("SECURITY"),
        "a loopback address needs no warning"
    );
}

/// Each line has a subcommand, the content of its file with `;` between lines, and a part of the error.
const MISTAKES: &str = "\
server | memory-limit = 8 | line 1: invalid value for `memory-limit`: the minimum is 256MiB
worker | store = 'tikv://127.0.0.1:1'; memory-limit = '8MiB' | line 2: invalid value
server | prot = 1 | unknown field `prot`
server | status_port = 1 | write `status-port`
server | standby = true | move it to the section [shipping]
server | [shipping]; port = 1 | above the first section
server | [shipping]; ship-lease = 900; ship-lease-ms = 900 | set twice
server | [shipping]; standby = true | require --ship-to
store | [shipping]; ship-to = 'ftp://127.0.0.1/log' | unknown scheme
store | [shipping]; ship-to = '/mnt/log' | file:///
server | store = '' | specify a directory
server | store = true | a string in quotes
server | store = '~/data' | only a shell expands
server | store = 'c.toml/data' | is not a directory
server | store = 'pd://127.0.0.1:1' | unsupported scheme
server | store = 'tikv://127.0.0.1' | has no port
server | store = 'tikv://127.0.0.1:1'; sync = 'on' | configure the store process
server | sync = 'yes' | expected on or off
server | server-id = 0 | 0 is not in 1..
server | port = 10080 | must differ
server | host = '127.0.0.1:4000' | without a port
server | temp-dir = '' | the value is empty
server | tls-key = 'a.key' | together
worker | store = 'tikv://127.0.0.1:1'; tls-cert = 'a.pem' | together
server | metrics-token-file = 'no.token' | no.token
store | [security]; cluster-ssl-key = 'a.key' | together
store | listen = '2379' | expected HOST:PORT
store | testing = true; pretend-stores = 9 | 9 is not in 1..=3";

#[tokio::test]
async fn mistake_in_the_file_exits_with_2_before_anything_is_created() {
    let dir = data_directory();
    for case in MISTAKES.lines() {
        let parts: Vec<&str> = case.split(" | ").collect();
        std::fs::write(dir.path().join("c.toml"), parts[1].replace("; ", "\n"))
            .expect("the file is writable");
        let mut command = binary();
        command
            .args([parts[0], "--config", "c.toml"])
            .current_dir(dir.path());
        let (status, text) = output(command, 60).await;
        assert!(
            status == Some(2) && text.contains(parts[2]),
            "{case}: {status:?} {text}"
        );
        assert_eq!(dir.path().read_dir().expect("a directory").count(), 1, "{case}");
    }
}

#[tokio::test]
async fn client_names_the_cause_of_a_failed_connection_once() {
    let dir = data_directory();
    let socket = path_in(dir.path(), "none.sock");
    let (_, text) = ilmenite(&["jobs", "--socket", &socket]).await;
    assert!(
        text.contains(&format!("cannot connect to {socket}: No such file")),
        "{text}"
    );
}
