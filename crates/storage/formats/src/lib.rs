//! Encodes and decodes rows in external file formats: CSV, SQL dumps and Parquet. The crate does no I/O and
//! does not depend on the catalog.
//!
//! - `file` ([`FileWriter`]) encodes rows as one file in a [`FileFormat`]. It uses `text` for CSV and SQL,
//!   and `parquet` for Parquet.
//! - `dump` ([`DumpReader`]) parses the INSERT statements of an SQL dump.
//! - `literal` ([`LiteralConverter`]) converts a value to the value of its SQL literal.
//! - `parquet` ([`ParquetFile`]) reads Parquet files.
//!
//! CSV parsing belongs to the LOAD DATA implementation and is not in this crate. A value that a format cannot
//! represent, or whose meaning is ambiguous, causes an error that identifies the value.

mod dump;
mod file;
mod literal;
mod parquet;
mod text;

pub use dump::{DumpHeader, DumpReader};
pub use file::{Column, Compression, FileFormat, FileSchema, FileWriter};
pub use literal::LiteralConverter;
pub use parquet::{ParquetFile, ParquetRows, ReadAt};
pub use text::CsvDialect;

/// An error in a file or value. The message does not include the file name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    fn of(what: impl std::fmt::Display) -> Error {
        Error(what.to_string())
    }
}
