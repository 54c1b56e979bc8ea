//! The stored state of one table, view, account or other object of a migration job.

use ilmenite_alter::JobId;
use ilmenite_base::{counted, json_codec};
use ilmenite_catalog::TableId;
use ilmenite_replica::Position;
use serde::{Deserialize, Serialize};

use crate::job::{Comparison, ObjectName};
use crate::verify_cursor::VerifyCursor;

pub(crate) const TABLE: &str = "table";
pub(crate) const VIEW: &str = "view";
pub(crate) const SEQUENCE: &str = "sequence";
pub(crate) const INDEX: &str = "index";
pub(crate) const TRIGGER: &str = "trigger";
pub(crate) const EVENT: &str = "event";
pub(crate) const ACCOUNT: &str = "account";

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObjectState {
    Pending,
    Copying,
    Copied,
    Verifying,
    Equal,
    Different,
    Skipped,
    Failed,
}

impl ObjectState {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ObjectState::Pending => "pending",
            ObjectState::Copying => "copying",
            ObjectState::Copied => "copied",
            ObjectState::Verifying => "verifying",
            ObjectState::Equal => "equal",
            ObjectState::Different => "different",
            ObjectState::Skipped => "skipped",
            ObjectState::Failed => "not migrated",
        }
    }

    pub(crate) fn is_problem(self) -> bool {
        matches!(self, ObjectState::Different | ObjectState::Failed)
    }
}

/// The import job that is filling a table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TableImport {
    pub job: JobId,
    /// The local id of the node to which the import is pinned.
    pub node: String,
    /// The values of the first key column at which the second and later ranges start, as SQL literals.
    pub bounds: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct MigrationObject {
    pub name: ObjectName,
    /// The kind in lowercase, such as `table`, `view`, `trigger` or `sequence`.
    pub kind: String,
    pub state: ObjectState,
    /// The outcome for display, or empty while there is none.
    pub result: String,
    /// Whether the object on this server is the job's, so that the job may drop it. The flag is stored before
    /// the object is created.
    pub is_owned: bool,
    /// The hash of the source's definition that was copied.
    pub definition: u64,
    pub estimated_rows: u64,
    pub estimated_bytes: u64,
    /// The number of rows that have been copied, or that the running verification has compared.
    pub rows: u64,
    /// Set if the table needs an exact snapshot. Tables with the same number share one.
    pub snapshot_group: Option<TableId>,
    /// The source's position at the table's exact snapshot.
    pub snapshot_position: Option<Position>,
    pub import: Option<TableImport>,
    /// The name and definition of each index that has yet to be built.
    pub deferred_indexes: Vec<(String, String)>,
    pub index_job: Option<JobId>,
    /// The number of the verification to which `state` and `cursor` belong.
    pub verification: u64,
    /// The table's `update_ts` on this server when that verification began.
    #[serde(default)]
    pub verified_version: Option<u64>,
    pub cursor: Option<VerifyCursor>,
}

json_codec!(MigrationObject);

impl MigrationObject {
    pub(crate) fn new(name: ObjectName, kind: &str) -> MigrationObject {
        MigrationObject {
            name,
            kind: kind.to_owned(),
            state: ObjectState::Pending,
            result: String::new(),
            is_owned: false,
            definition: 0,
            estimated_rows: 0,
            estimated_bytes: 0,
            rows: 0,
            snapshot_group: None,
            snapshot_position: None,
            import: None,
            deferred_indexes: Vec::new(),
            index_job: None,
            verification: 0,
            verified_version: None,
            cursor: None,
        }
    }

    /// Returns whether this is a table that the job copies or has copied.
    pub(crate) fn is_migrated_table(&self) -> bool {
        self.kind == TABLE && self.state != ObjectState::Failed
    }

    /// Returns whether this is a table whose copy has not finished.
    pub(crate) fn lacks_rows(&self) -> bool {
        self.kind == TABLE && matches!(self.state, ObjectState::Pending | ObjectState::Copying)
    }

    /// Returns whether the source's log can have row events for the object.
    pub(crate) fn has_rows(&self) -> bool {
        ![VIEW, INDEX, ACCOUNT].contains(&self.kind.as_str()) && !self.is_program()
    }

    pub(crate) fn is_routine(&self) -> bool {
        ["procedure", "function"].contains(&self.kind.as_str())
    }

    pub(crate) fn is_program(&self) -> bool {
        self.is_routine() || [TRIGGER, EVENT].contains(&self.kind.as_str())
    }

    pub(crate) fn is_same_object(&self, other: &MigrationObject) -> bool {
        self.name == other.name && self.kind == other.kind
    }

    pub(crate) fn set(&mut self, state: ObjectState, result: impl Into<String>) {
        (self.state, self.result) = (state, result.into());
    }

    pub(crate) fn fail(&mut self, reason: &str) {
        self.set(ObjectState::Failed, format!("NOT MIGRATED: {reason}"));
    }

    pub(crate) fn set_equal(&mut self, comparison: &Comparison) {
        let Comparison { rows, hash, .. } = *comparison;
        self.rows = rows;
        self.set(
            ObjectState::Equal,
            format!("{}, hash {hash:032x}: equal", counted(rows, "row")),
        );
    }
}
