//! Checks that every kind of job behaves alike when its client leaves, its node stops, or an operator steers it.
//!
//! Each test starts one job of every kind in `KINDS`, holds all of them in the middle of their work, and disturbs them.

use std::path::Path;

use ilmenite_testkit::data_directory;
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use tempfile::TempDir;
use tokio::task::JoinHandle;

use crate::support::cluster::{Cluster, lease_arg};
use crate::support::hold::Hold;
use crate::support::{Server, admin_check, error, files_below, job, rows, run, value, wait_until};

/// There is a slot for each held subtask.
const ARGS: [&str; 3] = ["--slots=16", "--log-bin", "--memory-limit=8GiB"];
/// The steps of the tasks in which the jobs are held. The backfill waits for a row lock instead.
const HELD_STEPS: [&str; 4] = ["read-index", "copy", "write", "restore"];
/// The count and the sum of the rows of a table that `Jobs::start` has filled.
const ALL_ROWS: &str = "1000 500500";

struct Kind {
    job_type: &'static str,
    /// The statement, in which `$DIR` is the test's directory.
    statement: &'static str,
    effect: Effect,
}

enum Effect {
    /// A query returns `ALL_ROWS` after the job, and otherwise fails or returns something else.
    Rows(&'static str),
    /// A directory has this file after the job, and otherwise has no files.
    File(&'static str, &'static str),
}

const KINDS: [Kind; 7] = [
    Kind {
        job_type: "add index",
        statement: "ALTER TABLE indexed ADD INDEX added (n)",
        effect: Effect::Rows("SELECT COUNT(*), SUM(n) FROM indexed FORCE INDEX (added) WHERE n > 0"),
    },
    Kind {
        job_type: "batch update",
        statement: "BATCH LIMIT 100 UPDATE updated SET copy = copy + n",
        effect: Effect::Rows("SELECT COUNT(*), SUM(copy) FROM updated"),
    },
    Kind {
        job_type: "import into",
        statement: "IMPORT INTO imported FROM 'file://$DIR/rows.csv'",
        effect: Effect::Rows("SELECT COUNT(*), SUM(n) FROM imported"),
    },
    Kind {
        job_type: "backup",
        statement: "BACKUP TABLE original TO 'file://$DIR/backup'",
        effect: Effect::File("backup", "backup.manifest"),
    },
    Kind {
        job_type: "export",
        statement: "EXPORT TABLE original TO 'file://$DIR/export'",
        effect: Effect::File("export", "SHA256SUMS"),
    },
    Kind {
        job_type: "restore",
        statement: "RESTORE TABLE original TO restored FROM 'file://$DIR/complete'",
        effect: Effect::Rows("SELECT COUNT(*), SUM(n) FROM restored"),
    },
    Kind {
        job_type: "restore",
        statement: "RESTORE TABLE original TO recovered FROM 'file://$DIR/archive' UNTIL END",
        effect: Effect::Rows("SELECT COUNT(*), SUM(n) FROM recovered"),
    },
];

impl Effect {
    /// Returns whether the job has taken effect. Panics if it has left only some of its files.
    async fn exists(&self, conn: &mut Conn, directory: &Path) -> bool {
        match self {
            Effect::Rows(query) => {
                let found = conn.query_first::<(u64, Option<u64>), _>(*query).await;
                matches!(found, Ok(Some((count, Some(sum)))) if format!("{count} {sum}") == ALL_ROWS)
            }
            Effect::File(name, last) => {
                let (is_complete, files) = (
                    directory.join(name).join(last).exists(),
                    files_below(&directory.join(name)),
                );
                assert!(is_complete || files.is_empty(), "{files:?}");
                is_complete
            }
        }
    }
}

/// One held job of each kind.
struct Jobs {
    ids: Vec<i64>,
    /// The waiting clients. Each returns the code of its error, which is 0 after a lost connection.
    clients: Vec<JoinHandle<Result<(), u16>>>,
    holds: Vec<Hold>,
    row_lock: Conn,
    directory: TempDir,
}

impl Jobs {
    /// Submits the jobs to `server`, which is one of `nodes`. With `is_async`, their clients do not wait.
    async fn start(server: &Server, nodes: &[&Server], is_async: bool) -> Jobs {
        let (conn, directory) = (&mut server.connect().await, data_directory());
        let in_directory = |sql: &str| sql.replace("$DIR", &directory.path().display().to_string());
        let lines = String::from_iter((1..=1000).map(|n| format!("{n},{n}\n")));
        std::fs::write(directory.path().join("rows.csv"), lines).unwrap();
        for sql in [
            "CREATE TABLE original (id INT PRIMARY KEY, n INT)",
            "INSERT INTO original WITH RECURSIVE s (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < 1000) \
             SELECT i, 0 FROM s",
            "BACKUP LOGS TO 'file://$DIR/archive'",
            "BACKUP TABLE original TO 'file://$DIR/archive'",
            // Only the log has this change, and applying it twice would fail.
            "UPDATE original SET n = n + id",
            "BACKUP TABLE original TO 'file://$DIR/complete'",
            "CREATE TABLE imported LIKE original",
            "CREATE TABLE indexed (PRIMARY KEY (id)) SELECT * FROM original",
            "CREATE TABLE updated (PRIMARY KEY (id)) SELECT *, 0 AS copy FROM original",
        ] {
            run(conn, &in_directory(sql)).await;
        }
        let holds = Vec::from(HELD_STEPS.map(|step| Hold::at(step, nodes.iter().copied())));
        let mut row_lock = server.connect().await;
        run(
            &mut row_lock,
            "BEGIN; SELECT * FROM updated WHERE id = 550 FOR UPDATE",
        )
        .await;
        let (mut ids, mut clients) = (Vec::new(), Vec::new());
        for kind in &KINDS {
            let (sql, mut client) = (in_directory(kind.statement), server.connect().await);
            let before = job::newest(conn).await.id.max(ids.last().copied().unwrap_or(0));
            if is_async {
                run(&mut client, "SET ilmenite_ddl_async = ON").await;
                assert!(rows(&mut client, &sql).await[0][0].parse::<i64>().unwrap() > before);
            } else {
                clients.push(tokio::spawn(async move {
                    client.query_drop(sql).await.map_err(|error| match error {
                        mysql_async::Error::Server(error) => error.code,
                        _ => 0,
                    })
                }));
            }
            let is_queued = async || job::newest(&mut server.connect().await).await.id > before;
            wait_until(120, kind.statement, is_queued).await;
            let job = job::newest(conn).await;
            assert!(job.job_type.starts_with(kind.job_type), "{job:?}");
            job::wait_for(conn, job.id, 120, "the work", |job| job.row_count > 0).await;
            ids.push(job.id);
        }
        Jobs {
            ids,
            clients,
            holds,
            row_lock,
            directory,
        }
    }

    async fn steer(&self, conn: &mut Conn, command: &str) {
        for id in &self.ids {
            assert_eq!(
                rows(conn, &format!("ADMIN {command} DDL JOBS {id}")).await[0][1],
                "successful"
            );
        }
    }

    /// Lets the jobs continue.
    async fn release(&mut self) {
        self.holds.clear();
        // The connection is already closed if its server has stopped.
        drop(self.row_lock.query_drop("ROLLBACK").await);
    }

    /// Lets the jobs end in `state`, and checks that exactly the successful ones have taken effect.
    async fn assert_end(&mut self, server: &Server, state: &str) {
        self.release().await;
        let conn = &mut server.connect().await;
        for (kind, id) in KINDS.iter().zip(&self.ids) {
            let ended = job::wait_for(conn, *id, 300, "the end", job::Job::is_over).await;
            assert_eq!(ended.state, state, "{ended:?}");
            let exists = kind.effect.exists(conn, self.directory.path()).await;
            assert_eq!(exists, state == "synced", "{}", kind.statement);
        }
        for table in rows(conn, "SHOW TABLES").await {
            admin_check(conn, &table[0]).await;
        }
        let restores = Vec::from_iter(
            rows(conn, "SHOW RESTORES")
                .await
                .into_iter()
                .map(|row| row[1].clone()),
        );
        assert_eq!(
            restores,
            [if state == "synced" { "Finished" } else { "Failed" }; 2]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_survive_their_clients() {
    let server = Server::with_args(&ARGS).await;
    let mut jobs = Jobs::start(&server, &[&server], false).await;
    jobs.clients.drain(..).for_each(|client| client.abort());
    let waiting = "SELECT COUNT(*) FROM information_schema.processlist WHERE INFO LIKE '%file:%' AND ID <> CONNECTION_ID()";
    let are_gone = async || value(&mut server.connect().await, waiting).await == "0";
    wait_until(120, "the clients have left", are_gone).await;
    // A client that repeats its restore is referred to the running one.
    let again = KINDS[5]
        .statement
        .replace("$DIR", &jobs.directory.path().display().to_string());
    let refusal = error(&mut server.connect().await, &again).await;
    assert!(
        refusal
            .message
            .contains(&format!("job {} is already", jobs.ids[5])),
        "{refusal}"
    );
    jobs.assert_end(&server, "synced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_survive_a_shutdown_and_a_crash() {
    let mut server = Server::with_args(&ARGS).await;
    let mut jobs = Jobs::start(&server, &[&server], false).await;
    server.stop().await;
    for client in jobs.clients.drain(..) {
        assert!(client.await.unwrap().is_err());
    }
    server.restart().await;
    jobs.holds.push(Hold::at("restore", [&server]));
    jobs.holds[HELD_STEPS.len()].wait_for_nodes(1).await;
    server.kill();
    server.restart().await;
    jobs.assert_end(&server, "synced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_survive_a_failover() {
    let lease = lease_arg();
    let mut cluster = Cluster::start(2, &[], &[&ARGS[..], &[&lease]].concat()).await;
    let owner = cluster.owner(&mut cluster.nodes[0].connect().await).await;
    let survivor = 1 - owner;
    let mut jobs = Jobs::start(&cluster.nodes[survivor], &Vec::from_iter(&cluster.nodes), false).await;
    cluster.nodes[owner].kill();
    jobs.assert_end(&cluster.nodes[survivor], "synced").await;
    for client in jobs.clients {
        assert_eq!(client.await.unwrap(), Ok(()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_jobs_pause_and_resume() {
    let server = Server::with_args(&ARGS).await;
    let (mut jobs, conn) = (
        Jobs::start(&server, &[&server], true).await,
        &mut server.connect().await,
    );
    jobs.steer(conn, "PAUSE").await;
    for id in &jobs.ids {
        job::wait_for(conn, *id, 120, "the pause", |job| job.state == "paused").await;
    }
    jobs.release().await;
    for show in ["SHOW BACKUPS", "SHOW EXPORTS", "SHOW RESTORES"] {
        assert_eq!(rows(conn, show).await[0][1], "Paused", "{show}");
    }
    jobs.steer(conn, "RESUME").await;
    jobs.assert_end(&server, "synced").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_jobs_leave_nothing() {
    let server = Server::with_args(&ARGS).await;
    let mut jobs = Jobs::start(&server, &[&server], false).await;
    jobs.steer(&mut server.connect().await, "CANCEL").await;
    for client in jobs.clients.drain(..) {
        assert_eq!(client.await.unwrap(), Err(8214));
    }
    jobs.assert_end(&server, "rollback done").await;
}
