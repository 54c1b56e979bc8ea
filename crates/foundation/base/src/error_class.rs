//! Classifies errors by how the caller should handle them.

use serde::{Deserialize, Serialize};

/// The way in which a caller should handle an error. Every error enum in the project has a `class()` method.
/// Unclassified errors are `Permanent`, because retrying an operation that can never succeed makes jobs hang.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorClass {
    /// The failure may be temporary. Retry with backoff, with limits on both attempts and time.
    Transient,
    /// A retry would fail in the same way. Abort and clean up.
    Permanent,
    /// The user's statement or data caused the error, such as a duplicate key or an unknown column. Report it
    /// unchanged.
    User,
    /// Disk space, memory or a quota ran out. Pause, report the reason, and resume on request.
    Resource,
    /// The operation was cancelled.
    Cancelled,
    /// An internal invariant was violated. Stop the operation and preserve its state for diagnosis.
    Bug,
}

impl ErrorClass {
    /// Returns what the server's log shows of an error of this class. The message of an error that data caused is
    /// withheld, because it can contain row values.
    pub fn loggable(self, error: &impl std::fmt::Display) -> String {
        match self {
            ErrorClass::User => "caused by the statement or its data; the status has the message".into(),
            _ => error.to_string(),
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            ErrorClass::Transient => "transient",
            ErrorClass::Permanent => "permanent",
            ErrorClass::User => "user",
            ErrorClass::Resource => "resource",
            ErrorClass::Cancelled => "cancelled",
            ErrorClass::Bug => "bug",
        }
    }
}
