//! DDL jobs: the durable row of one schema change, its words and its numbers (TiDB's), and where the rows stand.

mod cost;
mod event;
mod kind;
mod locked_copy;
mod pauses;
mod rows;
mod turn;
mod undoable;

pub(crate) use cost::BUILD_STEPS;
pub use cost::BuildCost;
pub(crate) use event::EVENT_PREFIX;
pub use event::{EventKind, JobEvent};
pub use kind::JobType;
pub(crate) use locked_copy::LockedCopy;
use pauses::Pauses;
pub use rows::DeleteRange;
pub(crate) use rows::{
    DroppedTable, Rows, SAMPLES_PREFIX, Sweep, delete_range_job, delete_range_key, dropped_key, history_key,
    job_key, samples_key, source_key, storage_key, sweep_key,
};
pub(crate) use undoable::Undoable;

use ilmenite_catalog::{SchemaId, SchemaState, SchemaVersion, SessionId, TableId, TableInfo};
use ilmenite_store::Timestamp;
use ilmenite_task::RetryStatus;
use serde::{Deserialize, Serialize};

use crate::error::DdlError;
use crate::ids::JobId;
use crate::schema::SubJob;
use crate::statement::{DdlStatement, JobSettings, JobWarning};
use crate::window::Window;

/// Where a job is. The numbers are TiDB's, and so is the flow: queueing → running → done → synced → history;
/// on an error running → rollingback → rollback done → history; ADMIN CANCEL: → cancelling → rollingback | cancelled;
/// ADMIN PAUSE: → pausing → paused; ADMIN RESUME: → queueing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(try_from = "u8", into = "u8")]
#[repr(u8)]
pub enum JobState {
    #[default]
    None = 0,
    Running = 1,
    RollingBack = 2,
    RollbackDone = 3,
    Done = 4,
    Cancelled = 5,
    Synced = 6,
    Cancelling = 7,
    Queueing = 8,
    Paused = 9,
    Pausing = 10,
}

impl JobState {
    const ALL: [JobState; 11] = [
        JobState::None,
        JobState::Running,
        JobState::RollingBack,
        JobState::RollbackDone,
        JobState::Done,
        JobState::Cancelled,
        JobState::Synced,
        JobState::Cancelling,
        JobState::Queueing,
        JobState::Paused,
        JobState::Pausing,
    ];

    /// As ADMIN SHOW DDL JOBS prints it.
    pub fn as_str(self) -> &'static str {
        match self {
            JobState::None => "none",
            JobState::Running => "running",
            JobState::RollingBack => "rollingback",
            JobState::RollbackDone => "rollback done",
            JobState::Done => "done",
            JobState::Cancelled => "cancelled",
            JobState::Synced => "synced",
            JobState::Cancelling => "cancelling",
            JobState::Queueing => "queueing",
            JobState::Paused => "paused",
            JobState::Pausing => "pausing",
        }
    }

    /// Nothing is left to do but to move the row to the history.
    pub fn is_finished(self) -> bool {
        matches!(
            self,
            JobState::Done | JobState::RollbackDone | JobState::Cancelled | JobState::Synced
        )
    }
}

impl TryFrom<u8> for JobState {
    type Error = String;

    fn try_from(n: u8) -> Result<Self, String> {
        JobState::ALL
            .into_iter()
            .find(|s| *s as u8 == n)
            .ok_or_else(|| format!("unknown job state {n}"))
    }
}

impl From<JobState> for u8 {
    fn from(state: JobState) -> u8 {
        state as u8
    }
}

/// How far a job has come: which step is next. Each step is one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// Resolve names, check, and make the first change.
    #[default]
    Begin,
    /// Tables whose names go are locked: once whoever used them before is through, make the first change.
    Locked,
    /// Rules that are new to the table hold for whatever is written: take a snapshot, submit the look at its rows. Who builds
    /// indexes looks at them while reading them for that.
    Validate,
    /// The rows are being looked at.
    Validating,
    /// New indexes are delete-only: to write-only.
    DeleteOnly,
    /// New indexes are write-only: take the snapshot, to write-reorganization, submit the build.
    WriteOnly,
    /// The build's task is at work.
    Backfill,
    /// Entries are ingested: wait out every transaction that checked a unique key before they were.
    Barrier,
    /// Submit reconciling and verification.
    Reconcile,
    /// Reconciling and verification are at work.
    Verify,
    /// Built and verified: `ADMIN COMPLETE DDL JOBS` has it verified again, and published.
    Postponed,
    /// Make everything visible.
    Publish,
    /// What the statement drops walks out.
    Dropping,
    /// After an error or a cancel: what the statement added walks out.
    RollingBack,
    /// To the history.
    Finish,
}

/// How the index is built.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReorgMeta {
    pub concurrency: u32,
    pub batch_size: u32,
    pub max_write_speed: u64,
    /// Sorted through object storage. The URI itself, secrets and all, is in a row of its own that nobody shows.
    pub use_cloud_storage: bool,
    pub target_scope: String,
    pub verify: crate::Verify,
    /// When it may be at work; empty: always. See `Window`.
    pub window: String,
    /// `ilmenite_ddl_manual_recovery`
    pub manual_recovery: bool,
    /// `ilmenite_ddl_shuffle`
    pub shuffles: bool,
    /// How often the build was started: a pause too long, or a lost snapshot, starts it anew.
    pub round: u32,
    /// Entries the build ingested, of all its indexes.
    pub ingested: u64,
}

/// A schema change, from submission to history.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Job {
    pub id: JobId,
    #[serde(rename = "type")]
    pub kind: JobType,
    pub state: JobState,
    pub stage: Stage,
    /// Of the objects that are being added or dropped.
    pub schema_state: SchemaState,
    pub schema_id: SchemaId,
    pub table_id: TableId,
    pub schema_name: String,
    pub table_name: String,
    #[serde(rename = "raw_args")]
    pub statement: DdlStatement,
    /// The actions of an ALTER TABLE, resolved, once the first step is done.
    #[serde(rename = "multi_schema_info", default)]
    pub subjobs: Vec<SubJob>,
    /// For the owner's queue: jobs that name the same objects run one after another.
    #[serde(rename = "involving_schema_info")]
    pub involving: Vec<Involved>,
    pub query: String,
    #[serde(rename = "reorg_meta", default)]
    pub reorg: ReorgMeta,
    #[serde(rename = "warning", default)]
    pub warnings: Vec<JobWarning>,
    /// Why it is rolled back, or was.
    #[serde(rename = "err", default)]
    pub error: Option<DdlError>,
    /// All rows have to be looked at before it can become visible.
    #[serde(default)]
    pub validates: bool,
    /// Its rows get other places, and are copied there.
    #[serde(default)]
    pub copies_rows: bool,
    /// The table that it fills, which is to take the place of the one there is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<Box<TableInfo>>,
    /// The table's clustered primary key goes, and rows keep their keys as row ids.
    #[serde(default)]
    pub leaves_key: bool,
    /// Its foreign keys are not in the table yet, because they wait for the indexes that it builds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub foreign_keys_wait: bool,
    /// The rows that it copies under a table lock before its publish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) locked_copy: Option<LockedCopy>,
    /// What the next attempt of the current step waits for.
    #[serde(default)]
    pub retry: Option<RetryStatus>,
    #[serde(rename = "err_count", default)]
    pub error_count: u32,
    #[serde(default)]
    pub row_count: u64,
    /// What its build was thought to take when it began, and what it took.
    #[serde(default)]
    pub estimated: Option<BuildCost>,
    #[serde(default)]
    pub taken: Option<BuildCost>,
    /// From the estimate to the task, whose row keeps it.
    #[serde(skip)]
    pub(crate) layout: Option<crate::backfill::shuffle::Layout>,
    /// What was found equal in the table and in each new index.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified: Vec<VerifiedIndex>,
    /// The snapshot the build reads and ingests at; 0: not taken, or given up.
    #[serde(rename = "snapshot_ver", default)]
    pub snapshot: Timestamp,
    /// Submission.
    pub start_ts: Timestamp,
    /// First step.
    #[serde(default)]
    pub real_start_ts: Timestamp,
    #[serde(rename = "finish_ts", default)]
    pub end_ts: Timestamp,
    /// The last schema version this job wrote; a new owner waits for it before it does anything else.
    #[serde(default)]
    pub last_schema_version: SchemaVersion,
    /// The tables changed by that version.
    #[serde(default)]
    pub changed_tables: Vec<TableId>,
    /// Nobody has to be waited for: that version is what was before the job.
    #[serde(default)]
    pub skip_wait: bool,
    /// `lock_wait_timeout`, in seconds: how long each wait for transactions may last.
    #[serde(default)]
    pub lock_wait_seconds: Option<u64>,
    /// Whose statement it is.
    #[serde(default)]
    pub session: Option<SessionId>,
    #[serde(default)]
    pub by_administrator: bool,
    /// `foreign_key_checks` is off: tables may be tied to others that are not there, and go from under them.
    #[serde(default)]
    pub loose_foreign_keys: bool,
    /// Of the session, by name.
    #[serde(default = "utc")]
    pub time_zone: String,
    /// Ranges that its steps have put down for deletion so far.
    #[serde(default)]
    pub delete_ranges: u32,
    /// Partitions that it took away, and whose entries have still to go out of the indexes over all partitions.
    #[serde(default)]
    pub gone_partitions: Vec<TableId>,
    /// How it ends is certain, and its client may be told so, though transactions hold up the rest.
    #[serde(default)]
    pub told: bool,
    #[serde(default)]
    pub pause_reason: String,
    #[serde(default)]
    pub paused_ts: Timestamp,
    /// The last that are over: its speed is of the time between them.
    #[serde(default, skip_serializing_if = "Pauses::is_empty")]
    pub(crate) pauses: Pauses,
    /// It goes on then by itself, in milliseconds since 1970 of the store's time; 0: when somebody says so.
    #[serde(default)]
    pub goes_on_at_ms: u64,
    /// `ilmenite_ddl_postpone_publish`: what it builds is to wait for its publish.
    #[serde(default)]
    pub postpones: bool,
    /// A webhook is told what becomes of it.
    #[serde(default)]
    pub announces: bool,
    /// `ilmenite_ddl_undo_hours`, in seconds: how long what it did is to stay undoable.
    #[serde(default)]
    pub undo_seconds: u64,
    /// What it did, where that can be undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undoable>,
    /// Those that it dropped, and that were kept for a recovery.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept_tables: Vec<TableId>,
    /// True values that contradict a unique key, and the like: what a failed build leaves for people to look at.
    #[serde(default)]
    pub conflicts: Vec<Conflict>,
}

fn utc() -> String {
    "+00:00".into()
}

/// The count and the sum of hashes of its entries, which the table's rows call for and the index has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedIndex {
    pub name: String,
    pub entries: u64,
    pub hash: String,
}

/// A value that two rows have under a unique key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub index: String,
    /// `v1-v2`, decoded.
    pub entry: String,
    /// The handles of the rows, as text.
    pub handles: Vec<String>,
    /// Where the first two of them are stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Vec<u8>>,
}

/// A name that a job is about. `table == None`: the whole database; no name of a database: all of them.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Involved {
    pub schema: String,
    pub table: Option<String>,
}

impl Involved {
    pub(crate) fn everything() -> Self {
        Involved {
            schema: String::new(),
            table: None,
        }
    }

    pub fn conflicts_with(&self, other: &Involved) -> bool {
        let same_table = match (&self.table, &other.table) {
            (Some(a), Some(b)) => a == b,
            _ => true,
        };
        self.schema.is_empty() || other.schema.is_empty() || (self.schema == other.schema && same_table)
    }
}

impl Job {
    pub fn new(
        id: JobId,
        statement: DdlStatement,
        query: String,
        settings: &JobSettings,
        now: Timestamp,
    ) -> Self {
        let involving = statement.involving();
        let (schema_name, table_name) = statement.subject();
        let postpones = settings.postpones && statement.adds_index();
        let announces = settings.announces && !statement.is_about_locks();
        let undo_seconds = if statement.undoes().is_some() {
            0
        } else {
            settings.undo_seconds
        };
        Job {
            id,
            kind: JobType::of(&statement),
            state: JobState::Queueing,
            stage: Stage::Begin,
            schema_state: SchemaState::None,
            schema_id: 0,
            table_id: 0,
            schema_name,
            table_name,
            statement,
            subjobs: Vec::new(),
            involving,
            query,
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
            warnings: Vec::new(),
            error: None,
            validates: false,
            copies_rows: false,
            successor: None,
            leaves_key: false,
            foreign_keys_wait: false,
            locked_copy: None,
            retry: None,
            error_count: 0,
            row_count: 0,
            estimated: None,
            taken: None,
            layout: None,
            verified: Vec::new(),
            snapshot: Timestamp::ZERO,
            start_ts: now,
            real_start_ts: Timestamp::ZERO,
            end_ts: Timestamp::ZERO,
            last_schema_version: 0,
            changed_tables: Vec::new(),
            skip_wait: false,
            lock_wait_seconds: settings.lock_wait_seconds,
            session: settings.session.clone(),
            by_administrator: settings.by_administrator,
            loose_foreign_keys: !settings.foreign_key_checks,
            time_zone: settings.time_zone.clone(),
            delete_ranges: 0,
            gone_partitions: Vec::new(),
            told: false,
            pause_reason: String::new(),
            paused_ts: Timestamp::ZERO,
            pauses: Pauses::default(),
            goes_on_at_ms: 0,
            postpones,
            announces,
            undo_seconds,
            undo: None,
            kept_tables: Vec::new(),
            conflicts: Vec::new(),
        }
    }

    /// Does it go through a table's rows? Such jobs have a pool of their own, and tasks.
    pub fn is_reorg(&self) -> bool {
        self.adds_index() || self.validates || self.copies_rows || self.statement.imports()
    }

    /// Does it build an index, be it in place of one that there is?
    pub(crate) fn always_writes_runs(&self) -> bool {
        self.reorg.use_cloud_storage && !self.reorg.shuffles && !self.statement.imports()
    }

    pub(crate) fn adds_index(&self) -> bool {
        self.statement.adds_index() || self.builds_indexes()
    }

    /// An ADD INDEX clause may build nothing: it can be skipped, or become the clustered key.
    pub(crate) fn builds_indexes(&self) -> bool {
        self.subjobs.iter().any(|s| s.added_index().is_some())
    }

    /// Does it make an index or a column?
    pub(crate) fn adds(&self) -> bool {
        let mut subjobs = self.subjobs.iter();
        subjobs.any(|s| s.added_index().is_some() || s.added_column().is_some())
    }

    /// Do copies take over at its publish, or do row ids? Then nobody else may use the table at that moment.
    pub(crate) fn replaces(&self) -> bool {
        let replaces = |s: &SubJob| s.stands_in_for.is_some() || s.numbered_column().is_some();
        self.leaves_key || self.copies_rows || self.subjobs.iter().any(replaces)
    }

    /// Is it an import that adds rows to the table itself?
    pub(crate) fn imports_in_place(&self) -> bool {
        self.statement
            .import()
            .is_some_and(|import| import.found.in_place)
    }

    /// See `Found::pending_ts`.
    pub(crate) fn pending_ts(&self) -> Option<Timestamp> {
        self.statement.import()?.found.pending_ts
    }

    /// May a step of it need tables for itself?
    pub(crate) fn needs_locks(&self) -> bool {
        self.statement.needs_locks() || self.replaces()
    }

    pub fn conflicts_with(&self, other: &Job) -> bool {
        self.involving
            .iter()
            .any(|a| other.involving.iter().any(|b| a.conflicts_with(b)))
    }

    /// The tasks of this round, in the order of their work.
    pub(crate) fn task_keys(&self) -> [String; 3] {
        [self.validate_key(), self.backfill_key(), self.finish_key()]
    }

    pub fn validate_key(&self) -> String {
        format!("ddl/validate/{}/{}", self.id, self.reorg.round)
    }

    /// `ddl/backfill/<job>/<round>`: the build's task. Reconciling and verification: `…/finish`.
    pub fn backfill_key(&self) -> String {
        format!("ddl/backfill/{}/{}", self.id, self.reorg.round)
    }

    pub fn finish_key(&self) -> String {
        format!("ddl/backfill/{}/{}/finish", self.id, self.reorg.round)
    }

    /// What was built so far is dropped: the next step takes a new snapshot. What is in the index already does no harm,
    /// since that snapshot is newer than all of it.
    pub(crate) fn begin_anew(&mut self) {
        self.snapshot = Timestamp::ZERO;
        self.reorg.round += 1;
        self.stage = match self.stage {
            Stage::Validate | Stage::Validating => Stage::Validate,
            Stage::Verify if self.validates && !self.builds_indexes() => Stage::Validate,
            _ => Stage::WriteOnly,
        };
        self.row_count = 0;
    }

    /// After a pause.
    pub(crate) fn go_on(&mut self, now: Timestamp) {
        self.state = JobState::Queueing;
        self.pause_reason.clear();
        if self.paused_ts != Timestamp::ZERO {
            self.pauses.add(self.paused_ts.millis()..now.millis());
        }
        self.paused_ts = Timestamp::ZERO;
        self.goes_on_at_ms = 0;
    }

    /// Has it pause if it is to. Returns whether.
    pub(crate) fn pause_outside_window(&mut self, now: Timestamp) -> bool {
        let Some((window, opens_ms)) = self.waits_for_window(now) else {
            return false;
        };
        let (when, opens) = (&self.reorg.window, window.local(opens_ms));
        self.pause_reason = format!("outside of its window {when}: goes on at {opens}");
        self.state = JobState::Pausing;
        self.goes_on_at_ms = opens_ms;
        true
    }

    /// Its window and when that opens, if it is closed, and the job at something that goes through rows.
    pub(crate) fn waits_for_window(&self, now: Timestamp) -> Option<(Window, u64)> {
        use Stage::*;
        let builds = matches!(
            self.stage,
            Validate | Validating | DeleteOnly | WriteOnly | Backfill | Barrier | Reconcile | Verify
        );
        if !builds || self.state != JobState::Running || self.reorg.window.is_empty() {
            return None;
        }
        let window = Window::parse(&self.reorg.window, &self.time_zone)?;
        let opens = window.opens_at(now.millis());
        (opens > now.millis()).then_some((window, opens))
    }

    /// The id under which garbage collection is held at its snapshot. Each snapshot has a hold of its own: one that moved
    /// with the next snapshot would leave the one before unheld, and a commit that took that one may still arrive.
    pub fn hold_id(&self) -> String {
        format!("{}{}", hold_prefix(self.id), self.snapshot)
    }
}

/// What the ids of all of a job's holds begin with.
pub(crate) fn hold_prefix(job: JobId) -> String {
    format!("ddl/{job}/")
}

/// The job of a hold; `None`: it is none of a job's.
pub(crate) fn hold_job(hold_id: &str) -> Option<JobId> {
    hold_id.strip_prefix("ddl/")?.split('/').next()?.parse().ok()
}
