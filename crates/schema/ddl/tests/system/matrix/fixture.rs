//! The fixture of the failpoint matrix: a node with a table of a given size, and the schema changes and DML
//! that each cell runs on it.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ilmenite_alter::{
    AlterAction, DdlError, DdlStatement, IndexSpec, JobId, JobRequest, JobSettings, TableName,
};
use ilmenite_catalog::{Name, TableId, VectorMetric};
use ilmenite_codec::Handle;
use ilmenite_store::{Check, CommitOptions, KeyRange, Transaction, TxnMode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use tokio::task::JoinHandle;

use super::cell::{Counts, Kind, Scenario, Size, points};
use super::changes::{computed, fulltext, referring, renumbered, searched_column};
use super::{exchange, search_indexes};
use crate::common::*;

/// The ids of the rows that concurrent DML changes. Rows with lower ids are never modified.
pub(super) const CHANGED: std::ops::Range<i64> = 10..60;

/// The declared length of the column `b`.
pub(super) const WIDTH: i32 = 700;

/// The key prefix of the sweep records, which list the locations where a finished task may still leave
/// objects.
const SWEEPS: &[u8] = b"i/ddl/sweep/";

/// The key prefix of the records of dropped tables that can be recovered.
const DROPPED: &[u8] = b"i/ddl/dropped/";

/// The number of rows in `r`, the table that test cases drop, truncate and recover.
const KEPT_ROWS: usize = 20;

pub(crate) struct MatrixFixture {
    pub dir: TempDir,
    pub size: Size,
    node: Option<Node>,
    /// The id of the last job before the current test case.
    pub last_job: JobId,
    /// The id of the second test table, `r`, and the operation on it, if the current test case drops,
    /// truncates or restores that table.
    whole: Option<(TableId, Kind)>,
    /// Whether the current test case's job removes an index from the main table `t`, instead of adding
    /// something to it.
    withdraws: bool,
    /// The rows from before the job, if the current test case exchanges a partition.
    exchange: Option<exchange::RowsBefore>,
}

impl MatrixFixture {
    pub(crate) async fn new(size: Size) -> MatrixFixture {
        let dir = data_directory();
        let node = open(dir.path(), false).await;
        fill(&node, size).await;
        node.assert_nothing_left(dir.path()).await;
        let mut world = MatrixFixture {
            dir,
            size,
            node: Some(node),
            last_job: 0,
            whole: None,
            withdraws: false,
            exchange: None,
        };
        world.last_job = world.newest_job().await;
        world
    }

    pub(crate) fn node(&self) -> &Node {
        self.node.as_ref().expect("the node runs")
    }

    /// Stops the node, which releases the data directory.
    pub(crate) async fn close(&mut self) {
        if let Some(node) = self.node.take() {
            node.stop().await;
        }
    }

    pub(crate) async fn open(&mut self) {
        if self.node.is_none() {
            self.node = Some(open(self.dir.path(), false).await);
        }
    }

    pub(crate) async fn newest_job(&self) -> JobId {
        newest_job(self.node()).await
    }

    /// Creates the tables and runs the jobs that the test case's job depends on.
    pub(crate) async fn prepare(&mut self, kind: Kind) {
        let node = self.node.as_ref().expect("the node runs");
        if kind == Kind::Restored {
            node.alter("t", vec![add(key("i", &["a"]))]).await.unwrap();
            let dropped = alter("t", vec![drop_index("i")]);
            node.run_with(dropped, undoable()).await.unwrap();
        } else if kind == Kind::Withdrawn {
            let added = alter("t", vec![add(key("i", &["a"]))]);
            node.run_with(added, undoable()).await.unwrap();
            self.withdraws = true;
        } else if matches!(kind, Kind::Spatial | Kind::Vector) {
            if (kind, self.size) == (Kind::Vector, Size::Small) {
                node.insert("t", &Vec::from_iter((300..1100).map(|id| row(id, Some(id), "v"))))
                    .await;
            }
            node.alter("t", vec![searched_column(kind)]).await.unwrap();
        } else if kind.is_exchange() {
            self.exchange = Some(exchange::prepare(node, kind).await);
        } else if kind.is_of_whole_table() {
            let mut new = plain("r");
            new.indexes.push(key("i", &["a"]));
            self.whole = Some((node.create(new).await.id, kind));
            let rows: Vec<_> = (0..KEPT_ROWS as i64).map(|id| row(id, Some(id), "r")).collect();
            node.insert("r", &rows).await;
            for statement in way_there(kind) {
                node.run_with(statement, undoable()).await.unwrap();
            }
        } else {
            return;
        }
        node.assert_nothing_left(self.dir.path()).await;
        self.last_job = self.newest_job().await;
    }

    /// Checks that, however the job ended, the test table `r` has not lost any rows: it either exists, or can
    /// be recovered exactly once. Then drops the table permanently.
    async fn clear_whole(&self, id: TableId, kind: Kind) {
        let node = self.node();
        let is_there = self.is_there(id, kind);
        let expected = match kind {
            _ if is_there => 0,
            Kind::NamedBack => 0,
            Kind::FlashedBack => 2,
            _ => 1,
        };
        assert_eq!(node.scan(KeyRange::prefix(DROPPED)).await.len(), expected);
        if !is_there {
            if node.find("r").is_some() {
                assert!(node.rows("r").await.is_empty());
                node.run(drop_table("r")).await.unwrap();
            }
            let mut settings = JobSettings::default();
            let statement = match kind {
                Kind::NamedBack => node.ddl.prepare_undo(self.last_job, &mut settings).await.unwrap(),
                _ => way_back(kind),
            };
            node.run_with(statement, settings).await.unwrap();
        }
        if kind == Kind::Refilled {
            assert!(node.rows("s").await.is_empty());
            node.run(drop_table("s")).await.unwrap();
        } else if kind == Kind::FlashedBack {
            assert!(node.catalog.view().table("d", "s").is_some());
            node.run(rename(TableName::new("d", "r"), name("r")))
                .await
                .unwrap();
            node.run(drop_database()).await.unwrap();
        }
        // Wait for pending range deletions, so that data wrongly scheduled for deletion is detected below.
        node.assert_nothing_left(self.dir.path()).await;
        assert_eq!((node.table("r").id, node.rows("r").await.len()), (id, KEPT_ROWS));
        node.check("r").await;
        node.run(drop_table("r")).await.unwrap();
    }

    fn is_there(&self, id: TableId, kind: Kind) -> bool {
        let schema = if kind == Kind::FlashedBack { "d" } else { "test" };
        let view = self.node().catalog.view();
        view.table(schema, "r").is_some_and(|table| table.id == id)
    }

    /// Runs a scenario undisturbed, including its cleanup, and counts how often each failpoint is hit.
    pub(crate) async fn count(&mut self, kind: Kind) -> Counts {
        self.prepare(kind).await;
        let counters: Vec<_> = points()
            .into_iter()
            .map(|point| (point, Arc::new(AtomicU64::new(0))))
            .collect();
        for (point, counter) in &counters {
            let counter = counter.clone();
            let count = move || {
                counter.fetch_add(1, Ordering::Relaxed);
            };
            fail::cfg_callback(*point, count).unwrap();
        }
        let ran = undisturbed(
            self.node(),
            self.dir.path(),
            Scenario {
                size: self.size,
                kind,
            },
        )
        .await;
        for point in points() {
            fail::remove(point);
        }
        match (kind, &ran) {
            (Kind::Duplicate, Err(error)) if error.code() == 1062 => {}
            // `Ok` means that the cancel came too late.
            (Kind::Cancelled, Ok(_) | Err(DdlError::JobCancelled)) => {}
            (Kind::Duplicate, Ok(_)) | (_, Err(_)) => panic!("{kind:?}: {ran:?}"),
            _ => {}
        }
        self.clear().await;
        counters
            .into_iter()
            .map(|(point, counter)| (point, counter.load(Ordering::Relaxed)))
            .collect()
    }

    /// Checks the tables and indexes that only some test cases have, and restores the fixture to its state before the test case.
    pub(crate) async fn clear(&mut self) {
        if let Some((id, kind)) = self.whole.take() {
            self.clear_whole(id, kind).await;
        }
        self.withdraws = false;
        let exchange = self.exchange.take();
        let node = self.node();
        let mut actions = Vec::new();
        let table = node.table("t");
        search_indexes::check(node, &table).await;
        if let Some(before) = &exchange {
            before.check(node).await;
            node.run(drop_table(exchange::PARTITIONED)).await.unwrap();
        }
        if exchange.is_some()
            || table.handle_column().is_none_or(|key| key.id != 1)
            || table.column("g").is_some()
        {
            node.run(drop_table("t")).await.unwrap();
            fill(node, self.size).await;
        } else if self.is_altered() {
            if table.column("s").is_some() {
                actions.push(AlterAction::DropCheck { name: Name::new("c") });
                actions.push(AlterAction::DropColumn {
                    name: Name::new("s"),
                    if_exists: false,
                });
            }
            let keys = table.foreign_keys.own.iter().map(|key| key.name.clone());
            actions.extend(keys.map(|name| AlterAction::DropForeignKey { name }));
            actions.extend(table.indexes.iter().map(|_| drop_index("i")));
            let types = [int("a"), varchar("b", WIDTH)]
                .into_iter()
                .zip(&table.columns[1..]);
            let changed = types.filter(|(column, now)| column.field_type != now.field_type);
            actions.extend(changed.map(|(column, _)| modify(column)));
        }
        if !table.retained_indexes.is_empty() {
            actions.push(AlterAction::ForgetKept {
                until_ms: u64::MAX,
                columns_until_ms: u64::MAX,
                job: None,
                rebuilds: false,
            });
        }
        if !actions.is_empty() {
            node.alter("t", actions).await.unwrap();
        }
        // Delete the records that schedule repeated cleanups of finished tasks. The background cleanup would
        // otherwise keep checking object storage for a day, and its requests would count as failpoint hits.
        let mut txn = Transaction::begin(&node.store, TxnMode::Optimistic)
            .await
            .unwrap();
        for (key, _) in node.scan(KeyRange::prefix(SWEEPS)).await {
            txn.delete(key, Check::None).unwrap();
        }
        txn.commit(CommitOptions::default()).await.unwrap();
        node.assert_nothing_left(self.dir.path()).await;
        self.last_job = self.newest_job().await;
    }

    /// Makes the sweeper check for leftover objects immediately instead of several seconds later.
    pub(crate) async fn hurry_sweeps(&self) {
        let node = self.node();
        let mut txn = Transaction::begin(&node.store, TxnMode::Optimistic)
            .await
            .unwrap();
        for (key, value) in node.scan(KeyRange::prefix(SWEEPS)).await {
            let mut sweep: serde_json::Value = serde_json::from_slice(&value).unwrap();
            sweep["next_look_ms"] = 0.into();
            txn.put(key, sweep.to_string(), Check::None).unwrap();
        }
        txn.commit(CommitOptions::default()).await.unwrap();
    }

    /// Returns whether the test case's schema change has taken effect.
    pub(crate) fn is_altered(&self) -> bool {
        if let Some((id, kind)) = self.whole {
            return self.is_there(id, kind) == kind.brings_table_back();
        }
        if let Some(before) = &self.exchange {
            return before.is_exchanged(self.node());
        }
        let table = self.node().table("t");
        if self.withdraws {
            return table.indexes.is_empty();
        }
        let changed = table.columns[2].field_type.flen != WIDTH || table.column("s").is_some();
        changed || !table.indexes.is_empty() || !table.foreign_keys.own.is_empty()
    }
}

/// Creates and fills the table `t` with the columns `id INT PRIMARY KEY, a INT, b VARCHAR`.
async fn fill(node: &Node, size: Size) {
    let columns = vec![int("id"), int("a"), varchar("b", WIDTH)];
    node.create(create("t", columns, vec![primary(&["id"])])).await;
    let (count, len) = match size {
        Size::Empty => (0, 0),
        Size::Small => (300, 10),
        Size::Large => (8_000, 600),
    };
    let mut rng = StdRng::seed_from_u64(1);
    let mut text = |id: i64| -> String {
        // Random text does not compress well, so each object is large enough for a multipart upload.
        let letters = (0..len).map(|_| rng.random_range(b'!'..b'~') as char);
        format!("{id}{}", letters.collect::<String>())
    };
    // The two rows with the duplicate value are far apart, so that they land in different runs if there are
    // several.
    let twice = text(3);
    let mut rows = Vec::new();
    for id in 0..count {
        let b = text(id);
        let b = if id == 3 || id == count - 1 { &twice } else { &b };
        rows.push(row(id, Some(id), b));
    }
    node.insert("t", &rows).await;
}

pub(crate) async fn open(directory: &Path, sync: bool) -> Node {
    let options = Options {
        sync,
        memory_bytes: 12 << 20,
        ..Default::default()
    };
    Node::open_with(directory, options).await
}

fn undoable() -> JobSettings {
    JobSettings {
        undo_seconds: 3600,
        ..Default::default()
    }
}

fn drop_table(table: &str) -> DdlStatement {
    DdlStatement::DropTables {
        temporary: false,
        tables: vec![name(table)],
        if_exists: false,
    }
}

fn drop_database() -> DdlStatement {
    DdlStatement::DropDatabase {
        name: Name::new("d"),
        if_exists: false,
    }
}

fn rename(from: TableName, to: TableName) -> DdlStatement {
    DdlStatement::RenameTables {
        renames: vec![(from, to)],
    }
}

async fn newest_job(node: &Node) -> JobId {
    let jobs = node.ddl.jobs(1).await.unwrap();
    jobs.iter().map(|job| job.job_id).max().unwrap_or(0)
}

/// Returns the statements that drop, truncate or rename the table `r`, so that the job under test can restore
/// it.
fn way_there(kind: Kind) -> Vec<DdlStatement> {
    let aside = rename(name("r"), name("s"));
    match kind {
        Kind::Recovered => vec![drop_table("r")],
        Kind::Refilled => vec![aside, DdlStatement::TruncateTable { table: name("s") }],
        Kind::NamedBack => vec![aside],
        Kind::FlashedBack => vec![
            DdlStatement::CreateDatabase {
                name: Name::new("d"),
                charset: "utf8mb4".into(),
                collate: "utf8mb4_bin".into(),
                if_not_exists: false,
            },
            DdlStatement::CreateTableLike {
                table: TableName::new("d", "s"),
                like: name("r"),
                if_not_exists: false,
            },
            rename(name("r"), TableName::new("d", "r")),
            drop_database(),
        ],
        _ => Vec::new(),
    }
}

/// Returns the statement that restores the table or database that was dropped during setup.
fn way_back(kind: Kind) -> DdlStatement {
    let recover = |table: &str, to: Option<TableName>| DdlStatement::RecoverTable {
        table: Some(name(table)),
        job: None,
        to,
        with_outside_keys: true,
    };
    match kind {
        Kind::FlashedBack => DdlStatement::RecoverDatabase {
            name: Name::new("d"),
            job: None,
            to: Name::new("d"),
            with_outside_keys: true,
        },
        Kind::Refilled => recover("s", Some(name("r"))),
        _ => recover("r", None),
    }
}

/// Builds the job request for a scenario. Unique indexes that are expected to succeed include the `id`
/// column, so they have no duplicates.
pub(crate) async fn request(node: &Node, directory: &Path, scenario: Scenario) -> JobRequest {
    let of_whole = |statement| JobRequest {
        query: String::new(),
        statement,
        settings: undoable(),
    };
    let actions = match scenario.kind {
        Kind::Dropped => return of_whole(drop_table("r")),
        Kind::Emptied => return of_whole(DdlStatement::TruncateTable { table: name("r") }),
        Kind::Recovered | Kind::Refilled | Kind::FlashedBack => return of_whole(way_back(scenario.kind)),
        Kind::NamedBack | Kind::Withdrawn => {
            let mut settings = JobSettings::default();
            let statement = node
                .ddl
                .prepare_undo(newest_job(node).await, &mut settings)
                .await
                .unwrap();
            return JobRequest {
                settings,
                ..of_whole(statement)
            };
        }
        Kind::Exchanged | Kind::ExchangedByCopy => Vec::new(),
        Kind::Plain => vec![add(key("i", &["b", "a"]))],
        Kind::Unique | Kind::Cancelled | Kind::Postponed => vec![add(unique("i", &["b", "id"]))],
        Kind::Duplicate => vec![add(unique("i", &["b"]))],
        Kind::Fulltext => vec![add(fulltext(scenario.size))],
        Kind::Spatial | Kind::Vector => vec![add(IndexSpec {
            vector: (scenario.kind == Kind::Vector).then_some(VectorMetric::Euclidean),
            ..key("i", &["g"])
        })],
        Kind::Narrowed => vec![modify(varchar("b", WIDTH - 1))],
        Kind::Rewritten => vec![modify(varchar("a", 20)), add(key("i", &["a"]))],
        Kind::Computed => computed(),
        Kind::Referring => vec![AlterAction::AddForeignKey(Box::new(referring()))],
        Kind::Restored => vec![AlterAction::RestoreIndex {
            id: node
                .table("t")
                .retained_indexes
                .first()
                .map_or(0, |kept| kept.index.id),
            name: Name::new("i"),
        }],
        Kind::Renumbered => renumbered(),
        Kind::Reclustered => vec![
            AlterAction::DropPrimaryKey,
            add(primary(&["id"])),
            add(key("i", &["a"])),
            AlterAction::ClusterPrimaryKey,
        ],
        Kind::Unclustered => vec![
            AlterAction::DropPrimaryKey,
            add(primary(&["id"])),
            add(key("i", &["a"])),
        ],
    };
    let mut settings = JobSettings {
        postpones: scenario.kind == Kind::Postponed,
        ..Default::default()
    };
    // The other scenarios use the node's local scratch directory.
    if scenario.size == Size::Large || scenario.kind == Kind::Unique {
        let bucket = directory.join("bucket");
        std::fs::create_dir_all(&bucket).unwrap();
        settings.cloud_storage_uri = format!("file://{}", bucket.display());
    }
    let statement = match scenario.kind.is_exchange() {
        true => exchange::statement(),
        false => alter("t", actions),
    };
    JobRequest {
        query: String::new(),
        statement,
        settings,
    }
}

/// Runs a scenario's job and its cleanup under concurrent DML, without injecting any action.
pub(crate) async fn undisturbed(
    node: &Node,
    directory: &Path,
    scenario: Scenario,
) -> ilmenite_alter::Result<ilmenite_alter::JobOutcome> {
    let writing = write_meanwhile(node, scenario.size);
    let work = async {
        let ran = match node.ddl.submit(request(node, directory, scenario).await).await {
            Ok(id) => {
                cancel_if_asked(node, id, scenario);
                outcome(node, id, scenario.kind).await
            }
            Err(error) => Err(error),
        };
        node.assert_nothing_left(directory).await;
        ran
    };
    tokio::select! {
        ran = work => ran,
        never = writing => match never {},
    }
}

/// Waits for the job's result. For a postponed job, issues ADMIN COMPLETE after the client's wait returns,
/// and repeats this until the job has finished.
pub(crate) async fn outcome(
    node: &Node,
    id: JobId,
    kind: Kind,
) -> ilmenite_alter::Result<ilmenite_alter::JobOutcome> {
    let is_over = async || {
        node.ddl
            .job_details(id)
            .await
            .unwrap()
            .unwrap()
            .state
            .is_finished()
    };
    while kind == Kind::Postponed && !is_over().await {
        drop(node.wait(id).await);
        node.ddl.complete(&[id]).await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    node.wait(id).await
}

/// For the `Cancelled` scenario, issues ADMIN CANCEL while the table is being scanned. The returned task
/// yields whether the cancel was accepted.
pub(crate) fn cancel_if_asked(node: &Node, id: JobId, scenario: Scenario) -> JoinHandle<bool> {
    let ddl = node.ddl.clone();
    // After this delay, some objects have been written and others are being uploaded.
    let middle = Duration::from_millis(if scenario.size == Size::Large { 120 } else { 0 });
    tokio::spawn(async move {
        if scenario.kind != Kind::Cancelled {
            return false;
        }
        while ddl.subtasks().await.unwrap().is_empty() {
            if ddl.job_details(id).await.unwrap().unwrap().state.is_finished() {
                return false;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        tokio::time::sleep(middle).await;
        ddl.cancel(&[id]).await[0].1.is_ok()
    })
}

/// Runs DML on a few rows for as long as the future is polled. Errors are ignored, because the injected
/// faults cause them.
pub(crate) async fn write_meanwhile(node: &Node, size: Size) -> std::convert::Infallible {
    if size == Size::Empty {
        std::future::pending::<!>().await;
    }
    static WRITES: AtomicU64 = AtomicU64::new(0);
    let mut rng = StdRng::seed_from_u64(7);
    loop {
        let id = rng.random_range(CHANGED);
        let number = WRITES.fetch_add(1, Ordering::Relaxed);
        let words = " repeated".repeat(number as usize % 3);
        let new = row(id, Some(id), &format!("{id} {number}{words}"));
        let op = match rng.random_range(0..4) {
            0 => Op::Delete(Handle::Int(id)),
            1 => Op::Insert(new),
            _ => Op::Update(Handle::Int(id), new),
        };
        drop(node.write("t", vec![op]).await);
        tokio::time::sleep(Duration::from_millis(4)).await;
    }
}
