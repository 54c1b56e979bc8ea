//! Controls the replication channel from any node. Every operation changes the stored state, and the service
//! on the DDL owner then acts on it. `statements` implements the SQL statements with these operations.

mod recopy;
mod statements;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ilmenite_base::{ErrorClass, RetryPolicy, rng};
use ilmenite_binlog::ServerUuid;
use ilmenite_catalog::{Catalog, OwnerTerm};
use ilmenite_error::{Error, Result};
use ilmenite_parser::ReplicaThreads as Threads;
use ilmenite_session::NodeServices;
use ilmenite_store::{Check, Timestamp, Transaction, TxnMode, rows};
use tokio::time::Instant;

use crate::errors::permanent;
use crate::filter::Filter;
use crate::options::SourceOptions;
use crate::position::Position;
use crate::spool::Checkpoint;
use crate::state::{CHANNEL_KEY, ChannelConfig, PROGRESS_KEY, Progress, State, read_row};
use crate::status::Status;
use crate::xa::chunk_key;

/// The interval at which `wait_for` reads the position.
const POSITION_POLL: Duration = Duration::from_millis(5);

const UPDATE_RETRIES: RetryPolicy = RetryPolicy {
    max_attempts: 100,
    max_elapsed: Duration::from_secs(30),
    base_delay: Duration::from_millis(2),
    max_delay: Duration::from_millis(500),
};

/// A change to the stored state. It runs again after a conflict.
type Change<'a> = dyn Fn(&mut ChannelConfig, &mut Progress) -> Result<()> + Send + Sync + 'a;

/// A handle on the cluster's only replication channel.
#[derive(Clone)]
pub struct Channel {
    engine: Arc<NodeServices>,
}

impl Channel {
    pub fn new(engine: &Arc<NodeServices>) -> Channel {
        Channel {
            engine: engine.clone(),
        }
    }

    /// Replaces the configuration and the position of a stopped channel, and discards its spool.
    pub async fn configure(&self, options: SourceOptions, filter: Filter, from: Position) -> Result<()> {
        self.update(None, &|config, progress| {
            check_stopped(config)?;
            *config = ChannelConfig {
                options: options.clone(),
                filter: filter.clone(),
                protects_tables: config.protects_tables,
                may_detach: true,
                ..ChannelConfig::default()
            };
            *progress = Progress::default();
            progress.inherited = from.gtids.clone();
            reposition(progress, from.clone());
            Ok(())
        })
        .await
    }

    /// Starts the threads that are not running, and clears their errors. Starting the applier makes the
    /// followed tables read-only.
    pub async fn start(&self, threads: Threads) -> Result<()> {
        self.update(None, &|config, _| start(config, threads)).await
    }

    /// Makes the followed tables read-only without starting the applier.
    pub async fn protect_tables(&self) -> Result<()> {
        self.update(None, &|config, _| {
            check_configured(config)?;
            config.protects_tables = true;
            Ok(())
        })
        .await
    }

    /// Stops the threads. No batch commits after this has returned.
    pub async fn stop(&self, threads: Threads) -> Result<()> {
        self.update(None, &|config, _| {
            stop(config, threads);
            Ok(())
        })
        .await
    }

    /// Replaces the connection's options, and stops the receiver unless it `restarts`. The caller has checked
    /// that the position is valid on that server.
    pub async fn set_options(&self, options: SourceOptions, restarts: bool) -> Result<()> {
        self.stop(Threads::Receiver).await?;
        self.update(None, &|config, _| {
            check_configured(config)?;
            config.options = SourceOptions {
                auto_position: config.options.auto_position,
                ..options.clone()
            };
            match restarts {
                true => start(config, Threads::Receiver),
                false => Ok(()),
            }
        })
        .await
    }

    /// Stops and removes the channel, which makes the tables writable. The applied GTIDs remain.
    pub async fn release(&self) -> Result<()> {
        self.update(None, &|config, progress| {
            *config = ChannelConfig::default();
            forget_file_position(progress);
            progress.detached.tables.clear();
            Ok(())
        })
        .await?;
        crate::ddl::reset(&self.engine).await
    }

    /// Encrypts a password that an earlier release has stored in clear.
    pub(crate) async fn seal_stored_password(&self) -> Result<()> {
        match State::read(&self.engine.store)
            .await?
            .config
            .options
            .password
            .is_in_clear()
        {
            true => self.update(None, &|_, _| Ok(())).await,
            false => Ok(()),
        }
    }

    /// Returns the configuration, or `None` if no source is configured.
    pub async fn config(&self) -> Result<Option<ChannelConfig>> {
        let state = State::read(&self.engine.store).await?;
        Ok(Some(state.config).filter(ChannelConfig::has_source))
    }

    /// Returns the status, or `None` if no source is configured.
    pub fn status(&self) -> BoxFuture<'_, Result<Option<Status>>> {
        Box::pin(Status::read(&self.engine))
    }

    pub async fn applied(&self) -> Result<Position> {
        let ts = self.engine.store.timestamp().await?;
        let (progress, _) = read_row::<Progress>(&self.engine.store, PROGRESS_KEY, ts).await?;
        Ok(progress.applied.position)
    }

    /// Waits until the applier has reached `target`, and returns a timestamp at which it had. Returns `None`
    /// after `timeout`, and fails if the channel has stopped short of the target or a table is detached.
    pub async fn wait_for(&self, target: &Position, timeout: Duration) -> Result<Option<Timestamp>> {
        let reached = self.wait_for_attached(target, timeout).await?;
        match self.detached_tables().await?.first() {
            Some(table) => Err(Error::other(
                ErrorClass::User,
                format!("the migration must first copy {table} again; retry when its state is 'following'"),
            )),
            None => Ok(reached),
        }
    }

    /// Waits like [`Channel::wait_for`], but only for the tables that are not detached.
    pub async fn wait_for_attached(&self, target: &Position, timeout: Duration) -> Result<Option<Timestamp>> {
        let began = Instant::now();
        loop {
            let ts = self.engine.store.timestamp().await?;
            let State { config, progress, .. } = State::read_at(&self.engine.store, ts).await?;
            if progress.applied.position.has_reached(target) {
                return Ok(Some(ts));
            }
            // An applier can still reach the target from the spool after the receiver has stopped.
            let can_advance = config.apply
                && (config.receive
                    || self
                        .status()
                        .await?
                        .is_some_and(|it| it.received.has_reached(target)));
            if !can_advance {
                return Err(match config.applier_error.or(config.receiver_error) {
                    Some(error) => permanent(error.code, error.message),
                    None => Error::other(ErrorClass::User, "the replica is stopped; run START REPLICA"),
                });
            }
            if began.elapsed() >= timeout {
                return Ok(None);
            }
            tokio::time::sleep(POSITION_POLL).await;
        }
    }

    /// Changes the stored state in one transaction, and puts the change into effect on this node. With a
    /// `term`, the change commits only while this node is the DDL owner.
    pub(crate) fn update<'a>(
        &'a self,
        term: Option<&'a OwnerTerm>,
        change: &'a Change<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut attempts = UPDATE_RETRIES.begin();
            while let Err(error) = self.try_update(term, change).await {
                if error.class() != ErrorClass::Transient || !attempts.wait_for_retry().await {
                    return Err(error);
                }
            }
            self.engine.catalog.announce_settings().await?;
            self.engine.load_settings().await
        })
    }

    async fn try_update(&self, term: Option<&OwnerTerm>, change: &Change<'_>) -> Result<()> {
        let mut txn = Transaction::begin(&self.engine.store, TxnMode::Optimistic).await?;
        txn.set_of_one_statement();
        let before = State::read_at(&self.engine.store, txn.start_ts()).await?;
        let (mut config, mut progress) = (before.config.clone(), before.progress.clone());
        change(&mut config, &mut progress)?;
        let _sealed = config.options.password.seal(&self.engine)?;
        if config == before.config && progress == before.progress {
            return Ok(());
        }
        if config == ChannelConfig::default() {
            txn.delete(CHANNEL_KEY, Check::Unchanged)?;
        } else {
            if config.replica_uuid == ServerUuid::default() {
                config.replica_uuid = ServerUuid(rng::bytes());
            }
            config.revision = before.config.revision + 1;
            if config.receive && !before.config.receive {
                config.receiver_revision = config.revision;
            }
            txn.put(CHANNEL_KEY, rows::encode(&config)?, Check::Unchanged)?;
        }
        // A running applier changes the progress constantly, so it is written only if necessary.
        if progress != before.progress {
            txn.put(PROGRESS_KEY, rows::encode(&progress)?, Check::Unchanged)?;
        }
        for (xid, chunks) in &before.progress.prepared {
            if !progress.prepared.contains_key(xid) {
                (0..*chunks).try_for_each(|number| txn.delete(chunk_key(xid, number), Check::None))?;
            }
        }
        if let Some(guard) = term.map(OwnerTerm::guard) {
            txn.require(guard.key, guard.value);
        }
        Catalog::touch_settings(&mut txn)?;
        txn.commit(self.engine.catalog.commit_options()?).await?;
        Ok(())
    }
}

fn check_configured(config: &ChannelConfig) -> Result<()> {
    match config.has_source() {
        true => Ok(()),
        false => Err(Error::replica_not_configured()),
    }
}

fn check_stopped(config: &ChannelConfig) -> Result<()> {
    match config.receive || config.apply {
        true => Err(Error::replica_must_stop()),
        false => Ok(()),
    }
}

fn start(config: &mut ChannelConfig, threads: Threads) -> Result<()> {
    check_configured(config)?;
    if threads != Threads::Applier {
        (config.receive, config.receiver_error) = (true, None);
    }
    if threads != Threads::Receiver {
        (config.apply, config.applier_error) = (true, None);
        config.protects_tables = true;
    }
    Ok(())
}

fn stop(config: &mut ChannelConfig, threads: Threads) {
    config.receive &= threads == Threads::Applier;
    config.apply &= threads == Threads::Receiver;
}

/// Makes `position` the applied position, and discards the spool, which continues the old one.
fn reposition(progress: &mut Progress, position: Position) {
    progress.applied = Checkpoint {
        position,
        source: None,
    };
    progress.spool = None;
    progress.skips_next = false;
    progress.stream_id = rng::hex_id();
}

/// Detaches the progress from its source. The GTIDs remain, because the tables still have their changes.
fn forget_file_position(progress: &mut Progress) {
    if *progress == Progress::default() {
        return;
    }
    progress.detached.rewind_point = None;
    let furthest = progress.detached.rewound_from.take();
    let position = Position {
        file: String::new(),
        offset: 0,
        ..furthest.unwrap_or(progress.applied.position.clone())
    };
    progress.inherited = position.gtids.clone();
    reposition(progress, position);
}
