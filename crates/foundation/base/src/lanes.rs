//! Moves long-running, CPU-bound tasks to a separate runtime with lower-priority threads.
//!
//! Within one runtime, a task that wakes up must wait until the running tasks yield. With threads of two
//! priorities, the OS can preempt a long task at any point to run a short one.

use std::cell::Cell;
use std::panic::resume_unwind;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::Handle;

use crate::off_the_runtime;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// The runtime with normal-priority threads, for tasks that mostly wait. Every task starts here.
    Short,
    Long,
}

thread_local! {
    /// The lane (the runtime for short or for long tasks) to which the task running on this thread has asked
    /// to move during its current poll.
    static REQUESTED_LANE: Cell<Option<Lane>> = const { Cell::new(None) };
    /// Whether this thread is polling a task in either lane.
    static IN_LANE: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work`, which blocks or computes without yielding, without delaying other tasks.
///
/// [`off_the_runtime`] costs two context switches, and continues the task on another thread, which has its own
/// allocator pages. The only task of a lane, such as a server's only connection, has no tasks to hand over, so it
/// blocks its own thread. Another thread of the runtime takes any task that is spawned meanwhile.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    let is_only_task = |runtime: Handle| {
        let metrics = runtime.metrics();
        metrics.num_alive_tasks() == 1 && metrics.num_workers() > 1
    };
    match IN_LANE.get() && Handle::try_current().is_ok_and(is_only_task) {
        true => work(),
        false => off_the_runtime(work),
    }
}

/// Moves the calling task to `lane`, the runtime for short or for long tasks, when the task next yields. This
/// has no effect unless the task runs under [`Lanes::run`].
pub fn change_to(lane: Lane) {
    REQUESTED_LANE.set(Some(lane));
}

/// The runtimes for short and long tasks. Both handles may refer to the same runtime.
#[derive(Debug, Clone)]
pub struct Lanes {
    pub short: Handle,
    pub long: Handle,
}

impl Lanes {
    /// Runs `work`, and moves it between the runtimes for short and long tasks as it requests. Spawn the
    /// returned future on the `short` runtime.
    pub async fn run<T: Send + 'static>(self, work: impl Future<Output = T> + Send + 'static) -> T {
        let mut work: Work<T> = Box::pin(work);
        loop {
            work = match LaneFuture(Some(work), Lane::Short).await {
                LanePollResult::Done(value) => return value,
                LanePollResult::SwitchLane(work) => work,
            };
            work = match self.long.spawn(LaneFuture(Some(work), Lane::Long)).await {
                Ok(LanePollResult::Done(value)) => return value,
                Ok(LanePollResult::SwitchLane(work)) => work,
                Err(e) if e.is_panic() => resume_unwind(e.into_panic()),
                // The runtime for long tasks is shutting down. The shutdown also drops this task, so waiting
                // forever is safe.
                Err(_) => std::future::pending().await,
            };
        }
    }
}

type Work<T> = Pin<Box<dyn Future<Output = T> + Send>>;

enum LanePollResult<T> {
    Done(T),
    /// The future has yielded and asked to continue on the other of the two runtimes for short and long
    /// tasks.
    SwitchLane(Work<T>),
}

/// A future that polls the work until it completes or asks to move from the given lane (the runtime for short
/// or for long tasks) to the other lane.
struct LaneFuture<T>(Option<Work<T>>, Lane);

impl<T> Future for LaneFuture<T> {
    type Output = LanePollResult<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<LanePollResult<T>> {
        let lane = self.1;
        let Some(work) = &mut self.0 else {
            return Poll::Pending;
        };
        REQUESTED_LANE.set(None);
        IN_LANE.set(true);
        let polled = work.as_mut().poll(cx);
        IN_LANE.set(false);
        match polled {
            Poll::Ready(value) => Poll::Ready(LanePollResult::Done(value)),
            Poll::Pending if REQUESTED_LANE.take().is_some_and(|requested| requested != lane) => {
                // Moving the future to the other runtime makes the waker that it registered stale. That is
                // safe, because the other runtime polls the future immediately.
                self.0.take().map_or(Poll::Pending, |work| {
                    Poll::Ready(LanePollResult::SwitchLane(work))
                })
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::runtime::{Builder, Runtime};
    use tokio::task::yield_now;

    fn named(name: &str) -> Runtime {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(1).thread_name(name).enable_all();
        builder.build().unwrap()
    }

    fn here() -> String {
        std::thread::current().name().unwrap().to_owned()
    }

    /// Blocks in a lane until a second task has run, which exists before the call if `has_company`. Returns
    /// whether the runtime started a thread to take over from the blocked one.
    fn hands_over(workers: usize, has_company: bool) -> bool {
        let (started, threads) = std::sync::mpsc::channel();
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(workers);
        builder.on_thread_start(move || started.send(()).unwrap());
        let runtime = builder.build().unwrap();
        let handle = runtime.handle().clone();
        if has_company {
            runtime.spawn(std::future::pending::<()>());
        }
        let lanes = Lanes {
            short: handle.clone(),
            long: handle,
        };
        let (blocks, is_blocked) = std::sync::mpsc::channel();
        let (release, released) = std::sync::mpsc::channel();
        let task = runtime.spawn(lanes.run(async move {
            run_blocking(|| {
                blocks.send(()).unwrap();
                released.recv_timeout(std::time::Duration::from_secs(60))
            })
        }));
        is_blocked.recv().unwrap();
        runtime.spawn(async move { release.send(()) });
        runtime.block_on(task).unwrap().expect("the second task runs");
        // Dropping the runtime joins all its threads.
        drop(runtime);
        threads.try_iter().count() > workers
    }

    #[test]
    fn only_a_lone_task_with_a_spare_worker_blocks_its_own_thread() {
        assert!(!hands_over(2, false));
        assert!(hands_over(2, true));
        assert!(hands_over(1, false));
    }

    #[test]
    fn a_task_moves_to_the_requested_lane() {
        let (short, long) = (named("short"), named("long"));
        let lanes = Lanes {
            short: short.handle().clone(),
            long: long.handle().clone(),
        };
        let (say, mut said) = tokio::sync::mpsc::channel(1);
        let places = lanes.clone().run(async move {
            let mut places = vec![here()];
            change_to(Lane::Long);
            places.push(here());
            yield_now().await;
            places.push(here());
            // The task stays on the same runtime when it waits and is then woken by another thread.
            said.recv().await.unwrap();
            places.push(here());
            change_to(Lane::Short);
            yield_now().await;
            places.push(here());
            places
        });
        let places = short.spawn(places);
        std::thread::sleep(std::time::Duration::from_millis(20));
        say.blocking_send(()).unwrap();
        let places = short.block_on(places).unwrap();
        assert_eq!(places, ["short", "short", "long", "long", "short"]);

        let panicking = lanes.run(async {
            change_to(Lane::Long);
            yield_now().await;
            panic!("on purpose");
        });
        assert!(short.block_on(short.spawn(panicking)).unwrap_err().is_panic());
    }
}
