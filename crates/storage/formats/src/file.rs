//! Encodes rows as one CSV, SQL or Parquet file in memory.

use std::io::Write;

use ilmenite_types::{Datum, FieldType};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::empty_member::EmptyMembers;
use crate::parquet::ParquetWriter;
use crate::text::{CsvDialect, CsvWriter, SqlWriter};
use crate::{Error, Result};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileFormat {
    Csv(CsvDialect),
    /// INSERT statements.
    Sql,
    Parquet,
}

/// The compression codec. Text formats are compressed as a whole. Parquet compresses each page, and uses
/// Snappy if no codec is given.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    Gzip,
    Zstd,
}

impl FileFormat {
    /// Returns the file name extension, without the leading dot.
    pub fn ending(&self, compression: Option<Compression>) -> String {
        let packed = match compression {
            None => "",
            Some(Compression::Gzip) => ".gz",
            Some(Compression::Zstd) => ".zst",
        };
        match self {
            FileFormat::Csv(_) => format!("csv{packed}"),
            FileFormat::Sql => format!("sql{packed}"),
            FileFormat::Parquet => "parquet".into(),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Column {
    pub name: String,
    pub field_type: FieldType,
}

/// Describes the rows of a file: their table, columns and time zone.
#[derive(Debug, Clone)]
pub struct FileSchema {
    /// The table name to use in INSERT statements.
    pub table: String,
    /// Whether INSERT statements include a column list. Without one, the values cover all columns in table
    /// order.
    pub names_columns: bool,
    pub columns: Vec<Column>,
    /// The time zone of the TIMESTAMP values in the rows, and that zone's name.
    pub zone: (TimeZone, String),
}

pub struct FileWriter {
    writer: Writer,
    empty_members: EmptyMembers,
    compression: Option<Compression>,
    rows: u64,
}

enum Writer {
    Csv(Box<CsvWriter>),
    Sql(SqlWriter),
    Parquet(Box<ParquetWriter>),
}

impl FileWriter {
    pub fn new(
        format: &FileFormat,
        compression: Option<Compression>,
        content: &FileSchema,
    ) -> Result<FileWriter> {
        let writer = match format {
            FileFormat::Csv(csv) => Writer::Csv(Box::new(CsvWriter::new(csv, content)?)),
            FileFormat::Sql => Writer::Sql(SqlWriter::new(content)),
            FileFormat::Parquet => Writer::Parquet(Box::new(ParquetWriter::new(content, compression)?)),
        };
        Ok(FileWriter {
            compression: compression.filter(|_| *format != FileFormat::Parquet),
            writer,
            empty_members: EmptyMembers::of(&content.columns),
            rows: 0,
        })
    }

    /// Appends a row, which must have one value per column.
    pub fn push(&mut self, row: &[Datum]) -> Result<()> {
        let row = &self.empty_members.disambiguate(row)?[..];
        self.rows += 1;
        match &mut self.writer {
            Writer::Csv(writer) => writer.push(row),
            Writer::Sql(writer) => writer.push(row),
            Writer::Parquet(writer) => return writer.push(row),
        }
        Ok(())
    }

    pub fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the number of bytes written so far. For text formats this is the uncompressed size, because
    /// they are compressed in `finish`.
    pub fn bytes(&self) -> usize {
        match &self.writer {
            Writer::Csv(writer) => writer.out.len(),
            Writer::Sql(writer) => writer.out.len(),
            Writer::Parquet(writer) => writer.bytes(),
        }
    }

    /// Returns the contents of the file. The output is deterministic: the same rows produce the same bytes.
    pub fn finish(self) -> Result<Vec<u8>> {
        let text = match self.writer {
            Writer::Csv(writer) => writer.out,
            Writer::Sql(writer) => writer.finish(),
            Writer::Parquet(writer) => writer.finish()?,
        };
        let packed = match self.compression {
            None => return Ok(text),
            Some(Compression::Zstd) => zstd::Encoder::new(Vec::new(), 1).and_then(|mut encoder| {
                encoder.include_checksum(true)?;
                encoder.write_all(&text)?;
                encoder.finish()
            }),
            Some(Compression::Gzip) => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(&text).and_then(|()| encoder.finish())
            }
        };
        packed.map_err(Error::of)
    }
}
