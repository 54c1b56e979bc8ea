//! The applier's loop, which corresponds to MySQL's SQL thread. It reads transactions from the spool, passes
//! their rows to `apply` and their statements to `ddl`, and commits them in batches.
//!
//! A batch is one store transaction that holds whole source transactions and the position after them. After
//! any error the loop starts again from the stored position, so it never needs to know whether a commit took
//! effect.

mod events;
mod scope;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::{ErrorClass, RetryPolicy};
use ilmenite_binlog::{Query, ServerUuid};
use ilmenite_catalog::OwnerTerm;
use ilmenite_error::{Error, Result, code};
use ilmenite_session::NodeServices;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::apply::Applier;
use crate::ddl::{self, Effect, Footprint, StatementTranslator};
use crate::detached::TableKey;
use crate::errors::{FATAL, UNKNOWN_XID, is_retryable, permanent};
use crate::filter::Filter;
use crate::metrics::METRICS;
use crate::position::TransactionId;
use crate::spool::{
    Record, Spool, SpoolReader, TransactionEnd, TransactionOutcome, TransactionStart, damaged,
};
use crate::state::{State, Until};
use crate::statement::Statement;
use crate::status::Activity;
use crate::xa::{PreparedReader, PreparedWriter, chunk_key};
use events::{Action, EventReader};
use scope::{Scope, source_filter};

/// The age and the size at which a batch is committed although more transactions are waiting.
const BATCH_TIME: Duration = Duration::from_millis(100);
const BATCH_BYTES: usize = 4 << 20;

/// The number of records after which the loop yields, so that it can be cancelled while it only skips.
const RECORDS_PER_YIELD: u64 = 1024;

/// The errors for rows whose table has another definition here, or none.
const MISFIT_CODES: [u16; 3] = [
    code::replica_table_mismatch,
    code::no_such_table,
    code::wrong_object,
];

/// The retries after temporary errors. Every commit starts them afresh.
const RETRIES: RetryPolicy = RetryPolicy {
    max_attempts: u32::MAX,
    max_elapsed: Duration::from_secs(3600),
    base_delay: Duration::from_millis(5),
    max_delay: Duration::from_secs(2),
};

pub(crate) struct Replay {
    pub engine: Arc<NodeServices>,
    pub translator: Arc<dyn StatementTranslator>,
    pub term: OwnerTerm,
    /// The stored configuration under which this applier runs.
    pub stored_config: Option<Bytes>,
    /// Whether a migration owns the channel in that configuration.
    pub is_migrated: bool,
    pub spool: Arc<Spool>,
    pub activity: watch::Sender<Activity>,
}

/// The state that outlasts a failed attempt.
struct Attempts {
    applier: Applier,
    /// The number of transactions that are still to be committed one at a time, to find the cause of an
    /// error.
    single: u64,
    /// The number of whole transactions in the open batch.
    batched: u64,
    /// The transaction that was started last.
    current: Option<TransactionStart>,
    has_committed: bool,
    /// The tables that the next commit detaches, because their rows do not fit their copies.
    misfits: Vec<TableKey>,
}

impl Replay {
    /// Applies transactions until the UNTIL condition holds, or until an error stops the applier.
    pub(crate) async fn run(&self) -> Result<()> {
        let mut attempts = Attempts {
            applier: Applier::new(self.engine.clone(), self.is_migrated),
            single: 0,
            batched: 0,
            current: None,
            has_committed: false,
            misfits: Vec::new(),
        };
        let mut retries = None;
        loop {
            let Err(mut error) = self.attempt(&mut attempts).await else {
                return Ok(());
            };
            attempts.applier.rollback().await;
            let batched = std::mem::take(&mut attempts.batched);
            if std::mem::take(&mut attempts.has_committed) {
                retries = None;
            }
            if is_retryable(&error) {
                METRICS.retries.inc();
                tracing::debug!(%error, "the replica retries a batch");
                self.show_waiting(Some(format!(
                    "Retrying after a temporary error: {}",
                    error.message
                )));
                if retries
                    .get_or_insert_with(|| RETRIES.begin())
                    .wait_for_retry()
                    .await
                {
                    continue;
                }
                error.message += "; stopped after retrying for an hour";
            } else if attempts.single == 0 {
                // Any transaction of the batch can be the cause, and those before it must be committed.
                attempts.single = batched + 1;
                continue;
            }
            if let Some(start) = &attempts.current {
                error.message = format!("Cannot apply the transaction {start}: {}", error.message);
            }
            return Err(error);
        }
    }

    /// Releases the part of the spool that has been applied, and that no rewind will need.
    fn release_spool(&self, state: &State) {
        if let Some(mark) = state.progress.rewind_mark().or(state.progress.spool.as_ref()) {
            self.spool.release(mark.offset);
        }
    }

    fn show_waiting(&self, reason: Option<String>) {
        self.activity
            .send_modify(|activity| activity.wait_reason = reason);
    }

    async fn attempt(&self, attempts: &mut Attempts) -> Result<()> {
        let mut state = State::read(&self.engine.store).await?;
        state.progress.detached.extend(
            attempts.misfits.clone(),
            &self.engine.catalog.view(),
            &state.config.filter,
        );
        let mark = state
            .progress
            .spool
            .as_ref()
            .filter(|mark| mark.id == self.spool.id());
        let Some(offset) = mark
            .map(|mark| mark.offset)
            .filter(|_| state.stored_config == self.stored_config)
        else {
            // The channel has changed, so the service is about to cancel this applier.
            match std::future::pending::<Infallible>().await {}
        };
        if let Some(table) = state.progress.detached.tables.first()
            && !state.config.may_detach
        {
            return Err(permanent(
                FATAL,
                format!(
                    "the table {table} lacks changes of the source, and no migration is copying it again"
                ),
            ));
        }
        self.release_spool(&state);
        let own_log = self
            .engine
            .catalog
            .view()
            .binary_log()
            .map(|log| log.server_uuid.clone());
        let mut pass = Pass {
            replay: self,
            attempts,
            filter: source_filter(&state, &self.engine.catalog.view()),
            state,
            own_uuid: own_log.and_then(|uuid| uuid.parse().ok()),
            reader: self.spool.reader(offset),
            events: EventReader::default(),
            records: 0,
            batch_began: None,
            has_rows: false,
            obsolete_keys: Vec::new(),
        };
        pass.run().await
    }
}

/// One pass over the spool, from the stored position to the first error.
struct Pass<'a> {
    replay: &'a Replay,
    attempts: &'a mut Attempts,
    /// The channel's state. Its progress includes the whole transactions of the open batch.
    state: State,
    /// The filter for names as the source spells them.
    filter: Filter,
    /// The UUID of this server's own log.
    own_uuid: Option<ServerUuid>,
    reader: SpoolReader,
    events: EventReader,
    records: u64,
    /// The time at which the progress first differed from the stored one.
    batch_began: Option<Instant>,
    /// Whether the applier has an open store transaction.
    has_rows: bool,
    /// The chunks of finished XA transactions, which the batch deletes.
    obsolete_keys: Vec<Bytes>,
}

impl Pass<'_> {
    async fn run(&mut self) -> Result<()> {
        loop {
            if let Some(Until::Reached(target)) = &self.state.config.until
                && self.state.progress.applied.position.has_reached(target)
            {
                return self.commit().await;
            }
            let record = match self.reader.next_record()? {
                Some(Record::Begin(start)) if self.stops_before(&start) => return self.commit().await,
                Some(Record::Begin(start)) => Record::End(self.transaction(start).await?),
                Some(record @ (Record::Moved(_) | Record::Source(_))) => record,
                Some(_) => return Err(damaged("an event is outside a transaction")),
                None => {
                    self.commit().await?;
                    self.show_applying(None);
                    self.reader.wait().await?;
                    continue;
                }
            };
            let progress = &mut self.state.progress;
            progress.applied.advance(&record);
            if let Some(mark) = &mut progress.spool {
                mark.offset = self.reader.offset();
            }
            progress
                .detached
                .rewound_from
                .take_if(|from| progress.applied.position.has_reached(from));
            if matches!(record, Record::Source(_)) {
                self.refresh_filter();
            }
            self.attempts.batched += u64::from(matches!(record, Record::End(_)));
            let age = self.batch_began.get_or_insert_with(Instant::now).elapsed();
            let is_large = self.has_rows && self.attempts.applier.batch_bytes() >= BATCH_BYTES;
            if self.attempts.single > 0 || age >= BATCH_TIME || is_large {
                self.commit().await?;
            }
        }
    }

    fn refresh_filter(&mut self) {
        self.filter = source_filter(&self.state, &self.replay.engine.catalog.view());
    }

    fn scope<'a>(&'a mut self, start: &'a TransactionStart) -> Scope<'a> {
        Scope {
            state: &mut self.state,
            start,
            filter: &self.filter,
            catalog: &self.replay.engine.catalog,
        }
    }

    /// Reports the commit time of the transaction that is being applied, if there is one.
    fn show_applying(&self, since: Option<i64>) {
        let now = (self.state.config.revision, since);
        self.replay.activity.send_if_modified(|activity| {
            let before = (activity.applier_revision, activity.applying_since);
            (activity.applier_revision, activity.applying_since) = now;
            since.is_none() || before != now
        });
    }

    fn stops_before(&self, start: &TransactionStart) -> bool {
        match (&self.state.config.until, start.id) {
            (Some(Until::BeforeGtids(set)), Some(TransactionId::Mysql(gtid))) => set.contains(&gtid),
            (Some(Until::Reached(target)), _) => {
                !target.has_gtids() && start.position >= target.file_position()
            }
            _ => false,
        }
    }

    /// Commits the whole transactions so far. The current transaction must not have applied any rows.
    async fn commit(&mut self) -> Result<()> {
        if self.batch_began.take().is_none() {
            return Ok(());
        }
        let Replay { engine, term, .. } = self.replay;
        fail::fail_point!("replica::before_commit");
        let mut write = self.state.write_progress(term.guard())?;
        write
            .writes
            .extend(self.obsolete_keys.drain(..).map(|key| (key, None)));
        if std::mem::take(&mut self.has_rows) {
            self.attempts.applier.commit(write).await?;
        } else {
            write
                .commit(&engine.store, engine.catalog.commit_options()?)
                .await?;
        }
        fail::fail_point!("replica::after_commit");
        self.replay.release_spool(&self.state);
        let committed = std::mem::take(&mut self.attempts.batched);
        METRICS.transactions.inc_by(committed);
        self.attempts.single = self.attempts.single.saturating_sub(committed);
        self.attempts.has_committed = true;
        self.attempts.misfits.clear();
        self.replay
            .activity
            .send_if_modified(|activity| activity.wait_reason.take().is_some());
        Ok(())
    }

    /// Returns the next record of the current transaction.
    async fn next_record(&mut self) -> Result<Record> {
        self.records += 1;
        if self.records.is_multiple_of(RECORDS_PER_YIELD) {
            tokio::task::yield_now().await;
        }
        let record = self.reader.next_record()?;
        record.ok_or_else(|| damaged("a transaction has no end"))
    }

    async fn skip_to_end(&mut self) -> Result<TransactionEnd> {
        loop {
            if let Record::End(end) = self.next_record().await? {
                return Ok(end);
            }
        }
    }

    /// Adds one transaction to the batch.
    async fn transaction(&mut self, start: TransactionStart) -> Result<TransactionEnd> {
        self.show_applying(Some(start.unix_seconds));
        self.attempts.current = Some(start.clone());
        // A transaction of this server's own log has come back through a replication cycle.
        if let Some(TransactionId::Mysql(gtid)) = start.id
            && (self.state.progress.applied.position.gtids.contains(&gtid)
                || Some(gtid.uuid) == self.own_uuid)
        {
            return self.skip_to_end().await;
        }
        if self.state.progress.skips_next {
            return self.skip(&start).await;
        }
        self.attempts.applier.set_position(&start);
        self.events.start_transaction();
        let body = self.reader.offset();
        let mut is_xa = false;
        let end = loop {
            match self.next_record().await? {
                Record::End(end) => break end,
                Record::Xa if !is_xa => {
                    let end = self.skip_to_end().await?;
                    self.reader = self.replay.spool.reader(body);
                    if let TransactionOutcome::Prepare(xid) = &end.outcome {
                        self.prepare(xid).await?;
                        return Ok(end);
                    }
                    is_xa = true;
                }
                Record::Xa => {}
                record => self.event(&start, record).await?,
            }
        };
        match &end.outcome {
            TransactionOutcome::Commit => {}
            TransactionOutcome::CommitPrepared(xid) => self.commit_prepared(&start, xid).await?,
            TransactionOutcome::RollBackPrepared(xid) => self.forget_prepared(xid),
            TransactionOutcome::Prepare(_) => return Err(permanent(FATAL, "XA PREPARE has no XA START")),
            // The user has skipped the transaction, or the applier could not have passed it.
            TransactionOutcome::Fail { .. } if self.scope(&start).is_repeated() => {}
            TransactionOutcome::Fail { code, message } => return Err(permanent(*code, message)),
        }
        Ok(end)
    }

    /// Skips one transaction at the user's request.
    async fn skip(&mut self, start: &TransactionStart) -> Result<TransactionEnd> {
        let end = self.skip_to_end().await?;
        tracing::warn!(transaction = %start, "skipping a transaction, as sql_replica_skip_counter requests");
        self.state.progress.skips_next = false;
        match &end.outcome {
            TransactionOutcome::Prepare(xid) => {
                self.state.progress.prepared.insert(xid.clone(), 0);
            }
            TransactionOutcome::CommitPrepared(xid) | TransactionOutcome::RollBackPrepared(xid) => {
                self.forget_prepared(xid);
            }
            TransactionOutcome::Commit | TransactionOutcome::Fail { .. } => {}
        }
        Ok(end)
    }

    async fn event(&mut self, start: &TransactionStart, record: Record) -> Result<()> {
        let mut scope = Scope {
            state: &mut self.state,
            start,
            filter: &self.filter,
            catalog: &self.replay.engine.catalog,
        };
        match self.events.read(record, &mut scope)? {
            Action::Nothing => Ok(()),
            Action::Rows(map, rows, mode) => {
                if !self.has_rows {
                    self.attempts.applier.begin().await?;
                    self.has_rows = true;
                }
                match self.attempts.applier.apply(&map, &rows, mode).await {
                    // The copy has seen a schema change that follows these rows in the log.
                    Err(error)
                        if MISFIT_CODES.contains(&error.code) && self.scope(start).is_during_copy(&map) =>
                    {
                        tracing::warn!(code = error.code, "a followed table will be copied again");
                        self.attempts
                            .misfits
                            .push(TableKey::new(&map.database, &map.table));
                        Err(error.with_class(ErrorClass::Transient))
                    }
                    applied => applied,
                }
            }
            Action::Statement {
                query,
                timestamp,
                number,
            } => self.statement(start, &query, timestamp, number).await,
        }
    }

    /// Follows a schema change, or detaches its tables so that the migration copies them again.
    async fn statement(
        &mut self,
        start: &TransactionStart,
        query: &Query,
        timestamp: u32,
        number: u32,
    ) -> Result<()> {
        self.commit().await?;
        // An error now is certainly caused by this transaction.
        self.attempts.single = self.attempts.single.max(1);
        let (engine, progress) = (&self.replay.engine, &self.state.progress);
        let name = start
            .id
            .map_or_else(|| start.position.to_string(), |id| id.to_string());
        let Some(source) = progress.applied.source.clone() else {
            return Err(Error::bug("the spool does not name its source"));
        };
        let statement = Statement {
            query,
            timestamp,
            id: &format!("{}/{name}/{number}", progress.stream_id),
            position: &start.to_string(),
            filter: &self.filter.clone(),
            source: &source,
            can_copy: self.state.config.may_detach,
            fence: &self.state.fence(self.replay.term.guard()),
        };
        let footprint = Footprint::of(&statement, &engine.catalog.view())?;
        if !self.scope(start).admit(&footprint) {
            return Ok(());
        }
        fail::fail_point!("replica::before_statement");
        let followed = ddl::follow_statement(engine, &*self.replay.translator, &statement).await;
        fail::fail_point!("replica::after_statement");
        let can_copy = self.state.config.may_detach
            && !footprint.changed.is_empty()
            && matches!(footprint.effect, Effect::Truncate | Effect::Other);
        match followed {
            Ok(()) => self.scope(start).detach_new_children(&footprint),
            Err(error) if can_copy && !is_retryable(&error) && error.code != code::ddl_job_cancelled => {
                self.scope(start).detach_footprint(&footprint, &error.message)
            }
            Err(error) => return Err(error),
        }
        self.refresh_filter();
        Ok(())
    }

    /// Copies the events of a prepared XA transaction from the spool to the store.
    async fn prepare(&mut self, xid: &str) -> Result<()> {
        // The batch may delete the chunks of an earlier transaction with the same XID.
        self.commit().await?;
        let replay = self.replay;
        let mut writer = PreparedWriter::new(&replay.engine, self.state.fence(replay.term.guard()), xid);
        loop {
            match self.next_record().await? {
                Record::End(_) => break,
                Record::Xa => {}
                record => writer.append(&record).await?,
            }
        }
        let chunks = writer.finish().await?;
        self.state.progress.prepared.insert(xid.to_owned(), chunks);
        Ok(())
    }

    async fn commit_prepared(&mut self, start: &TransactionStart, xid: &str) -> Result<()> {
        let Some(&chunks) = self.state.progress.prepared.get(xid) else {
            // The copy has its rows. If it was prepared before the rewind point, the copy waited for its locks.
            let scope = self.scope(start);
            if scope.precedes_copy() || scope.is_repeated() {
                return Ok(());
            }
            let message = format!(
                "the XA transaction {xid} was prepared before the replica's starting position, so its rows \
                 are unknown; drop the followed databases here and copy them again"
            );
            return Err(permanent(UNKNOWN_XID, message));
        };
        let mut reader = PreparedReader::new(xid, chunks);
        while let Some(record) = reader.next_record(&self.replay.engine).await? {
            self.event(start, record).await?;
        }
        self.forget_prepared(xid);
        Ok(())
    }

    fn forget_prepared(&mut self, xid: &str) {
        if let Some(point) = &mut self.state.progress.detached.rewind_point {
            point.prepared.remove(xid);
        }
        let chunks = self.state.progress.prepared.remove(xid).unwrap_or(0);
        self.obsolete_keys
            .extend((0..chunks).map(|number| chunk_key(xid, number)));
    }
}
