//! Tests the task framework on the embedded store. The tests cover every outcome of planning and execution,
//! and check that each task terminates.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, CatalogConfig, OwnerTerm};
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{Check, CommitOptions, StoreRef, Transaction, TxnMode};
use ilmenite_task::*;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::cluster::{task_keys, until};

type Run = dyn Fn(&SubtaskContext) -> Result<Value, TaskError> + Send + Sync;

/// A task kind with two steps. The task's `meta` gives the number of subtasks in each step.
struct TestTaskKind {
    run: Box<Run>,
    /// A checkpoint that each subtask writes first, unless it already has one.
    checkpoint: Option<Value>,
    plan_error: Option<TaskError>,
    gather_failures: AtomicU32,
    cleaned: AtomicU32,
    /// The key of a task whose cleanup hangs forever.
    hangs: Option<&'static str>,
}

impl TestTaskKind {
    fn new(
        run: impl Fn(&SubtaskContext) -> Result<Value, TaskError> + Send + Sync + 'static,
    ) -> TestTaskKind {
        TestTaskKind {
            run: Box::new(run),
            checkpoint: None,
            plan_error: None,
            gather_failures: AtomicU32::new(0),
            cleaned: AtomicU32::new(0),
            hangs: None,
        }
    }
}

#[boxed_async]
impl TaskKind for TestTaskKind {
    fn name(&self) -> &'static str {
        "toy"
    }

    fn steps(&self) -> &'static [&'static str] {
        &["first", "second"]
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        let left = self.gather_failures.load(Ordering::SeqCst);
        if left > 0 {
            self.gather_failures.store(left - 1, Ordering::SeqCst);
            return Err(TaskError::new(ErrorClass::Transient, "region is being split"));
        }
        // The second step's subtasks receive the first step's outputs.
        let earlier = input.subtasks.page(0, 0..u32::MAX).await?;
        Ok(earlier.into_iter().filter_map(|s| s.output).collect())
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        if let Some(error) = &self.plan_error {
            return Err(error.clone());
        }
        let n = input.task.meta[input.step].as_u64().unwrap_or(0);
        let subtasks = (0..n).map(|i| json!({ "i": i, "from": input.facts })).collect();
        Ok(Plan::last_page(subtasks, format!("{n} asked for")))
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        if let (Some(checkpoint), None) = (&self.checkpoint, &context.subtask.checkpoint) {
            context.report.checkpoint(checkpoint.clone()).await?;
        }
        (self.run)(&context)
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        if self.hangs == Some(task.key.as_str()) {
            std::future::pending::<()>().await;
        }
        self.cleaned.fetch_add(1, Ordering::SeqCst);
        Ok(Cleanup::Done)
    }
}

struct TestCluster {
    _dir: TempDir,
    store: StoreRef,
    catalog: Arc<Catalog>,
    tasks: Arc<Tasks>,
    toy: Arc<TestTaskKind>,
}

/// A polling interval longer than any test, so that progress depends entirely on wakeups.
const NO_POLL: Duration = Duration::from_secs(3600);

async fn world(toy: TestTaskKind) -> TestCluster {
    world_with_poll(toy, None).await
}

async fn world_with_poll(toy: TestTaskKind, poll: Option<Duration>) -> TestCluster {
    let dir = tempfile::tempdir().unwrap();
    let store: StoreRef = Arc::new(
        EmbeddedStore::open(
            dir.path(),
            EmbeddedOptions {
                partition: partition_prefix_len,
                ..Default::default()
            },
        )
        .unwrap(),
    );
    let (catalog, tasks, toy) = node(&store, toy, 2, poll).await;
    TestCluster {
        _dir: dir,
        store,
        catalog,
        tasks,
        toy,
    }
}

type Node = (Arc<Catalog>, Arc<Tasks>, Arc<TestTaskKind>);

async fn node(store: &StoreRef, toy: TestTaskKind, slots: u32, poll: Option<Duration>) -> Node {
    let catalog = Catalog::open(CatalogConfig::new(store.clone())).await.unwrap();
    let toy = Arc::new(toy);
    let mut config = TasksConfig::new(store.clone(), catalog.clone(), slots);
    config.poll = poll.unwrap_or(config.poll);
    config.retry.base_delay = Duration::from_millis(2);
    config.retry.max_attempts = 5;
    config.retry.max_delay = Duration::from_millis(10);
    let tasks = Tasks::start(config, vec![toy.clone()]);
    (catalog, tasks, toy)
}

impl TestCluster {
    fn term(&self) -> OwnerTerm {
        self.catalog.owner_term().expect("the only node is the owner")
    }

    async fn submit(&self, key: &str, meta: Value) -> TaskId {
        let spec = TaskSpec {
            key: key.into(),
            kind: "toy".into(),
            meta,
            ..TaskSpec::default()
        };
        let mut txn = Transaction::begin(&self.store, TxnMode::Optimistic)
            .await
            .unwrap();
        let id = self.tasks.put(&mut txn, spec).await.unwrap();
        txn.commit(CommitOptions::default()).await.unwrap();
        self.tasks.wake();
        id
    }

    /// Waits until the task is final or paused. Panics after a timeout, because these tests exist to catch
    /// hangs.
    async fn end(&self, id: TaskId) -> Task {
        let never = CancellationToken::new();
        let watch = self.tasks.watch(id, &never, |_| {});
        tokio::time::timeout(Duration::from_secs(120), watch)
            .await
            .expect("the task ends")
            .unwrap()
    }

    /// Returns the subtasks as users see them.
    async fn subtasks(&self, id: TaskId) -> Vec<Subtask> {
        let task = self.tasks.get(id).await.unwrap().unwrap().task;
        self.tasks.subtasks(&task, usize::MAX).await.unwrap()
    }

    async fn outputs(&self, task: &Task, step: usize) -> Vec<Option<Value>> {
        let subtasks = self.tasks.reader(task).page(step, 0..u32::MAX).await.unwrap();
        subtasks.into_iter().map(|subtask| subtask.output).collect()
    }

    async fn until(&self, id: TaskId, what: impl Fn(&[Subtask]) -> bool) {
        let began = Instant::now();
        while !what(&self.subtasks(id).await) {
            assert!(began.elapsed() < Duration::from_secs(60), "it never came to that");
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

fn ok(context: &SubtaskContext) -> Result<Value, TaskError> {
    Ok(context.subtask.meta.clone())
}

/// A subtask body that runs until it is asked to stop.
fn endless(context: &SubtaskContext) -> Result<Value, TaskError> {
    let began = Instant::now();
    while !context.cancel.is_cancelled() {
        assert!(began.elapsed() < Duration::from_secs(60), "nobody stopped it");
        std::thread::sleep(Duration::from_millis(1));
    }
    Err(TaskError::new(ErrorClass::Cancelled, "told to stop"))
}

/// Guards against a task that hangs when a step has no subtasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_with_empty_steps_succeeds_without_polling() {
    for meta in [json!([0, 0]), json!([0, 1]), json!([1, 0])] {
        let world = world_with_poll(TestTaskKind::new(ok), Some(NO_POLL)).await;
        let id = world.submit("empty", meta.clone()).await;
        assert_eq!(world.end(id).await.state, TaskState::Succeed, "{meta}");
        assert_eq!(world.toy.cleaned.load(Ordering::SeqCst), 1);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outputs_reach_the_next_steps_planner() {
    let world = world(TestTaskKind::new(ok)).await;
    let id = world.submit("flow", json!([3, 1])).await;
    let task = world.end(id).await;
    assert_eq!(task.state, TaskState::Succeed);
    let subtasks = world.subtasks(id).await;
    assert_eq!(subtasks.len(), 4);
    let last = world.outputs(&task, 1).await.remove(0).unwrap();
    assert_eq!(last["from"].as_array().unwrap().len(), 3);
    assert!(
        subtasks
            .iter()
            .all(|s| s.state == SubtaskState::Succeed && s.attempt == 1)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submitting_the_same_key_twice_is_idempotent() {
    let world = world(TestTaskKind::new(ok)).await;
    let id = world.submit("once", json!([1, 0])).await;
    assert_eq!(world.submit("once", json!([5, 5])).await, id);
    world.end(id).await;
    assert_eq!(world.submit("once", json!([5, 5])).await, id);
    let mut txn = Transaction::begin(&world.store, TxnMode::Optimistic)
        .await
        .unwrap();
    let ended = world.tasks.get(id).await.unwrap().unwrap().task;
    world.tasks.forget(&mut txn, &ended).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    assert!(world.tasks.get_by_key("once").await.unwrap().is_none());
    assert_eq!(task_keys(&world.store).await, ["i/task/id"]);
}

/// A planner that keeps failing must end the task promptly with its error. TiDB had a bug in which such a
/// task was retried forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_planner_that_cannot_succeed_ends_the_task_with_its_error() {
    for class in [ErrorClass::Permanent, ErrorClass::Bug, ErrorClass::Transient] {
        let toy = TestTaskKind {
            plan_error: Some(TaskError::new(class, "backend context not found")),
            ..TestTaskKind::new(ok)
        };
        let world = world_with_poll(toy, Some(NO_POLL)).await;
        let id = world.submit("49770", json!([0, 0])).await;
        let task = world.end(id).await;
        assert_eq!(task.state, TaskState::Reverted);
        assert_eq!(task.error.unwrap().message, "backend context not found");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn planning_retries_transient_errors() {
    let toy = TestTaskKind {
        gather_failures: AtomicU32::new(3),
        ..TestTaskKind::new(ok)
    };
    let world = world(toy).await;
    let id = world.submit("passing", json!([1, 1])).await;
    let task = world.end(id).await;
    assert_eq!(
        (task.state, task.error, task.retry),
        (TaskState::Succeed, None, None)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transient_errors_are_retried_within_bounds_and_shown() {
    let fails = AtomicU32::new(3);
    let world = world(TestTaskKind::new(move |context| {
        match fails.try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1)) {
            Ok(_) => Err(TaskError::new(ErrorClass::Transient, "503 slow down")),
            Err(_) => ok(context),
        }
    }))
    .await;
    let id = world.submit("503", json!([1, 0])).await;
    assert_eq!(world.end(id).await.state, TaskState::Succeed);
    assert_eq!(world.subtasks(id).await[0].attempt, 4);

    // The second attempt fails only after the retry has been shown.
    let shown = CancellationToken::new();
    let gate = shown.clone();
    let world = self::world(TestTaskKind::new(move |context| {
        while context.subtask.attempt > 1 && !gate.is_cancelled() && !context.cancel.is_cancelled() {
            std::thread::sleep(Duration::from_millis(1));
        }
        Err(TaskError::new(ErrorClass::Transient, "503 for ever"))
    }))
    .await;
    let id = world.submit("503 for ever", json!([1, 0])).await;
    world.until(id, |s| s.iter().any(|s| s.attempt == 2)).await;
    let retry = world.tasks.get(id).await.unwrap().unwrap().retry;
    shown.cancel();
    let task = world.end(id).await;
    assert_eq!(
        (task.state, task.error.unwrap().message.as_str()),
        (TaskState::Reverted, "503 for ever")
    );
    assert!(retry.expect("the retry is shown").attempts >= 1);
}

/// Non-transient errors, panics and unrequested cancellations revert the task without retries, and keep the
/// error's message.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn non_transient_errors_and_panics_revert_immediately() {
    let cases: [(Box<Run>, ErrorClass, &str); 4] = [
        (
            Box::new(|_| Err(TaskError::new(ErrorClass::User, "Duplicate entry"))),
            ErrorClass::User,
            "Duplicate entry",
        ),
        (
            Box::new(|_| Err(TaskError::new(ErrorClass::Permanent, "no"))),
            ErrorClass::Permanent,
            "no",
        ),
        (
            Box::new(|_| panic!("index out of bounds")),
            ErrorClass::Bug,
            "panicked: index out of bounds",
        ),
        (
            Box::new(|_| Err(TaskError::new(ErrorClass::Cancelled, "by nobody"))),
            ErrorClass::Bug,
            "by nobody",
        ),
    ];
    for (run, class, message) in cases {
        let world = world(TestTaskKind {
            run,
            ..TestTaskKind::new(ok)
        })
        .await;
        let id = world.submit("fails", json!([2, 1])).await;
        let task = world.end(id).await;
        assert_eq!(task.state, TaskState::Reverted);
        let error = task.error.unwrap();
        assert_eq!((error.class, error.message.as_str()), (class, message));
        assert_eq!(world.toy.cleaned.load(Ordering::SeqCst), 1);
    }
}

/// A resource error, such as a full disk, pauses the task with that reason until it is resumed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resource_error_pauses_the_task_until_it_is_resumed() {
    let full = Arc::new(AtomicU32::new(1));
    let seen = full.clone();
    let world = world(TestTaskKind::new(move |context| {
        match seen.load(Ordering::SeqCst) {
            0 => ok(context),
            _ => Err(TaskError::new(ErrorClass::Resource, "no space left on device")),
        }
    }))
    .await;
    let id = world.submit("disk", json!([2, 1])).await;
    let task = world.end(id).await;
    assert_eq!(task.state, TaskState::Paused);
    assert_eq!(task.error.unwrap().message, "no space left on device");
    full.store(0, Ordering::SeqCst);
    world.tasks.resume(id, &world.term()).await.unwrap();
    world
        .until(id, |s| s.iter().all(|s| s.state == SubtaskState::Succeed))
        .await;
    assert_eq!(world.end(id).await.state, TaskState::Succeed);
}

/// Cancellation ends both the running and the pending subtasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancel_stops_running_and_pending_subtasks() {
    let world = world(TestTaskKind::new(endless)).await;
    let id = world.submit("long", json!([5, 1])).await;
    world
        .until(id, |s| {
            s.iter().filter(|s| s.state == SubtaskState::Running).count() == 2
        })
        .await;
    world
        .tasks
        .cancel(
            id,
            TaskError::new(ErrorClass::Cancelled, "by the user"),
            &world.term(),
        )
        .await
        .unwrap();
    let task = world.end(id).await;
    assert_eq!(
        (task.state, task.error.unwrap().message.as_str()),
        (TaskState::Reverted, "by the user")
    );
    let subtasks = world.subtasks(id).await;
    assert!(
        subtasks.iter().all(|s| s.state == SubtaskState::Canceled),
        "{subtasks:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resume_continues_from_the_checkpoints_kept_by_pause() {
    let mut toy = TestTaskKind::new(|context| {
        if context.subtask.checkpoint == Some(json!("half")) {
            return Ok(json!("from half"));
        }
        endless(context)
    });
    toy.checkpoint = Some(json!("half"));
    let world = world(toy).await;
    let id = world.submit("pausable", json!([1, 0])).await;
    world
        .until(id, |s| s.len() == 1 && s[0].checkpoint.is_some())
        .await;
    world
        .tasks
        .pause(
            id,
            TaskError::new(ErrorClass::Cancelled, "paused by the user"),
            &world.term(),
        )
        .await
        .unwrap();
    assert_eq!(world.end(id).await.state, TaskState::Paused);
    world.tasks.resume(id, &world.term()).await.unwrap();
    world.until(id, |s| s[0].state == SubtaskState::Succeed).await;
    let task = world.end(id).await;
    assert_eq!(task.state, TaskState::Succeed);
    assert_eq!(world.outputs(&task, 0).await, [Some(json!("from half"))]);
}

/// Tasks that outnumber the slots can each be cancelled, including those still waiting for a slot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_tasks_share_few_slots_and_each_can_be_cancelled() {
    let world = world(TestTaskKind::new(endless)).await;
    let mut ids = Vec::new();
    for n in 0..30 {
        ids.push(world.submit(&format!("task {n}"), json!([2, 0])).await);
    }
    let waiting = async || {
        let mut count = 0;
        for id in &ids {
            count += usize::from(world.tasks.get(*id).await.unwrap().unwrap().waits_for_slot());
        }
        count
    };
    until("most tasks wait, but not all", async || {
        (20..30).contains(&waiting().await)
    })
    .await;
    for id in ids.iter().rev() {
        world
            .tasks
            .cancel(
                *id,
                TaskError::new(ErrorClass::Cancelled, "enough"),
                &world.term(),
            )
            .await
            .unwrap();
        assert_eq!(world.end(*id).await.state, TaskState::Reverted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_reclaims_its_interrupted_subtasks() {
    let world = world(TestTaskKind::new(endless)).await;
    let id = world.submit("interrupted", json!([2, 0])).await;
    world
        .until(id, |s| {
            s.iter().filter(|s| s.state == SubtaskState::Running).count() == 2
        })
        .await;
    // As after `kill -9`, the rows show subtasks running on a node that no longer exists.
    let TestCluster {
        _dir,
        store,
        catalog,
        tasks,
        toy,
    } = world;
    tasks.shutdown(Duration::ZERO).await;
    drop((tasks, toy));
    drop(catalog);
    let (catalog, tasks, toy) = node(&store, TestTaskKind::new(ok), 2, None).await;
    let world = TestCluster {
        _dir,
        store,
        catalog,
        tasks,
        toy,
    };
    assert_eq!(world.end(id).await.state, TaskState::Succeed);
    let _ = &world.catalog;
}

/// A node that has lost its claim must not overwrite the state of the attempt that replaced it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_that_was_lost_writes_nothing() {
    let world = world(TestTaskKind::new(|context| {
        drop(endless(context));
        Ok(json!("too late"))
    }))
    .await;
    let id = world.submit("lost", json!([1, 0])).await;
    world
        .until(id, |s| s.len() == 1 && s[0].state == SubtaskState::Running)
        .await;
    // Take the subtask away from the node, as happens after the owner has taken the node for dead.
    let key = [b"i/task/s/".as_slice(), &id.to_be_bytes(), &[0; 6]].concat();
    let ledger = [
        b"i/task/n/".as_slice(),
        &id.to_be_bytes(),
        world.catalog.node_id().as_bytes(),
    ]
    .concat();
    let mut taken = world.subtasks(id).await.remove(0);
    (taken.attempt, taken.node) = (77, Some("another".into()));
    let mut txn = Transaction::begin(&world.store, TxnMode::Optimistic)
        .await
        .unwrap();
    txn.put(key, serde_json::to_vec(&taken).unwrap(), Check::None)
        .unwrap();
    txn.delete(ledger, Check::None).unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    let stopped = world.tasks.until_idle(Duration::ZERO);
    tokio::time::timeout(Duration::from_secs(60), stopped)
        .await
        .expect("the attempt stops");
    assert_eq!(world.subtasks(id).await, [taken]);
}

/// Checks fencing: after a failover, the former owner cannot cancel, pause or reconfigure a task.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_owners_commands_are_refused() {
    let world = world(TestTaskKind::new(endless)).await;
    let (next, next_tasks, _) = node(&world.store, TestTaskKind::new(endless), 1, None).await;
    let id = world.submit("not his any more", json!([1, 0])).await;
    let old_term = world.term();
    world.catalog.shutdown().await;
    let began = Instant::now();
    let term = loop {
        if let Some(term) = next.owner_term() {
            break term;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "nobody follows");
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    let why = TaskError::new(ErrorClass::Cancelled, "by one who slept");
    for refused in [
        world.tasks.cancel(id, why.clone(), &old_term).await,
        world.tasks.pause(id, why.clone(), &old_term).await,
        world.tasks.set_concurrency(id, 7, &old_term).await,
    ] {
        assert!(matches!(refused, Err(Error::NotOwner)), "{refused:?}");
    }
    let task = next_tasks.get(id).await.unwrap().unwrap().task;
    assert!(task.error.is_none() && task.concurrency != 7, "{task:?}");
    next_tasks.cancel(id, why, &term).await.unwrap();
}

/// Succeeded subtasks are not rerun, whether a pause arrives just before or after the task ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn succeeded_subtasks_are_neither_paused_nor_rerun() {
    // The subtask succeeds just as it is asked to stop.
    let world = world(TestTaskKind::new(|context| {
        drop(endless(context));
        Ok(json!("done"))
    }))
    .await;
    let id = world.submit("just done", json!([2, 0])).await;
    let running = |s: &Subtask| s.state == SubtaskState::Running;
    world
        .until(id, |s| s.iter().filter(|s| running(s)).count() == 2)
        .await;
    let why = || TaskError::new(ErrorClass::Cancelled, "paused by the user");
    world.tasks.pause(id, why(), &world.term()).await.unwrap();
    assert_eq!(world.end(id).await.state, TaskState::Paused);
    world.tasks.resume(id, &world.term()).await.unwrap();
    while world.end(id).await.state != TaskState::Succeed {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let refused = world.tasks.pause(id, why(), &world.term()).await;
    assert!(matches!(refused, Err(Error::InvalidState { .. })), "{refused:?}");
    let refused = world.tasks.resume(id, &world.term()).await;
    assert!(matches!(refused, Err(Error::InvalidState { .. })), "{refused:?}");
    world.tasks.wake();
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(world.end(id).await.state, TaskState::Succeed);
    let subtasks = world.subtasks(id).await;
    assert!(subtasks.iter().all(|s| s.attempt == 1), "{subtasks:?}");
}

/// Lowering the concurrency does not stop running subtasks, and their errors still fail the task.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lowering_concurrency_stops_no_subtask_and_loses_no_error() {
    let fails = Arc::new(AtomicU32::new(0));
    let seen = fails.clone();
    let world = world(TestTaskKind::new(move |context| {
        while seen.load(Ordering::SeqCst) == 0 {
            if context.cancel.is_cancelled() {
                return Err(TaskError::new(ErrorClass::Cancelled, "told to stop"));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        match context.subtask.ordinal {
            1 => Err(TaskError::new(ErrorClass::User, "Duplicate entry")),
            _ => ok(context),
        }
    }))
    .await;
    let id = world.submit("fewer", json!([6, 0])).await;
    let running = |s: &[Subtask]| s.iter().filter(|s| s.state == SubtaskState::Running).count();
    world.until(id, |s| running(s) == 2).await;
    world.tasks.set_concurrency(id, 1, &world.term()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(200)).await;
    let subtasks = world.subtasks(id).await;
    assert_eq!(running(&subtasks), 2);
    assert!(subtasks.iter().all(|s| s.attempt <= 1), "{subtasks:?}");
    fails.store(1, Ordering::SeqCst);
    let task = world.end(id).await;
    assert_eq!(
        (task.state, task.error.unwrap().message.as_str()),
        (TaskState::Reverted, "Duplicate entry")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hanging_cleanup_does_not_block_other_tasks() {
    let toy = TestTaskKind {
        hangs: Some("hangs"),
        ..TestTaskKind::new(ok)
    };
    let world = world(toy).await;
    let hanging = world.submit("hangs", json!([1, 0])).await;
    world
        .until(hanging, |s| s.len() == 1 && s[0].state == SubtaskState::Succeed)
        .await;
    for n in 0..5 {
        let id = world.submit(&format!("other {n}"), json!([2, 1])).await;
        assert_eq!(world.end(id).await.state, TaskState::Succeed);
    }
    let task = world.tasks.get(hanging).await.unwrap().unwrap().task;
    assert_eq!(task.state, TaskState::Running);
}

/// An output too large for one row must fail the task. A retry would produce the same result.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_output_fails_the_task() {
    let world = world(TestTaskKind::new(|_| Ok(Value::String("x".repeat(101 << 20))))).await;
    let id = world.submit("large output", json!([1, 0])).await;
    let task = world.end(id).await;
    assert_eq!(task.state, TaskState::Reverted);
    let message = task.error.unwrap().message;
    assert!(message.contains("too large"), "{message}");
}

/// Reported progress does not decrease when a subtask restarts, and a step's progress is the sum over its
/// subtasks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_does_not_decrease_when_a_subtask_restarts() {
    let world = world(TestTaskKind::new(|context| {
        let first = context.subtask.attempt == 1;
        context.progress(Progress {
            rows: if first { 80 } else { 10 },
            rows_expected: 100,
            ..Default::default()
        });
        if first {
            return Err(TaskError::new(ErrorClass::Transient, "503 slow down"));
        }
        endless(context)
    }))
    .await;
    let id = world.submit("again", json!([4, 0])).await;
    world
        .until(id, |s| s.iter().filter(|s| s.attempt == 2).count() == 2)
        .await;
    let began = Instant::now();
    // Observe for longer than the heartbeat interval, at which progress is written.
    while began.elapsed() < Duration::from_millis(1500) {
        let status = world.tasks.get(id).await.unwrap().unwrap();
        let step = &status.steps[0];
        assert!(step.progress.rows >= 160, "{step:?}");
        // Each subtask that has run counts as 80 of 100 rows. At least two of the four have run.
        assert!(
            (step.done - 0.8 * (step.progress.rows / 80) as f64).abs() < 0.01,
            "{step:?}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let why = TaskError::new(ErrorClass::Cancelled, "enough");
    world.tasks.cancel(id, why, &world.term()).await.unwrap();
    assert_eq!(world.end(id).await.state, TaskState::Reverted);
}
