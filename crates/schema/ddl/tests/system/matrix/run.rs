//! Runs one cell of the failpoint matrix: injects its action at a failpoint, and checks that the job still
//! ends with either a consistent result or a complete cleanup.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use ilmenite_alter::{DdlError, JobId, JobOutcome, Result};
use ilmenite_ddl::*;
use ilmenite_objstore::Op as StorageOp;
use ilmenite_task::SubtaskState;
use ilmenite_testkit::assert_time_limit;
use tokio::sync::{mpsc as channel, watch};
use tokio::task::JoinHandle;

use super::cell::{Action, Cell, Kind};
use super::fixture::{MatrixFixture, cancel_if_asked, open, outcome, request, undisturbed, write_meanwhile};
use crate::common::Node;

/// The number of times that a transient error is injected.
const PASSING: u64 = 2;
/// The number of times that a persistent error is injected. It exceeds the number of retries possible within
/// `FOR_GOOD`.
const LASTING: u64 = 10_000;
const FOR_GOOD: Duration = Duration::from_millis(1500);
const DELAYS: u64 = 3;
/// How long a failpoint blocks while the test issues ADMIN PAUSE or ADMIN CANCEL. The wait is bounded because
/// some failpoints are hit while access to the store is blocked. The command then takes effect right after
/// the failpoint.
const COMMAND_AT_POINT: Duration = Duration::from_millis(50);
/// The time within which a job must stop writing after a pause or cancel.
const STOPS: Duration = Duration::from_secs(5);
/// The environment variables that pass the cell and the data directory to the child process, which aborts at
/// the failpoint.
pub(crate) const CHILD: &str = "ILMENITE_MATRIX_CHILD";
const CHILD_DIRECTORY: &str = "ILMENITE_MATRIX_DIRECTORY";

/// The outcome of one cell.
#[derive(Debug)]
pub(crate) struct Report {
    /// Whether the chosen failpoint hit was reached and the action was injected.
    pub happened: bool,
    pub ended: &'static str,
    /// The time from ADMIN PAUSE until the job was paused, or from ADMIN CANCEL until the job ended.
    pub stopped_after: Option<Duration>,
}

/// The outcome of the job, as seen by its client.
struct ObservedJobResult {
    result: Result<JobOutcome>,
    happened: bool,
    /// Whether an ADMIN CANCEL was issued and accepted. `None` if this is unknown because the command ran in
    /// another process.
    cancelled: Option<bool>,
    stopped_after: Option<Duration>,
}

pub(crate) async fn run(world: &mut MatrixFixture, cell: &Cell) -> Report {
    world.prepare(cell.scenario.kind).await;
    let ended = match cell.action {
        Action::Kill => kill(world, cell).await,
        _ => disturbed(world, cell).await,
    };
    if cell.action == Action::ErrorForGood && ended.happened && is_of_clean_up(cell.point) {
        // The injected errors made the job give up deleting its objects. Restart the node, so that its
        // background cleanup removes them.
        world.close().await;
        world.open().await;
        world.hurry_sweeps().await;
    }
    let node = world.node();
    // Reload the schema, because a job cancelled in its first state does not wait for nodes to load its
    // rollback version.
    node.catalog.refresh().await.unwrap();
    node.check("t").await;
    check(world, cell, &ended);
    node.assert_nothing_left(world.dir.path()).await;
    world.clear().await;
    Report {
        happened: ended.happened,
        ended: match &ended.result {
            Ok(_) => "synced",
            Err(error) if error.code() == 1062 => "1062",
            Err(DdlError::JobCancelled) => "cancelled",
            Err(_) => "failed",
        },
        stopped_after: ended.stopped_after,
    }
}

/// Checks that the job's result is plausible for the injected action, and that the table's state matches the
/// result.
fn check(world: &MatrixFixture, cell: &Cell, ended: &ObservedJobResult) {
    let result = &ended.result;
    assert_eq!(world.is_altered(), result.is_ok(), "{result:?}");
    let for_good = cell.action == Action::ErrorForGood && ended.happened;
    let duplicate = cell.scenario.kind == Kind::Duplicate;
    match result {
        Ok(_) => {
            assert!(!duplicate, "a duplicate was not found");
            let cancelled = ended.cancelled == Some(true);
            assert!(
                !cancelled,
                "ADMIN CANCEL was successful, and the job went through"
            );
            let fatal = for_good && is_fatal(cell.point);
            assert!(!fatal, "the job went through, whatever failed");
        }
        Err(error) if error.code() == 1062 => assert!(duplicate, "{error}"),
        Err(error @ DdlError::JobCancelled) => assert_ne!(ended.cancelled, Some(false), "{error}"),
        Err(error) => {
            let text = error.to_string();
            let told = text.contains("injected") || text.contains("failpoint");
            assert!(for_good && told, "{text}");
        }
    }
    if let Some(stopped_after) = ended.stopped_after {
        assert_time_limit(stopped_after, STOPS, "stopping the job");
    }
}

/// Returns whether a persistent failure at this failpoint must fail the job. This holds for ingests and for
/// PUT and GET requests, which only the build itself issues. Other requests may belong to the cleanup after
/// the build, or be retried then.
fn is_fatal(point: &str) -> bool {
    let of_builds = [StorageOp::Put, StorageOp::Get];
    point.starts_with("embedded::ingest") || is_one_of(point, &of_builds)
}

/// Returns whether the failpoint belongs to a request that deleting a task's objects uses (LIST or DELETE).
fn is_of_clean_up(point: &str) -> bool {
    is_one_of(point, &[StorageOp::List, StorageOp::Delete])
}

fn is_one_of(point: &str, ops: &[StorageOp]) -> bool {
    ops.iter()
        .any(|op| [op.failpoint_before(), op.failpoint_after()].contains(&point))
}

/// An armed failpoint, which returns errors or runs a callback when it is hit.
struct ArmedFailpoint {
    point: &'static str,
    /// The number of errors that the failpoint is configured to return, or 0 if it runs a callback.
    returns: u64,
    passed: Arc<AtomicU64>,
    at: u64,
}

impl ArmedFailpoint {
    fn returning(cell: &Cell, kind: &str, times: u64) -> ArmedFailpoint {
        let text = format!("{}*off->{times}*return({kind})->off", cell.passage - 1);
        fail::cfg(cell.point, &text).unwrap();
        ArmedFailpoint {
            point: cell.point,
            returns: times,
            passed: Arc::default(),
            at: cell.passage,
        }
    }

    /// Arms the failpoint to call `hit` on every hit, with the 1-based number of the hit.
    fn calling(cell: &Cell, hit: impl Fn(u64) + Send + Sync + 'static) -> ArmedFailpoint {
        let passed = Arc::new(AtomicU64::new(0));
        let counted = passed.clone();
        let called = move || hit(counted.fetch_add(1, Ordering::SeqCst) + 1);
        fail::cfg_callback(cell.point, called).unwrap();
        ArmedFailpoint {
            point: cell.point,
            returns: 0,
            passed,
            at: cell.passage,
        }
    }

    /// Returns whether the callback has run for the cell's chosen hit.
    fn is_called(&self) -> bool {
        self.returns == 0 && self.passed.load(Ordering::SeqCst) >= self.at
    }

    /// Removes the failpoint and returns whether it was triggered.
    fn disarm(self) -> bool {
        let left = (0..self.at - 1 + self.returns)
            .filter(|_| returns_error(self.point))
            .count();
        fail::remove(self.point);
        match self.returns {
            0 => self.is_called(),
            returns => (left as u64) < returns,
        }
    }
}

fn returns_error(point: &str) -> bool {
    fail::fail_point!(point, |_| true);
    false
}

async fn disturbed(world: &MatrixFixture, cell: &Cell) -> ObservedJobResult {
    let node = world.node();
    let asked = request(node, world.dir.path(), cell.scenario).await;
    let (submitted, id) = watch::channel(None);
    let (mut trap, command) = arm(node, cell, id);
    let (mut happened, mut stopped_after) = (false, None);
    let mut commanded = None;
    let lifted = tokio::time::Instant::now() + FOR_GOOD;
    let work = async {
        let id = match node.ddl.submit(asked).await {
            Ok(id) => id,
            Err(error) => {
                // A rejected submission must not have created a job.
                assert_eq!(world.newest_job().await, world.last_job, "{error}");
                return (Err(error), false);
            }
        };
        let _ = submitted.send(Some(id));
        let cancelling = cancel_if_asked(node, id, cell.scenario);
        let over = outcome(node, id, cell.scenario.kind);
        tokio::pin!(over);
        let result = tokio::select! {
            result = &mut over => result,
            _ = tokio::time::sleep_until(lifted), if cell.action == Action::ErrorForGood => {
                happened = trap.take().is_some_and(ArmedFailpoint::disarm);
                over.await
            }
        };
        if trap.as_ref().is_some_and(ArmedFailpoint::is_called) {
            let ended = Instant::now();
            commanded = command.await.expect("no panic");
            if cell.action == Action::Cancel && commanded.as_ref().is_some_and(|c| c.taken) {
                stopped_after = commanded
                    .as_ref()
                    .map(|c| ended.saturating_duration_since(c.given));
            }
        }
        // Keep the failpoint armed during cleanup, because some failpoints are hit only after the job has
        // ended.
        match cell.action {
            Action::ErrorForGood => tokio::time::sleep_until(lifted).await,
            _ => node.assert_nothing_left(world.dir.path()).await,
        }
        (result, cancelling.await.expect("no panic"))
    };
    let writing = write_meanwhile(node, cell.scenario.size);
    let (result, cancelled_anyway) = tokio::select! {
        ended = work => ended,
        never = writing => match never {},
    };
    let taken = commanded.as_ref().is_some_and(|c| c.taken);
    ObservedJobResult {
        result,
        happened: trap.map_or(happened, ArmedFailpoint::disarm),
        cancelled: Some(cancelled_anyway || cell.action == Action::Cancel && taken),
        stopped_after: stopped_after.or(commanded.and_then(|c| c.paused_after)),
    }
}

/// The outcome of an ADMIN command that was issued at the failpoint.
struct AdminCommandOutcome {
    given: Instant,
    taken: bool,
    paused_after: Option<Duration>,
}

/// Arms the cell's failpoint, and spawns a task that issues the ADMIN command once the failpoint has
/// triggered and the job id is known.
fn arm(
    node: &Node,
    cell: &Cell,
    mut id: watch::Receiver<Option<JobId>>,
) -> (Option<ArmedFailpoint>, JoinHandle<Option<AdminCommandOutcome>>) {
    let at = cell.passage;
    let (hit, mut hits) = channel::unbounded_channel::<()>();
    let (command_given, waits_for_command) = mpsc::channel::<()>();
    let waits_for_command = Mutex::new(waits_for_command);
    let trap = match cell.action {
        Action::Error => ArmedFailpoint::returning(cell, "transient", PASSING),
        Action::ErrorForGood if cell.point.starts_with("objstore::") => {
            ArmedFailpoint::returning(cell, "permission", LASTING)
        }
        Action::ErrorForGood => ArmedFailpoint::returning(cell, "permanent", LASTING),
        Action::Pause | Action::Cancel => ArmedFailpoint::calling(cell, move |n| {
            if n == at {
                let _ = hit.send(());
                let waits = waits_for_command.lock().unwrap();
                let _ = tokio::task::block_in_place(|| waits.recv_timeout(COMMAND_AT_POINT));
            }
        }),
        Action::Delay => ArmedFailpoint::calling(cell, move |n| {
            if (at..at + DELAYS).contains(&n) {
                let millis = 50 + (n * 7919 + at * 104_729) % 250;
                tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(millis)));
            }
        }),
        Action::Kill => unreachable!("in a process of its own"),
    };
    let (ddl, cell) = (node.ddl.clone(), *cell);
    let command = tokio::spawn(async move {
        hits.recv().await?;
        let id = (*id.wait_for(Option::is_some).await.ok()?)?;
        let given = Instant::now();
        let results = match cell.action {
            Action::Pause => ddl.pause(&[id]).await,
            _ => ddl.cancel(&[id]).await,
        };
        let _ = command_given.send(());
        // The command may be rejected because it came too late or the job's state does not allow it.
        let taken = results.iter().all(|(_, result)| result.is_ok());
        let paused_after = match cell.action {
            Action::Pause if taken => paused(&ddl, id, given, cell.scenario.kind).await,
            _ => None,
        };
        Some(AdminCommandOutcome {
            given,
            taken,
            paused_after,
        })
    });
    (Some(trap), command)
}

/// Waits until the job is paused, resumes it, and returns how long pausing took. Returns `None` if the job
/// ended instead.
async fn paused(ddl: &Ddl, id: JobId, given: Instant, kind: Kind) -> Option<Duration> {
    let stopped = loop {
        let job = ddl.job_details(id).await.unwrap().unwrap();
        if job.state == JobState::Paused {
            break given.elapsed();
        }
        // The job was already failing, or has also been cancelled.
        if job.state.is_finished() {
            return None;
        }
        assert!(
            given.elapsed() < Duration::from_secs(60),
            "{:?} after {:?}",
            job.state,
            given.elapsed()
        );
        tokio::time::sleep(Duration::from_millis(2)).await;
    };
    let subtasks = ddl.subtasks().await.unwrap();
    let running = subtasks
        .iter()
        .filter(|s| s.subtask.state == SubtaskState::Running)
        .count();
    assert_eq!(running, 0, "subtasks of a paused job run");
    for (_, resumed) in ddl.resume(&[id]).await {
        assert!(resumed.is_ok() || kind == Kind::Cancelled, "{resumed:?}");
    }
    Some(stopped)
}

/// Runs the job in a child process that aborts at the failpoint, and then recovers the job in this process.
async fn kill(world: &mut MatrixFixture, cell: &Cell) -> ObservedJobResult {
    world.close().await;
    let mut command = Command::new(std::env::current_exe().unwrap());
    command
        .args([
            "matrix::random_sample_of_the_failpoint_matrix_passes",
            "--exact",
            "--nocapture",
        ])
        .env(CHILD, cell.to_string())
        .env(CHILD_DIRECTORY, world.dir.path())
        .stdin(Stdio::null());
    let output = tokio::task::spawn_blocking(move || command.output().unwrap())
        .await
        .unwrap();
    use std::os::unix::process::ExitStatusExt;
    let killed = output.status.signal().is_some();
    assert!(
        killed || output.status.success(),
        "{}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    world.open().await;
    let id = world.newest_job().await;
    let result = if id > world.last_job {
        outcome(world.node(), id, cell.scenario.kind).await
    } else {
        // The process crashed before the job was submitted, so submit it again as a client would.
        undisturbed(world.node(), world.dir.path(), cell.scenario).await
    };
    ObservedJobResult {
        result,
        happened: killed,
        cancelled: (cell.scenario.kind != Kind::Cancelled).then_some(false),
        stopped_after: None,
    }
}

/// Runs the cell `name` in the child process that `kill` starts.
pub(crate) async fn run_child(name: &str) {
    let cell: Cell = name.parse().unwrap();
    let directory = PathBuf::from(std::env::var_os(CHILD_DIRECTORY).unwrap());
    run_until_killed(&directory, &cell).await;
}

async fn run_until_killed(directory: &Path, cell: &Cell) {
    let node = open(directory, true).await;
    let at = cell.passage;
    let trap = ArmedFailpoint::calling(cell, move |n| {
        if n == at {
            std::process::abort();
        }
    });
    drop(undisturbed(&node, directory, cell.scenario).await);
    // The failpoint was hit fewer times in this run, so the process did not abort.
    trap.disarm();
    node.stop().await;
}
