//! Tests `Catalog::while_owner`. The tests set the node's clock, and run its renewals and elections.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::*;

const LEASE: Duration = Duration::from_secs(3600);
const HANG: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct ManualClock(Mutex<Duration>);

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        *self.0.lock()
    }
}

#[derive(Debug, PartialEq)]
enum Call {
    /// A round, with the epoch of its term.
    Round(u64),
    Wait,
    StepDown,
    BetweenTerms,
}

type Reply = oneshot::Sender<ServiceResult>;

/// A service that reports each call to the test. The call returns only if the test replies.
struct ScriptedService(mpsc::UnboundedSender<(Call, Reply)>);

impl ScriptedService {
    async fn call(&self, call: Call) -> ServiceResult {
        let (reply, outcome) = oneshot::channel();
        self.0.send((call, reply)).unwrap();
        match outcome.await {
            Ok(outcome) => outcome,
            Err(_) => std::future::pending().await,
        }
    }
}

impl OwnerService for ScriptedService {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(self.call(Call::Round(term.epoch)))
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.call(Call::Wait).await.unwrap() })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move { self.call(Call::StepDown).await.unwrap() })
    }

    fn between_terms(&mut self) -> BoxFuture<'_, ServiceResult> {
        Box::pin(self.call(Call::BetweenTerms))
    }
}

struct Fixture {
    node: Arc<Catalog>,
    clock: Arc<ManualClock>,
    calls: mpsc::UnboundedReceiver<(Call, Reply)>,
    stop: CancellationToken,
    task: JoinHandle<()>,
    _store: TestStore,
}

impl Fixture {
    /// Starts the service on a node that is the owner in term 1, and whose background tasks are stopped.
    async fn start() -> Fixture {
        let (store, clock) = (TestStore::new(), Arc::new(ManualClock::default()));
        let config = CatalogConfig {
            lease: LEASE,
            alone: false,
            clock: clock.clone(),
            ..CatalogConfig::new(store.store.clone())
        };
        let node = Catalog::open(config).await.unwrap();
        node.stop_background_tasks().await;
        let (sender, calls) = mpsc::unbounded_channel();
        let stop = CancellationToken::new();
        let task = tokio::spawn({
            let (node, stop) = (node.clone(), stop.clone());
            async move {
                node.while_owner("test", &stop, &mut ScriptedService(sender))
                    .await
            }
        });
        Fixture {
            node,
            clock,
            calls,
            stop,
            task,
            _store: store,
        }
    }

    /// Checks the service's next call, and leaves it blocked.
    async fn hold(&mut self, expected: Call) -> Reply {
        let (call, reply) = timeout(HANG, self.calls.recv()).await.unwrap().unwrap();
        assert_eq!(call, expected);
        reply
    }

    async fn succeed(&mut self, expected: Call) {
        self.hold(expected).await.send(Ok(())).unwrap();
    }

    async fn fail(&mut self, expected: Call) {
        self.hold(expected).await.send(Err("injected".into())).unwrap();
    }

    async fn assert_ends(mut self) {
        timeout(HANG, self.task).await.unwrap().unwrap();
        assert!(self.calls.recv().await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_stops_when_the_lease_expires_and_resumes_after_a_late_renewal() {
    let mut f = Fixture::start().await;
    *f.clock.0.lock() = LEASE - Duration::from_millis(1);
    f.succeed(Call::Round(1)).await;
    f.hold(Call::Wait).await;
    *f.clock.0.lock() = LEASE;
    f.succeed(Call::StepDown).await;
    f.hold(Call::BetweenTerms).await;
    // The renewal is in time by the store's clock, so the node keeps its term and does not rejoin.
    f.node.renew().await.unwrap();
    f.hold(Call::Round(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timely_renewal_does_not_interrupt_a_service() {
    let mut f = Fixture::start().await;
    f.succeed(Call::Round(1)).await;
    *f.clock.0.lock() = LEASE / 3;
    f.node.renew().await.unwrap();
    *f.clock.0.lock() = LEASE;
    f.succeed(Call::Wait).await;
    f.hold(Call::Round(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_finishes_its_round_and_steps_down_before_the_next_term() {
    let mut f = Fixture::start().await;
    let round = f.hold(Call::Round(1)).await;
    f.node.resign().await.unwrap();
    f.node.campaign().await.unwrap();
    round.send(Ok(())).unwrap();
    f.succeed(Call::StepDown).await;
    f.succeed(Call::Round(2)).await;
    f.hold(Call::Wait).await;
    f.node.resign().await.unwrap();
    f.succeed(Call::StepDown).await;
    f.fail(Call::BetweenTerms).await;
    f.hold(Call::BetweenTerms).await;
    f.stop.cancel();
    f.assert_ends().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_round_is_retried_with_backoff_and_without_a_wakeup() {
    let mut f = Fixture::start().await;
    let began = Instant::now();
    for _ in 0..4 {
        f.fail(Call::Round(1)).await;
    }
    f.succeed(Call::Round(1)).await;
    // Jitter can halve each delay.
    assert!(began.elapsed() >= Duration::from_millis(10 + 20 + 40 + 80));
    f.hold(Call::Wait).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_interrupts_a_round_and_waits_for_the_service_to_step_down() {
    let mut f = Fixture::start().await;
    let round = f.hold(Call::Round(1)).await;
    f.stop.cancel();
    let step_down = f.hold(Call::StepDown).await;
    assert!(round.is_closed() && !f.task.is_finished());
    step_down.send(Ok(())).unwrap();
    f.assert_ends().await;
}
