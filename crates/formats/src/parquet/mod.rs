//! Parquet, column by column (apache/parquet-format, `LogicalTypes.md`): `read` fetches pages as they are needed, `values` says what
//! each type is as a value of ours, `write` goes the other way.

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
