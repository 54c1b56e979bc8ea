//! Defines the errors for damaged events, unsupported events and invalid GTID text.

use ilmenite_base::ErrorClass;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("damaged binary log event: its checksum is {actual:#010x} instead of {expected:#010x}")]
    Checksum { expected: u32, actual: u32 },
    #[error("damaged binary log data: {0}")]
    Corrupt(String),
    #[error("{0} is not supported")]
    Unsupported(String),
    /// A table map or a value does not fit the table's columns.
    #[error("{0}")]
    Mismatch(String),
    /// The text of a GTID or of a position is invalid.
    #[error("{0}")]
    Syntax(String),
}

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    pub fn class(&self) -> ErrorClass {
        match self {
            Error::Syntax(_) => ErrorClass::User,
            _ => ErrorClass::Permanent,
        }
    }

    #[cold]
    pub(crate) fn corrupt(detail: impl Into<String>) -> Error {
        Error::Corrupt(detail.into())
    }

    pub(crate) fn syntax(what: &str, text: &str) -> Error {
        Error::Syntax(format!("'{text}' is not a valid {what}"))
    }

    /// Adds the name of the event or column in which the error occurred.
    #[cold]
    pub(crate) fn within(self, place: impl std::fmt::Display) -> Error {
        match self {
            Error::Corrupt(detail) => Error::Corrupt(format!("{place}: {detail}")),
            Error::Mismatch(detail) => Error::Mismatch(format!("{place}: {detail}")),
            Error::Unsupported(detail) => Error::Unsupported(format!("{place}: {detail}")),
            other => other,
        }
    }
}

impl From<ilmenite_types::Error> for Error {
    fn from(error: ilmenite_types::Error) -> Error {
        Error::Corrupt(error.to_string())
    }
}
