//! Stages a query's rows as temporary files. A query can be run only once, but an import job must be able to
//! reread its input after a failure.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::{ErrorClass, off_the_runtime};
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row, SpillDir, encode_row};
use ilmenite_formats::LiteralConverter;
use ilmenite_plan::ResultColumn;
use ilmenite_types::FieldType;
use jiff::tz::TimeZone;

/// The target size of a file. Each file is imported by one thread.
const FILE_BYTES: u64 = 32 << 20;
/// The number of bytes buffered in memory before they are appended to a file.
const BUFFER_BYTES: usize = 1 << 20;

/// Writes a query's rows to files in the executor's binary row encoding. Each value is staged as the value of
/// its SQL literal, because the import converts values without knowing the query's column types.
///
/// The files are valid only for the process that wrote them.
pub struct StagedRows {
    directory: PathBuf,
    spill_dir: Arc<SpillDir>,
    file_bytes: u64,
    types: Vec<FieldType>,
    literals: LiteralConverter,
    /// The values of the row that is being encoded.
    row: Row,
    buffer: Vec<u8>,
    /// The total size of all files.
    bytes: u64,
}

impl StagedRows {
    /// Creates a writer for files in `directory`, which must be on the disk of `spill_dir`. `zone` is the
    /// time zone of the rows' TIMESTAMP values. With `single_file`, the rows are imported in their original
    /// order.
    pub fn new(directory: PathBuf, spill_dir: Arc<SpillDir>, zone: TimeZone, single_file: bool) -> Self {
        StagedRows {
            directory,
            spill_dir,
            file_bytes: if single_file { u64::MAX } else { FILE_BYTES },
            types: Vec::new(),
            literals: LiteralConverter::new(zone),
            row: Row::new(),
            buffer: Vec::new(),
            bytes: 0,
        }
    }

    /// Writes the remaining rows, and returns the total size of the files. An empty result produces one empty
    /// file.
    pub fn close(mut self) -> Result<u64> {
        if !self.buffer.is_empty() || self.bytes == 0 {
            self.flush()?;
        }
        Ok(self.bytes)
    }

    fn push(&mut self, row: &Row) -> Result<()> {
        self.row.clear();
        for (value, field_type) in row.iter().zip(&self.types) {
            let literal = self.literals.convert(value, field_type);
            self.row.push(literal.map_err(Error::export_failed)?);
        }
        encode_row(&self.row, &mut self.buffer)?;
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.spill_dir.check_disk(self.buffer.len() as u64)?;
        let name = format!("result.{:010}.rows", self.bytes / self.file_bytes);
        let append = || {
            let file = File::options()
                .create(true)
                .append(true)
                .open(self.directory.join(name));
            file?.write_all(&self.buffer)
        };
        off_the_runtime(append).map_err(|error| {
            Error::other(
                ErrorClass::Resource,
                format!("cannot write to the server's temporary directory: {error}"),
            )
        })?;
        self.bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

#[boxed_async]
impl ResultSink for StagedRows {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.types = columns.iter().map(|column| column.field_type.clone()).collect();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        rows.iter().try_for_each(|row| self.push(row))
    }

    async fn finish(&mut self, _: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _: &str) -> Result<()> {
        Err(Error::bug(
            "a query unexpectedly requested a file from the client",
        ))
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::bug(
            "a query unexpectedly requested a file from the client",
        ))
    }
}
