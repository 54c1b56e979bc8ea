//! Tests the replica's statements, connection and exactly-once delivery, with Ilmenite as the source.

use std::path::Path;
use std::time::{Duration, Instant};

use ilmenite_testkit::data_directory;
use mysql_async::Conn;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use crate::support::cluster::{Cluster, lease_arg};
use crate::support::replication::{
    assert_same_rows, catch_up, follow, replica_status, start_source, stop_reason,
};
use crate::support::{Server, code, columns, error, rows, run, value};

const CHANGE: &str = "CHANGE REPLICATION SOURCE TO";
const SECRET: &str = "s3://hunter2";

/// Waits until a column of SHOW REPLICA STATUS contains `wanted`.
pub(super) async fn wait_for_status(replica: &mut Conn, column: &str, wanted: &str) {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        let status = replica_status(replica).await;
        if status[column].contains(wanted) {
            return;
        }
        assert!(Instant::now() < deadline, "{column} lacks {wanted}: {status:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn run_all(conn: &mut Conn, script: &str) {
    for statement in script.split("; ") {
        run(conn, statement).await;
    }
}

async fn ids(conn: &mut Conn) -> String {
    value(conn, "SELECT COALESCE(GROUP_CONCAT(id ORDER BY id), '') FROM t").await
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_control_what_is_applied_and_where_it_stops() {
    let (source, replica) = tokio::join!(start_source(&[]), Server::start());
    let (mut from, mut to) = (source.connect().await, replica.connect().await);
    check_unconfigured(&mut to).await;

    // The replica starts after the first two transactions, as if a dump had provided them.
    let create = "CREATE TABLE t (id INT PRIMARY KEY); INSERT INTO t VALUES (1)";
    run_all(&mut from, create).await;
    run_all(&mut to, create).await;
    let dumped = value(&mut from, "SELECT @@gtid_executed").await;
    run(
        &mut to,
        &format!("SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '{dumped}'"),
    )
    .await;
    let mut ends = Vec::new();
    for id in 2..=6 {
        run(&mut from, &format!("INSERT INTO t VALUES ({id})")).await;
        ends.push(rows(&mut from, "SHOW MASTER STATUS").await.remove(0));
    }
    run_all(
        &mut from,
        "CREATE TABLE ignored (a INT); INSERT INTO ignored VALUES (1)",
    )
    .await;
    run(&mut to, "INSERT INTO t VALUES (6)").await;
    run(
        &mut to,
        "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ('test.ign%')",
    )
    .await;
    let port = source.address().port();
    let options = "MASTER_HOST = '127.0.0.1', MASTER_USER = 'root', MASTER_AUTO_POSITION = 1";
    run(
        &mut to,
        &format!("CHANGE MASTER TO {options}, MASTER_PORT = {port}"),
    )
    .await;

    for (until, expected) in [
        (format!("SQL_AFTER_GTIDS = '{}'", ends[0][4]), "1,2,6"),
        (
            format!("SQL_BEFORE_GTIDS = '{}'", last_gtid(&ends[2][4])),
            "1,2,3,6",
        ),
        (
            format!(
                "SOURCE_LOG_FILE = '{}', SOURCE_LOG_POS = {}",
                ends[2][0], ends[2][1]
            ),
            "1,2,3,4,6",
        ),
    ] {
        run(&mut to, &format!("START REPLICA UNTIL {until}")).await;
        wait_for_status(&mut to, "Replica_SQL_Running", "No").await;
        assert_eq!(ids(&mut to).await, expected, "{until}");
    }
    assert_eq!(code(&mut to, &format!("{CHANGE} SOURCE_PORT = 1")).await.0, 3021);
    assert_eq!(code(&mut to, "RESET REPLICA ALL").await.0, 3081);

    // The transaction before the duplicate is in the same batch, and must be committed.
    run(&mut to, "START REPLICA").await;
    let reason = stop_reason(&mut to).await;
    assert!(reason.contains(&last_gtid(&ends[4][4])), "{reason}");
    let status = replica_status(&mut to).await;
    assert_eq!(
        (&*status["Last_SQL_Errno"], &status["Exec_Source_Log_Pos"]),
        ("1062", &ends[3][1])
    );
    assert_eq!(replica.metric("ilmenite_replica_transactions_total").await, 4.0);
    run_all(&mut to, "SET GLOBAL sql_replica_skip_counter = 1; START REPLICA").await;
    assert_eq!(value(&mut to, "SELECT @@sql_replica_skip_counter").await, "0");
    run(&mut from, "INSERT INTO t VALUES (7)").await;
    catch_up(&mut from, &mut to).await;
    assert_eq!(ids(&mut to).await, "1,2,3,4,5,6,7");
    assert_eq!(rows(&mut to, "SHOW TABLES").await, [["t"]]);

    check_positions_and_purges(&mut from, &mut to).await;

    // A server that lacks the replica's transactions takes the place of the source.
    let other = start_source(&[]).await;
    run(&mut to, "STOP REPLICA").await;
    follow(&mut to, other.address().port()).await;
    let reason = stop_reason(&mut to).await;
    assert!(reason.contains("transactions that the source lacks"), "{reason}");

    run_all(
        &mut to,
        "STOP REPLICA; RESET REPLICA ALL; INSERT INTO t VALUES (9)",
    )
    .await;
    assert!(replica_status(&mut to).await.is_empty());
}

/// Checks the errors and the status of a server that has no source.
async fn check_unconfigured(to: &mut Conn) {
    for (statement, expected) in [
        ("START REPLICA".to_owned(), 1200),
        (format!("{CHANGE} SOURCE_DELAY = 5"), 1235),
        (format!("{CHANGE} SOURCE_PORT = 1 FOR CHANNEL 'other'"), 1235),
        (
            format!("{CHANGE} SOURCE_AUTO_POSITION = 1, SOURCE_LOG_POS = 4"),
            1776,
        ),
        (format!("{CHANGE} SOURCE_SSL_VERIFY_SERVER_CERT = 1"), 1105),
        ("SET GLOBAL gtid_purged = 'x:y'".to_owned(), 1772),
    ] {
        assert_eq!(code(to, &statement).await.0, expected, "{statement}");
    }
    assert!(replica_status(to).await.is_empty());
    let old_names = columns(to, "SHOW SLAVE STATUS").await;
    assert_eq!((old_names.len(), &*old_names[32]), (60, "Seconds_Behind_Master"));
}

/// Switches a replica that has caught up to file positions, and then purges a file that it needs.
async fn check_positions_and_purges(from: &mut Conn, to: &mut Conn) {
    // By position, the replica continues where it was, and follows a rotation without a transaction.
    run_all(
        to,
        &format!("STOP REPLICA; {CHANGE} SOURCE_AUTO_POSITION = 0; START REPLICA"),
    )
    .await;
    run_all(from, "INSERT INTO t VALUES (8); FLUSH BINARY LOGS").await;
    let file = rows(from, "SHOW MASTER STATUS").await.remove(0).remove(0);
    wait_for_status(to, "Relay_Source_Log_File", &file).await;
    assert_same_rows(from, to, "t").await;

    run(to, "STOP REPLICA").await;
    run_all(from, "INSERT INTO t VALUES (9); FLUSH BINARY LOGS").await;
    let file = rows(from, "SHOW MASTER STATUS").await.remove(0).remove(0);
    run(from, &format!("PURGE BINARY LOGS TO '{file}'")).await;
    run(to, "START REPLICA").await;
    stop_reason(to).await;
    assert_eq!(replica_status(to).await["Last_IO_Errno"], "1236");
}

/// Returns the last GTID of a set of the form `uuid:1-n`.
fn last_gtid(set: &str) -> String {
    set.replace(":1-", ":")
}

/// Commits transactions on a table without a key, where a repeated or a lost one changes the rows.
async fn write(source: &mut Conn, round: u32) {
    for number in 0..20 {
        run(
            source,
            &format!("INSERT INTO events VALUES ({round}, {number}), ({round}, -1)"),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_transaction_is_applied_once_across_kills_stops_and_a_full_spool() {
    let (mut source, mut replica) = tokio::join!(start_source(&[]), Server::start());
    let (mut from, mut to) = (source.connect().await, replica.connect().await);
    run(&mut from, "CREATE TABLE events (round INT, number INT)").await;
    follow(&mut to, source.address().port()).await;
    for round in 0..ilmenite_testkit::by_tier(2, 20) {
        write(&mut from, round).await;
        replica.kill();
        replica.restart().await;
        to = replica.connect().await;
        write(&mut from, round).await;
        run_all(&mut to, "STOP REPLICA; START REPLICA").await;
    }
    source.kill();
    source.restart().await;
    from = source.connect().await;
    write(&mut from, 100).await;
    catch_up(&mut from, &mut to).await;

    // A transaction that exceeds the limit is accepted, and then the receiver waits.
    run_all(
        &mut to,
        "SET GLOBAL relay_log_space_limit = 1; STOP REPLICA; START REPLICA IO_THREAD",
    )
    .await;
    write(&mut from, 101).await;
    let executed = value(&mut from, "SELECT @@gtid_executed").await;
    wait_for_status(&mut to, "Replica_IO_State", "free relay log space").await;
    run(&mut to, "SET GLOBAL relay_log_space_limit = DEFAULT").await;
    wait_for_status(&mut to, "Retrieved_Gtid_Set", &executed).await;

    // The spool survives a restart, so it can be applied although the source is gone.
    let expected = rows(&mut from, "SELECT * FROM events ORDER BY 1, 2").await;
    run(&mut to, "STOP REPLICA").await;
    source.kill();
    replica.kill();
    replica.restart().await;
    to = replica.connect().await;
    run(&mut to, "START REPLICA SQL_THREAD").await;
    wait_for_status(&mut to, "Executed_Gtid_Set", &executed).await;
    assert_eq!(
        rows(&mut to, "SELECT * FROM events ORDER BY 1, 2").await,
        expected
    );

    run_all(
        &mut to,
        "CHANGE REPLICATION SOURCE TO SOURCE_RETRY_COUNT = 1; START REPLICA",
    )
    .await;
    let reason = stop_reason(&mut to).await;
    assert!(reason.contains("SOURCE_RETRY_COUNT"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_continues_when_the_owner_dies() {
    let lease = lease_arg();
    let args = [lease.as_str()];
    let (source, mut cluster) = tokio::join!(start_source(&[]), Cluster::start(2, &[], &args));
    let mut from = source.connect().await;
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let mut to = cluster.nodes[1 - owner].connect().await;
    run(&mut from, "CREATE TABLE events (round INT, number INT)").await;
    follow(&mut to, source.address().port()).await;
    write(&mut from, 0).await;
    catch_up(&mut from, &mut to).await;
    write(&mut from, 1).await;
    cluster.nodes[owner].kill();
    write(&mut from, 2).await;
    catch_up(&mut from, &mut to).await;
    assert_same_rows(&mut from, &mut to, "events").await;
    wait_for_status(&mut to, "Replica_IO_Running", "Yes").await;
}

/// Returns the messages for invalid statements that contain the `password` option.
async fn error_messages(to: &mut Conn, password: &str) -> String {
    let mut shown = String::new();
    for invalid in [
        format!("{CHANGE} SOURCE_PROT = 1, {password}"),
        format!("{CHANGE} SOURCE_PASSWROD = '{SECRET}'"),
        format!("{CHANGE} SOURCE_PASSWORD = hunter2"),
        format!("{CHANGE} SOURCE_PASSWORD = 'a'hunter2'"),
        format!("CHANGE REPLICA SOURCE TO {password}"),
        format!("START REPLICA USER = 'a' PASSWORD = '{SECRET}'"),
    ] {
        shown += &error(to, &invalid).await.message;
    }
    shown
}

/// Writes the certificate of a new CA to `name` in `directory`. Returns the CA and the path.
fn authority(directory: &Path, name: &str) -> (Issuer<'static, KeyPair>, String) {
    let mut params = CertificateParams::new(Vec::new()).expect("parameters");
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (key, path) = (KeyPair::generate().expect("a key"), directory.join(name));
    std::fs::write(&path, params.self_signed(&key).expect("a certificate").pem()).expect("a file");
    (Issuer::new(params, key), path.display().to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_source_is_verified_and_its_password_is_never_shown() {
    let directory = data_directory();
    let ((issuer, ca), (_, other_ca)) = (
        authority(directory.path(), "ca"),
        authority(directory.path(), "other"),
    );
    let key = KeyPair::generate().expect("a key");
    let params = CertificateParams::new(vec!["localhost".to_owned()]).expect("parameters");
    let (cert_path, key_path) = (format!("{ca}.cert"), format!("{ca}.key"));
    std::fs::write(
        &cert_path,
        params.signed_by(&key, &issuer).expect("a certificate").pem(),
    )
    .expect("a file");
    std::fs::write(&key_path, key.serialize_pem()).expect("a file");
    let args = ["--tls-cert", &cert_path, "--tls-key", &key_path];
    let (source, replica) = tokio::join!(start_source(&args), Server::start());
    let (mut from, mut to) = (source.connect().await, replica.connect().await);
    for (user, plugin) in [
        ("rsa", "caching_sha2"),
        ("tls", "caching_sha2"),
        ("old", "mysql_native"),
    ] {
        run(
            &mut from,
            &format!("CREATE USER {user} IDENTIFIED WITH {plugin}_password BY '{SECRET}'"),
        )
        .await;
        run(&mut from, &format!("GRANT REPLICATION SLAVE ON *.* TO {user}")).await;
    }
    run(&mut from, &format!("CREATE USER guest IDENTIFIED BY '{SECRET}'")).await;

    let (port, password) = (source.address().port(), format!("SOURCE_PASSWORD = '{SECRET}'"));
    let mut shown = error_messages(&mut to, &password).await;
    run(
        &mut to,
        &format!("{CHANGE} SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, {password}"),
    )
    .await;
    for (options, failure) in [
        (
            "SOURCE_USER = 'rsa', SOURCE_SSL = 0, GET_SOURCE_PUBLIC_KEY = 0".to_owned(),
            Some("2061"),
        ),
        ("GET_SOURCE_PUBLIC_KEY = 1".to_owned(), None),
        ("SOURCE_USER = 'old'".to_owned(), None),
        ("SOURCE_USER = 'nobody', SOURCE_SSL = 1".to_owned(), Some("1045")),
        ("SOURCE_USER = 'guest'".to_owned(), Some("1227")),
        (
            format!("SOURCE_USER = 'tls', SOURCE_SSL_CA = '{other_ca}'"),
            Some("2026"),
        ),
        (format!("SOURCE_SSL_CA = '{ca}'"), None),
        ("SOURCE_SSL_VERIFY_SERVER_CERT = 1".to_owned(), Some("2026")),
        ("SOURCE_HOST = 'localhost'".to_owned(), None),
    ] {
        run_all(
            &mut to,
            &format!("STOP REPLICA; {CHANGE} {options}; START REPLICA"),
        )
        .await;
        match failure {
            Some(code) => wait_for_status(&mut to, "Last_IO_Errno", code).await,
            None => wait_for_status(&mut to, "Replica_IO_Running", "Yes").await,
        }
        shown += &format!("{:?}", replica_status(&mut to).await);
    }
    for table in [
        "information_schema.statements_summary",
        "information_schema.processlist",
    ] {
        shown += &format!("{:?}", rows(&mut to, &format!("SELECT * FROM {table}")).await);
    }
    shown += &(replica.log() + &source.log());
    assert!(shown.contains("SOURCE_PASSWORD = '***'"), "{shown}");
    assert!(!shown.contains("hunter2"), "{shown}");

    let guest = source
        .opts()
        .user(Some("guest"))
        .pass(Some(SECRET))
        .db_name(None::<String>);
    let mut guest = source.connect_with(guest).await;
    for statement in [
        "SHOW REPLICA STATUS",
        "START REPLICA",
        "STOP REPLICA",
        "CHANGE MASTER TO MASTER_PORT = 1",
    ] {
        assert_eq!(code(&mut guest, statement).await.0, 1227, "{statement}");
    }
}
