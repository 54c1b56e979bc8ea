//! Crashes the server at every failpoint of the replica, the binary log and the migration, during one
//! migration whose clients write to both servers.

use std::time::{Duration, Instant};

use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

use super::fixture::{ServerPair, run_all};
use crate::support::replication::{assert_same_rows, catch_up};
use crate::support::{admin_check, rows, run};

const FAILPOINTS: [(&str, &str); 5] = [
    (
        "replica",
        "before_spool after_spool before_commit after_commit before_statement after_statement",
    ),
    (
        "source",
        "produce schema_change store stored rotate purge purged serve",
    ),
    ("migrate", "start_read table_imported catching_up indexes_queued"),
    (
        "migrate::cut_over",
        "prepared mode_stored closed applied reversed opening opened reverting reverted",
    ),
    (
        "migrate::fall_back",
        "caught_up closed applied stopped opening opened following reverting reverted",
    ),
];
/// These two failpoints take turns, so the server crashes on both sides of every change of the job's phase.
const PHASE_FAILPOINTS: [&str; 2] = ["migrate::before_phase", "migrate::after_phase"];

fn failpoints() -> Vec<String> {
    FAILPOINTS
        .iter()
        .flat_map(|(prefix, names)| names.split(' ').map(move |name| format!("{prefix}::{name}")))
        .collect()
}

struct Supervisor {
    pair: ServerPair,
    mysql: Conn,
    /// The failpoints at which the server has yet to crash.
    remaining: Vec<String>,
    phase_crashes: usize,
    attempts: u32,
    acknowledged: Vec<u32>,
}

impl Supervisor {
    fn start_server(&mut self) {
        let names = self
            .remaining
            .iter()
            .map(String::as_str)
            .chain([PHASE_FAILPOINTS[self.phase_crashes % 2]]);
        let mut actions: Vec<String> = names.map(|name| format!("{name}=panic")).collect();
        // Clients get time to write to a copy that is about to be dropped.
        actions.push("migrate::discarding=sleep(700)".into());
        // The first fall-back fails, so that it is reverted.
        if self
            .remaining
            .iter()
            .any(|name| name == "migrate::fall_back::reverted")
        {
            actions.push("migrate::fall_back::applied=return".into());
        }
        self.pair.ilmenite.set_failpoints(&actions);
        self.pair.ilmenite.spawn();
    }

    fn recover(&mut self) {
        let log = self.pair.ilmenite.log();
        let (_, last_panic) = log.rsplit_once("panicked at").expect("the server has crashed");
        let is_hit = |name: &str| last_panic.contains(&format!("failpoint {name} panic"));
        match self.remaining.iter().position(|name| is_hit(name)) {
            Some(at) => drop(self.remaining.remove(at)),
            None => {
                assert!(is_hit(PHASE_FAILPOINTS[self.phase_crashes % 2]), "{last_panic}");
                self.phase_crashes += 1;
            }
        }
        self.start_server();
    }

    /// Writes to both servers, and returns a connection to Ilmenite if it is running.
    async fn write(&mut self) -> Option<Conn> {
        if self.pair.ilmenite.has_exited() {
            self.recover();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut ilmenite = Conn::new(self.pair.ilmenite.opts()).await.ok();
        for conn in ilmenite.iter_mut().chain([&mut self.mysql]) {
            self.attempts += 1;
            if conn
                .query_drop(format!(
                    "INSERT INTO shop.ledger (token) VALUES ({})",
                    self.attempts
                ))
                .await
                .is_ok()
            {
                self.acknowledged.push(self.attempts);
            }
        }
        ilmenite
    }

    /// Runs a statement until it has succeeded and the job is in the `wanted` state. A switch that a crash has
    /// reverted is thereby requested again.
    async fn drive(&mut self, sql: &str, wanted: &str) {
        let (deadline, mut is_accepted, mut seen) =
            (Instant::now() + Duration::from_secs(400), false, String::new());
        loop {
            assert!(Instant::now() < deadline, "{sql}: {seen}");
            let Some(mut conn) = self.write().await else {
                continue;
            };
            let Ok(job) = conn.query_first::<Row, _>("ADMIN SHOW MIGRATIONS").await else {
                continue;
            };
            let state: String = job.and_then(|job| job.get("STATE")).unwrap_or_default();
            if is_accepted && state == wanted {
                return;
            }
            if !is_accepted || ["following", "cut over"].contains(&&*state) {
                let outcome = conn.query_drop(sql).await;
                // The crash may have followed the statement's commit.
                is_accepted |= outcome.is_ok()
                    || (state != wanted
                        && matches!(outcome, Err(mysql_async::Error::Io(_)))
                        && !state.is_empty());
                seen = format!("{state}: {outcome:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long tier: the gate crashes a migration during its copy and its switches"]
async fn long_tier_migration_loses_no_write_when_the_server_crashes_at_every_failpoint() {
    let mut pair = ServerPair::start(&[]).await;
    let mut mysql = pair.connect_mysql().await;
    run_all(
        &mut mysql,
        &[
            "CREATE DATABASE shop",
            "USE shop",
            "CREATE TABLE ledger (id INT AUTO_INCREMENT PRIMARY KEY, token INT UNIQUE)",
            "CREATE TABLE keyless (token INT)",
            "CREATE USER root",
            "GRANT ALL ON shop.* TO root",
            "CREATE DEFINER = root TRIGGER noted AFTER INSERT ON ledger FOR EACH ROW \
             INSERT INTO keyless VALUES (NEW.token)",
        ],
    )
    .await;
    pair.ilmenite.kill();
    let create = format!(
        "ADMIN CREATE MIGRATION FROM '{}' DATABASES shop WITH follow",
        pair.url
    );
    let mut test = Supervisor {
        pair,
        mysql,
        remaining: failpoints(),
        phase_crashes: 0,
        attempts: 0,
        acknowledged: Vec::new(),
    };
    test.start_server();
    test.drive(&create, "following").await;
    run(&mut test.mysql, "ALTER TABLE ledger ADD note INT").await;
    // The replica must reach the statement before the recopy detaches its table.
    let deadline = Instant::now() + Duration::from_secs(400);
    while test
        .remaining
        .iter()
        .any(|name| name == "replica::after_statement")
    {
        assert!(Instant::now() < deadline, "the statement was not applied");
        test.write().await;
    }
    test.remaining.extend(
        [
            "migrate::table_imported",
            "migrate::catching_up",
            "migrate::indexes_queued",
        ]
        .map(String::from),
    );
    test.drive("ADMIN RECOPY MIGRATION TABLES shop.ledger", "following")
        .await;
    test.drive("ADMIN CUT OVER MIGRATION", "cut over").await;
    test.remaining
        .extend(["source::store", "source::stored"].map(String::from));
    test.drive("ADMIN VERIFY MIGRATION", "cut over").await;
    test.drive("ADMIN FALL BACK MIGRATION", "following").await;
    for _ in 0..2 {
        test.drive("FLUSH BINARY LOGS", "following").await;
        test.drive("PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY", "following")
            .await;
    }
    test.drive("ADMIN VERIFY MIGRATION", "following").await;
    assert_eq!(test.remaining, [""; 0], "these failpoints were not reached");

    let (old, new) = (&mut test.mysql, &mut test.pair.ilmenite.connect().await);
    catch_up(old, new).await;
    for table in ["shop.ledger", "shop.keyless"] {
        assert_same_rows(old, new, table).await;
        admin_check(new, table).await;
    }
    let stored = rows(new, "SELECT token FROM shop.keyless").await.concat();
    test.acknowledged
        .retain(|token| stored.iter().filter(|it| **it == token.to_string()).count() != 1);
    assert_eq!(test.acknowledged, [0; 0], "these writes were lost or repeated");
}
