//! Tests third-party programs against the server: the command-line client, the dump tool and sysbench.

mod dumps;

use std::process::Command;

use ilmenite_testkit::by_tier;

use crate::support::sysbench::{Sysbench, figure};
use crate::support::{Server, admin_check, job, output, required_program, rows, run, within};

/// Returns a command that runs the MariaDB or MySQL client.
fn client(server: &Server) -> Command {
    let mut command = Command::new(required_program(&["mariadb", "mysql"]));
    let port = server.address().port().to_string();
    // Ignore any option files on this machine.
    command.args(["--no-defaults", "-h", "127.0.0.1", "-P", &port, "-u", "root"]);
    command
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the MariaDB or MySQL client programs"]
async fn the_command_line_client() {
    within(600, "the test", async {
        let server = Server::start().await;
        let mut command = client(&server);
        command.args(["-e", "CREATE TABLE c (a INT PRIMARY KEY, b VARCHAR(9)); INSERT INTO c VALUES (1,'x'),(2,NULL); SELECT * FROM c", "test"]);
        assert_eq!(output(command, 60).await, (Some(0), "a\tb\n1\tx\n2\tNULL\n".into()));
        let ask = |args: &'static [&'static str]| {
            let mut command = client(&server);
            command.args(args);
            output(command, 60)
        };
        let (status, said) = ask(&["--table", "test", "-e", "DESC c; SHOW CREATE TABLE c; SHOW TABLES; ADMIN SHOW DDL JOBS 1"]).await;
        assert_eq!(status, Some(0), "{said}");
        for expected in ["| a     | int", "CREATE TABLE `c`", "| Tables_in_test |", "| create table |"] {
            assert!(said.contains(expected), "no '{expected}' in\n{said}");
        }
        // Mimic interactive use: `--auto-rehash` prefetches object names, and `\s` queries the server status.
        let (status, said) = ask(&["--auto-rehash", "test", "-e", "\\s"]).await;
        assert_eq!(status, Some(0), "{said}");
        assert!(said.contains("-Ilmenite-") && said.contains("root@"), "{said}");
        let (status, said) = ask(&["test", "-e", "SELECT nothing FROM c"]).await;
        assert_eq!(status, Some(1));
        assert!(said.contains("ERROR 1054 (42S22) at line 1: Unknown column 'nothing' in 'field list'"), "{said}");
        let (status, said) = ask(&["test", "-N", "-e", "SELECT $$"]).await;
        assert!(status == Some(1) && said.contains("ERROR 1064 (42000)"), "{said}");
        // MySQL's client uses TLS by default, and no longer has this option.
        let (status, said) = ask(&["--loose-ssl", "test", "-e", "\\s"]).await;
        assert!(status == Some(0) && said.contains("Cipher in use is TLS_"), "{said}");

        // Repeatedly add an index to an empty table with global sort enabled (tidb#49770).
        run(&mut server.connect().await, &format!("SET GLOBAL tidb_cloud_storage_uri = '{}'", server.objects_uri())).await;
        let count: usize = by_tier(3, 20);
        let many = "ALTER TABLE c ADD INDEX i (b); ALTER TABLE c DROP INDEX i;".repeat(count);
        let mut command = client(&server);
        command.args(["test", "-e", &format!("DELETE FROM c; {many}")]);
        let (status, said) = output(command, 60).await;
        assert_eq!((status, said.as_str()), (Some(0), ""));
        let mut conn = server.connect().await;
        let jobs = job::jobs(&mut conn, 2 * count as u32).await;
        assert!(jobs.len() == 2 * count && jobs.iter().all(|j| j.state == "synced"), "{jobs:?}");
        assert_eq!(jobs.iter().filter(|j| j.job_type == "add index /* ingest cloud */").count(), count);
    })
    .await;
}

/// Runs sysbench's prepare, run and cleanup steps, and asserts that they succeed without errors.
async fn sysbench_cycle(server: &Server, test: &'static str, threads: u32, seconds: u32) {
    let sysbench = Sysbench::new(test, threads, seconds);
    sysbench.succeed(server.address(), "prepare").await;
    let said = sysbench.succeed(server.address(), "run").await;
    let transactions = figure(&said, "transactions:");
    println!("sysbench {test}, {threads} threads: {transactions} transactions in {seconds} s");
    assert!(transactions > 0, "{said}");
    assert_eq!(figure(&said, "reconnects:"), 0, "{said}");
    let mut conn = server.connect().await;
    let tables = rows(&mut conn, "SHOW TABLES LIKE 'sbtest%'").await;
    assert!(!tables.is_empty());
    for table in tables {
        admin_check(&mut conn, &table[0]).await;
    }
    sysbench.succeed(server.address(), "cleanup").await;
    assert!(rows(&mut conn, "SHOW TABLES LIKE 'sbtest%'").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs sysbench"]
async fn sysbench_read_write() {
    within(600, "the test", async {
        let server = Server::start().await;
        sysbench_cycle(&server, "oltp_read_write", 4, by_tier(2, 5)).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test (two minutes)"]
async fn soak_sysbench_all_with_16_threads() {
    within(1200, "the test", async {
        let server = Server::start().await;
        for test in [
            "oltp_read_write",
            "oltp_point_select",
            "oltp_insert",
            "bulk_insert",
        ] {
            sysbench_cycle(&server, test, 16, 20).await;
        }
    })
    .await;
}

/// Dumps tables with `--lock-tables`, which is mysqldump's default, and restores the dump. This requires
/// working LOCK TABLES support.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the MariaDB or MySQL client programs"]
async fn a_dump_that_locks_tables() {
    let dump = required_program(&["mariadb-dump", "mysqldump"]);
    let server = Server::start().await;
    let mut conn = server.connect().await;
    for table in ["one", "two"] {
        run(
            &mut conn,
            &format!("CREATE TABLE {table} (id INT PRIMARY KEY, b VARCHAR(20))"),
        )
        .await;
        run(
            &mut conn,
            &format!("INSERT INTO {table} VALUES (1, 'a'), (2, NULL)"),
        )
        .await;
    }
    let mut command = Command::new(dump);
    command
        .args([
            "--no-defaults",
            "--host=127.0.0.1",
            "--user=root",
            "--lock-tables",
        ])
        .arg(format!("--port={}", server.address().port()))
        .args(["test", "one", "two"]);
    let (code, text) = output(command, 60).await;
    assert_eq!(code, Some(0), "{text}");
    run(&mut conn, "DROP TABLE one, two").await;
    let mut client = client(&server);
    let path = server.dir().join("dump.sql");
    std::fs::write(&path, text).expect("the dump is kept");
    client
        .args(["test", "-e"])
        .arg(format!("source {}", path.display()));
    let (code, text) = output(client, 60).await;
    assert_eq!(code, Some(0), "{text}");
    let restored = rows(
        &mut conn,
        "SELECT * FROM one NATURAL JOIN two UNION ALL SELECT * FROM two",
    )
    .await;
    assert_eq!(restored.len(), 3);
}
