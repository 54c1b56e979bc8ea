//! Tests index builds with several merge passes, many partitions and interrupted subtasks.

use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use ilmenite_alter::{AlterAction, IndexSpec, JobSettings, Result, VerifyLevel};
use ilmenite_backfill::BackfillTuning;
use ilmenite_backfill::meta::{MergeMeta, MergeOutput, ReadOutput, parse};
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{PartitionDefinition, PartitionInfo, PartitionKind};
use ilmenite_ddl::{Ddl, Job};
use ilmenite_objstore::ObjectStorage;
use ilmenite_sort::RunSet;
use ilmenite_task::{
    Cleanup, GatherInput, Plan, PlanInput, Subtask, SubtaskContext, Task, TaskError, TaskKind,
};
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use crate::common::*;

/// A subtask that has succeeded.
struct Success {
    step: &'static str,
    /// The subtask as its last attempt found it.
    subtask: Subtask,
    /// The paths of the runs that it returned.
    runs: Vec<String>,
    /// The number of run objects of read-index that existed when it ended.
    read_objects: usize,
}

/// A task kind that records its subtasks, and can end their first two attempts like a crash, as soon as each
/// has recorded a checkpoint.
struct ObservedKind {
    inner: Arc<dyn TaskKind>,
    bucket: ObjectStorage,
    /// The node, if its subtasks are to be interrupted.
    interrupted: Arc<OnceLock<Weak<Ddl>>>,
    successes: Arc<Mutex<Vec<Success>>>,
}

#[boxed_async]
impl TaskKind for ObservedKind {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn steps(&self) -> &'static [&'static str] {
        self.inner.steps()
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        self.inner.gather(input).await
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        self.inner.plan(input)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let (subtask, reader) = (context.subtask.clone(), context.subtasks.clone());
        let (step, cancel) = (self.steps()[subtask.step], CancellationToken::new());
        let ddl = self.interrupted.get().and_then(Weak::upgrade);
        let interrupts = ddl.is_some() && subtask.attempt <= 2;
        if let Some(ddl) = ddl {
            ddl.backfill().set_tuning(BackfillTuning {
                checkpoint_interval: interrupts.then_some(Duration::ZERO),
                ..BackfillTuning::default()
            });
        }
        let checkpointed = async {
            loop {
                let stored = reader
                    .page(subtask.step, subtask.ordinal..subtask.ordinal + 1)
                    .await;
                if stored.unwrap()[0].checkpoint != subtask.checkpoint {
                    break;
                }
                tokio::task::yield_now().await;
            }
        };
        let output = tokio::select! {
            biased;
            () = checkpointed, if interrupts => {
                return Err(TaskError::new(ErrorClass::Transient, "interrupted by the test"));
            }
            output = self.inner.run(context) => output?,
        };
        let runs = match step {
            "read-index" => parse::<ReadOutput>(&output)?.indexes.remove(0).runs,
            "merge-sort" => parse::<MergeOutput>(&output)?.runs,
            _ => RunSet::default(),
        };
        let runs = runs.load(&self.bucket, &cancel).await.unwrap();
        let reads = format!("ilmenite/test/{}/0", subtask.task_id);
        let objects = self.bucket.list(&reads, &cancel).await.unwrap();
        self.successes.lock().push(Success {
            step,
            subtask,
            runs: runs.into_iter().map(|run| run.path).collect(),
            read_objects: objects
                .iter()
                .filter(|object| object.path.contains(".run"))
                .count(),
        });
        Ok(output)
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        self.inner.clean_up(task).await
    }
}

struct Fixture {
    node: Node,
    settings: JobSettings,
    successes: Arc<Mutex<Vec<Success>>>,
}

impl Fixture {
    async fn new(dir: &Path, memory_bytes: u64, interrupts: bool) -> Fixture {
        let uri = format!("file://{}/bucket", dir.display());
        let bucket = ObjectStorage::from_uri(&uri).unwrap();
        let successes = Arc::<Mutex<Vec<Success>>>::default();
        let interrupted = Arc::<OnceLock<Weak<Ddl>>>::default();
        let shared = (interrupted.clone(), successes.clone());
        let wrap = move |inner| -> Arc<dyn TaskKind> {
            Arc::new(ObservedKind {
                inner,
                bucket: bucket.clone(),
                interrupted: shared.0.clone(),
                successes: shared.1.clone(),
            })
        };
        let options = Options {
            memory_bytes,
            wrap_kinds: Some(Box::new(|kinds| kinds.into_iter().map(wrap).collect())),
            ..Options::default()
        };
        let node = Node::open_with(dir, options).await;
        if interrupts {
            interrupted.get_or_init(|| Arc::downgrade(&node.ddl));
        }
        Fixture {
            node,
            settings: JobSettings {
                cloud_storage_uri: uri,
                ..JobSettings::default()
            },
            successes,
        }
    }

    /// Creates the table `t` with `rows` rows. `a` is unique, and `b` has a quarter as many values of about
    /// `width` bytes. Both are in an order that differs from that of the rows.
    async fn fill(&self, partitions: u64, rows: i64, width: usize) {
        let columns = vec![int("id"), int("a"), varchar("b", 700)];
        let mut table = create("t", columns, vec![primary(&["id"])]);
        let hash = PartitionInfo {
            kind: PartitionKind::Hash,
            expression: "`id`".into(),
            columns: Vec::new(),
            enable: true,
            is_empty_columns: false,
            definitions: (0..partitions)
                .map(|n| PartitionDefinition::named(format!("p{n}")))
                .collect(),
            num: partitions,
            exchanged: false,
            placement: None,
            compiled: Default::default(),
            unknown: Default::default(),
        };
        table.table.partition = (partitions > 0).then(|| Box::new(hash));
        self.node.create(table).await;
        let row = |id: i64| {
            let a = id * 7919 % rows;
            row(id, Some(a), &format!("{:06}{}", a / 4, "x".repeat(width)))
        };
        self.node
            .insert("t", &(0..rows).map(row).collect::<Vec<_>>())
            .await;
    }

    async fn alter(&self, actions: Vec<AlterAction>) -> Result<Job> {
        self.successes.lock().clear();
        let id = self.node.submit(alter("t", actions), self.settings.clone()).await;
        self.node.wait(id).await?;
        Ok(self.node.ddl.job_details(id).await?.unwrap())
    }

    fn of_step<T>(&self, step: &str, each: impl Fn(&Success) -> T) -> Vec<T> {
        let successes = self.successes.lock();
        successes
            .iter()
            .filter(|success| success.step == step)
            .map(each)
            .collect()
    }

    async fn distinct(&self) -> Vec<u64> {
        let statistics = ilmenite_stats::read(&self.node.store, &[self.node.table("t").id]).await;
        let mut indexes = statistics.unwrap().remove(0).unwrap().indexes;
        indexes.pop().unwrap().distinct
    }

    async fn end(self, dir: &Path) {
        self.node.check("t").await;
        self.node.assert_nothing_left(dir).await;
        self.node.stop().await;
    }
}

fn global(spec: IndexSpec) -> IndexSpec {
    IndexSpec { global: true, ..spec }
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_are_merged_in_as_many_passes_as_needed_and_deleted_once_consumed() {
    let dir = data_directory();
    let fixture = Fixture::new(dir.path(), 64 << 20, false).await;
    // More partitions than one page of the plan has, which nine subtasks read.
    fixture.fill(1100, 3300, 100).await;
    fixture.node.ddl.backfill().set_tuning(BackfillTuning {
        max_fan_in: Some(2),
        range_bytes: Some(100_000),
        ..BackfillTuning::default()
    });
    let indexes = vec![add(key("local", &["b"])), add(global(key("global", &["b", "a"])))];
    let job = fixture.alter(indexes).await.unwrap();
    assert_eq!(
        job.verified.iter().map(|index| index.entries).collect::<Vec<_>>(),
        [3300; 2]
    );
    assert_eq!(fixture.distinct().await, [825, 3300]);

    assert_eq!(fixture.of_step("read-index", |_| ()).len(), 9);
    assert_eq!(
        job.actual_cost.unwrap().runs,
        18,
        "the partitions of a subtask share their runs"
    );
    let level = |merge: &Success| parse::<MergeMeta>(&merge.subtask.meta).unwrap().level;
    let mut levels = fixture.of_step("merge-sort", level);
    levels.dedup();
    assert_eq!(levels.len(), 3, "{levels:?}");
    // The local index needs no merge, so its runs remain until the end.
    assert_eq!(
        fixture
            .of_step("write&ingest", |ingest| ingest.read_objects)
            .pop(),
        Some(9)
    );
    assert_eq!(fixture.of_step("verify", |_| ()).len(), 9 + 10 + 1);

    let error = fixture
        .alter(vec![add(global(unique("u", &["b"])))])
        .await
        .unwrap_err();
    assert_eq!(error.code(), 1062, "{error}");

    // An index that needs more ranges than one survey provides is split into windows first.
    fixture.node.ddl.backfill().set_tuning(BackfillTuning {
        range_bytes: Some(200),
        ..BackfillTuning::default()
    });
    let job = fixture
        .alter(vec![add(key("windows", &["b", "a"]))])
        .await
        .unwrap();
    assert_eq!(job.verified[0].entries, 3300);
    assert!(fixture.of_step("write&ingest", |_| ()).len() > 1);
    fixture.end(dir.path()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn small_partitions_share_subtasks_and_need_no_runs() {
    let dir = data_directory();
    let mut fixture = Fixture::new(dir.path(), 64 << 20, false).await;
    fixture.settings.shuffles = true;
    fixture.fill(300, 900, 0).await;
    let job = fixture.alter(vec![add(unique("u", &["a", "id"]))]).await.unwrap();
    assert_eq!((job.row_count, job.actual_cost.unwrap().runs), (900, 0));
    let counts = ["read-index", "write&ingest", "verify"].map(|step| fixture.of_step(step, |_| ()).len());
    assert_eq!(counts, [3, 0, 6]);
    assert_eq!(
        fixture.node.ddl.backfill().cached_jobs(),
        0,
        "the job's settings are dropped"
    );
    fixture.end(dir.path()).await;
}

/// One subtask has more runs than the budget can read together, so the merge needs a cascade.
#[tokio::test(flavor = "multi_thread")]
async fn interrupted_subtasks_resume_from_their_checkpoints_within_a_tiny_budget() {
    const ROWS: i64 = 8000;
    let dir = data_directory();
    let mut fixture = Fixture::new(dir.path(), 6 << 20, true).await;
    fixture.fill(0, ROWS, 600).await;
    let job = fixture.alter(vec![add(unique("u", &["b", "a"]))]).await.unwrap();
    assert_eq!(
        (job.row_count, job.verified[0].entries),
        (ROWS as u64, ROWS as u64)
    );
    assert_eq!(fixture.distinct().await, [ROWS as u64 / 4, ROWS as u64]);
    for step in ["read-index", "merge-sort", "write&ingest"] {
        let resumed = fixture.of_step(step, |success| success.subtask.checkpoint.is_some());
        assert!(resumed.contains(&true), "{step}");
    }
    for step in ["read-index", "merge-sort"] {
        let reuses_first_attempt = |success: &Success| {
            let Subtask {
                task_id,
                step,
                ordinal,
                attempt,
                ..
            } = success.subtask;
            let first = format!("ilmenite/test/{task_id}/{step}/{ordinal}/1/");
            attempt > 1 && success.runs.iter().any(|path| path.starts_with(&first))
        };
        assert!(
            fixture.of_step(step, reuses_first_attempt).contains(&true),
            "{step}"
        );
    }
    assert!(fixture.node.memory.status().peak_bytes <= 6 << 20);

    // The duplicate is in the first and the last run, and must be found without verification.
    fixture.settings.verify = VerifyLevel::Off;
    let last = format!("{:06}{}", 0, "x".repeat(600));
    fixture.node.alter("t", vec![drop_index("u")]).await.unwrap();
    fixture.node.insert("t", &[row(ROWS, Some(0), &last)]).await;
    let error = fixture
        .alter(vec![add(unique("u", &["b", "a"]))])
        .await
        .unwrap_err();
    assert_eq!(error.code(), 1062, "{error}");
    fixture.end(dir.path()).await;
}
