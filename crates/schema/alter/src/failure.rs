//! Defines how a subtask of an index build or other backfill reports its failure to the DDL job.

use ilmenite_base::{JsonCodec, json_codec};
use ilmenite_task::TaskError;
use serde::{Deserialize, Serialize};

use crate::error::DdlError;

/// A value that occurs in more than one row of a unique key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    pub index: String,
    /// The decoded key value, formatted as `v1-v2`.
    pub entry: String,
    /// The handles of the conflicting rows, as text.
    pub handles: Vec<String>,
    /// The storage keys of the first two conflicting rows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Vec<u8>>,
}

/// The cause of a build task's failure. It is serialized into the task's error so that the job can report the
/// original error and conflicts.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BuildFailure {
    pub error: DdlError,
    #[serde(default)]
    pub conflicts: Vec<Conflict>,
}

json_codec!(BuildFailure);

impl From<BuildFailure> for TaskError {
    fn from(failure: BuildFailure) -> Self {
        TaskError {
            class: failure.error.class(),
            message: failure.error.to_string(),
            detail: failure.to_json_value().ok(),
        }
    }
}

impl From<DdlError> for TaskError {
    fn from(error: DdlError) -> Self {
        BuildFailure {
            error,
            conflicts: Vec::new(),
        }
        .into()
    }
}
