//! The jobs whose work is done by a kind that the node registers at startup. See `ilmenite_job::JobKind`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::TableName;
use crate::ids::JobId;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RegisteredJob {
    /// The name of the kind, which is shown as the job's type.
    pub kind: String,
    #[serde(flatten)]
    pub description: JobDescription,
    /// The account that has submitted the job, as `user@host`.
    pub account: String,
    /// The key of the distributed task that pauses and stops together with the job. The task need not exist yet.
    pub task_key: String,
    /// The schema change that the job has submitted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<JobId>,
    /// The result of the finished job, in the format of its kind.
    #[serde(default, skip_serializing_if = "serde_json::Value::is_null")]
    pub result: serde_json::Value,
    /// The kind's first state. It can contain secrets, so it is stored in a separate row until the job ends.
    #[serde(skip)]
    pub state: Bytes,
}

/// The facts about a job that are shown or checked without its kind.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobDescription {
    /// The objects that the job creates, such as `DATABASE shop`. The kind may refuse a second job with this target.
    pub target: Option<String>,
    /// The table under which the job is listed. The job does not delay changes of that table.
    pub table: Option<TableName>,
    /// The name of the privilege that the submitter needs to control the job: on `table`, or else globally.
    pub privilege: String,
}
