//! The jobs that run SQL statements instead of changing the schema themselves: backfills, migration files, the undo
//! of either, and the deletion of expired rows.

use bytes::Bytes;
use ilmenite_catalog::Name;
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use super::TableName;
use crate::ids::JobId;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Script {
    pub subject: ScriptSubject,
    /// The account under which the statements run, as `user@host`.
    pub account: String,
    /// Whether the job undoes an earlier job with the same subject.
    #[serde(default)]
    pub is_undo: bool,
    /// The number of batches that the finished job has committed.
    #[serde(default)]
    pub batches: u64,
    /// The submitting session and the SQL text, in a format of the SQL layer. It can contain secrets, so it is stored
    /// in a separate row until the job ends.
    #[serde(skip)]
    pub source: Bytes,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScriptSubject {
    Backfill {
        table: TableName,
        deletes: bool,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        inserts: bool,
    },
    File(MigrationFile),
    /// The rows of a table that its TTL has expired.
    Expiry {
        table: TableName,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MigrationFile {
    /// The database whose history lists the file. It is empty if the session had none.
    pub database: Name,
    pub name: String,
    /// The SHA-256 of the text, in hexadecimal.
    pub checksum: String,
    /// The job that must have succeeded before this file is applied.
    pub after: Option<JobId>,
}

impl Script {
    pub fn new(subject: ScriptSubject, account: String) -> Script {
        Script {
            subject,
            account,
            is_undo: false,
            batches: 0,
            source: Bytes::new(),
        }
    }

    pub fn file(&self) -> Option<&MigrationFile> {
        match &self.subject {
            ScriptSubject::File(file) => Some(file),
            ScriptSubject::Backfill { .. } | ScriptSubject::Expiry { .. } => None,
        }
    }
}

/// One attempt of a script job, which is the only writer of a journal until the next attempt begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScriptRun {
    pub job: JobId,
    /// The job whose journal is written. It differs from `job` in an undo.
    pub journal: JobId,
    pub began: Timestamp,
}

impl ScriptRun {
    /// The run to which the statements of a file belong in a preview.
    pub const PREVIEW: ScriptRun = ScriptRun {
        job: 0,
        journal: 0,
        began: Timestamp::ZERO,
    };
}

/// The reason for which a script job submits another job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepRole {
    /// The job is a statement's last one.
    Statement,
    /// The statement submits a further job after this one.
    Preliminary,
    /// The job reverses an earlier one.
    Reversal,
}
