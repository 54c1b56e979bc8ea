//! The durable record of one schema change, with TiDB's state names and numbers, and its location in the
//! store.

mod cost;
mod kind;
mod plan;
mod row_copy;
mod rows;
mod scheduling;
mod stage;
mod stored;
mod undo_record;
mod unreadable;

pub(crate) use cost::BUILD_STEPS;
pub use cost::BuildCost;
pub(crate) use ilmenite_job::queue::{history_key, job_key, source_key};
pub use ilmenite_job::{EventKind, JobEvent, JobState};
pub use kind::JobType;
pub use plan::{ChangeWorkKind, JobPlan};
pub(crate) use plan::{Rollback, StageJump};
pub(crate) use scheduling::SLOTS;
pub use stage::JobStage;

use std::ops::{Deref, DerefMut};

use ilmenite_alter::schema::SubJob;
use ilmenite_alter::{
    Conflict, DdlError, DdlStatement, ForcePolicy, InvolvedObject, JobId, JobOrigin, JobSettings,
    RegisteredJob,
};
use ilmenite_catalog::{SchemaId, SchemaState, SchemaVersion, SessionId, TableId, TableInfo};
use ilmenite_job::JobRecord;
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use crate::window::BuildWindow;
use row_copy::RowCopy;

pub use rows::DeleteRange;
pub(crate) use rows::{
    DroppedTable, JobStore, ObjectSweep, SAMPLES_PREFIX, delete_range_job, delete_range_key, dropped_key,
    index_ranges, samples_key, storage_key, sweep_key,
};
pub(crate) use undo_record::UndoRecord;
pub(crate) use unreadable::{DecodedJob, JobList, UnreadableJob};

/// The settings and counters of a job's index build.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReorgMeta {
    pub concurrency: u32,
    pub batch_size: u32,
    pub max_write_speed: u64,
    /// Whether the sort uses object storage. The URI contains credentials, so it is stored in a separate row
    /// that is never displayed.
    pub use_cloud_storage: bool,
    pub target_scope: String,
    pub verify: ilmenite_alter::VerifyLevel,
    /// The time window in which the build may run, in the syntax of `BuildWindow`. Empty means any time.
    pub window: String,
    /// Whether a build that cannot continue pauses instead of rolling back (`ilmenite_ddl_manual_recovery`).
    pub manual_recovery: bool,
    /// Whether index entries may be shuffled between nodes and sorted in memory (`ilmenite_ddl_shuffle`).
    pub shuffles: bool,
    /// The build's round, which is its attempt number, from 0. The build restarts in a new round after a long
    /// pause or if its snapshot is lost.
    pub round: u32,
    /// The number of entries that the build ingested, over all its indexes.
    pub ingested: u64,
}

/// The row of a job in the DDL queue: the record that every job has, and the state of its schema change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    #[serde(flatten)]
    pub record: JobRecord,
    #[serde(rename = "type")]
    pub kind: JobType,
    #[serde(default)]
    pub plan: JobPlan,
    pub stage: JobStage,
    /// The number of times that `stage` occurs earlier in the plan.
    #[serde(default)]
    pub(crate) stage_repetition: usize,
    /// The schema state of the objects that are being added or dropped.
    pub schema_state: SchemaState,
    pub schema_id: SchemaId,
    pub table_id: TableId,
    pub schema_name: String,
    pub table_name: String,
    #[serde(rename = "raw_args")]
    pub statement: DdlStatement,
    /// The resolved actions of an ALTER TABLE. The first step fills them in.
    #[serde(rename = "multi_schema_info", default)]
    pub subjobs: Vec<SubJob>,
    /// The databases and tables that the job involves. The owner runs jobs that involve the same object
    /// serially.
    #[serde(rename = "involving_schema_info")]
    pub involving: Vec<InvolvedObject>,
    /// The session settings with which `query` is translated again when the job starts, as opaque text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session_settings: Option<String>,
    #[serde(rename = "reorg_meta", default)]
    pub reorg: ReorgMeta,
    /// The shadow table that an import fills and that will replace the existing table.
    #[serde(rename = "successor", default, skip_serializing_if = "Option::is_none")]
    pub shadow_table: Option<Box<TableInfo>>,
    /// Whether the job drops a clustered primary key. Existing rows keep their storage keys, which serve as
    /// hidden row ids from then on.
    #[serde(default)]
    pub leaves_key: bool,
    #[serde(default, skip_serializing_if = "RowCopy::is_unused")]
    pub(crate) row_copy: RowCopy,
    /// The cost estimated when the build started. `taken` is the measured cost.
    #[serde(default)]
    pub estimated: Option<BuildCost>,
    #[serde(rename = "taken", default)]
    pub actual_cost: Option<BuildCost>,
    /// The assignment of key ranges to nodes for an in-memory shuffle. The cost estimate computes it, and
    /// this field carries it to the backfill task, in whose record it is persisted.
    #[serde(skip)]
    pub(crate) layout: Option<ilmenite_backfill::shuffle::ShuffleLayout>,
    /// The results of training, on their way to the step that stores them.
    #[serde(skip)]
    pub(crate) trained: Vec<(ilmenite_catalog::IndexId, Box<ilmenite_catalog::VectorInfo>)>,
    /// The entry count and checksum with which each new index passed verification.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified: Vec<VerifiedIndex>,
    /// The timestamp at which the build scans rows and ingests entries. Zero if the snapshot has not been
    /// taken or was released.
    #[serde(rename = "snapshot_ver", default)]
    pub snapshot: Timestamp,
    /// The last schema version that this job wrote. A new owner waits until all nodes have this version
    /// before it continues the job.
    #[serde(default)]
    pub last_schema_version: SchemaVersion,
    /// The tables changed by `last_schema_version`.
    #[serde(default)]
    pub changed_tables: Vec<TableId>,
    /// Whether the wait for `last_schema_version` can be skipped, because that version restores the schema
    /// from before the job.
    #[serde(default)]
    pub skip_wait: bool,
    /// The time limit for each wait for transactions, in seconds (`lock_wait_timeout`).
    #[serde(default)]
    pub lock_wait_seconds: Option<u64>,
    /// The time for which a lock attempt may at first delay a statement (`ilmenite_ddl_max_block_ms`).
    #[serde(default = "default_max_block_ms")]
    pub max_block_ms: u64,
    /// The time to which lock attempts may be lengthened, or 0 if `max_block_ms` is a hard bound.
    #[serde(default)]
    pub block_ceiling_ms: u64,
    /// The rule by which the job ends blocking transactions, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub force: Option<ForcePolicy>,
    /// The session that submitted the job.
    #[serde(default)]
    pub session: Option<SessionId>,
    /// The highest p99 statement latency of any node at submission, in microseconds. It is recorded only for
    /// a job that may build, and only if statements were running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline_p99_micros: Option<u64>,
    #[serde(default)]
    pub by_administrator: bool,
    #[serde(default, skip_serializing_if = "JobOrigin::is_client")]
    pub origin: JobOrigin,
    /// The id of the receipt that records the job's outcome. See `Ddl::submit_once`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) receipt: Option<String>,
    /// Whether `foreign_key_checks` is off. Foreign keys may then reference missing tables, and referenced
    /// tables may be dropped.
    #[serde(default)]
    pub loose_foreign_keys: bool,
    /// The name of the submitting session's time zone.
    #[serde(default = "utc")]
    pub time_zone: String,
    /// Whether conversions cut off excess fractional seconds instead of rounding.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub truncates_fractions: bool,
    /// Whether the submitting session's SQL mode is strict.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_strict: bool,
    /// Whether the submitting session's SQL mode has NO_ZERO_DATE.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forbids_zero_dates: bool,
    /// The number of key ranges that the job has scheduled for deletion so far.
    #[serde(default)]
    pub delete_ranges: u32,
    /// The dropped or truncated partitions whose entries must still be removed from global indexes.
    #[serde(rename = "gone_partitions", default)]
    pub removed_partitions: Vec<TableId>,
    /// Whether a change that scans or writes rows stays invisible until `ADMIN COMPLETE DDL JOBS`
    /// (`ilmenite_ddl_postpone_publish`).
    #[serde(default)]
    pub postpones: bool,
    /// The length of the undo window, in seconds (from `ilmenite_ddl_undo_hours`).
    #[serde(default)]
    pub undo_seconds: u64,
    /// The information needed to undo the job, if it can be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<UndoRecord>,
    /// The job that this job undoes, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo_target: Option<ilmenite_alter::UndoTarget>,
    /// The job that repeats this failed undo without the constraint that the rows violate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried_by: Option<JobId>,
    /// The table's next AUTO_INCREMENT value at submission, which an undo restores. Only the submitting node
    /// knows it, because the stored counter includes the values that nodes have reserved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_auto_id: Option<u64>,
    /// The tables that the job dropped and that were retained for recovery.
    #[serde(rename = "kept_tables", default, skip_serializing_if = "Vec::is_empty")]
    pub retained_tables: Vec<TableId>,
    /// The tables that the job brings back and whose foreign keys it validates, each with the database in which it
    /// is hidden meanwhile.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) hidden_children: Vec<(SchemaId, TableId)>,
    /// The conflicts that made the build fail, such as duplicate values of a unique key, recorded for
    /// diagnosis.
    #[serde(default)]
    pub conflicts: Vec<Conflict>,
    /// The first of the rows that a script job's rollback or undo has left alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped_rows: Vec<crate::script::SkippedRow>,
}

impl Deref for Job {
    type Target = JobRecord;

    fn deref(&self) -> &JobRecord {
        &self.record
    }
}

impl DerefMut for Job {
    fn deref_mut(&mut self) -> &mut JobRecord {
        &mut self.record
    }
}

fn default_max_block_ms() -> u64 {
    JobSettings::default().max_block_ms
}

fn utc() -> String {
    "+00:00".into()
}

/// The entry count and checksum (a sum of hashes) of an index. Verification found that both match the table's
/// rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedIndex {
    pub name: String,
    pub entries: u64,
    pub hash: String,
}

impl Job {
    pub fn new(
        id: JobId,
        statement: DdlStatement,
        query: String,
        settings: &JobSettings,
        now: Timestamp,
    ) -> Self {
        let involving = statement.involved_objects();
        let (schema_name, table_name) = statement.subject();
        // A replica needs the change for the rows that follow it, and an undo is expected to take effect.
        // A file's next statement needs it too.
        let is_needed =
            settings.origin.is_replicated() || settings.undoes.is_some() || settings.parent.is_some();
        let postpones = settings.postpones && !is_needed && statement.script().is_none();
        let announces = settings.announces && !statement.changes_only_locks();
        let force = settings.force.clone().filter(|_| !statement.changes_only_locks());
        Job {
            record: JobRecord {
                announces,
                ..JobRecord::new(id, query, settings, now)
            },
            kind: JobType::from_statement(&statement),
            plan: JobPlan::default(),
            stage: JobStage::Begin,
            stage_repetition: 0,
            schema_state: SchemaState::None,
            schema_id: 0,
            table_id: 0,
            schema_name,
            table_name,
            statement,
            subjobs: Vec::new(),
            involving,
            session_settings: settings.session_settings.clone(),
            reorg: ReorgMeta {
                concurrency: settings.concurrency,
                batch_size: settings.batch_size,
                max_write_speed: settings.max_write_speed_bytes,
                use_cloud_storage: !settings.cloud_storage_uri.is_empty(),
                target_scope: settings.service_scope.clone(),
                verify: settings.verify,
                window: settings.window.clone(),
                manual_recovery: settings.manual_recovery,
                shuffles: settings.shuffles,
                round: 0,
                ingested: 0,
            },
            shadow_table: None,
            leaves_key: false,
            row_copy: RowCopy::default(),
            estimated: None,
            actual_cost: None,
            layout: None,
            trained: Vec::new(),
            verified: Vec::new(),
            snapshot: Timestamp::ZERO,
            last_schema_version: 0,
            changed_tables: Vec::new(),
            skip_wait: false,
            lock_wait_seconds: settings.lock_wait_seconds,
            max_block_ms: settings.max_block_ms,
            block_ceiling_ms: settings.block_ceiling_ms,
            force,
            session: settings.session.clone(),
            baseline_p99_micros: None,
            by_administrator: settings.by_administrator,
            origin: settings.origin,
            receipt: None,
            loose_foreign_keys: !settings.foreign_key_checks,
            time_zone: settings.time_zone.clone(),
            truncates_fractions: settings.truncates_fractions,
            is_strict: settings.is_strict,
            forbids_zero_dates: settings.forbids_zero_dates,
            delete_ranges: 0,
            removed_partitions: Vec::new(),
            postpones,
            undo_seconds: settings.undo_seconds,
            undo: None,
            undo_target: settings.undoes.clone(),
            retried_by: None,
            next_auto_id: None,
            retained_tables: Vec::new(),
            hidden_children: Vec::new(),
            conflicts: Vec::new(),
            skipped_rows: Vec::new(),
        }
    }

    pub(crate) fn registered_mut(&mut self) -> ilmenite_alter::Result<&mut RegisteredJob> {
        match &mut self.statement {
            DdlStatement::Registered(job) => Ok(job),
            _ => Err(DdlError::bug("expected a job of a registered kind")),
        }
    }

    /// Returns the name of the job's type, without the suffix that ADMIN SHOW DDL JOBS adds for index builds.
    pub(crate) fn type_name(&self) -> &str {
        self.statement
            .registered()
            .map_or(self.kind.as_str(), |job| &job.kind)
    }

    /// Returns whether the job may have distributed tasks.
    pub(crate) fn has_tasks(&self) -> bool {
        self.is_reorg() || self.statement.registered().is_some()
    }

    /// Returns whether the job scans or writes a table's rows. Such jobs run distributed tasks and have a
    /// separate concurrency limit.
    pub fn is_reorg(&self) -> bool {
        self.plan.work() != ChangeWorkKind::Schema || self.statement.adds_index() || self.statement.imports()
    }

    /// Returns whether the build must write sorted runs to object storage even if its entries would fit in
    /// memory.
    pub(crate) fn always_writes_runs(&self) -> bool {
        self.reorg.use_cloud_storage && !self.reorg.shuffles && !self.statement.imports()
    }

    pub(crate) fn adds_index(&self) -> bool {
        self.statement.adds_index() || self.builds_indexes()
    }

    /// Returns whether the job builds an index, including a replacement for an existing index. An ADD INDEX
    /// clause may build nothing, because it can be skipped or become the clustered key.
    pub(crate) fn builds_indexes(&self) -> bool {
        self.subjobs.iter().any(|s| s.added_index().is_some())
    }

    /// Returns whether the job adds an index or a column.
    pub(crate) fn adds_index_or_column(&self) -> bool {
        let mut subjobs = self.subjobs.iter();
        subjobs.any(|s| s.added_index().is_some() || s.added_column().is_some())
    }

    /// Returns whether publishing the change replaces columns, indexes or rows with copies that the job
    /// built, or adds or drops a clustered primary key.
    pub(crate) fn replaces_objects(&self) -> bool {
        let replaces = |s: &SubJob| s.shadow_of.is_some() || s.fills_from_default || s.drops_when_published;
        self.changes_row_keys() || self.subjobs.iter().any(replaces)
    }

    /// Returns whether the rows get other keys, or their keys get another meaning. Such a job needs an exclusive
    /// table lock while it publishes.
    pub(crate) fn changes_row_keys(&self) -> bool {
        let numbers = |s: &SubJob| s.numbered_column().is_some();
        self.leaves_key
            || matches!(self.plan, JobPlan::Copy | JobPlan::Rekey)
            || self.subjobs.iter().any(numbers)
    }

    /// Returns whether the job is an import that ingests into the existing table instead of a shadow table.
    pub(crate) fn imports_in_place(&self) -> bool {
        self.statement
            .import()
            .is_some_and(|import| import.state.in_place)
    }

    /// Returns the timestamp at which an import has ingested rows that are still invisible into the existing
    /// table. See `ImportJobState::pending_ts`.
    pub(crate) fn pending_ts(&self) -> Option<Timestamp> {
        self.statement.import()?.state.pending_ts
    }

    /// Returns whether a step of this job may need table locks.
    pub(crate) fn needs_locks(&self) -> bool {
        self.statement.begins_with_locks() || self.statement.may_build()
    }

    pub fn conflicts_with(&self, other: &Job) -> bool {
        if let Some((own, other)) = self.statement.file().zip(other.statement.file()) {
            return own.database == other.database;
        }
        self.involving
            .iter()
            .any(|a| other.involving.iter().any(|b| a.conflicts_with(b)))
    }

    /// Returns the keys that identify the tasks of the build's current attempt, in execution order.
    pub(crate) fn task_keys(&self) -> Vec<String> {
        if let Some(job) = self.statement.registered() {
            return vec![job.task_key.clone()];
        }
        vec![
            self.number_key(),
            self.validate_key(),
            self.backfill_key(),
            self.finish_key(),
        ]
    }

    pub(crate) fn number_key(&self) -> String {
        format!("ddl/number/{}/{}", self.id, self.reorg.round)
    }

    pub fn validate_key(&self) -> String {
        format!("ddl/validate/{}/{}", self.id, self.reorg.round)
    }

    /// Returns the key of the backfill task, `ddl/backfill/<job>/<round>`. The key of the reconciliation and
    /// verification task appends `/finish`.
    pub fn backfill_key(&self) -> String {
        format!("ddl/backfill/{}/{}", self.id, self.reorg.round)
    }

    pub fn finish_key(&self) -> String {
        format!("ddl/backfill/{}/{}/finish", self.id, self.reorg.round)
    }

    /// Returns whether the job checks the existing rows against foreign keys that it adds.
    pub(crate) fn validates_foreign_keys(&self) -> bool {
        // A job whose copy is still to be restarted lacks its AUTO_INCREMENT column, which a key may use.
        !self.loose_foreign_keys
            && self.row_copy.abandoned.is_empty()
            && self.subjobs.iter().any(|s| s.added_foreign_key().is_some())
    }

    /// Asks the driver to roll the job back. The job then ends with `error`, or as cancelled.
    pub(crate) fn request_cancellation(&mut self, error: Option<DdlError>) -> ilmenite_alter::Result<()> {
        let (can_roll_back, is_postponed) = (self.rollback() != Rollback::Impossible, self.is_postponed());
        self.record.cancel(can_roll_back, error)?;
        self.is_outcome_ready &= !is_postponed;
        Ok(())
    }

    /// Starts pausing the job if it is outside its time window, and returns whether it did.
    pub(crate) fn pause_outside_window(&mut self, now: Timestamp) -> bool {
        let Some((window, opens_ms)) = self.waits_for_window(now) else {
            return false;
        };
        let (window_text, opens) = (&self.reorg.window, window.format_local(opens_ms));
        self.pause_reason = format!("outside the DDL time window {window_text}; resumes at {opens}");
        self.state = JobState::Pausing;
        self.goes_on_at_ms = opens_ms;
        true
    }

    /// Returns the job's time window and its next opening in Unix milliseconds, if the window is closed and
    /// the job is building or validating.
    pub(crate) fn waits_for_window(&self, now: Timestamp) -> Option<(BuildWindow, u64)> {
        if !self.stage.works_on_rows() || self.state != JobState::Running || self.reorg.window.is_empty() {
            return None;
        }
        let window = BuildWindow::parse(&self.reorg.window, &self.time_zone)?;
        let opens = window.opens_at(now.millis());
        (opens > now.millis()).then_some((window, opens))
    }

    /// Returns the id of the hold that protects the job's snapshot from garbage collection. Each snapshot has
    /// its own hold. If a single hold were moved to a new snapshot, a delayed commit could still record the
    /// previous snapshot in the job, and that snapshot would be unprotected.
    pub fn hold_id(&self) -> String {
        format!("{}{}", hold_prefix(self.id), self.snapshot)
    }
}

/// Returns the id prefix of all garbage collection holds of a job.
pub(crate) fn hold_prefix(job: JobId) -> String {
    format!("ddl/{job}/")
}

/// Returns the job that owns a garbage collection hold, or `None` if the hold does not belong to a job.
pub(crate) fn hold_job(hold_id: &str) -> Option<JobId> {
    hold_id.strip_prefix("ddl/")?.split('/').next()?.parse().ok()
}
