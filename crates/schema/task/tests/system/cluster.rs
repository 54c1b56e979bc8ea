//! Runs several nodes on one embedded store, with a task kind that each test defines by closures.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, CatalogConfig, OwnerTerm, WakeTransport};
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::rows::pairs_at;
use ilmenite_store::{CommitOptions, KeyRange, ScanOptions, StoreRef, Transaction, TxnMode};
use ilmenite_task::*;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::counting_store::{CountingStore, Counts};

pub(crate) type Output = Result<Value, TaskError>;

pub(crate) const FAST: Duration = Duration::from_millis(20);
/// An interval longer than any test, so that progress depends entirely on wakeups.
pub(crate) const NEVER: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_secs(120);

type Gather = dyn for<'a> Fn(GatherInput<'a>) -> BoxFuture<'a, Output> + Send + Sync;
type Planner = dyn Fn(&PlanInput<'_>) -> Plan + Send + Sync;
type Run = dyn Fn(SubtaskContext) -> BoxFuture<'static, Output> + Send + Sync;
type CleanUp = dyn Fn() -> Result<Cleanup, TaskError> + Send + Sync;

/// A task kind with two steps.
#[derive(Clone)]
pub(crate) struct ScriptedKind {
    pub gather: Arc<Gather>,
    pub plan: Arc<Planner>,
    pub run: Arc<Run>,
    pub clean_up: Arc<CleanUp>,
    pub may_overlap: bool,
}

impl ScriptedKind {
    /// Creates a kind whose task has the number of subtasks of each step as its parameters. It plans them in
    /// pages of 100.
    pub(crate) fn new<F>(run: impl Fn(SubtaskContext) -> F + Send + Sync + 'static) -> ScriptedKind
    where
        F: Future<Output = Output> + Send + 'static,
    {
        ScriptedKind {
            gather: Arc::new(|_| async { Ok(Value::Null) }.boxed()),
            plan: Arc::new(plan_counts),
            run: Arc::new(move |context| run(context).boxed()),
            clean_up: Arc::new(|| Ok(Cleanup::Done)),
            may_overlap: false,
        }
    }

    /// Creates a kind whose subtasks return their parameters.
    pub(crate) fn echo() -> ScriptedKind {
        ScriptedKind::new(|context| async move { Ok(context.subtask.meta) })
    }
}

fn plan_counts(input: &PlanInput<'_>) -> Plan {
    let count = input.task.meta[input.step].as_u64().unwrap_or(0);
    let from = input.cursor.and_then(Value::as_u64).unwrap_or(0);
    let to = count.min(from + 100);
    Plan {
        subtasks: (from..to).map(|number| json!(number)).collect(),
        reason: String::new(),
        next: if to < count {
            NextPage::Now(json!(to))
        } else {
            NextPage::None
        },
    }
}

#[boxed_async]
impl TaskKind for ScriptedKind {
    fn name(&self) -> &'static str {
        "scripted"
    }

    fn steps(&self) -> &'static [&'static str] {
        &["first", "second"]
    }

    fn may_overlap(&self, _: &Task, _: usize) -> bool {
        self.may_overlap
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Output {
        (self.gather)(*input).await
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        Ok((self.plan)(input))
    }

    async fn run(&self, context: SubtaskContext) -> Output {
        (self.run)(context).await
    }

    async fn clean_up(&self, _: &Task) -> Result<Cleanup, TaskError> {
        (self.clean_up)()
    }
}

pub(crate) fn cancelled() -> TaskError {
    TaskError::new(ErrorClass::Cancelled, "stopped")
}

/// Delivers wakeups to the catalogs of this process, by their status address.
#[derive(Default)]
struct LocalTransport(Mutex<BTreeMap<String, Weak<Catalog>>>);

#[boxed_async]
impl WakeTransport for LocalTransport {
    async fn wake(&self, status_address: &str, topics: u8) -> Result<(), String> {
        let catalog = self.0.lock().get(status_address).and_then(Weak::upgrade);
        catalog.ok_or("no such node")?.woken(topics);
        Ok(())
    }
}

pub(crate) struct Cluster {
    pub store: StoreRef,
    /// The polling and heartbeat interval of the nodes.
    interval: Duration,
    transport: Arc<LocalTransport>,
    _directory: TempDir,
}

pub(crate) struct Node {
    pub catalog: Arc<Catalog>,
    pub tasks: Arc<Tasks>,
    pub counts: Arc<Mutex<Counts>>,
}

impl Cluster {
    pub(crate) fn new(interval: Duration) -> Cluster {
        let directory = tempfile::tempdir().unwrap();
        let options = EmbeddedOptions {
            sync: false,
            partition: ilmenite_codec::key::partition_prefix_len,
            ..Default::default()
        };
        Cluster {
            store: Arc::new(EmbeddedStore::open(directory.path(), options).unwrap()),
            interval,
            transport: Arc::default(),
            _directory: directory,
        }
    }

    /// Starts a node. The first node becomes the DDL owner.
    pub(crate) async fn start(&self, kind: &ScriptedKind, service_scope: &str, slots: u32) -> Node {
        let counts = Arc::<Mutex<Counts>>::default();
        let store: StoreRef = Arc::new(CountingStore {
            store: self.store.clone(),
            counts: counts.clone(),
        });
        let status_address = format!("node-{}", self.transport.0.lock().len());
        let config = CatalogConfig {
            status_address: status_address.clone(),
            service_scope: service_scope.into(),
            slots,
            ..CatalogConfig::new(store.clone())
        };
        let catalog = Catalog::open(config).await.unwrap();
        self.transport
            .0
            .lock()
            .insert(status_address, Arc::downgrade(&catalog));
        catalog.set_wake_transport(self.transport.clone());
        let mut config = TasksConfig::new(store, catalog.clone(), slots);
        (config.poll, config.heartbeat) = (self.interval, self.interval);
        config.placement = SubtaskPlacement::Runtime;
        Node {
            tasks: Tasks::start(config, vec![Arc::new(kind.clone())]),
            catalog,
            counts,
        }
    }
}

impl Node {
    pub(crate) fn term(&self) -> OwnerTerm {
        self.catalog.owner_term().expect("this node is the owner")
    }

    pub(crate) async fn submit(&self, meta: Value, service_scope: &str) -> TaskId {
        let spec = TaskSpec {
            key: ilmenite_base::rng::hex_id(),
            kind: "scripted".into(),
            meta,
            service_scope: service_scope.into(),
            ..TaskSpec::default()
        };
        let mut txn = Transaction::begin(self.catalog.store(), TxnMode::Optimistic)
            .await
            .unwrap();
        let id = self.tasks.put(&mut txn, spec).await.unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
        self.tasks.wake();
        id
    }

    pub(crate) async fn status(&self, id: TaskId) -> TaskStatus {
        self.tasks.get(id).await.unwrap().unwrap()
    }

    /// Waits until the task is final or paused.
    pub(crate) async fn end(&self, id: TaskId) -> Task {
        let never = CancellationToken::new();
        let ended = tokio::time::timeout(TIMEOUT, self.tasks.wait(id, &never)).await;
        ended.expect("the task ends").unwrap()
    }

    pub(crate) async fn subtasks(&self, task: &Task, step: usize) -> Vec<Subtask> {
        let subtasks = futures::TryStreamExt::try_collect::<Vec<_>>(self.tasks.reader(task).stream(step));
        subtasks.await.unwrap()
    }

    pub(crate) async fn forget(&self, task: &Task) {
        let mut txn = Transaction::begin(self.catalog.store(), TxnMode::Optimistic)
            .await
            .unwrap();
        self.tasks.forget(&mut txn, task).await.unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
    }

    /// Returns the counts since the previous call.
    pub(crate) fn take_counts(&self) -> Counts {
        std::mem::take(&mut *self.counts.lock())
    }
}

pub(crate) async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let began = tokio::time::Instant::now();
    while !holds().await {
        assert!(began.elapsed() < TIMEOUT, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the keys of all task rows.
pub(crate) async fn task_keys(store: &StoreRef) -> Vec<String> {
    let (range, ts) = (KeyRange::prefix(b"i/task/"), store.timestamp().await.unwrap());
    let pairs = pairs_at(store, range, ts, ScanOptions::default()).await.unwrap();
    pairs
        .iter()
        .map(|(key, _)| key.escape_ascii().to_string())
        .collect()
}
