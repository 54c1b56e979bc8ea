//! Writes rows to size-limited files in an object store, using the file naming scheme of Dumpling and
//! mydumper.

use std::collections::BTreeSet;

use bytes::Bytes;
use ilmenite_base::off_the_runtime;
use ilmenite_formats::{Compression, FileFormat, FileSchema, FileWriter};
use ilmenite_objstore::ObjectStorage;
use ilmenite_types::Datum;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};

/// The name of the checksum file. It is written last, in the format of `sha256sum`.
const SUMS: &str = "SHA256SUMS";

/// The format, compression and size of an export's files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportLayout {
    pub format: FileFormat,
    pub compression: Option<Compression>,
    /// The size at which a file is closed, measured before compression for text formats. The file is buffered
    /// in memory until then.
    pub file_bytes: u64,
}

impl ExportLayout {
    pub const FILE_BYTES: u64 = 64 << 20;
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExportedFile {
    pub name: String,
    pub rows: u64,
    pub bytes: u64,
    pub sha256: String,
}

impl ExportedFile {
    pub(crate) fn of(name: String, rows: u64, data: &[u8]) -> ExportedFile {
        ExportedFile {
            name,
            rows,
            bytes: data.len() as u64,
            sha256: hex::encode(Sha256::digest(data)),
        }
    }
}

/// Encodes a database or table name for use in a file name. Unsafe characters are escaped as MySQL escapes
/// them, for example `@002e` for a dot.
pub fn file_stem(name: &str) -> String {
    let letter = |letter: char| match letter.is_alphanumeric() || letter == '_' {
        true => letter.to_string(),
        false => format!("@{:04x}", u32::from(letter)),
    };
    name.chars().map(letter).collect()
}

/// Writes rows to the numbered files `{begin}0000.csv`, `{begin}0001.csv` and so on. The output is
/// deterministic: the same rows produce the same files.
pub struct ExportFileSetWriter<'a> {
    storage: &'a ObjectStorage,
    cancel: &'a CancellationToken,
    layout: &'a ExportLayout,
    content: FileSchema,
    begin: String,
    writer: FileWriter,
    written: Vec<ExportedFile>,
}

impl<'a> ExportFileSetWriter<'a> {
    pub fn new(
        storage: &'a ObjectStorage,
        layout: &'a ExportLayout,
        content: FileSchema,
        begin: String,
        cancel: &'a CancellationToken,
    ) -> Result<ExportFileSetWriter<'a>> {
        Ok(ExportFileSetWriter {
            writer: FileWriter::new(&layout.format, layout.compression, &content)?,
            storage,
            cancel,
            layout,
            content,
            begin,
            written: Vec::new(),
        })
    }

    /// Continues after the files that an earlier attempt wrote.
    pub(crate) fn resume(&mut self, written: Vec<ExportedFile>) {
        self.written = written;
    }

    /// Returns the files written so far if they hold all rows so far.
    pub(crate) fn between_files(&self) -> Option<&[ExportedFile]> {
        (self.writer.rows() == 0).then_some(&self.written[..])
    }

    pub async fn push(&mut self, row: &[Datum]) -> Result<()> {
        self.writer.push(row)?;
        match self.writer.bytes() as u64 >= self.layout.file_bytes {
            true => Box::pin(self.end_file()).await,
            false => Ok(()),
        }
    }

    async fn end_file(&mut self) -> Result<()> {
        let ExportLayout {
            format, compression, ..
        } = self.layout;
        let next = FileWriter::new(format, *compression, &self.content)?;
        let writer = std::mem::replace(&mut self.writer, next);
        let name = format!(
            "{}{:04}.{}",
            self.begin,
            self.written.len(),
            format.ending(*compression)
        );
        let (file, data) = off_the_runtime(|| {
            let (rows, data) = (writer.rows(), writer.finish()?);
            Ok::<_, Error>((ExportedFile::of(name, rows, &data), data))
        })?;
        self.storage.put(&file.name, data.into(), self.cancel).await?;
        self.written.push(file);
        Ok(())
    }

    /// Writes the last file and returns all files written. With `at_least_one`, a file is written even if
    /// there were no rows.
    pub async fn finish(mut self, at_least_one: bool) -> Result<Vec<ExportedFile>> {
        if self.writer.rows() > 0 || (at_least_one && self.written.is_empty()) {
            self.end_file().await?;
        }
        Ok(self.written)
    }
}

/// Writes the checksum file, which marks the export as complete. Fails if one of the files has disappeared.
pub async fn write_sums(
    storage: &ObjectStorage,
    files: &[ExportedFile],
    cancel: &CancellationToken,
) -> Result<()> {
    let listed = storage.list("", cancel).await?;
    let listed = BTreeSet::from_iter(listed.iter().map(|object| &object.path));
    if let Some(file) = files.iter().find(|file| !listed.contains(&file.name)) {
        return Err(disappeared(&file.name));
    }
    let lines = files
        .iter()
        .map(|file| format!("{}  {}\n", file.sha256, file.name));
    Ok(storage
        .put(SUMS, Bytes::from(lines.collect::<String>()), cancel)
        .await?)
}

pub(crate) fn disappeared(name: &str) -> Error {
    Error::Refused(format!(
        "'{name}' has disappeared from the destination; check that its file system is mounted, and export again"
    ))
}

/// Deletes the files of a failed export: the checksum file, and every file whose name starts with one of
/// `stems` followed by a dot or a hyphen.
pub async fn delete_files(storage: &ObjectStorage, stems: &[String]) -> Result<()> {
    let never = CancellationToken::new();
    let is_own = |name: &String| {
        let stem = name.split(['.', '-']).next();
        name == SUMS || stems.iter().any(|own| Some(own.as_str()) == stem)
    };
    let there = storage
        .list("", &never)
        .await?
        .into_iter()
        .map(|object| object.path);
    Ok(storage
        .delete(&there.filter(is_own).collect::<Vec<_>>(), &never)
        .await?)
}
