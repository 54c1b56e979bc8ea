//! Tests ADMIN PAUSE and ADMIN CANCEL in every phase of an index build, on three nodes that share one store.
//! The job must stop writing within seconds. A cancelled job must leave no index, temporary object or lock,
//! and must no longer block MVCC garbage collection.
//!
//! The test keeps a job in each phase by realistic means: open transactions, a write speed limit, or slow
//! store reads. A hold point keeps the phase from ending if the test is slower than the job. The commands are
//! issued on a node that is not the DDL owner.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use ilmenite_codec::key::{HandleRef, record_key};
use ilmenite_proto::ilmenitepb::chaos_request::Action;
use ilmenite_proto::ilmenitepb::{ClearFaults, Fault, FaultKind};
use ilmenite_store::Store;
use ilmenite_tikv::{TikvOptions, TikvStore};
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Error};

const ALTER: &str = "ALTER TABLE w ADD UNIQUE INDEX u_x (u, c, s)";
/// A build that needs merge subtasks.
const ALTER_WITH_MERGES: &str = "ALTER TABLE w ADD UNIQUE INDEX u_x (u, c, s), ADD INDEX i_1 (c, s, u),
    ADD INDEX i_2 (s, c, u), ADD INDEX i_3 (c, u, s)";
const ROWS: i64 = 20_000;
/// The time allowed between a PAUSE or CANCEL command and the job's last write.
const STOPS: Duration = Duration::from_secs(if cfg!(debug_assertions) { 15 } else { 5 });
/// The time allowed for a job to reach the expected phase.
const REACHES: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Queueing,
    DeleteOnly,
    WriteOnly,
    ReadIndex,
    MergeSort,
    WriteIngest,
    Reconcile,
    Verify,
    RollingBack,
}

use Phase::*;
use ilmenite_testkit::{assert_time_limit, by_tier};

use crate::support::cluster::{Cluster, chaos, locks, split_at};
use crate::support::hold::{Hold, INGEST};
use crate::support::job::{self, Job};
use crate::support::load::{TABLE, create};
use crate::support::{admin_check, rows, run, value, within};

impl Phase {
    const ALL: [Phase; 9] = [
        Queueing,
        DeleteOnly,
        WriteOnly,
        ReadIndex,
        MergeSort,
        WriteIngest,
        Reconcile,
        Verify,
        RollingBack,
    ];

    /// Returns the name of the step whose subtasks run in this phase, if any.
    fn step(self) -> Option<&'static str> {
        match self {
            ReadIndex => Some("read-index"),
            MergeSort => Some("merge-sort"),
            WriteIngest => Some("write&ingest"),
            Reconcile => Some("reconcile"),
            Verify => Some("verify"),
            Queueing | DeleteOnly | WriteOnly | RollingBack => None,
        }
    }
}

/// A test cluster, together with the means of keeping a job in a chosen phase.
struct InterruptFixture {
    cluster: Cluster,
    /// The connection that issues the commands, on a node that is not the DDL owner.
    conn: Conn,
    owner: usize,
    /// The region that contains the table's rows and none of its index entries.
    region_id: u64,
    transactions: Vec<Conn>,
    hold: Option<Hold>,
    jobs: Vec<(i64, tokio::task::JoinHandle<mysql_async::Result<()>>)>,
}

impl InterruptFixture {
    async fn new() -> InterruptFixture {
        // Divide the memory budget among many task slots, so that an index of a few megabytes needs several
        // sorted runs and a merge.
        let cluster = Cluster::start(3, &["--testing"], &["--slots", "12"]).await;
        let mut conn = cluster.nodes[0].connect().await;
        run(&mut conn, "SET GLOBAL ilmenite_ddl_memory_budget = 67108864").await;
        create(&mut conn, ROWS).await;
        let sql = "SELECT TABLE_ID FROM information_schema.ddl_jobs WHERE TABLE_NAME = 'w' LIMIT 1";
        let table_id = value(&mut conn, sql).await.parse().expect("a number");
        let first = record_key(table_id, HandleRef::Int(i64::MIN));
        let region_id = split_at(&cluster.store.address(), &first).await;
        let owner = cluster.owner(&mut conn).await;
        // Throttle index writes so that builds stall after one batch. Set the limit on the node that runs the
        // ALTER statements.
        let mut conn = cluster.nodes[(owner + 2) % 3].connect().await;
        run(&mut conn, "SET GLOBAL tidb_ddl_reorg_max_write_speed = 1").await;
        let conn = cluster.nodes[(owner + 1) % 3].connect().await;
        InterruptFixture {
            cluster,
            conn,
            owner,
            region_id,
            transactions: Vec::new(),
            hold: None,
            jobs: Vec::new(),
        }
    }

    /// Runs `sql` in a transaction that stays open, on the node that is neither the DDL owner nor the one
    /// that issues commands.
    async fn open_transaction(&mut self, sql: &str) {
        let mut conn = self.cluster.nodes[(self.owner + 2) % 3].connect().await;
        run(&mut conn, "BEGIN").await;
        run(&mut conn, sql).await;
        self.transactions.push(conn);
    }

    async fn end_first_transaction(&mut self) {
        run(&mut self.transactions.remove(0), "COMMIT").await;
    }

    /// Delays every scan request for the table's rows by `delay_ms`.
    async fn slow_reads(&self, delay_ms: u64) {
        let fault = Fault {
            kind: FaultKind::Delay.into(),
            region_id: self.region_id,
            method: "KvScan".into(),
            duration_ms: 120_000,
            delay_ms,
            ..Default::default()
        };
        self.chaos(Action::AddFault(fault)).await;
    }

    async fn chaos(&self, action: Action) {
        let done = chaos(&self.cluster.store.address(), action).await;
        done.expect("the store is one for tests");
    }

    /// Clears the hold and the injected faults, and commits the open transactions, so that the job proceeds.
    async fn release(&mut self) {
        self.hold = None;
        self.chaos(Action::ClearFaults(ClearFaults::default())).await;
        while !self.transactions.is_empty() {
            self.end_first_transaction().await;
        }
    }

    /// Starts `ddl` on a separate connection and returns its job id.
    async fn submit(&mut self, ddl: &'static str) -> i64 {
        let last = job::jobs(&mut self.conn, 1).await.iter().map(|j| j.id).max();
        let mut client = self.cluster.nodes[(self.owner + 2) % 3].connect().await;
        let alter = tokio::spawn(async move {
            client.query_drop("SET tidb_ddl_reorg_batch_size = 32").await?;
            client.query_drop("SET tidb_ddl_reorg_worker_cnt = 1").await?;
            client.query_drop(ddl).await
        });
        let deadline = Instant::now() + REACHES;
        loop {
            let newest = job::jobs(&mut self.conn, 1).await.into_iter().map(|j| j.id).max();
            if newest > last {
                let id = newest.expect("greater than none");
                self.jobs.push((id, alter));
                return id;
            }
            assert!(Instant::now() < deadline, "{ddl} is not submitted");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Submits a job, keeps it in `phase`, and returns its id.
    async fn bring_into(&mut self, phase: Phase) -> i64 {
        let point = match phase {
            WriteIngest | RollingBack => Some(INGEST),
            Reconcile => ReadIndex.step(),
            _ => phase.step(),
        };
        self.hold = point.map(|point| Hold::at(point, &self.cluster.nodes));
        let id = match phase {
            Queueing => {
                self.open_transaction("UPDATE w SET k = k + 1 WHERE id = 1").await;
                let first = self.submit("ALTER TABLE w ADD COLUMN x INT").await;
                self.wait_for(first, "its blocker", |job, _| job.comments.contains("blocked by"))
                    .await;
                self.submit(ALTER).await
            }
            DeleteOnly | WriteOnly => {
                self.open_transaction("UPDATE w SET k = k + 1 WHERE id = 1").await;
                let id = self.submit(ALTER).await;
                self.wait_for(id, "delete only", |job, _| job.schema_state == "delete only")
                    .await;
                if phase == WriteOnly {
                    // Wait until the job reports a blocking transaction. That shows that the transaction's
                    // node has loaded the new schema version, so the next transaction there starts on that
                    // version.
                    self.wait_for(id, "its blocker", |job, _| job.comments.contains("blocked by"))
                        .await;
                    self.open_transaction("UPDATE w SET k = k + 1 WHERE id = 2").await;
                    self.end_first_transaction().await;
                }
                id
            }
            ReadIndex => {
                self.slow_reads(100).await;
                self.submit(ALTER).await
            }
            MergeSort => self.submit(ALTER_WITH_MERGES).await,
            WriteIngest => self.submit(ALTER).await,
            Reconcile => {
                let id = self.submit(ALTER).await;
                self.lift_the_limit(id).await;
                self.wait_for(id, "reading", |_, running| running.contains(&"read-index".into()))
                    .await;
                // Make the job block in its reconcile step, which repairs the index keys that DML changed
                // during the build. First, two rows use the same unique key in turn, so that the key needs
                // repair. A transaction on the old schema version then holds the job before that step, while
                // a transaction on the new version locks the key.
                for (row, text) in [(8, "noted"), (8, "other"), (9, "noted")] {
                    let update = format!("UPDATE w SET u = 0, c = '', s = '{text}' WHERE id = {row}");
                    run(&mut self.conn, &update).await;
                }
                self.open_transaction("UPDATE w SET k = k + 1 WHERE id = 7").await;
                self.hold = None;
                self.wait_for(id, "its barrier", |job, _| job.comments.contains("blocked by"))
                    .await;
                self.open_transaction("UPDATE w SET s = 'locked' WHERE id = 9")
                    .await;
                self.end_first_transaction().await;
                id
            }
            Verify => {
                let _ingest = Hold::at(INGEST, &self.cluster.nodes);
                let id = self.submit(ALTER).await;
                self.wait_for(id, "writing", |_, running| {
                    running.contains(&"write&ingest".into())
                })
                .await;
                self.slow_reads(100).await;
                self.lift_the_limit(id).await;
                id
            }
            RollingBack => {
                let id = self.submit(ALTER).await;
                self.wait_for(id, "writing", |_, running| {
                    running.contains(&"write&ingest".into())
                })
                .await;
                self.open_transaction("UPDATE w SET k = k + 1 WHERE id = 1").await;
                assert_eq!(self.command("CANCEL", id).await, "successful");
                id
            }
        };
        self.reach(id, phase).await;
        id
    }

    async fn lift_the_limit(&mut self, id: i64) {
        run(
            &mut self.conn,
            &format!("ADMIN ALTER DDL JOBS {id} MAX_WRITE_SPEED = 0"),
        )
        .await;
    }

    async fn reach(&mut self, id: i64, phase: Phase) {
        let what = format!("{phase:?}");
        let reached = |job: &Job, running: &[String]| match phase {
            Queueing => job.state == "queueing",
            DeleteOnly => job.state == "running" && job.schema_state == "delete only",
            WriteOnly => job.state == "running" && job.schema_state == "write only",
            RollingBack => job.state == "rollingback",
            _ => job.state == "running" && running.iter().any(|step| Some(&step[..]) == phase.step()),
        };
        self.wait_for(id, &what, reached).await;
    }

    /// Returns the step name of each running subtask of the job.
    async fn running(&mut self, id: i64) -> Vec<String> {
        let sql = format!(
            "SELECT STEP FROM information_schema.ddl_subtasks WHERE JOB_ID = {id} AND STATE = 'running'"
        );
        rows(&mut self.conn, &sql).await.into_iter().flatten().collect()
    }

    /// Waits until the predicate `is` accepts the job and its running steps.
    async fn wait_for(&mut self, id: i64, what: &str, is: impl Fn(&Job, &[String]) -> bool) {
        let deadline = Instant::now() + REACHES;
        loop {
            let running = self.running(id).await;
            let job = job::by_id(&mut self.conn, id).await;
            if is(&job, &running) {
                return;
            }
            assert!(!job.is_over(), "waiting for {what}, but: {job:?}");
            assert!(
                Instant::now() < deadline,
                "waited for {what}: {job:?}, running {running:?}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Runs `ADMIN <what> DDL JOBS <id>` and returns its RESULT column.
    async fn command(&mut self, what: &str, id: i64) -> String {
        let found = rows(&mut self.conn, &format!("ADMIN {what} DDL JOBS {id}")).await;
        assert_eq!(found.len(), 1, "{found:?}");
        found[0][1].clone()
    }

    /// Returns the path and size of each file in object storage.
    fn objects(&self) -> Vec<(PathBuf, u64)> {
        let length = |path: PathBuf| {
            let length = std::fs::metadata(&path).map_or(0, |m| m.len());
            (path, length)
        };
        self.cluster.objects().into_iter().map(length).collect()
    }

    /// Pauses the job, checks that it stops writing, and resumes it. Returns the time that it took to pause.
    async fn pause(&mut self, id: i64, phase: Phase) -> Duration {
        let began = Instant::now();
        assert_eq!(self.command("PAUSE", id).await, "successful", "{phase:?}");
        self.wait_for(id, "paused", |job, running| {
            job.state == "paused" && running.is_empty()
        })
        .await;
        let took = began.elapsed();
        let before = self.objects();
        tokio::time::sleep(Duration::from_millis(by_tier(300, 1000))).await;
        assert_eq!(
            self.objects(),
            before,
            "{phase:?}: objects change while the job is paused"
        );
        assert_eq!(job::by_id(&mut self.conn, id).await.state, "paused");
        assert_eq!(self.command("RESUME", id).await, "successful", "{phase:?}");
        took
    }

    /// Cancels the job. Returns how long it took to stop writing and how long it took to finish.
    async fn cancel(&mut self, id: i64, phase: Phase) -> CancelTimings {
        let began = Instant::now();
        if phase != RollingBack {
            assert_eq!(self.command("CANCEL", id).await, "successful", "{phase:?}");
        }
        // A rollback also waits for transactions on an older schema version, and reports them as blockers.
        let held = matches!(phase, WriteOnly | Reconcile | RollingBack);
        let stopped = |job: &Job, running: &[String]| {
            running.is_empty() && (job.is_over() || held && job.comments.contains("blocked by"))
        };
        let deadline = Instant::now() + REACHES;
        loop {
            let running = self.running(id).await;
            let job = job::by_id(&mut self.conn, id).await;
            if stopped(&job, &running) {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "{phase:?}: it does not stop: {job:?}, {running:?}"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let stopped = began.elapsed();
        let released = Instant::now();
        let is_over = job::by_id(&mut self.conn, id).await.is_over();
        assert_ne!(is_over, held, "{phase:?}");
        self.release().await;
        let over = |job: &Job, _: &[String]| job.is_over();
        self.wait_for(id, "its end", over).await;
        CancelTimings {
            stopped,
            over: if held { released.elapsed() } else { stopped },
            held,
        }
    }

    /// Asserts that the cancelled job left no index, temporary object or lock, that it no longer blocks MVCC
    /// garbage collection, and that the table is writable.
    async fn assert_nothing_left(&mut self, id: i64, phase: Phase) {
        let job = job::by_id(&mut self.conn, id).await;
        assert!(
            matches!(&job.state[..], "cancelled" | "rollback done"),
            "{phase:?}: {job:?}"
        );
        for (job, alter) in self.jobs.drain(..) {
            let result = within(60, "the client is told", alter).await.expect("no panic");
            match result {
                Err(Error::Server(e)) if job == id => assert_eq!(e.code, 8214, "{e}"),
                Ok(()) if job != id => {}
                other => panic!("{phase:?}: job {job}: {other:?}"),
            }
        }
        if phase == Queueing {
            run(&mut self.conn, "ALTER TABLE w DROP COLUMN x").await;
        }
        let left = rows(&mut self.conn, "SHOW INDEX FROM w WHERE Key_name <> 'PRIMARY'").await;
        assert_eq!(left, Vec::<Vec<String>>::new(), "{phase:?}");
        assert_eq!(self.objects(), [], "{phase:?}");
        let began = Instant::now();
        run(&mut self.conn, "UPDATE w SET k = k + 1 WHERE id <= 200").await;
        rows(&mut self.conn, "SELECT id FROM w WHERE id <= 200 FOR UPDATE").await;
        assert_time_limit(began.elapsed(), Duration::from_secs(5), "locking the rows");
        // A node may briefly hold a lock while it cleans up.
        let began = Instant::now();
        loop {
            let left = locks(&self.cluster.store.address()).await;
            if left.is_empty() {
                break;
            }
            assert!(began.elapsed() < REACHES, "{phase:?}: {left:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_time_limit(began.elapsed(), Duration::from_secs(6), "releasing the locks");
        let store = TikvStore::connect(&self.cluster.store.url(), TikvOptions::default()).await;
        let store = store.expect("the store answers");
        let holds = store.gc_holds().await.expect("holds");
        assert!(
            !holds.iter().any(|h| h.id.starts_with("ddl/")),
            "{phase:?}: {holds:?}"
        );
        store.close().await.expect("closed");
        admin_check(&mut self.conn, TABLE).await;
    }
}

struct CancelTimings {
    stopped: Duration,
    over: Duration,
    /// Whether an open transaction blocked the rollback, so that the job could finish only after that
    /// transaction.
    held: bool,
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_and_cancel_stop_a_build_within_seconds_in_every_phase() {
    within(1800, "the phases", async {
        let mut lab = InterruptFixture::new().await;
        let mut table = Vec::new();
        for phase in by_tier(&[WriteOnly, ReadIndex, WriteIngest, Verify][..], &Phase::ALL)
            .iter()
            .copied()
        {
            let began = Instant::now();
            let id = lab.bring_into(phase).await;
            let paused = match phase {
                RollingBack => {
                    // A rollback in progress cannot be paused or cancelled.
                    for what in ["PAUSE", "CANCEL"] {
                        let refused = lab.command(what, id).await;
                        assert!(refused.starts_with("error: "), "{what}: {refused}");
                    }
                    None
                }
                _ => {
                    let paused = lab.pause(id, phase).await;
                    lab.reach(id, phase).await;
                    Some(paused)
                }
            };
            let cancelled = lab.cancel(id, phase).await;
            lab.assert_nothing_left(id, phase).await;
            let ms = |d: Duration| format!("{} ms", d.as_millis());
            table.push(format!(
                "{:<12} pause {:<8} cancel {:<8} over {}{}   ({:.1?})",
                format!("{phase:?}:"),
                paused.map_or("refused".into(), ms),
                ms(cancelled.stopped),
                ms(cancelled.over),
                if cancelled.held { " after its blocker" } else { "" },
                began.elapsed(),
            ));
            println!("{}", table.last().expect("just pushed"));
            for took in [paused.unwrap_or_default(), cancelled.stopped, cancelled.over] {
                assert_time_limit(took, STOPS, &format!("stopping the job in {phase:?}"));
            }
        }
    })
    .await;
}
