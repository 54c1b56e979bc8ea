//! Tests how the source's password is stored and erased, and how the source's certificate is verified.

use std::path::Path;

use ilmenite_testkit::data_directory;

use super::fixture::{PASSWORD, ServerPair, run_all};
use crate::support::cluster::{Cluster, lease_arg};
use crate::support::replication::{assert_same_rows, catch_up, replica_status, start_source};
use crate::support::shipping::{spawn_member, wait_for_standby};
use crate::support::{Server, binary, files_below, output, run, value, wait_until};

/// Starts an Ilmenite source with the account `mover` and the table `test.t`.
async fn source_with_account() -> Server {
    let source = start_source(&[]).await;
    let create = format!("CREATE USER mover IDENTIFIED BY '{PASSWORD}'");
    let statements = [
        &create,
        "GRANT ALL ON *.* TO mover",
        "CREATE TABLE t (id INT AUTO_INCREMENT PRIMARY KEY)",
    ];
    run_all(&mut source.connect().await, &statements).await;
    source
}

async fn migrate(source: &Server, target: &Server, args: &[&str], exit_code: i32) -> String {
    let mut command = binary();
    command.env(
        "ILMENITE_FROM",
        format!("mysql://mover:{PASSWORD}@{}", source.address()),
    );
    command
        .arg("migrate")
        .args(args)
        .arg(format!("--port={}", target.address().port()));
    let (status, printed) = output(command, 300).await;
    assert_eq!(status, Some(exit_code), "{args:?}: {printed}");
    printed
}

async fn assert_follows(source: &Server, target: &Server) {
    let (old, new) = (&mut source.connect().await, &mut target.connect().await);
    run(old, "INSERT INTO t VALUES ()").await;
    catch_up(old, new).await;
    assert_same_rows(old, new, "t").await;
}

async fn wait_for_keys(node: &Server, count: usize) {
    wait_until(60, &format!("the node has {count} keys"), || async {
        let mut files = files_below(node.dir());
        files.retain(|file| file.parent().is_some_and(|dir| dir.ends_with("secret-keys")));
        files.len() == count
    })
    .await;
}

async fn wait_for_receiver_error(node: &Server, part: &str) {
    wait_until(60, part, || async {
        replica_status(&mut node.connect().await).await["Last_IO_Error"].contains(part)
    })
    .await;
}

fn occurs_below(directory: &Path, text: &str) -> bool {
    let status = std::process::Command::new("grep")
        .args(["-rqsaF", text])
        .arg(directory)
        .status();
    status.unwrap().success()
}

#[tokio::test(flavor = "multi_thread")]
async fn password_is_not_stored_in_clear_and_a_standby_asks_for_it() {
    let archive = data_directory();
    let uri = format!("file://{}", archive.path().display());
    let shipping = ["--ship-to", &uri, "--ship", "sync"];
    let (source, mut leader) = tokio::join!(source_with_account(), Server::with_args(&shipping));
    migrate(&source, &leader, &["--follow", "test"], 0).await;
    leader.kill();
    assert!(
        occurs_below(&leader.data_dir(), "mover"),
        "the search cannot read the journal"
    );
    assert!(!occurs_below(leader.dir(), PASSWORD) && !occurs_below(archive.path(), PASSWORD));
    leader.restart().await;
    assert_follows(&source, &leader).await;
    leader.kill();

    let mut standby = Server::stopped(None, &["--ship-to", &uri, "--standby"]);
    let begin = standby.spawn();
    wait_until(60, "the standby follows", || async {
        standby.log().contains("standby: following")
    })
    .await;
    standby.signal("USR1");
    standby.ready(begin).await;
    wait_for_receiver_error(&standby, "give the password again").await;
    let printed = migrate(&source, &standby, &["status"], 1).await;
    assert!(printed.contains("URL again"), "{printed}");
    migrate(&source, &standby, &["--follow", "test"], 0).await;
    assert_follows(&source, &standby).await;
    migrate(&source, &standby, &["verify"], 0).await;

    // A job can be cancelled without its password.
    standby.set_args(&shipping);
    standby.kill();
    std::fs::remove_dir_all(standby.data_dir().join("secret-keys")).unwrap();
    standby.restart().await;
    migrate(&source, &standby, &["cancel"], 0).await;
    run(&mut standby.connect().await, "DELETE FROM t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn migration_continues_with_its_password_after_a_switchover() {
    let archive = data_directory();
    let shipping = ["--ship-to", &format!("file://{}", archive.path().display())];
    let (source, leader) = tokio::join!(source_with_account(), Server::with_args(&shipping));
    let mut standby = spawn_member(&[&shipping[..], &["--standby"]].concat(), &[]);
    migrate(&source, &leader, &["--follow", "test"], 0).await;
    wait_for_standby(&leader, "following").await;
    run(&mut leader.connect().await, "ADMIN SWITCHOVER").await;
    standby.ready(0).await;
    assert_follows(&source, &standby).await;
    migrate(&source, &standby, &["verify"], 0).await;
    wait_for_keys(&leader, 0).await;
    assert!(!occurs_below(standby.dir(), PASSWORD) && !occurs_below(archive.path(), PASSWORD));
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_reach_every_node_and_are_destroyed_when_the_job_ends() {
    let lease = lease_arg();
    let args = [lease.as_str()];
    let (source, mut cluster) = tokio::join!(source_with_account(), Cluster::start(2, &[], &args));
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let mut owner = cluster.nodes.remove(owner);
    let other = &cluster.nodes[0];
    // One node encrypts the URL, and the owner encrypts the replica's password.
    migrate(&source, other, &["--follow", "test"], 0).await;
    wait_for_keys(&owner, 2).await;
    wait_for_keys(other, 2).await;
    owner.kill();
    assert_follows(&source, other).await;
    migrate(&source, other, &["verify"], 0).await;
    migrate(&source, other, &["cancel"], 0).await;
    wait_for_keys(other, 0).await;
    owner.restart().await;
    wait_for_keys(&owner, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MySQL"]
async fn generated_certificate_of_mysql_is_verified_by_its_ca() {
    let mut pair = ServerPair::start(&[]).await;
    let (old, new) = (
        &mut pair.connect_mysql().await,
        &mut pair.ilmenite.connect().await,
    );
    run_all(
        old,
        &[
            "ALTER USER mover REQUIRE SSL",
            "CREATE DATABASE shop",
            "CREATE TABLE shop.t (id INT PRIMARY KEY)",
            "INSERT INTO shop.t VALUES (1)",
        ],
    )
    .await;
    let ca = value(old, "SELECT CONCAT(@@datadir, 'ca.pem')").await;
    let wrong_ca = pair.ilmenite.dir().join("wrong-ca.pem").display().to_string();
    std::fs::write(
        &wrong_ca,
        rcgen::generate_simple_self_signed([]).unwrap().cert.pem(),
    )
    .unwrap();

    let url = pair.url.clone();
    for (parameters, exit_code, part) in [
        (
            format!("ssl_ca={wrong_ca}&verify_identity=false"),
            1,
            "UnknownIssuer",
        ),
        (format!("ssl_ca={ca}"), 1, "add verify_identity=false"),
        (format!("ssl_ca={ca}&verify_identity=false"), 0, "is following"),
    ] {
        pair.url = format!("{url}?{parameters}");
        let printed = pair.migrate(&["--follow", "shop"], exit_code).await;
        assert!(printed.contains(part), "{printed}");
    }
    run(old, "INSERT INTO shop.t VALUES (2)").await;
    catch_up(old, new).await;
    assert_eq!(replica_status(new).await["Source_SSL_CA_File"], ca);
    pair.migrate(&["cancel"], 0).await;
    wait_for_keys(&pair.ilmenite, 0).await;

    let port = pair.mysql.port();
    let follow = |ca: &str| {
        format!(
            "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, \
             SOURCE_USER = 'mover', SOURCE_PASSWORD = '{PASSWORD}', SOURCE_AUTO_POSITION = 1, \
             SOURCE_SSL_CA = '{ca}'; START REPLICA"
        )
    };
    run(new, &follow(&wrong_ca)).await;
    wait_for_receiver_error(&pair.ilmenite, "UnknownIssuer").await;
    run(new, &follow(&ca)).await;
    run(old, "INSERT INTO shop.t VALUES (3)").await;
    catch_up(old, new).await;
    assert_same_rows(old, new, "shop.t").await;
    wait_for_keys(&pair.ilmenite, 1).await;
    run(new, "STOP REPLICA; RESET REPLICA ALL").await;
    wait_for_keys(&pair.ilmenite, 0).await;
    assert!(!occurs_below(pair.ilmenite.dir(), PASSWORD));
}
