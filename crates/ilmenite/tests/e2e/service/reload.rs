//! Tests that SIGHUP reloads the certificates and the log level.

use std::fs::File;

use ilmenite_testkit::data_directory;

use super::{ilmenite, path_in, write_certificate};
use crate::support::{Server, run, wait_until};

/// Sends SIGHUP and waits until the log has another line with `message`.
async fn hang_up(server: &Server, message: &str) {
    let count = || server.log().matches(message).count();
    let before = count();
    server.signal("HUP");
    wait_until(60, message, || async { count() > before }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_reloads_the_log_level_and_survives_an_invalid_file() {
    let dir = data_directory();
    let config = path_in(dir.path(), "server.toml");
    let configure = |text: &str| std::fs::write(&config, text).expect("the file is writable");
    configure("log-level = 'info,audit=off'");
    let server = Server::with_args(&["--config", &config]).await;
    let mut conn = server.connect().await;
    let mut is_audited = async |database: &str| {
        let statement = format!("CREATE DATABASE {database}");
        run(&mut conn, &statement).await;
        let log = server.log();
        log.lines()
            .any(|line| line.contains(&statement) && line.contains("[outcome=done]"))
    };
    assert!(!is_audited("first").await);
    configure("log-level = 'info'");
    hang_up(&server, "SIGHUP: reloaded").await;
    assert!(is_audited("second").await);
    configure("log-level = 'inof'");
    hang_up(&server, "unknown log level 'inof'").await;
    configure("log-level =");
    hang_up(&server, "server.toml, line 1").await;
    assert!(is_audited("third").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn sighup_reloads_certificates_that_look_unchanged() {
    let dir = data_directory();
    // With a constant length and modification time, the server cannot notice the replacement by itself.
    let replace = || {
        let (certificate, key) = write_certificate(dir.path(), "server", "127.0.0.1");
        for path in [&certificate, &key] {
            let file = File::open(path).expect("the file");
            file.set_modified(std::time::UNIX_EPOCH).expect("the time is set");
        }
        (certificate, key)
    };
    let (certificate, key) = replace();
    let server = Server::with_args(&["--tls-cert", &certificate, "--tls-key", &key]).await;
    let port = server.address().port().to_string();
    let is_presented = async || ilmenite(&["jobs", "-P", &port, "--ssl-ca", &certificate]).await.0 == Some(0);
    assert!(is_presented().await);
    replace();
    assert!(!is_presented().await);
    hang_up(&server, "SIGHUP: reloaded").await;
    assert!(is_presented().await);
    std::fs::remove_file(&key).expect("the key is removed");
    hang_up(&server, "SIGHUP: cannot reload").await;
    assert!(is_presented().await, "the previous certificate stays in effect");
}
