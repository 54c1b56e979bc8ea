//! Reads and writes Parquet files, following `LogicalTypes.md` of apache/parquet-format.
//!
//! `read` fetches pages on demand, `values` converts Parquet values to SQL values, `nested` assembles
//! lists, maps and structs as JSON, and `write` encodes rows as Parquet.

mod nested;
mod read;
#[cfg(test)]
mod tests;
mod values;
mod write;

pub use read::{ParquetFile, ParquetRows, ReadAt};
pub(crate) use write::ParquetWriter;

impl From<parquet::errors::ParquetError> for crate::Error {
    fn from(error: parquet::errors::ParquetError) -> Self {
        crate::Error::of(error)
    }
}
