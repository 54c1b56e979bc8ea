//! The records of the spool, and their encoding: a length, a CRC32, a kind and the contents.

use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ilmenite_binlog::FilePosition;
use ilmenite_error::{Error, Result};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::errors::{SPOOL_READ_FAILED, permanent};
use crate::position::{Position, TransactionId};
use crate::source_info::SourceInfo;

const HEADER_BYTES: usize = 8;

/// One record. A transaction is `Begin`, `Format`, its events, and `End`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Record {
    Begin(TransactionStart),
    /// The format description event that applies to the transaction. Every transaction has its own copy, so
    /// that reading can start at any of them.
    Format(Bytes),
    /// Marks an XA transaction, whose `End` determines whether the events are applied now or later.
    Xa,
    /// A table map, row or query event, as the source sent it.
    Event(Bytes),
    /// The same from a compressed transaction. It has no checksum.
    InnerEvent(Bytes),
    End(TransactionEnd),
    /// A move of the position between transactions, for example to a new file.
    Moved(FilePosition),
    /// The server that sent the following transactions.
    Source(SourceInfo),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TransactionStart {
    pub id: Option<TransactionId>,
    pub position: FilePosition,
    /// The time of the commit on the source, converted to this node's clock.
    pub unix_seconds: i64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TransactionEnd {
    pub id: Option<TransactionId>,
    /// The position after the transaction.
    pub position: FilePosition,
    pub outcome: TransactionOutcome,
}

/// The way in which a transaction ends. The XA variants hold the XID.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) enum TransactionOutcome {
    Commit,
    Prepare(String),
    CommitPrepared(String),
    RollBackPrepared(String),
    /// The transaction cannot be applied correctly, so the applier stops with this error.
    Fail {
        code: u16,
        message: String,
    },
}

impl fmt::Display for TransactionStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.id {
            Some(id) => write!(f, "{id} at {}", self.position),
            None => write!(f, "{}", self.position),
        }
    }
}

/// The point in the stream that the receiver or the applier has reached.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    pub position: Position,
    /// The server to which the file and offset refer, once it is known.
    pub source: Option<SourceInfo>,
}

impl Checkpoint {
    /// Moves past `record`. Returns whether the stream is then between two transactions.
    pub(crate) fn advance(&mut self, record: &Record) -> bool {
        match record {
            Record::End(end) => self.position.advance(end.id, &end.position),
            Record::Moved(to) => self.position.advance(None, to),
            Record::Source(source) => self.source = Some(source.clone()),
            _ => return false,
        }
        true
    }
}

impl Record {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<()> {
        let start = out.len();
        out.put_bytes(0, HEADER_BYTES);
        match self {
            Record::Begin(start) => put_json(out, b'B', start)?,
            Record::Format(event) => put_event(out, b'F', event),
            Record::Xa => out.push(b'X'),
            Record::Event(event) => put_event(out, b'E', event),
            Record::InnerEvent(event) => put_event(out, b'I', event),
            Record::End(end) => put_json(out, b'C', end)?,
            Record::Moved(to) => put_json(out, b'M', to)?,
            Record::Source(source) => put_json(out, b'S', source)?,
        }
        let (mut header, body) = out[start..].split_at_mut(HEADER_BYTES);
        header.put_u32_le(u32::try_from(body.len()).map_err(|_| Error::bug("an event exceeds 4 GiB"))?);
        header.put_u32_le(crc32fast::hash(body));
        Ok(())
    }

    /// Returns the number of bytes that `buffer` must have before `decode` can make progress.
    pub(super) fn needed_bytes(buffer: &[u8]) -> usize {
        let header = buffer.get(..HEADER_BYTES);
        HEADER_BYTES + header.map_or(0, |mut header| header.get_u32_le() as usize)
    }

    /// Removes and returns the first record of `buffer`, or returns `None` if that record is incomplete.
    pub(crate) fn decode(buffer: &mut BytesMut) -> Result<Option<Record>> {
        let len = Record::needed_bytes(buffer);
        if buffer.len() < len {
            return Ok(None);
        }
        let mut body = buffer.split_to(len).freeze();
        body.advance(4);
        let checksum = body.get_u32_le();
        if body.is_empty() || checksum != crc32fast::hash(&body) {
            return Err(damaged("a record has a wrong checksum"));
        }
        Ok(Some(match body.get_u8() {
            b'B' => Record::Begin(from_json(&body)?),
            b'F' => Record::Format(body),
            b'X' => Record::Xa,
            b'E' => Record::Event(body),
            b'I' => Record::InnerEvent(body),
            b'C' => Record::End(from_json(&body)?),
            b'M' => Record::Moved(from_json(&body)?),
            b'S' => Record::Source(from_json(&body)?),
            _ => return Err(damaged("a record has an unknown kind")),
        }))
    }
}

fn put_event(out: &mut Vec<u8>, kind: u8, event: &[u8]) {
    out.push(kind);
    out.extend_from_slice(event);
}

fn put_json(out: &mut Vec<u8>, kind: u8, value: &impl Serialize) -> Result<()> {
    out.push(kind);
    serde_json::to_writer(out, value).map_err(|e| Error::bug(e.to_string()))
}

fn from_json<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(damaged)
}

pub(crate) fn damaged(reason: impl fmt::Display) -> Error {
    permanent(
        SPOOL_READ_FAILED,
        format!("cannot read the spool ({reason}); START REPLICA fetches its contents from the source again"),
    )
}
