//! Waits until every SQL node has loaded a schema version and no transaction uses an older version of the
//! changed tables.
//!
//! The DDL owner checks its own node in memory. For other nodes it writes a sync request to `i/mdl/<slot>`.
//! Each node writes a report to `i/sync/<job>/<node>`, which either confirms the version or lists the
//! blocking transactions. The owner waits for an unresponsive node only until that node's lease expires. It
//! does not wait for workers at all (see `role`).

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use bytes::Bytes;
use ilmenite_base::{ErrorClass, clock, json_codec};
use ilmenite_store::rows::{self, ConditionalWrite, ConditionalWriteOutcome, StoredMetadataRow, encode};
use ilmenite_store::{CommitOptions, Durability, KeyRange, Precondition, ScanOptions, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};
use crate::metrics::METRICS;
use crate::node::nodes_at;
use crate::owner::OwnerTerm;
use crate::pins::PinHolder;
use crate::wake::Topic;
use crate::{Blocker, Catalog, NodeRole, SchemaVersion, TableId, keys};

/// The interval at which the DDL owner checks whether other nodes have confirmed a schema version.
const ANSWER_INTERVAL: Duration = Duration::from_millis(20);
/// The polling interval while only this node's transactions block a wait for a schema version. It can be long
/// because those transactions wake the waiter when they end.
const OWN_INTERVAL: Duration = Duration::from_secs(1);
/// The number of consecutive transient store errors that the DDL owner tolerates while it waits for nodes to
/// load a schema version.
const MAX_ERRORS: u32 = 20;
/// The maximum number of blocking transactions that one node reports to the DDL owner.
const MAX_BLOCKERS: usize = 256;
/// The maximum length of a blocker's reported statement, in characters.
const MAX_STATEMENT: usize = 1024;

/// Returns whether two blocker lists are equal apart from their ages, which always change.
fn same(a: &[Blocker], b: &[Blocker]) -> bool {
    let ageless = |b: &Blocker| Blocker {
        age_ms: 0,
        measured_ms: 0,
        ..b.clone()
    };
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| ageless(a) == ageless(b))
}

/// A sync request: the schema version and tables that the DDL owner is waiting for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct WaitRow {
    /// The id of the DDL job that waits for the schema version. It is 0 in rows left over from metadata
    /// format 2. No job waits for those rows, and the next DDL owner deletes them.
    #[serde(default)]
    job_id: i64,
    owner: String,
    epoch: u64,
    version: SchemaVersion,
    table_ids: Vec<TableId>,
}

json_codec!(WaitRow);

/// A node's reply to the DDL owner's request to confirm a schema version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ReportRow {
    version: SchemaVersion,
    /// The blocking transactions. An empty list means that the node has loaded the version and no transaction
    /// uses an older version of the tables.
    blockers: Vec<Blocker>,
}

json_codec!(ReportRow);

/// The DDL owner's request to confirm a schema version, with the blocking transactions that this node last
/// reported in reply.
struct SentSyncReport {
    question: Bytes,
    blockers: Vec<Blocker>,
}

/// The state that the schema polling task keeps between rounds.
#[derive(Default)]
pub(crate) struct SchemaFollowerState {
    answered: BTreeMap<i64, SentSyncReport>,
    incarnation: u64,
}

/// A guard for a DDL job's wait for all nodes to use a schema version. The transactions and nodes that block
/// the job are listed until the guard is dropped.
struct SyncWaitGuard<'a> {
    catalog: &'a Catalog,
    job_id: i64,
}

impl Drop for SyncWaitGuard<'_> {
    fn drop(&mut self) {
        self.catalog.blockers.lock().remove(&self.job_id);
        self.catalog.asked.lock().over(self.job_id);
    }
}

/// The requests to confirm a schema version (sync requests) that this node has written as DDL owner and that
/// may still be in the store.
#[derive(Default)]
pub(crate) struct SyncRequests {
    jobs: BTreeMap<i64, SyncRequestSlot>,
    /// Whether the store may also contain sync requests, which ask nodes to confirm a schema version, from
    /// earlier DDL owners or terms.
    of_others: bool,
}

#[derive(Clone, Copy)]
struct SyncRequestSlot {
    /// The number in the sync request's key, `i/mdl/<slot>`. No other job uses the number until the request
    /// is deleted.
    slot: usize,
    /// Whether the job is still waiting for nodes to confirm the schema version.
    waits: bool,
}

impl SyncRequests {
    /// Marks the job as waiting for nodes to confirm a schema version, and returns the slot number for the
    /// key of its request, `i/mdl/<slot>`.
    fn ask(&mut self, job_id: i64) -> usize {
        let mut free = 0;
        while self.jobs.values().any(|question| question.slot == free) {
            free += 1;
        }
        let slot = self.jobs.get(&job_id).map_or(free, |question| question.slot);
        self.jobs.insert(job_id, SyncRequestSlot { slot, waits: true });
        slot
    }

    fn over(&mut self, job_id: i64) {
        if let Some(question) = self.jobs.get_mut(&job_id) {
            question.waits = false;
        }
    }

    /// Forgets this node's requests to confirm schema versions, after another node has become the DDL owner.
    /// The new owner deletes their rows.
    pub(crate) fn forget(&mut self) {
        *self = SyncRequests::default();
    }

    pub(crate) fn of_others(&mut self) {
        self.of_others = true;
    }
}

impl Catalog {
    /// Waits, after a job step, until every SQL node has loaded `version` and no transaction uses an older
    /// version of any of `table_ids`.
    ///
    /// `on_blocked` receives the full list of blockers as soon as the wait is blocked, and again whenever the
    /// list changes. It receives an empty list when a blocked wait completes.
    ///
    /// Fails with `Cancelled` as soon as `cancel` fires, or with `NotOwner`, `LeaseLost` or a store error.
    pub async fn wait_synced(
        &self,
        job_id: i64,
        version: SchemaVersion,
        table_ids: &[TableId],
        cancel: &CancellationToken,
        mut on_blocked: impl FnMut(Vec<Blocker>) + Send,
    ) -> Result<()> {
        let began = Instant::now();
        if self.view().version() < version && self.refreshed().await?.version() < version {
            return Err(Error::Bug(format!(
                "schema version {version} is not in the store"
            )));
        }
        let shown = SyncWaitGuard {
            catalog: self,
            job_id,
        };
        let _watch = self.local.pins.watch();
        let mut told: Option<Vec<Blocker>> = None;
        let mut errors = 0;
        let mut answers = self.notifier(Topic::Answers).subscribe();
        loop {
            answers.mark_seen();
            let gone = self.local.pins.gone();
            if cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            let holders = self.own_holders(table_ids, version);
            let mut blockers = self.blockers_of(holders);
            let own = blockers.len();
            match self.remote_blockers(job_id, version, table_ids, began).await {
                Ok(others) => {
                    errors = 0;
                    blockers.extend(others);
                    if blockers.is_empty() {
                        break;
                    }
                    if told.as_ref().is_none_or(|told| !same(told, &blockers)) {
                        if told.is_none() {
                            METRICS.mdl_waits.inc();
                        }
                        self.blockers.lock().insert(job_id, blockers.clone());
                        on_blocked(blockers.clone());
                        // Publish the local blockers in the store alongside the other nodes' reports, so that
                        // every node can list them.
                        if let Err(e) = self
                            .report_own(job_id, version, table_ids, &blockers[..own])
                            .await
                        {
                            tracing::warn!(error = %e, job = job_id, "failed to publish this node's blocking transactions to other nodes");
                        }
                        told = Some(blockers.clone());
                    }
                }
                Err(e) if e.class() == ErrorClass::Transient && errors < MAX_ERRORS => {
                    errors += 1;
                    tracing::warn!(error = %e, job = job_id, "failed to check whether other nodes have loaded the schema version; retrying");
                }
                Err(e) => return Err(e),
            }
            let pause = if errors > 0 || blockers.len() > own {
                self.waking.poll_interval(ANSWER_INTERVAL)
            } else {
                OWN_INTERVAL
            };
            tokio::select! {
                biased;
                _ = cancel.cancelled() => return Err(Error::Cancelled),
                _ = gone => {}
                _ = answers.notified() => {}
                _ = tokio::time::sleep(pause) => {}
            }
        }
        if told.is_some() {
            on_blocked(Vec::new());
        }
        METRICS.mdl_wait_seconds.observe(began.elapsed().as_secs_f64());
        drop(shown);
        if let Some(term) = self.owner_term()
            && let Err(e) = self.clear_sync_requests(&term).await
        {
            tracing::warn!(error = %e, job = job_id, "failed to delete the rows in which other nodes confirmed a schema version; will retry later");
        }
        Ok(())
    }

    async fn report_own(
        &self,
        job_id: i64,
        version: SchemaVersion,
        table_ids: &[TableId],
        own: &[Blocker],
    ) -> Result<()> {
        let Some(SyncRequestSlot { slot, waits: true }) = self.asked.lock().jobs.get(&job_id).copied() else {
            return Ok(());
        };
        let term = self.owner_term().ok_or(Error::NotOwner)?;
        let report = ReportRow {
            version,
            blockers: own.to_vec(),
        };
        let mut change = ConditionalWrite::guarded(term.guard());
        change.put(keys::report(job_id, &self.local.node_id), encode(&report)?);
        // Write the list of blocking transactions only while the job's sync request is in the store. The list
        // is deleted together with the request, so a later write would never be cleaned up.
        change.require(Precondition {
            key: keys::wait(slot),
            value: Some(self.encode_sync_request(job_id, version, table_ids, &term)?),
        });
        self.commit_as_owner(change).await
    }

    /// Returns the blockers of all jobs from the reports in the store, for use on nodes other than the DDL
    /// owner. Ages are as of each report.
    pub async fn reported_blockers(&self) -> Result<Vec<(i64, Blocker)>> {
        let ts = self.store.timestamp().await?;
        let range = keys::all_reports();
        let mut blockers = Vec::new();
        let reports: Vec<StoredMetadataRow<ReportRow>> =
            rows::scan_at(&self.store, range.clone(), ts, ScanOptions::default()).await?;
        for report in reports {
            let job = keys::suffix(&range, &report.key).split('/').next();
            let Some(job_id) = job.and_then(|id| id.parse().ok()) else {
                let key = report.key.escape_ascii();
                return Err(Error::Damaged(format!(
                    "a node's confirmation of a schema version is stored under the invalid key {key}"
                )));
            };
            let of_job = report.value.blockers.into_iter();
            blockers.extend(of_job.map(|blocker| (job_id, blocker)));
        }
        Ok(blockers)
    }

    /// Returns the current blockers of the jobs that this node runs as DDL owner, as (job id, blocker) pairs.
    pub fn blockers(&self) -> Vec<(i64, Blocker)> {
        let blockers = self.blockers.lock();
        let of_job = |(job, list): (&i64, &Vec<Blocker>)| {
            let job = *job;
            list.iter().map(move |b| (job, b.clone())).collect::<Vec<_>>()
        };
        blockers.iter().flat_map(of_job).collect()
    }

    fn own_holders(&self, table_ids: &[TableId], version: SchemaVersion) -> Vec<PinHolder> {
        self.local
            .pins
            .holders_older_than(&self.view(), table_ids, version)
    }

    fn blockers_of(&self, holders: Vec<PinHolder>) -> Vec<Blocker> {
        let view = self.view();
        let blocker = |h: PinHolder| Blocker {
            node: self.local.node_id.clone(),
            connection_id: h.connection_id,
            user: h.user.to_string(),
            statement: h.statement.chars().take(MAX_STATEMENT).collect(),
            age_ms: h.age.as_millis() as u64,
            measured_ms: clock::wall_ms(),
            table_id: h.table.id,
            table: view
                .qualified_name(h.table.id)
                .unwrap_or_else(|| h.table.name.to_string()),
        };
        holders.into_iter().take(MAX_BLOCKERS).map(blocker).collect()
    }

    /// Returns the blockers on other nodes: live nodes that have not reported yet, and the transactions that
    /// nodes have reported.
    async fn remote_blockers(
        &self,
        job_id: i64,
        version: SchemaVersion,
        table_ids: &[TableId],
        began: Instant,
    ) -> Result<Vec<Blocker>> {
        if !self.is_live() {
            return Err(Error::LeaseLost);
        }
        // Wait only for the nodes registered at this timestamp. A node that joins later loads the new schema
        // version before it serves any statement.
        let ts = self.store.timestamp().await?;
        let mut others = nodes_at(&self.store, ts).await?;
        others.retain(|node| {
            node.role == NodeRole::Sql && node.id != self.local.node_id && node.is_live_at(ts)
        });
        if others.is_empty() {
            return Ok(Vec::new());
        }
        let term = self.owner_term().ok_or(Error::NotOwner)?;
        self.ask(job_id, version, table_ids, &term, ts).await?;
        let reports = self.reports_at(job_id, ts).await?;
        let mut blockers = Vec::new();
        for node in others {
            match reports.get(&node.id) {
                Some(report) if report.version >= version => blockers.extend(report.blockers.iter().cloned()),
                _ => blockers.push(Blocker {
                    statement: format!(
                        "(node {} has not loaded schema version {version} yet)",
                        node.address
                    ),
                    node: node.id,
                    connection_id: 0,
                    user: String::new(),
                    age_ms: began.elapsed().as_millis() as u64,
                    measured_ms: clock::wall_ms(),
                    table_id: 0,
                    table: String::new(),
                }),
            }
        }
        Ok(blockers)
    }

    fn encode_sync_request(
        &self,
        job_id: i64,
        version: SchemaVersion,
        table_ids: &[TableId],
        term: &OwnerTerm,
    ) -> Result<Bytes> {
        let row = WaitRow {
            job_id,
            owner: self.local.node_id.clone(),
            epoch: term.epoch,
            version,
            table_ids: table_ids.to_vec(),
        };
        Ok(encode(&row)?)
    }

    async fn ask(
        &self,
        job_id: i64,
        version: SchemaVersion,
        table_ids: &[TableId],
        term: &OwnerTerm,
        ts: Timestamp,
    ) -> Result<()> {
        let row = self.encode_sync_request(job_id, version, table_ids, term)?;
        let key = keys::wait(self.asked.lock().ask(job_id));
        if self.store.get(&key, ts).await?.as_ref() == Some(&row) {
            return Ok(());
        }
        let mut change = ConditionalWrite::guarded(term.guard());
        change.put(key, row);
        self.commit_as_owner(change).await?;
        self.wake_others(Topic::Schema);
        Ok(())
    }

    async fn commit_as_owner(&self, change: ConditionalWrite) -> Result<()> {
        match self.commit_relaxed(change).await? {
            // `Changed` means that the sync request is gone or was replaced, so the write is no longer
            // needed.
            ConditionalWriteOutcome::Written | ConditionalWriteOutcome::Changed => Ok(()),
            ConditionalWriteOutcome::Fenced => Err(Error::NotOwner),
        }
    }

    /// Commits without waiting for a disk sync. Use this for rows that are meaningless after a crash or that
    /// will be rewritten.
    pub(crate) async fn commit_relaxed(&self, change: ConditionalWrite) -> Result<ConditionalWriteOutcome> {
        let options = CommitOptions {
            durability: Durability::Relaxed,
            ..self.commit_options()?
        };
        Ok(change.commit(&self.store, options).await?)
    }

    async fn reports_at(&self, job_id: i64, ts: Timestamp) -> Result<HashMap<String, ReportRow>> {
        let range = keys::reports(job_id);
        let reports = rows::scan_at(&self.store, range.clone(), ts, ScanOptions::default()).await?;
        let by_node = |report: StoredMetadataRow<ReportRow>| {
            (keys::suffix(&range, &report.key).to_owned(), report.value)
        };
        Ok(reports.into_iter().map(by_node).collect())
    }

    /// Deletes obsolete sync requests and their reports, left by finished or abandoned waits or by an earlier
    /// owner. The DDL owner runs this periodically.
    pub(crate) async fn clear_sync_requests(&self, term: &OwnerTerm) -> Result<()> {
        let (of_others, over) = {
            let asked = self.asked.lock();
            let over = asked.jobs.iter().filter(|(_, question)| !question.waits);
            let over: Vec<(i64, usize)> = over.map(|(job_id, question)| (*job_id, question.slot)).collect();
            (asked.of_others, over)
        };
        if of_others {
            // Delete all requests to confirm a schema version. This may include one that a job is still
            // waiting on, but that job writes its request again.
            self.forget(keys::waits(), term).await?;
            self.forget(keys::all_reports(), term).await?;
            self.asked.lock().of_others = false;
        }
        for (job_id, slot) in over {
            self.forget_wait(job_id, slot, term).await?;
            let mut asked = self.asked.lock();
            let is_cleared = |question: &SyncRequestSlot| !question.waits && question.slot == slot;
            if asked.jobs.get(&job_id).is_some_and(is_cleared) {
                asked.jobs.remove(&job_id);
            }
        }
        Ok(())
    }

    async fn forget_wait(&self, job_id: i64, slot: usize, term: &OwnerTerm) -> Result<()> {
        // Delete the sync request before the nodes' replies to it. No reply can be written once the request
        // is gone, so the cleanup misses none.
        let question: Option<StoredMetadataRow<WaitRow>> = rows::read(&self.store, keys::wait(slot)).await?;
        // Check that the sync request still belongs to this job. A concurrent cleanup may have deleted it,
        // and another job may have reused its key.
        if let Some(question) = question.filter(|question| question.value.job_id == job_id) {
            let mut change = ConditionalWrite::guarded(term.guard());
            change.remove(&question);
            self.commit_as_owner(change).await?;
        }
        self.forget(keys::reports(job_id), term).await
    }

    async fn forget(&self, range: KeyRange, term: &OwnerTerm) -> Result<()> {
        let ts = self.store.timestamp().await?;
        let found = rows::pairs_at(&self.store, range, ts, ScanOptions::default()).await?;
        if found.is_empty() {
            return Ok(());
        }
        let mut change = ConditionalWrite::guarded(term.guard());
        for (key, _) in found {
            // Delete unconditionally, even if a node rewrites its report concurrently.
            change.delete(key);
        }
        self.commit_as_owner(change).await
    }

    /// Runs one round of the schema polling task, which loads any new version and answers the DDL owner's
    /// sync requests. Returns whether local transactions still block a request.
    pub(crate) async fn follow(&self, follower: &mut SchemaFollowerState) -> Result<bool> {
        if !self.is_live() {
            return Ok(false);
        }
        if self.role() == NodeRole::Worker {
            self.refresh().await?;
            return Ok(false);
        }
        let incarnation = self.local.lease.incarnation();
        if follower.incarnation != incarnation {
            follower.answered.clear();
            follower.incarnation = incarnation;
        }
        let ts = self.store.timestamp().await?;
        let mut waits: Vec<StoredMetadataRow<WaitRow>> =
            rows::scan_at(&self.store, keys::waits(), ts, ScanOptions::default()).await?;
        waits.retain(|wait| wait.value.owner != self.local.node_id);
        // The store may hold several sync requests for the same job under different keys, left by an earlier
        // DDL owner or a delayed commit. The newest request takes precedence.
        waits.sort_by_key(|wait| (wait.value.epoch, wait.value.version));
        let questions: BTreeMap<i64, StoredMetadataRow<WaitRow>> =
            waits.into_iter().map(|wait| (wait.value.job_id, wait)).collect();
        follower
            .answered
            .retain(|job_id, _| questions.contains_key(job_id));
        // Reload the schema after reading the DDL owner's requests, so that the snapshot is at least as new
        // as every requested version.
        let view = self.refreshed().await?;
        let mut open = false;
        for (job_id, question) in questions {
            let row = &question.value;
            if view.version() < row.version {
                return Err(Error::Bug(format!(
                    "schema version {} is not in the store",
                    row.version
                )));
            }
            let holders = self.own_holders(&row.table_ids, row.version);
            let blockers = self.blockers_of(holders);
            open |= !blockers.is_empty();
            let known = follower.answered.get(&job_id);
            // Skip an unchanged reply to the DDL owner only if the reply is still in the store, because it
            // may have been deleted along with an earlier, identical request.
            if known.is_some_and(|a| a.question == question.raw && same(&a.blockers, &blockers))
                && self
                    .store
                    .get(&keys::report(job_id, &self.local.node_id), ts)
                    .await?
                    .is_some()
            {
                continue;
            }
            let report = ReportRow {
                version: row.version,
                blockers,
            };
            if self.answer(&question, &report).await? {
                let blockers = report.blockers;
                let answered = SentSyncReport {
                    question: question.raw,
                    blockers,
                };
                follower.answered.insert(job_id, answered);
            }
        }
        Ok(open)
    }

    /// Writes this node's reply to the DDL owner's request to confirm a schema version. Returns `false` if
    /// the request has since been deleted or replaced.
    async fn answer(&self, question: &StoredMetadataRow<WaitRow>, report: &ReportRow) -> Result<bool> {
        let job_id = question.value.job_id;
        let mut change = ConditionalWrite::default();
        change.put(keys::report(job_id, &self.local.node_id), encode(report)?);
        change.expect(question);
        let answered = self.commit_relaxed(change).await? == ConditionalWriteOutcome::Written;
        if answered {
            self.wake_others(Topic::Answers);
        }
        Ok(answered)
    }
}
