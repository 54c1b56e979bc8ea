//! What is in one part of a file, piece by piece.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_error::Error;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::files::{Source, SourceFile};
use super::unpack::Unpacker;
use crate::error::{DdlError, Result};

/// Asked for at once: at first, when perhaps no more is wanted, and from then on, while the last is worked on.
const FIRST_READ_BYTES: u64 = 256 << 10;
const READ_BYTES: u64 = 4 << 20;
/// Handed out at once of a file that is not packed: its rows stay in the processor's cache.
const PIECE_BYTES: usize = 128 << 10;
/// What reading takes of a slot's memory: pieces on their way, and their rows.
pub(crate) const READING_BYTES: u64 = 3 * READ_BYTES;

/// The text of a file, or of a part of one.
pub struct FileText {
    source: Source,
    file: SourceFile,
    part: Range<u64>,
    unpacker: Unpacker,
    /// As far as the file was read, and what follows, on its way.
    at: u64,
    ahead: Option<AbortOnDropHandle<Result<Bytes>>>,
    /// Read, and not unpacked yet.
    packed: Bytes,
    cancel: CancellationToken,
}

impl FileText {
    /// 8160 where the file is not as it was.
    pub async fn open(
        uri: &str,
        file: &SourceFile,
        part: Range<u64>,
        cancel: &CancellationToken,
    ) -> Result<FileText> {
        let source = Source::open(uri)?;
        source.check_unchanged(file, cancel).await?;
        Ok(FileText {
            source,
            file: file.clone(),
            unpacker: Unpacker::of(file.packing().1)?,
            at: part.start,
            part,
            ahead: None,
            packed: Bytes::new(),
            cancel: cancel.clone(),
        })
    }

    pub fn file(&self) -> &SourceFile {
        &self.file
    }

    pub fn part(&self) -> Range<u64> {
        self.part.clone()
    }

    /// How much of the part was handed out, from 0 to 1.
    pub fn share_read(&self) -> f64 {
        (self.at - self.part.start - self.packed.len() as u64) as f64
            / (self.part.end - self.part.start).max(1) as f64
    }

    /// What gives any bytes of the file, as they are stored.
    pub fn reader(&self) -> impl Fn(Range<u64>) -> BoxFuture<'static, Result<Bytes>> + Send + Sync + use<> {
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

    /// 8160 where the file is another by now.
    pub async fn check_unchanged(&self) -> Result<()> {
        self.source.check_unchanged(&self.file, &self.cancel).await
    }

    /// The next piece; an empty one at the end.
    pub async fn next(&mut self) -> Result<Bytes> {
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

    /// 8160, with the file's name.
    pub fn cannot_read(&self, reason: impl std::fmt::Display) -> Error {
        Error::import_cannot_read(format!("{}: {reason}", self.file.name))
    }
}
