//! Encodes and decodes rows in external file formats: CSV, SQL dumps and Parquet. The crate does no I/O and
//! does not depend on the catalog.
//!
//! - `file` ([`FileWriter`]) encodes rows as one file in a [`FileFormat`]. It uses `text` for CSV and SQL,
//!   and `parquet` for Parquet.
//! - `csv` ([`RecordReader`]) splits delimited text into records, and detects its [`ImportDialect`].
//! - `dump` ([`DumpReader`]) parses the INSERT statements of an SQL dump, and `script` splits an SQL script.
//! - `parquet` ([`ParquetFile`]) reads Parquet files.
//! - `content` ([`TextEncoding`]) recognizes the kind and the encoding of a file.
//! - `columns` ([`ImportTargets`]) matches a file's column names with a table's.
//! - `values` ([`FieldInterpreter`]) reads numbers, dates and other values in notations that MySQL lacks.
//! - `inference` ([`TypeInference`]) derives a table definition from a file.
//! - `literal` ([`LiteralConverter`]) converts a value to the value of its SQL literal.
//!
//! A value that a format cannot represent, or whose meaning is ambiguous, causes an error that identifies the
//! value.

mod columns;
mod content;
mod csv;
mod dump;
mod empty_member;
mod file;
mod inference;
mod literal;
mod parquet;
mod script;
#[cfg(test)]
mod tests;
mod text;
mod values;

pub use columns::{ColumnMapping, ImportTargets, TargetColumn};
pub use content::{BYTE_ORDER_MARK, TextDecoder, TextEncoding, is_dump, is_parquet, starts_with_sql};
pub use csv::{
    CsvLayout, CsvSyntax, ImportDialect, ImportOptions, LoadDataClauses, Record, RecordReader, SAMPLE_BYTES,
    TextSample,
};
pub use dump::{DumpHeader, DumpReader};
pub use file::{Column, Compression, FileFormat, FileSchema, FileWriter};
pub use inference::{TypeInference, column_definitions};
pub use literal::LiteralConverter;
pub use parquet::{ParquetFile, ParquetRows, ReadAt};
pub use script::{ScriptPiece, ScriptReader, decode_script, split_script};
pub use text::CsvDialect;
pub use values::{DateFormat, FieldInterpreter, Interpretation, ValueNotation};

/// The maximum size of a CSV record. A longer record almost certainly means that the separators are wrong.
pub const MAX_RECORD_BYTES: usize = 64 << 20;
/// The maximum number of fields in a header, in a row of a dump, or in a Parquet schema.
const MAX_FIELDS: usize = 16_384;

/// Returns the start of `text` for a message, with control characters and invalid UTF-8 escaped.
pub fn excerpt(text: &[u8]) -> String {
    const CHARS: usize = 60;
    let mut letters = text[..text.len().min(4 * CHARS + 4)]
        .utf8_chunks()
        .flat_map(|chunk| {
            let valid = chunk.valid().chars().map(|letter| match letter.is_control() {
                true => letter.escape_default().to_string(),
                false => letter.to_string(),
            });
            valid.chain(chunk.invalid().iter().map(|byte| format!("\\x{byte:02X}")))
        });
    let shown: String = letters.by_ref().take(CHARS).collect();
    shown + if letters.next().is_some() { "..." } else { "" }
}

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
