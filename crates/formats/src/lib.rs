//! Rows as other programs have them in files: values in, bytes out, and back. No I/O, and nothing of tables.
//!
//! - `file` ([`FileWriter`]): rows become one file, of a [`FileFormat`]; `text` writes CSV and SQL, `parquet` writes Parquet;
//! - `dump` ([`DumpReader`]) reads the INSERTs of a dump, `parquet` ([`ParquetFile`]) reads Parquet.
//!
//! CSV is read where LOAD DATA reads it. A value that a format cannot hold, or that cannot be known for sure, is refused by name.

mod dump;
mod file;
mod parquet;
mod text;

pub use dump::{DumpReader, Heading};
pub use file::{Column, Compression, Content, FileFormat, FileWriter};
pub use parquet::{ParquetFile, ParquetRows, ReadAt};
pub use text::Csv;

/// What is wrong with a file or a value, without the file's name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

pub type Result<T> = std::result::Result<T, Error>;

impl Error {
    fn of(what: impl std::fmt::Display) -> Error {
        Error(what.to_string())
    }
}
