//! Tests BACKUP and RESTORE under concurrent writes and server kills.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ilmenite_testkit::{by_tier, data_root, rounds, seed};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::support::cluster::Cluster;
use crate::support::{Server, admin_check, binary, connect_as, job, output, rows, run, wait_until, within};

/// Returns the number of accounts, which is a multiple of 5,000.
fn account_count() -> i64 {
    by_tier(5000, 20_000)
}

async fn accounts(conn: &mut Conn) {
    run(conn, "CREATE DATABASE bank").await;
    run(
        conn,
        "CREATE TABLE bank.account (id INT PRIMARY KEY, balance INT, branch INT, KEY (branch), KEY (balance))
            PARTITION BY HASH (id) PARTITIONS 4",
    )
    .await;
    for from in (0..account_count()).step_by(5000) {
        let values: Vec<String> = (from..from + 5000)
            .map(|id| format!("({id}, 100, {})", id % 7))
            .collect();
        run(
            conn,
            &format!("INSERT INTO bank.account VALUES {}", values.join(", ")),
        )
        .await;
    }
}

/// Transfers money between accounts until `done` is set or the connection is lost.
async fn transfer(mut conn: Conn, done: &AtomicBool, mut rng: StdRng) {
    while !done.load(Ordering::Relaxed) {
        let (from, to, sum) = (
            rng.random_range(0..account_count()),
            rng.random_range(0..account_count()),
            rng.random_range(1..9),
        );
        let mut statements = vec!["BEGIN".to_owned()];
        // Update the rows in key order to avoid deadlocks.
        let mut moves = [(from, -sum), (to, sum)];
        moves.sort_unstable();
        let change = |(id, sum)| format!("UPDATE bank.account SET balance = balance + {sum} WHERE id = {id}");
        statements.extend(moves.map(change));
        statements.push("COMMIT".into());
        for sql in statements {
            match conn.query_drop(&sql).await {
                Ok(()) => {}
                Err(Error::Server(error)) => panic!("{sql}: {error}"),
                Err(_) => return,
            }
        }
    }
}

async fn check(conn: &mut Conn, database: &str) {
    let found = rows(
        conn,
        &format!("SELECT COUNT(*), SUM(balance) FROM {database}.account"),
    )
    .await;
    assert_eq!(
        found,
        [[account_count().to_string(), (100 * account_count()).to_string()]],
        "{database}"
    );
    admin_check(conn, &format!("{database}.account")).await;
}

/// Runs `sql` concurrently with money transfers. If `kill` is set, kills the server at a random moment and
/// restarts it. Returns whether the statement succeeded.
async fn disturbed(server: &mut Server, sql: &str, kill: bool, rng: &mut StdRng) -> bool {
    let (mut conn, writer) = (server.connect().await, server.connect().await);
    let done = AtomicBool::new(false);
    let moves = transfer(writer, &done, StdRng::seed_from_u64(rng.random()));
    let wait = Duration::from_millis(rng.random_range(0..by_tier(200, 400)));
    let statement = async {
        let result = conn.query_drop(sql).await;
        done.store(true, Ordering::Relaxed);
        match result {
            Ok(()) => true,
            Err(Error::Io(_) | Error::Driver(_)) if kill => false,
            Err(error) => panic!("{sql}: {error}"),
        }
    };
    let killing = async {
        if kill {
            tokio::time::sleep(wait).await;
            server.kill();
        }
    };
    let (ended, (), ()) = tokio::join!(statement, moves, killing);
    if kill {
        server.restart().await;
    }
    ended
}

async fn backup_rounds(count: u64, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut server = Server::with_small_slots().await;
    let mut conn = server.connect().await;
    accounts(&mut conn).await;
    let (mut cut_off, mut restored) = (0, 0);
    for round in 0..count {
        let uri = format!("{}/{round}", server.objects_uri());
        let backup = format!("BACKUP DATABASE bank TO '{uri}'");
        let kill = round == 0 || rng.random_ratio(1, 2);
        if !disturbed(&mut server, &backup, kill, &mut rng).await {
            cut_off += 1;
            let mut conn = server.connect().await;
            // After a kill, the backup either resumes automatically or had not started. In the end, it must
            // be complete or absent.
            wait_until(60, "the end of the backup", async || {
                let shown = rows(&mut server.connect().await, "SHOW BACKUPS").await;
                shown
                    .iter()
                    .all(|backup| backup[1] == "Finished" || backup[1] == "Failed")
            })
            .await;
            let again = conn.query_drop(&backup).await;
            assert!(matches!(&again, Ok(()) | Err(Error::Server(_))), "{again:?}");
        }
        let restore = format!("RESTORE DATABASE bank TO r{round} FROM '{uri}'");
        let kill = round == 0 || rng.random_ratio(1, 2);
        if !disturbed(&mut server, &restore, kill, &mut rng).await {
            cut_off += 1;
            let mut conn = server.connect().await;
            job::wait_for_all(&mut conn, 300).await;
            // The interrupted restore must have created either everything or nothing.
            match conn.query_drop(&restore).await {
                Ok(()) => {}
                Err(Error::Server(error)) => assert_eq!(error.code, 1050, "{error}"),
                Err(error) => panic!("{restore}: {error}"),
            }
        }
        restored += 1;
        let mut conn = server.connect().await;
        check(&mut conn, &format!("r{round}")).await;
        check(&mut conn, "bank").await;
        run(&mut conn, &format!("DROP DATABASE r{round}")).await;
    }
    println!("{restored} restored, {cut_off} statements cut off");
}

/// All nodes take part in the backup and the restore. When the statement returns, its result is visible on
/// the other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn backup_and_restore_work_on_a_three_node_cluster() {
    let cluster = Cluster::start(3, &[], &["--slots", "2"]).await;
    let [one, two, three] = &cluster.nodes[..] else {
        panic!("three nodes");
    };
    let mut conn = one.connect().await;
    accounts(&mut conn).await;
    let uri = format!("{}/all", one.objects_uri());
    run(&mut conn, &format!("BACKUP DATABASE bank TO '{uri}'")).await;
    run(&mut conn, "DELETE FROM bank.account WHERE id < 100").await;
    let mut conn = two.connect().await;
    run(&mut conn, &format!("RESTORE DATABASE bank TO again FROM '{uri}'")).await;
    check(&mut three.connect().await, "again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_are_consistent_and_complete_despite_writes_and_kills() {
    within(7200, "the rounds", backup_rounds(rounds(1, 3), seed())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_restore_export_and_import_subcommands_work() {
    let server = Server::start().await;
    let (port, conn) = (server.address().port().to_string(), &mut server.connect().await);
    accounts(conn).await;
    let said_by = async |line: String| {
        let mut command = binary();
        command.args(line.split(' ')).args(["--port", &port]);
        let (status, said) = output(command, 300).await;
        assert_eq!(status, Some(0), "{line}: {said}");
        said
    };
    let objects = server.objects_uri();
    let first = said_by(format!("backup {objects}/first --database bank")).await;
    let moment = first
        .split_once("as of ")
        .and_then(|(_, rest)| rest.lines().next());
    let moment = moment.expect("it tells its timestamp");
    run(conn, "DELETE FROM bank.account WHERE id < 100").await;
    said_by(format!(
        "backup {objects}/then --database bank --snapshot {moment} --keep 1"
    ))
    .await;
    said_by(format!("restore {objects}/then --database bank --as again")).await;
    check(conn, "again").await;

    said_by(format!("export {objects}/files --table again.account")).await;
    run(conn, "CREATE TABLE bank.other LIKE again.account").await;
    let import = format!("import bank.other {objects}/files/again.account.*.csv --with detached");
    let said = said_by(import).await;
    let all_rows = format!(": {} rows", account_count());
    assert!(said.contains(": job ") || said.contains(&all_rows), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn client_restores_accounts_on_a_new_server() {
    let (old, new, directory) = (
        Server::start().await,
        Server::start().await,
        tempfile::tempdir_in(data_root()).unwrap(),
    );
    let uri = format!("file://{}/all", directory.path().display());
    run(
        &mut old.connect().await,
        "CREATE TABLE p (id INT PRIMARY KEY); CREATE TABLE c (id INT, FOREIGN KEY (id) REFERENCES p (id)); \
         CREATE USER app; GRANT ALL ON *.* TO app WITH GRANT OPTION; SET GLOBAL time_zone = '+09:00'; \
         ALTER USER CURRENT_USER() IDENTIFIED BY 'secret'",
    )
    .await;
    let client = async |server: &Server, user: &str, args: &[&str]| {
        let mut command = binary();
        command
            .args(args)
            .args(["--user", user, "--port", &server.address().port().to_string()]);
        output(command, 120).await
    };
    for (server, user, action) in [(&old, "app", "backup"), (&new, "root", "restore")] {
        let (code, said) = client(server, user, &[action, &uri]).await;
        assert!(code == Some(0) && !said.contains("warning"), "{said}");
    }
    let conn = &mut connect_as(&new, "app").await;
    assert_eq!(rows(conn, "SELECT @@time_zone").await, [["+09:00"]]);
    assert!(Conn::new(new.opts()).await.is_err(), "root has no password");

    run(conn, "DROP TABLE test.c, test.p").await;
    let child = ["restore", &uri, "--table", "test.c", "--no-foreign-key-checks"];
    assert!(client(&new, "app", &child[..4]).await.1.contains("test.p"));
    assert_eq!(client(&new, "app", &child).await.0, Some(0));
}
