//! One file of rows, made in memory.

use std::io::Write;

use ilmenite_types::{Datum, FieldType};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use crate::parquet::ParquetWriter;
use crate::text::{Csv, CsvWriter, SqlWriter};
use crate::{Error, Result};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileFormat {
    Csv(Csv),
    /// INSERT statements.
    Sql,
    Parquet,
}

/// Of a whole text; of Parquet's pages, which are by Snappy without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    Gzip,
    Zstd,
}

impl FileFormat {
    /// What names of files end with, behind a point.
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

/// What the rows of a file are.
#[derive(Debug, Clone)]
pub struct Content {
    /// For INSERT statements.
    pub table: String,
    /// They name the columns; otherwise they are of all, in their order.
    pub names_columns: bool,
    pub columns: Vec<Column>,
    /// Of the TIMESTAMPs that are pushed, and its name.
    pub zone: (TimeZone, String),
}

pub struct FileWriter {
    writer: Writer,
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
        content: &Content,
    ) -> Result<FileWriter> {
        let writer = match format {
            FileFormat::Csv(csv) => Writer::Csv(Box::new(CsvWriter::new(csv, content)?)),
            FileFormat::Sql => Writer::Sql(SqlWriter::new(content)),
            FileFormat::Parquet => Writer::Parquet(Box::new(ParquetWriter::new(content, compression)?)),
        };
        Ok(FileWriter {
            compression: compression.filter(|_| *format != FileFormat::Parquet),
            writer,
            rows: 0,
        })
    }

    /// A value for each column.
    pub fn push(&mut self, row: &[Datum]) -> Result<()> {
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

    /// What it holds: a text is not packed before its end.
    pub fn bytes(&self) -> usize {
        match &self.writer {
            Writer::Csv(writer) => writer.out.len(),
            Writer::Sql(writer) => writer.out.len(),
            Writer::Parquet(writer) => writer.bytes(),
        }
    }

    /// The same rows make the same bytes.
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
