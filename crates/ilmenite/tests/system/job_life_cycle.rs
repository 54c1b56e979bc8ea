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
/// The points at which the jobs are held. Those that run statements wait for a row lock instead.
const HELD_STEPS: [&str; 5] = ["read-index", "copy", "write", "restore", "analyze"];
const ROW_LOCKS: &str = "BEGIN; SELECT * FROM updated WHERE id = 550 FOR UPDATE; \
    SELECT * FROM files.filled WHERE id = 550 FOR UPDATE; SELECT * FROM undone WHERE id = 550 FOR UPDATE; \
    SELECT * FROM expired WHERE id = 1550 FOR UPDATE";
/// The count and the sum of the rows of a table that `Jobs::start` has filled.
const ALL_ROWS: &str = "1000 500500";

struct Kind {
    job_type: &'static str,
    /// The statement, in which `$DIR` is the test's directory, and `$JOB` a backfill that can be undone.
    statement: &'static str,
    effect: Effect,
}

enum Effect {
    /// A query returns `ALL_ROWS` after the job, and otherwise fails or returns something else.
    Rows(&'static str),
    /// A directory has this file after the job, and otherwise has no files.
    File(&'static str, &'static str),
}

const KINDS: [Kind; 11] = [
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
    Kind {
        job_type: "analyze table",
        statement: "ANALYZE TABLE original",
        effect: Effect::Rows(
            "SELECT MAX(ROW_COUNT), 500500 FROM information_schema.ddl_jobs WHERE JOB_TYPE = 'analyze table'",
        ),
    },
    Kind {
        job_type: "expire rows",
        statement: "SET GLOBAL tidb_ttl_job_enable = ON",
        effect: Effect::Rows("SELECT COUNT(*), SUM(id) FROM expired"),
    },
    Kind {
        job_type: "undo batch",
        statement: "ADMIN UNDO DDL JOBS $JOB",
        effect: Effect::Rows("SELECT COUNT(*), SUM(n) FROM undone"),
    },
    Kind {
        job_type: "apply file",
        statement: "ADMIN APPLY FILE 'V1__fill.sql' FROM \
                    'CREATE TABLE added (id INT PRIMARY KEY); BATCH LIMIT 100 UPDATE filled SET copy = copy + n;'",
        effect: Effect::Rows("SELECT COUNT(*), SUM(copy) FROM files.filled"),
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

/// A waiting client. It returns the code of its error, which is 0 after a lost connection.
type Client = JoinHandle<Result<(), u16>>;

async fn outcome_of(mut client: Conn, sql: String) -> Result<(), u16> {
    let result: Vec<mysql_async::Row> = client.query(sql).await.map_err(|error| match error {
        mysql_async::Error::Server(error) => error.code,
        _ => 0,
    })?;
    // ADMIN UNDO reports a failure in its row, and as a warning.
    match result.first().and_then(|row| row.get::<String, _>("RESULT")) {
        Some(result) if !["successful", "queued"].contains(&&*result) => {
            let warning = client
                .query_first::<(String, u16, String), _>("SHOW WARNINGS")
                .await;
            Err(warning.ok().flatten().map_or(0, |warning| warning.1))
        }
        _ => Ok(()),
    }
}

impl Kind {
    /// Runs `sql`, and waits until the job is held.
    async fn submit(&self, server: &Server, sql: String, is_async: bool) -> (i64, Option<Client>) {
        let (conn, mut client) = (&mut server.connect().await, server.connect().await);
        let before = job::jobs(conn, 1).await.iter().map(|job| job.id).max().unwrap();
        if self.job_type == "apply file" {
            run(&mut client, "USE files").await;
        }
        let waiting = if self.job_type == "expire rows" {
            // The server submits this job.
            run(&mut client, &sql).await;
            None
        } else if is_async {
            run(&mut client, "SET ilmenite_ddl_async = ON").await;
            assert!(rows(&mut client, &sql).await[0][0].parse::<i64>().unwrap() > before);
            None
        } else if ["analyze table", "apply file"].contains(&self.job_type) {
            // ANALYZE TABLE waits for a job only if the table is large, and ADMIN APPLY FILE never does.
            run(&mut client, &format!("SET ilmenite_ddl_async = ON; {sql}")).await;
            None
        } else {
            Some(tokio::spawn(outcome_of(client, sql)))
        };
        let find = async || {
            let jobs = job::jobs(&mut server.connect().await, 0).await;
            jobs.into_iter()
                .find(|job| job.id > before && job.job_type.starts_with(self.job_type))
        };
        wait_until(120, self.statement, async || find().await.is_some()).await;
        let is_held = |job: &job::Job| {
            job.row_count > 0 || job.comments.contains("blocked") || job.job_type == "analyze table"
        };
        let held = job::wait_for(conn, find().await.unwrap().id, 120, "the work", is_held).await;
        (held.id, waiting)
    }
}

/// One held job of each kind.
struct Jobs {
    ids: Vec<i64>,
    clients: Vec<Client>,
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
            // A file delays the expiry of the rows in its database.
            "CREATE DATABASE files; CREATE TABLE files.filled (PRIMARY KEY (id)) SELECT * FROM updated",
            "SET GLOBAL tidb_ttl_job_enable = OFF",
            "CREATE TABLE expired (id INT PRIMARY KEY, at DATE) TTL = at + INTERVAL 1 DAY",
            "INSERT INTO expired SELECT id, NULL FROM original UNION SELECT id + 1000, '2001-01-01' FROM original",
            "CREATE TABLE undone (PRIMARY KEY (id)) SELECT * FROM original",
            "BATCH LIMIT 100 UPDATE undone SET n = 0",
        ] {
            run(conn, &in_directory(sql)).await;
        }
        let backfill = job::newest(conn).await.id.to_string();
        let holds = Vec::from(HELD_STEPS.map(|step| Hold::at(step, nodes.iter().copied())));
        let mut row_lock = server.connect().await;
        run(&mut row_lock, ROW_LOCKS).await;
        let (mut ids, mut clients) = (Vec::new(), Vec::new());
        for kind in &KINDS {
            let sql = in_directory(kind.statement).replace("$JOB", &backfill);
            let (id, client) = kind.submit(server, sql, is_async).await;
            ids.push(id);
            clients.extend(client);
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
            // These kinds stop where they are, instead of rolling back.
            let stops = state != "synced" && ["expire rows", "undo batch"].contains(&kind.job_type);
            assert_eq!(ended.state, if stops { "cancelled" } else { state }, "{ended:?}");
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
