//! Defines the errors for invalid values and corrupt encodings.

use thiserror::Error;

/// An error in an input value or its encoding. All of these errors are permanent: the same input always
/// fails.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Error {
    #[error("corrupt {what}: {detail}")]
    Corrupt { what: &'static str, detail: String },
    #[error("{what} out of range: {value}")]
    OutOfRange { what: &'static str, value: String },
    #[error("incorrect {what} value: '{value}'")]
    Invalid { what: &'static str, value: String },
    #[error("data too long: {len} characters where {max} are allowed")]
    TooLong { len: usize, max: usize },
}

pub type Result<T> = std::result::Result<T, Error>;
