//! Tests authentication, the confidentiality of files and logs, and KILL across nodes.

use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use ilmenite_testkit::{assert_time_limit, data_directory};
use mysql_async::{Conn, Opts};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::Cluster;
use crate::support::raw_client::RawMysqlClient;
use crate::support::{Server, connect_as, error, files_below, refused, rows, run, value, within};

/// Checks that connection ids are unique across the cluster, so that KILL from any node reaches the right
/// session. KILL QUERY must not affect the connection's later statements.
#[tokio::test(flavor = "multi_thread")]
async fn a_connection_can_be_killed_from_any_node() {
    let cluster = Cluster::start(2, &[], &[]).await;
    let (mut here, mut there) = (cluster.nodes[0].connect().await, cluster.nodes[1].connect().await);
    run(&mut here, "CREATE USER ann, bob").await;
    let mut victim = cluster.nodes[1].connect().await;
    let id = value(&mut victim, "SELECT CONNECTION_ID()").await;
    assert_eq!(victim.id().to_string(), id, "the handshake's id is the same");
    for conn in [&mut here, &mut there] {
        assert_ne!(value(conn, "SELECT CONNECTION_ID()").await, id);
    }
    let listed = format!("SELECT instance, info FROM information_schema.cluster_processlist WHERE id = {id}");
    let sleeping = tokio::spawn(async move {
        let ended = error(&mut victim, "SELECT BENCHMARK(1000000000000, 1 + 1)").await;
        (victim, ended.code)
    });
    within(60, "the statement's way to the other node", async {
        while !rows(&mut here, &listed)
            .await
            .iter()
            .any(|row| row[1].contains("BENCHMARK"))
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    let instance = &rows(&mut here, &listed).await[0][0];
    assert_eq!(*instance, cluster.nodes[1].address().to_string());

    // An unprivileged user can neither kill nor see the connection.
    let mut ann = connect_as(&cluster.nodes[0], "ann").await;
    assert_eq!(refused(&mut ann, &format!("KILL {id}")).await, 1095);
    assert_eq!(rows(&mut ann, &listed).await.len(), 0);

    run(&mut here, &format!("KILL QUERY {id}")).await;
    let (mut victim, code) = within(60, "the end of the statement", sleeping)
        .await
        .expect("it ended");
    assert_eq!(code, 1317);
    run(&mut victim, "SELECT 1").await;
    run(&mut here, &format!("KILL {id}")).await;
    assert!(
        mysql_async::prelude::Queryable::query_drop(&mut victim, "SELECT 1")
            .await
            .is_err()
    );
    within(60, "the end of the connection", async {
        while !rows(&mut here, &listed).await.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    assert_eq!(refused(&mut here, &format!("KILL {id}")).await, 1094);
    assert_eq!(refused(&mut here, "KILL 4294967295").await, 1094);
}

fn readable_by_others(dir: &Path) -> Vec<String> {
    let mut all = files_below(dir);
    all.extend(
        files_below(dir)
            .iter()
            .flat_map(|f| f.ancestors().map(Path::to_path_buf)),
    );
    all.retain(|path| path.starts_with(dir));
    let mode = |path: &Path| std::fs::metadata(path).map_or(0, |found| found.mode() & 0o777);
    let open = all.iter().filter(|path| mode(path) & 0o077 != 0);
    open.map(|path| format!("{} {:o}", path.display(), mode(path)))
        .collect()
}

/// Guards against a data directory that other operating system users can read.
#[tokio::test(flavor = "multi_thread")]
async fn data_files_are_readable_only_by_their_owner() {
    let mut server = Server::start().await;
    run(
        &mut server.connect().await,
        "CREATE TABLE t (a INT PRIMARY KEY, b INT)",
    )
    .await;
    run(&mut server.connect().await, "ALTER TABLE t ADD INDEX (b)").await;
    let data = server.data_dir();
    assert!(!files_below(&data).is_empty());
    assert_eq!(readable_by_others(&data), [""; 0]);
    // Make the files world-readable, as an older version left them.
    server.stop().await;
    let open = |path: &Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode));
    for file in files_below(&data) {
        open(&file, 0o644).expect("changed");
    }
    open(&data, 0o755).expect("changed");
    server.restart().await;
    assert_eq!(readable_by_others(&data), [""; 0]);
    assert!(
        server
            .log()
            .contains("the data directory was accessible to other users")
    );
}

/// Guards against a `file://` storage URI that creates directories in arbitrary locations, or without the
/// FILE privilege.
#[tokio::test(flavor = "multi_thread")]
async fn file_uris_require_the_file_privilege_and_obey_secure_file_priv() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE USER operator").await;
    run(&mut root, "GRANT SUPER ON *.* TO operator").await;
    let mut operator = connect_as(&server, "operator").await;
    let set = |uri: &str| format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'");
    let good = server.objects_uri();
    assert_eq!(refused(&mut operator, &set(&good)).await, 1227);
    run(&mut root, &set(&good)).await;
    let outside = format!("/var/tmp/ilmenite-{}", std::process::id());
    let link = server.objects_dir().join("link");
    std::os::unix::fs::symlink("/var/tmp", &link).expect("a link");
    let by_link = format!("file://{}/ilmenite-{}", link.display(), std::process::id());
    for uri in [format!("file://{outside}"), by_link, "file:///".into()] {
        let refused = error(&mut root, &set(&uri)).await;
        assert_eq!(refused.code, 1231, "{uri}");
        assert!(refused.message.contains("--secure-file-priv"), "{refused}");
    }
    assert!(!Path::new(&outside).exists());
    assert_eq!(value(&mut root, "SELECT @@tidb_cloud_storage_uri").await, good);
}

/// Guards against secrets appearing in the slow log or in errors, and against huge statements being logged in
/// full.
#[tokio::test(flavor = "multi_thread")]
async fn logs_and_errors_redact_secrets_and_truncate_long_statements() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "SET ilmenite_slow_statement_ms = 1").await;
    for text in [
        "SELECT SLEEP(0.01), CONCAT('s3://b/p?access-key=k&secret-access-key=', 'hush')",
        "SET @uri = CONCAT('s3://b/p?secret-', 'access-key=hush', SLEEP(0.01))",
        "CREATE USER ann IDENTIFIED BY 'hush'",
        "ALTER USER ann IDENTIFIED BY 'hush2'",
        "SET PASSWORD FOR ann = 'hush3'",
    ] {
        run(&mut root, text).await;
    }
    let endpoint = "s3://b/p?endpoint=http://me:hush@127.0.0.1:1&access-key=k&secret-access-key=hush2";
    for uri in [
        endpoint.to_string(),
        endpoint.replace("&access", "&nonsense=1&access"),
    ] {
        let refused = error(&mut root, &format!("SET GLOBAL tidb_cloud_storage_uri = '{uri}'")).await;
        assert!(!refused.message.contains("hush"), "{refused}");
    }
    let long = "x".repeat(4 << 20);
    run(&mut root, &format!("SELECT SLEEP(0.01), LENGTH('{long}')")).await;
    let log = server.log();
    assert!(log.contains("slow statement") && !log.contains("hush"));
    assert!(log.len() < 1 << 20, "the log has {} bytes", log.len());
}

/// The audit log records the user, host and outcome of every change to the schema, accounts or settings.
#[tokio::test(flavor = "multi_thread")]
async fn audit_log_records_user_statement_and_outcome() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(&mut root, "CREATE TABLE audited (a INT)").await;
    run(&mut root, "CREATE USER ann").await;
    run(&mut root, "SELECT 'not audited'").await;
    let mut ann = connect_as(&server, "ann").await;
    refused(&mut ann, "DROP TABLE test.audited").await;
    let log = server.log();
    let audited = |words: &[&str]| {
        let line = log
            .lines()
            .find(|l| l.contains("[\"audit\"]") && words.iter().all(|w| l.contains(w)));
        assert!(line.is_some(), "no line with {words:?}");
    };
    audited(&[
        "user=root",
        "host=127.0.0.1",
        "CREATE TABLE audited",
        "outcome=done",
    ]);
    audited(&["user=root", "CREATE USER ann", "outcome=done"]);
    audited(&[
        "user=ann",
        "account=ann@%",
        "DROP TABLE test.audited",
        "error 1142",
    ]);
    assert!(!log.contains("not audited"));
}

/// Logs in with a wrong password and returns the server's packets up to the final error, with their variable
/// parts removed.
async fn answers(server: &Server, user: &str) -> Vec<Vec<u8>> {
    let mut raw = RawMysqlClient::greeted(server.address()).await;
    // Build the same handshake response as `RawMysqlClient::logged_in`, but with a password.
    let capabilities: u32 = 1 | 1 << 9 | 1 << 13 | 1 << 15 | 1 << 19;
    let mut hello = capabilities.to_le_bytes().to_vec();
    hello.extend_from_slice(&(16u32 << 20).to_le_bytes());
    hello.push(45);
    hello.extend_from_slice(&[0; 23]);
    hello.extend_from_slice(user.as_bytes());
    hello.extend_from_slice(&[0, 20]);
    hello.extend_from_slice(&[7; 20]);
    hello.extend_from_slice(b"mysql_native_password\0");
    raw.send(1, &hello).await;
    let mut answers = Vec::new();
    while let Some((sequence, mut answer)) = raw.read().await {
        let reply: &[u8] = match answer[..] {
            [0xff, ..] => {
                answer.truncate(3);
                answers.push(answer);
                break;
            }
            // This is an auth switch request, which ends with a random nonce.
            [0xfe, ..] => {
                answer.truncate(answer.len() - 21);
                &[7; 32]
            }
            // The server requests full authentication, so ask for its public key.
            [1, 4] => &[2],
            _ => {
                answer.truncate(20);
                &[7; 256]
            }
        };
        answers.push(answer);
        raw.send(sequence + 1, reply).await;
    }
    answers
}

/// Guards against account enumeration through differences in the handshake, and against password guessing
/// without rate limiting.
#[tokio::test(flavor = "multi_thread")]
async fn accounts_cannot_be_enumerated_and_failed_logins_are_delayed() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    run(
        &mut root,
        "CREATE USER native IDENTIFIED WITH mysql_native_password BY 'x'",
    )
    .await;
    run(
        &mut root,
        "CREATE USER sha IDENTIFIED WITH caching_sha2_password BY 'x'",
    )
    .await;
    run(
        &mut root,
        "CREATE USER bob IDENTIFIED WITH caching_sha2_password BY 'x'",
    )
    .await;
    let as_user = |user: &'static str, password: &'static str| {
        let opts = server
            .opts()
            .user(Some(user))
            .pass(Some(password))
            .db_name(None::<&str>);
        Conn::new(Opts::from(opts))
    };
    // This login fills the caching_sha2_password cache, which enables fast authentication for the account.
    as_user("sha", "x").await.expect("logged in");
    let (native, sha) = (answers(&server, "native").await, answers(&server, "sha").await);
    assert_ne!(native, sha);
    let mut seen = [0, 0];
    for i in 0..16 {
        let user = format!("nobody{i}");
        let found = answers(&server, &user).await;
        seen[usize::from(found == sha)] += 1;
        assert!(found == native || found == sha, "{user}: {found:?}");
        if i == 0 {
            assert_eq!(answers(&server, &user).await, found);
        }
    }
    assert!(seen.iter().all(|times| *times > 0), "both plugins: {seen:?}");

    let began = Instant::now();
    for _ in 0..10 {
        assert!(as_user("bob", "guess").await.is_err());
    }
    // The delay after a failed login doubles from 50 ms up to 1,600 ms.
    assert!(began.elapsed() > Duration::from_secs(3), "{:?}", began.elapsed());
    let began = Instant::now();
    as_user("sha", "x").await.expect("others come in");
    root = server.connect().await;
    run(&mut root, "SELECT 1").await;
    let others = began.elapsed();
    as_user("bob", "x").await.expect("nobody is locked out");
    assert_time_limit(others, Duration::from_secs(3), "the other accounts' logins");
}

/// Returns random authentication data: empty, a byte with a special meaning in the protocol, or noise of a
/// plausible length.
fn any_proof(rng: &mut StdRng) -> Vec<u8> {
    match rng.random_range(0..8usize) {
        0 => Vec::new(),
        1 => vec![0],
        2 => vec![2],
        3 => vec![0; 20],
        n => (0..[1, 20, 32, 256][n - 4]).map(|_| rng.random::<u8>()).collect(),
    }
}

/// Attempts a handshake as `user` with random capabilities, plugin and authentication data, sometimes with a
/// corrupted byte or truncated. Returns whether the server accepted it.
async fn is_let_in_by_chance(from: IpAddr, address: SocketAddr, user: &str, rng: &mut StdRng) -> bool {
    const PLUGINS: [&str; 5] = [
        "mysql_native_password",
        "caching_sha2_password",
        "mysql_clear_password",
        "auth_socket",
        "",
    ];
    // Always use protocol 4.1, never request TLS, and usually enable plugin authentication.
    let plugins = u32::from(rng.random_bool(0.7)) << 19;
    let capabilities = (rng.random::<u32>() | 1 << 9 | plugins) & !(1 << 11);
    let mut hello = capabilities.to_le_bytes().to_vec();
    hello.extend_from_slice(&[0, 0, 0, 1, 45]);
    hello.extend_from_slice(&[0; 23]);
    hello.extend_from_slice(user.as_bytes());
    let mut proof = any_proof(rng);
    proof.truncate(32);
    hello.extend_from_slice(&[0, proof.len() as u8]);
    hello.extend_from_slice(&proof);
    // Send an empty database name.
    if capabilities & 1 << 3 != 0 {
        hello.push(0);
    }
    hello.extend_from_slice(PLUGINS[rng.random_range(0..PLUGINS.len())].as_bytes());
    hello.push(0);
    let at = rng.random_range(4..hello.len());
    match rng.random_range(0..6usize) {
        0 => hello[at] = rng.random(),
        1 => hello.truncate(at),
        _ => {}
    }
    let mut raw = RawMysqlClient::greeted_from(from, address).await;
    raw.send(1, &hello).await;
    while let Some((sequence, answer)) = raw.read().await {
        match answer[..] {
            [0xff, ..] => break,
            [0, ..] | [1, 3] => return true,
            _ => raw.send(sequence + 1, &any_proof(rng)).await,
        }
    }
    false
}

/// Guards against crafted handshakes that log in without a password.
#[tokio::test(flavor = "multi_thread")]
async fn fuzzed_handshakes_never_authenticate() {
    let server = Server::start().await;
    let mut root = server.connect().await;
    let mut clients = Vec::new();
    for seed in 0..8u64 {
        let plugin = ["mysql_native_password", "caching_sha2_password"][seed as usize % 2];
        // Use many accounts and source addresses, because after repeated failures the server delays a client
        // and rejects it without checking its credentials.
        let from = IpAddr::from([127, 0, 1, 1 + seed as u8]);
        let users: Vec<String> = (0..6).map(|n| format!("guessed_{seed}_{n}")).collect();
        for user in &users {
            let create = format!("CREATE USER {user} IDENTIFIED WITH {plugin} BY 'nobody knows'");
            run(&mut root, &create).await;
        }
        let address = server.address();
        clients.push(tokio::spawn(async move {
            let mut rng = StdRng::seed_from_u64(seed);
            for attempt in 0..4 * users.len() {
                let user = &users[attempt % users.len()];
                let is_in = is_let_in_by_chance(from, address, user, &mut rng).await;
                assert!(!is_in, "seed {seed}, attempt {attempt}");
            }
        }));
    }
    for client in clients {
        client.await.expect("nobody came in");
    }
    run(&mut server.connect().await, "SELECT 1").await;
}

/// `--init-file` restores access when no administrator can log in.
#[tokio::test(flavor = "multi_thread")]
async fn an_init_file_lets_administrators_back_in() {
    let dir = data_directory();
    let (config, init) = (dir.path().join("config.toml"), dir.path().join("init.sql"));
    std::fs::write(&config, "").expect("written");
    let config_arg = config.display().to_string();
    let mut server = Server::with_args(&["--config", &config_arg]).await;
    run(
        &mut server.connect().await,
        "ALTER USER root IDENTIFIED BY 'forgotten'",
    )
    .await;
    server.stop().await;
    std::fs::write(&config, format!("init-file = \"{}\"\n", init.display())).expect("written");
    let text =
        "ALTER USER root IDENTIFIED BY '';\nCREATE USER IF NOT EXISTS spare;\nGRANT ALL ON *.* TO spare;\n";
    std::fs::write(&init, text).expect("written");
    server.restart().await;
    run(&mut server.connect().await, "SELECT 1").await;
    run(&mut connect_as(&server, "spare").await, "CREATE DATABASE mine").await;
    server.stop().await;
    // If a statement in the file fails, the server reports the error and exits without accepting connections.
    std::fs::write(&init, "SELECT * FROM no.such").expect("written");
    let (code, said) = crate::support::output(server.command(), 60).await;
    assert_eq!(code, Some(1), "{said}");
    assert!(said.contains("--init-file") && said.contains("no.such"), "{said}");
}
