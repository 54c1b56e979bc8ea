//! Streams the decompressed contents of one part of an import file, in chunks.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, Result, SourceFile};
use ilmenite_ddl::READING_BYTES;
use ilmenite_error::Error;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::decompress::FileDecompressor;
use crate::files::ImportLocation;

/// The size of the first read and of later reads. The first read is small because the caller may want only a
/// sample. Later reads are prefetched while the previous data is processed.
const FIRST_READ_BYTES: u64 = 256 << 10;
/// A subtask's budget for reading covers two reads in flight and the rows built from them.
const READ_BYTES: u64 = READING_BYTES / 3;
/// The size of the chunks returned for an uncompressed file. It is small enough for a chunk's rows to stay in
/// the CPU cache.
const PIECE_BYTES: usize = 128 << 10;

/// A streaming reader of the decompressed contents of an import file, or of one part of it.
pub(crate) struct ImportFileReader {
    source: ImportLocation,
    file: SourceFile,
    part: Range<u64>,
    unpacker: FileDecompressor,
    /// The file offset up to which data has been read, and the prefetch of the following bytes.
    at: u64,
    ahead: Option<AbortOnDropHandle<Result<Bytes>>>,
    /// The bytes that have been read but not yet decompressed.
    packed: Bytes,
    cancel: CancellationToken,
}

impl ImportFileReader {
    /// Opens a byte range of the file. Fails with error 8160 if the file has changed since it was listed.
    pub(crate) async fn open(
        uri: &str,
        file: &SourceFile,
        part: Range<u64>,
        cancel: &CancellationToken,
    ) -> Result<ImportFileReader> {
        let source = ImportLocation::open(uri)?;
        source.check_unchanged(file, cancel).await?;
        Ok(ImportFileReader {
            source,
            file: file.clone(),
            unpacker: FileDecompressor::of(file.packing().1)?,
            at: part.start,
            part,
            ahead: None,
            packed: Bytes::new(),
            cancel: cancel.clone(),
        })
    }

    pub(crate) fn file(&self) -> &SourceFile {
        &self.file
    }

    pub(crate) fn part(&self) -> Range<u64> {
        self.part.clone()
    }

    /// Returns the fraction of the part that has been consumed, from 0 to 1.
    pub(crate) fn share_read(&self) -> f64 {
        (self.at - self.part.start - self.packed.len() as u64) as f64
            / (self.part.end - self.part.start).max(1) as f64
    }

    /// Returns a function that reads any byte range of the file, without decompression.
    pub(crate) fn reader(
        &self,
    ) -> impl Fn(Range<u64>) -> BoxFuture<'static, Result<Bytes>> + Send + Sync + use<> {
        let of = Arc::new((
            self.source.storage().clone(),
            self.file.name.clone(),
            self.cancel.clone(),
        ));
        move |range| {
            let of = of.clone();
            Box::pin(async move { Ok(of.0.get_range(&of.1, range, |_| Ok(()), &of.2).await?) })
        }
    }

    /// Fails with error 8160 if the file has changed since it was listed.
    pub(crate) async fn check_unchanged(&self) -> Result<()> {
        self.source.check_unchanged(&self.file, &self.cancel).await
    }

    /// Returns the next chunk of decompressed data, or an empty chunk at the end of the part.
    pub(crate) async fn next(&mut self) -> Result<Bytes> {
        loop {
            let needs_more = self.packed.is_empty() && !self.unpacker.has_more();
            if needs_more && self.at < self.part.end {
                self.read().await?;
            } else if needs_more {
                self.unpacker.finish().map_err(|error| self.cannot_read(error))?;
                self.check_unchanged().await?;
                return Ok(Bytes::new());
            }
            let text = self.unpacker.unpack(&mut self.packed, PIECE_BYTES);
            let text = text.map_err(|error| self.cannot_read(error))?;
            if !text.is_empty() {
                return Ok(text);
            }
        }
    }

    async fn read(&mut self) -> Result<()> {
        self.packed = match self.ahead.take() {
            Some(ahead) => ahead.await.map_err(|error| DdlError::bug(error.to_string()))??,
            None => self.reader()(self.at..self.part.end.min(self.at + FIRST_READ_BYTES)).await?,
        };
        self.at += self.packed.len() as u64;
        if self.at < self.part.end {
            let next = self.reader()(self.at..self.part.end.min(self.at + READ_BYTES));
            self.ahead = Some(AbortOnDropHandle::new(tokio::spawn(next)));
        }
        Ok(())
    }

    /// Returns error 8160 (failed to read source files) with this file's name and the given reason.
    pub(crate) fn cannot_read(&self, reason: impl std::fmt::Display) -> Error {
        Error::import_cannot_read(format!("{}: {reason}", self.file.name))
    }
}
