//! Streams the decompressed contents of one part of an import file, in chunks.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, Result, SourceFile};
use ilmenite_ddl::READING_BYTES;
use ilmenite_error::Error;
use ilmenite_formats::SAMPLE_BYTES;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::decompress::FileDecompressor;
use crate::files::ImportLocation;

/// The size of the first read and of later reads. The first read is small because the caller may want only a
/// sample. Later reads are prefetched while the previous data is processed.
const FIRST_READ_BYTES: u64 = 256 << 10;
/// A subtask's budget for reading covers two reads in flight and the rows built from them.
const READ_BYTES: u64 = READING_BYTES / 3;
/// The maximum size of the returned chunks. It is small enough for a chunk's rows to stay in the CPU cache.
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
    /// The decompressed bytes that have not been returned yet, and the total number of decompressed bytes.
    unpacked: Bytes,
    unpacked_bytes: u64,
    is_finished: bool,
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
        ImportFileReader::new(source, file, part, cancel)
    }

    /// Returns a new reader for the whole file.
    pub(crate) fn reopen_whole(&self) -> Result<ImportFileReader> {
        ImportFileReader::new(self.source.clone(), &self.file, 0..self.file.bytes, &self.cancel)
    }

    fn new(
        source: ImportLocation,
        file: &SourceFile,
        part: Range<u64>,
        cancel: &CancellationToken,
    ) -> Result<ImportFileReader> {
        Ok(ImportFileReader {
            source,
            file: file.clone(),
            unpacker: FileDecompressor::of(file.split_compression_extension().1)?,
            at: part.start,
            part,
            ahead: None,
            packed: Bytes::new(),
            unpacked: Bytes::new(),
            unpacked_bytes: 0,
            is_finished: false,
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
        let unpacked = (self.at - self.part.start - self.packed.len() as u64) as f64
            / (self.part.end - self.part.start).max(1) as f64;
        unpacked * (1.0 - self.unpacked.len() as f64 / self.unpacked_bytes.max(1) as f64)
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
        if self.unpacked.is_empty() {
            self.unpacked = self.unpack(true).await?;
        }
        Ok(self.unpacked.split_to(self.unpacked.len().min(PIECE_BYTES)))
    }

    /// Returns a sample of the next decompressed bytes without consuming them, and whether the part ends with
    /// them.
    pub(crate) async fn peek(&mut self) -> Result<(Bytes, bool)> {
        let mut head = Vec::from(std::mem::take(&mut self.unpacked));
        while head.len() < SAMPLE_BYTES && !self.is_finished {
            head.extend_from_slice(&self.unpack(false).await?);
        }
        self.unpacked = head.into();
        Ok((
            self.unpacked.slice(..self.unpacked.len().min(SAMPLE_BYTES)),
            self.is_finished,
        ))
    }

    /// Decompresses more data. The result is empty only at the end of the part.
    async fn unpack(&mut self, prefetches: bool) -> Result<Bytes> {
        while !self.is_finished {
            let needs_more = self.packed.is_empty() && !self.unpacker.has_more();
            if needs_more && self.at < self.part.end {
                self.read(prefetches).await?;
            } else if needs_more {
                self.unpacker.finish().map_err(|error| self.cannot_read(error))?;
                self.check_unchanged().await?;
                self.is_finished = true;
                break;
            }
            let text = self.unpacker.unpack(&mut self.packed, PIECE_BYTES);
            let text = text.map_err(|error| self.cannot_read(error))?;
            if !text.is_empty() {
                self.unpacked_bytes += text.len() as u64;
                return Ok(text);
            }
        }
        Ok(Bytes::new())
    }

    async fn read(&mut self, prefetches: bool) -> Result<()> {
        self.packed = match self.ahead.take() {
            Some(ahead) => ahead.await.map_err(|error| DdlError::bug(error.to_string()))??,
            None => self.reader()(self.at..self.part.end.min(self.at + FIRST_READ_BYTES)).await?,
        };
        self.at += self.packed.len() as u64;
        if prefetches && self.at < self.part.end {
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
