//! Defines the task framework's own errors. Failures of subtasks and planners are `TaskError`s, which are
//! stored in the task's rows.

use ilmenite_base::ErrorClass;
use ilmenite_store::rows::RowError;
use thiserror::Error;

use crate::{TaskError, TaskId, TaskState};

#[derive(Debug, Clone, Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] ilmenite_store::Error),
    /// A stored task or subtask row cannot be parsed.
    #[error("damaged task metadata: {0}")]
    Damaged(String),
    /// A row was modified concurrently. Read it again and retry.
    #[error("the task was changed by another node")]
    Conflict,
    /// The operation requires the DDL owner, and this node has lost that role since the operation was
    /// requested.
    #[error("this node is no longer the DDL owner")]
    NotOwner,
    #[error("task {0} does not exist")]
    NotFound(TaskId),
    #[error("task {id} is {}: it cannot be {verb}", state.as_str())]
    InvalidState {
        id: TaskId,
        state: TaskState,
        verb: &'static str,
    },
    #[error("unknown task type {0}")]
    UnknownKind(String),
    #[error("cannot delete the results of a task: {0}")]
    Cleanup(TaskError),
    #[error("cancelled")]
    Cancelled,
}

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Store(e) => e.class(),
            Error::Cleanup(error) => error.class,
            Error::Conflict => ErrorClass::Transient,
            Error::NotFound(_) | Error::InvalidState { .. } => ErrorClass::User,
            Error::Damaged(_) | Error::UnknownKind(_) => ErrorClass::Permanent,
            Error::NotOwner | Error::Cancelled => ErrorClass::Cancelled,
        }
    }

    /// Returns whether retrying the same write would fail in the same way.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(
            self.class(),
            ErrorClass::Permanent | ErrorClass::User | ErrorClass::Bug
        )
    }
}

impl From<RowError> for Error {
    fn from(e: RowError) -> Self {
        match e {
            RowError::Store(e) => Error::Store(e),
            RowError::Damaged(row) => Error::Damaged(row),
        }
    }
}

impl From<Error> for TaskError {
    fn from(e: Error) -> Self {
        TaskError::new(e.class(), e.to_string())
    }
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Returns the message of a caught panic.
pub fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    panic
        .downcast_ref::<&str>()
        .map(|s| s.to_string())
        .or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_else(|| "no message".into())
}
