//! Tests the scheduler's passes at simulated times, with real sessions and a real store.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::lanes::Lanes;
use ilmenite_catalog::OwnerTerm;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_plan::ResultColumn;
use ilmenite_session::statement::CollectingSink;
use ilmenite_session::{NodeServices, NodeServicesConfig};
use ilmenite_types::Datum;
use tokio::runtime::Handle;

use super::{EventScheduler, MAX_RUNNING_PER_EVENT, Scheduler};
use crate::Session;

/// The start of the schedules, which is far enough in the future for no event to be in the past.
const START: i64 = 2_145_916_800;
const AT_START: &str = "'2038-01-01 00:00:00'";
const COUNT: &str = "SELECT COUNT(*) FROM log";
const RUNNING: &str =
    "SELECT ID FROM information_schema.PROCESSLIST WHERE USER = 'nightly' AND COMMAND <> 'Sleep'";

struct Fixture {
    engine: Arc<NodeServices>,
    client: Session,
    scheduler: Scheduler,
    term: OwnerTerm,
    _directory: tempfile::TempDir,
}

fn lanes() -> Lanes {
    Lanes {
        short: Handle::current(),
        long: Handle::current(),
    }
}

async fn wait_until(mut is_done: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !is_done().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting)
        .await
        .unwrap();
}

impl Fixture {
    async fn open() -> Fixture {
        let directory = ilmenite_testkit::data_directory();
        let options = EmbeddedOptions {
            sync: false,
            ..Default::default()
        };
        let store = Arc::new(EmbeddedStore::open(directory.path().join("data"), options).unwrap());
        let config = NodeServicesConfig::new(store, directory.path().join("scratch"));
        let engine = crate::open(config).await.unwrap();
        wait_until(async || engine.catalog.owner_term().is_some()).await;
        let mut fixture = Fixture {
            client: Session::internal(&engine),
            scheduler: Scheduler::new(&engine, lanes()),
            term: engine.catalog.owner_term().unwrap(),
            engine,
            _directory: directory,
        };
        let setup = "USE test; SET time_zone = '+00:00'; CREATE TABLE log (what VARCHAR(99)); \
                     CREATE USER nightly; GRANT EVENT, INSERT ON test.* TO nightly";
        fixture.sql(setup).await;
        fixture
    }

    async fn sql(&mut self, text: &str) -> Vec<String> {
        let mut result = CollectingSink::default();
        let ran = self.client.execute(text.as_bytes(), true, &mut result).await;
        ran.unwrap_or_else(|error| panic!("{text}: {error}"));
        let text = |(value, column): (&Datum, &ResultColumn)| {
            let text = value.to_text(&column.field_type).unwrap_or(b"NULL"[..].into());
            String::from_utf8_lossy(&text).into_owned()
        };
        let line = |row: &Vec<Datum>| Vec::from_iter(row.iter().zip(&*result.columns).map(text)).join("|");
        result.rows.iter().map(line).collect()
    }

    async fn create(&mut self, name: &str, schedule: &str, body: &str) {
        let schedule = schedule.replace("@start", AT_START);
        let create = format!("CREATE DEFINER = nightly EVENT {name} ON SCHEDULE {schedule} DO {body}");
        self.sql(&create).await;
    }

    /// Runs a pass `seconds` after `START`, waits for what it has started, and returns the size of the log.
    async fn pass(&mut self, seconds: i64) -> String {
        self.scheduler.pass(&self.term, START + seconds).await.unwrap();
        while let Some(event) = self.scheduler.tasks.join_next().await {
            self.scheduler.forget_task(event.unwrap());
        }
        self.sql(COUNT).await.remove(0)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_occurrence_runs_once_and_missed_ones_are_skipped() {
    let mut f = Fixture::open().await;
    assert_eq!(
        f.scheduler.pass(&f.term, START).await.unwrap(),
        None,
        "an idle scheduler has no timer"
    );
    let schedule = "EVERY 1 HOUR STARTS @start ENDS @start + INTERVAL 9 HOUR ON COMPLETION PRESERVE";
    f.create("hourly", schedule, "INSERT INTO log VALUES ('')").await;
    assert_eq!(f.scheduler.pass(&f.term, START - 100).await.unwrap(), Some(START));
    // This scheduler has read the last executions before the other one's claim, as a former owner may have.
    let mut stale = Scheduler::new(&f.engine, lanes());
    stale.pass(&f.term, START - 100).await.unwrap();
    assert_eq!(
        [f.pass(0).await, f.pass(0).await, f.pass(59).await],
        ["1", "1", "1"]
    );
    stale.pass(&f.term, START + 1).await.unwrap();
    assert!(stale.running.is_empty());
    // A new owner runs an occurrence that is slightly late, but none of the older ones.
    f.scheduler = Scheduler::new(&f.engine, lanes());
    assert_eq!([f.pass(2).await, f.pass(5 * 3600 + 30).await], ["1", "2"]);
    assert_eq!([f.pass(7 * 3600 + 600).await, f.pass(9 * 3600).await], ["2", "3"]);
    f.pass(9 * 3600 + 1).await;
    let status = "SELECT STATUS, LAST_EXECUTED FROM information_schema.EVENTS";
    assert_eq!(f.sql(status).await, ["DISABLED|2038-01-01 09:00:00"]);
    f.sql("DROP EVENT hourly").await;
    f.pass(10 * 3600).await;
    assert!(f.engine.catalog.last_executions().await.unwrap().is_empty());
    f.engine.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_runs_while_the_scheduler_is_off_or_the_server_is_read_only() {
    let mut f = Fixture::open().await;
    f.create(
        "hourly",
        "EVERY 1 HOUR STARTS @start",
        "INSERT INTO log VALUES ('hourly')",
    )
    .await;
    f.create("once", "AT @start", "INSERT INTO log VALUES ('once')")
        .await;
    f.create(
        "replicated",
        "AT @start DISABLE ON REPLICA",
        "INSERT INTO log VALUES ('never')",
    )
    .await;
    f.sql("SET GLOBAL event_scheduler = OFF").await;
    assert_eq!(f.pass(0).await, "0");
    f.sql("SET GLOBAL event_scheduler = ON; SET GLOBAL read_only = ON")
        .await;
    assert_eq!(f.pass(1).await, "0");
    assert!(f.engine.catalog.last_executions().await.unwrap().is_empty());
    f.sql("SET GLOBAL read_only = OFF").await;
    f.pass(2).await;
    f.pass(3).await;
    assert_eq!(f.sql("TABLE log").await, ["once"]);
    let names = "SELECT EVENT_NAME FROM information_schema.EVENTS ORDER BY 1";
    assert_eq!(f.sql(names).await, ["hourly", "replicated"]);
    f.engine.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_runs_with_the_definers_privileges_and_the_events_time_zone() {
    let mut f = Fixture::open().await;
    f.sql("SET time_zone = '+02:00'").await;
    let body = "BEGIN START TRANSACTION; INSERT INTO log VALUES (CONCAT(CURRENT_USER(), @@time_zone)); END";
    f.create("allowed", "AT @start", body).await;
    f.create("denied", "AT @start + INTERVAL 1 SECOND", "DELETE FROM log")
        .await;
    assert_eq!(
        [f.pass(-7201).await, f.pass(-7200).await, f.pass(-7199).await],
        ["0", "1", "1"]
    );
    assert_eq!(f.sql("TABLE log").await, ["nightly@%+02:00"]);
    f.engine.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn executions_of_a_slow_event_are_limited_and_can_be_killed() {
    let mut f = Fixture::open().await;
    f.create(
        "slow",
        "EVERY 1 SECOND STARTS @start",
        "LOOP DO SLEEP(1000); END LOOP",
    )
    .await;
    for second in 0..10 {
        f.scheduler.pass(&f.term, START + second).await.unwrap();
    }
    assert_eq!(f.scheduler.running.len(), MAX_RUNNING_PER_EVENT);
    wait_until(async || f.sql(RUNNING).await.len() == MAX_RUNNING_PER_EVENT).await;
    for (id, verb) in f
        .sql(RUNNING)
        .await
        .into_iter()
        .zip(["KILL", "KILL QUERY"].iter().cycle())
    {
        f.sql(&format!("{verb} {id}")).await;
    }
    let ending = async { while f.scheduler.tasks.join_next().await.is_some() {} };
    tokio::time::timeout(Duration::from_secs(60), ending)
        .await
        .unwrap();
    assert!(f.engine.sessions().is_empty());
    f.engine.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_interrupts_a_running_event_and_waits_for_its_rollback() {
    let mut f = Fixture::open().await;
    let scheduler = EventScheduler::start(&f.engine, lanes());
    let body = "BEGIN START TRANSACTION; INSERT INTO log VALUES (''); DO GET_LOCK('begun', 0); \
                LOOP DO SLEEP(1000); END LOOP; END";
    f.create("endless", "AT NOW() + INTERVAL 1 SECOND", body).await;
    wait_until(async || f.sql("SELECT IS_FREE_LOCK('begun')").await == ["0"]).await;
    tokio::time::timeout(Duration::from_secs(60), scheduler.stop())
        .await
        .unwrap();
    assert!(f.engine.sessions().is_empty());
    assert_eq!(f.sql(COUNT).await, ["0"]);
    f.engine.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_events_repeat_no_occurrence() {
    let mut f = Fixture::open().await;
    f.sql("CREATE DATABASE d; CREATE TABLE d.t (a INT); GRANT EVENT ON d.* TO nightly")
        .await;
    let insert = "INSERT INTO test.log VALUES ('')";
    f.create("d.daily", "EVERY 1 DAY", insert).await;
    let starts = f
        .sql("SELECT UNIX_TIMESTAMP(STARTS) FROM information_schema.EVENTS")
        .await;
    let first = starts[0].parse::<i64>().unwrap() - START;
    assert_eq!(f.pass(first).await, "1");
    f.sql("DROP DATABASE d; FLASHBACK DATABASE d").await;
    assert_eq!(
        [f.pass(first + 1).await, f.pass(first + 86_400).await],
        ["1", "2"]
    );

    f.sql("DROP EVENT d.daily").await;
    f.create("d.started", "AT @start", insert).await;
    f.create("d.pending", "AT @start + INTERVAL 5 SECOND", insert)
        .await;
    assert_eq!(f.pass(0).await, "3");
    let catalog = f.engine.catalog.clone();
    let dropped = catalog.view().event("d", "pending").unwrap().id;
    f.sql("DROP DATABASE d; FLASHBACK DATABASE d").await;
    assert!(
        !catalog
            .claim_event(&f.term, dropped, None, START + 5)
            .await
            .unwrap()
    );
    assert_eq!([f.pass(1).await, f.pass(5).await], ["3", "4"]);
    f.engine.shutdown().await;
}
