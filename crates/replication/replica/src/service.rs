//! The replica's background service. It runs on every SQL node, and sleeps until the settings or the DDL
//! owner change. On the owner it then starts and cancels tasks until they match the stored channel.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_binlog::ServerUuid;
use ilmenite_catalog::{OwnerService, OwnerTerm, ServiceResult};
use ilmenite_ddl::FollowedTables;
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_store::StoreRef;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::channel::Channel;
use crate::ddl::StatementTranslator;
use crate::errors::SPOOL_READ_FAILED;
use crate::metrics::METRICS;
use crate::receiver::Receiver;
use crate::replay::Replay;
use crate::spool::{self, Spool, SpoolMark};
use crate::state::{CHANNEL_KEY, ChannelConfig, ChannelError, Progress, State, read_row};
use crate::status::{Activity, ReceiverState, UNKNOWN_LAG, keep_reporting};

const RETRIES: RetryPolicy = RetryPolicy::endless(Duration::from_millis(20), Duration::from_secs(5));

/// The runtime of the receiver and the applier, which is created on first use. They do file I/O and use much
/// CPU time, which must delay neither statements nor the renewal of the node's lease.
static RUNTIME: LazyLock<std::io::Result<Runtime>> = LazyLock::new(|| {
    ilmenite_base::runtime_builder()
        .worker_threads(ilmenite_base::cpu::count().max(3))
        .thread_name("replica")
        .build()
});

/// Makes the followed tables read-only on this node, and starts the service.
pub async fn start(engine: &Arc<NodeServices>, translator: Arc<dyn StatementTranslator>) -> Result<()> {
    engine.followed.watch(followed_tables).await?;
    Channel::new(engine).seal_stored_password().await?;
    crate::password::PASSWORDS.maintain_keys(engine);
    let (catalog, stop) = (engine.catalog.clone(), engine.stopped());
    let mut service = Service {
        engine: Arc::downgrade(engine),
        settings: catalog.settings_changed(),
        translator,
        spool: None,
        run: None,
    };
    tokio::spawn(async move { catalog.while_owner("replica", &stop, &mut service).await });
    Ok(())
}

fn followed_tables(store: StoreRef) -> BoxFuture<'static, Result<Option<Arc<dyn FollowedTables>>>> {
    Box::pin(async move {
        let ts = store.timestamp().await?;
        let (config, _) = read_row::<ChannelConfig>(&store, CHANNEL_KEY, ts).await?;
        let tables: Arc<dyn FollowedTables> = Arc::new(config.filter);
        Ok(config.protects_tables.then_some(tables))
    })
}

struct Service {
    engine: Weak<NodeServices>,
    settings: watch::Receiver<u64>,
    translator: Arc<dyn StatementTranslator>,
    spool: Option<Arc<Spool>>,
    run: Option<Run>,
}

/// The tasks that use one spool during one term as the DDL owner.
struct Run {
    term: OwnerTerm,
    activity: watch::Sender<Activity>,
    reporter: Task<()>,
    /// The receiver, with the replica's UUID and the revision that started it.
    receiver: Option<Task<(ServerUuid, u64)>>,
    /// The applier, with the stored configuration that its commits require.
    applier: Option<Task<Option<Bytes>>>,
}

/// A task, with the part of the channel's state for which it was started.
struct Task<K> {
    key: K,
    handle: AbortOnDropHandle<()>,
}

impl<K> Task<K> {
    fn spawn(key: K, work: impl Future<Output = ()> + Send + 'static) -> Result<Task<K>> {
        let failed = |e| {
            Error::other(
                ErrorClass::Resource,
                format!("cannot start the replica's threads: {e}"),
            )
        };
        let handle = AbortOnDropHandle::new(RUNTIME.as_ref().map_err(failed)?.spawn(work));
        Ok(Task { key, handle })
    }

    /// Cancels the task, and waits until it no longer uses the spool.
    async fn cancel(self) {
        self.handle.abort();
        // The error only says that the task was cancelled.
        let _ = self.handle.await;
    }
}

impl OwnerService for Service {
    fn round<'a>(&'a mut self, term: &'a OwnerTerm) -> BoxFuture<'a, ServiceResult> {
        Box::pin(async move {
            if let Some(engine) = self.engine.upgrade() {
                self.reconcile(&engine, term).await?;
            }
            Ok(())
        })
    }

    fn wait(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The sender is in the catalog, which outlives the service.
            let _ = self.settings.changed().await;
        })
    }

    fn step_down(&mut self) -> BoxFuture<'_, ()> {
        Box::pin(self.cancel_run())
    }

    /// Deletes this node's spool once another owner or a statement has replaced it.
    fn between_terms(&mut self) -> BoxFuture<'_, ServiceResult> {
        Box::pin(async move {
            while let Some(engine) = self
                .engine
                .upgrade()
                .filter(|engine| spool::exists(&engine.spill_dir))
            {
                self.remove_stale_spools(&engine).await?;
                drop(engine);
                self.wait().await;
            }
            Ok(())
        })
    }
}

impl Service {
    /// Reads and returns the channel's state, and deletes the spools that the state does not refer to.
    async fn remove_stale_spools(&mut self, engine: &NodeServices) -> Result<State> {
        self.settings.mark_unchanged();
        let state = State::read(&engine.store).await?;
        let current = state.progress.spool.as_ref().map(|mark| mark.id.as_str());
        if self
            .spool
            .as_ref()
            .is_some_and(|spool| Some(spool.id()) != current)
        {
            self.cancel_run().await;
            self.spool = None;
        }
        spool::remove_others(&engine.spill_dir, current)?;
        Ok(state)
    }

    async fn reconcile(&mut self, engine: &Arc<NodeServices>, term: &OwnerTerm) -> Result<()> {
        let mut state = self.remove_stale_spools(engine).await?;
        let config = &state.config;
        let has_failed = config.receiver_error.is_some() || config.applier_error.is_some();
        METRICS.failed.set(has_failed.into());
        if self.run.is_none() {
            METRICS
                .lag_seconds
                .set(if config.has_source() { UNKNOWN_LAG } else { 0 });
        }
        if self.run.is_none() && !config.receive && !config.apply {
            return Ok(());
        }
        let spool = match self.spool.clone() {
            Some(spool) => spool,
            None => self
                .spool
                .insert(open_spool(engine, term, &mut state).await?)
                .clone(),
        };
        let run = match &mut self.run {
            Some(run) => run,
            none => {
                let (activity, watcher) = watch::channel(Activity::default());
                let reporting = keep_reporting(engine.clone(), term.clone(), spool.clone(), watcher);
                none.insert(Run {
                    term: term.clone(),
                    activity,
                    reporter: Task::spawn((), reporting)?,
                    receiver: None,
                    applier: None,
                })
            }
        };
        run.activity
            .send_modify(|activity| activity.is_applier_started = state.config.apply);
        run.reconcile_receiver(engine, &spool, &state).await?;
        run.reconcile_applier(engine, &spool, &state, &self.translator)
            .await
    }

    async fn cancel_run(&mut self) {
        if let Some(run) = self.run.take() {
            if let Some(receiver) = run.receiver {
                receiver.cancel().await;
            }
            if let Some(applier) = run.applier {
                applier.cancel().await;
            }
            run.reporter.cancel().await;
        }
        for gauge in [
            &METRICS.connected,
            &METRICS.failed,
            &METRICS.lag_seconds,
            &METRICS.spool_bytes,
        ] {
            gauge.set(0);
        }
    }
}

/// Recovers the spool that the progress refers to. If this node lacks it, creates one and stores its mark.
async fn open_spool(engine: &NodeServices, term: &OwnerTerm, state: &mut State) -> Result<Arc<Spool>> {
    if let Some(mark) = state.progress.spool.clone() {
        let (disk, applied) = (engine.spill_dir.clone(), state.progress.applied.clone());
        let recovered = tokio::task::spawn_blocking(move || Spool::recover(&disk, &mark, applied)).await;
        if let Some(spool) = recovered.map_err(|e| Error::bug(format!("cannot recover the spool: {e}")))? {
            return Ok(spool);
        }
    }
    spool::remove_others(&engine.spill_dir, None)?;
    let spool = Spool::create(&engine.spill_dir, state.progress.applied.clone())?;
    state.progress.spool = Some(SpoolMark {
        id: spool.id().to_owned(),
        offset: 0,
    });
    let write = state.write_progress(term.guard())?;
    write
        .commit(&engine.store, engine.catalog.commit_options()?)
        .await?;
    Ok(spool)
}

impl Run {
    async fn reconcile_receiver(
        &mut self,
        engine: &Arc<NodeServices>,
        spool: &Arc<Spool>,
        state: &State,
    ) -> Result<()> {
        let key_of = |config: &ChannelConfig| (config.replica_uuid, config.receiver_revision);
        let key = key_of(&state.config);
        if let Some(task) = self
            .receiver
            .take_if(|task| !state.config.receive || task.key != key)
        {
            task.cancel().await;
            self.activity
                .send_modify(|activity| activity.receiver = ReceiverState::Stopped);
        }
        if !state.config.receive || self.receiver.is_some() {
            return Ok(());
        }
        let receiver = Receiver {
            engine: engine.clone(),
            config: state.config.clone(),
            inherited: state.progress.inherited.clone(),
            spool: spool.clone(),
            activity: self.activity.clone(),
        };
        let term = self.term.clone();
        let work = async move {
            let error = catch_panic(receiver.run()).await.unwrap_or_else(|panic| panic);
            tracing::error!(%error, "the replica's receiver has stopped");
            record_stop(&receiver.engine, &term, &|config, _| {
                if config.receive && key_of(config) == key {
                    (config.receive, config.receiver_error) = (false, Some(ChannelError::new(&error)));
                }
            })
            .await;
        };
        self.receiver = Some(Task::spawn(key, work)?);
        Ok(())
    }

    async fn reconcile_applier(
        &mut self,
        engine: &Arc<NodeServices>,
        spool: &Arc<Spool>,
        state: &State,
        translator: &Arc<dyn StatementTranslator>,
    ) -> Result<()> {
        if let Some(task) = self.applier.take_if(|task| task.key != state.stored_config) {
            task.cancel().await;
            self.activity
                .send_modify(|activity| (activity.applying_since, activity.wait_reason) = (None, None));
        }
        if !state.config.apply || self.applier.is_some() {
            return Ok(());
        }
        let replay = Replay {
            engine: engine.clone(),
            translator: translator.clone(),
            term: self.term.clone(),
            stored_config: state.stored_config.clone(),
            is_migrated: state.config.may_detach,
            spool: spool.clone(),
            activity: self.activity.clone(),
        };
        let started_as = state.config.clone();
        let work = async move {
            let error = catch_panic(replay.run()).await.and_then(|outcome| outcome).err();
            match &error {
                Some(error) => tracing::error!(
                    code = error.code,
                    error = error.class().loggable(error),
                    "the replica's applier has stopped"
                ),
                None => tracing::info!("the replica's applier has reached its UNTIL condition"),
            }
            record_stop(&replay.engine, &replay.term, &|config, progress| {
                if *config != started_as {
                    return;
                }
                config.apply = false;
                config.applier_error = error.as_ref().map(ChannelError::new);
                match &error {
                    None => config.until = None,
                    Some(error) if error.code == SPOOL_READ_FAILED => progress.spool = None,
                    Some(_) => {}
                }
            })
            .await;
        };
        self.applier = Some(Task::spawn(state.stored_config.clone(), work)?);
        Ok(())
    }
}

/// Turns a panic into an error, so that the status never shows a dead task as running.
async fn catch_panic<T>(work: impl Future<Output = T>) -> Result<T> {
    let outcome = AssertUnwindSafe(work).catch_unwind().await;
    outcome.map_err(|_| Error::bug("internal error in the replica; the server's log has the details"))
}

/// Stores that a task has ended. It retries until the service cancels the task.
async fn record_stop(
    engine: &Arc<NodeServices>,
    term: &OwnerTerm,
    change: &(dyn Fn(&mut ChannelConfig, &mut Progress) + Send + Sync),
) {
    let (channel, mut attempts) = (Channel::new(engine), RETRIES.begin());
    let change = |config: &mut ChannelConfig, progress: &mut Progress| {
        change(config, progress);
        Ok(())
    };
    while let Err(error) = channel.update(Some(term), &change).await {
        tracing::warn!(%error, "cannot record that the replica has stopped; will retry");
        attempts.wait_for_retry().await;
    }
}
