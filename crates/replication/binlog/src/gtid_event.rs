//! Parses the events that open a transaction, and the identifiers of XA transactions.

use std::fmt;

use crate::cursor::{Cursor, narrow};
use crate::error::{Error, Result};
use crate::gtid::{Gtid, NUMBER_END, ServerUuid, Tag};
use crate::maria_gtid::MariaGtid;

/// The marker that precedes `last_committed` and `sequence_number`.
pub(crate) const LOGICAL_CLOCK: u8 = 2;

/// The event that opens a transaction in MySQL's log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GtidEvent {
    /// The GTID, or `None` if the source does not assign GTIDs.
    pub gtid: Option<Gtid>,
    /// The `sequence_number` of the last transaction that this one may depend on.
    pub last_committed: u64,
    /// The number of the transaction within its file.
    pub sequence_number: u64,
    /// The commit time on the server that wrote the log, in microseconds since 1970.
    pub commit_micros: Option<u64>,
    pub original_commit_micros: Option<u64>,
    /// The size of the transaction's events in bytes, including this one.
    pub transaction_length: Option<u64>,
    pub server_version: Option<u32>,
}

impl GtidEvent {
    /// Parses an event without a tag. Older versions end the event after fewer fields.
    pub(crate) fn parse(mut input: Cursor<'_>, is_anonymous: bool) -> Result<GtidEvent> {
        let _flags = input.u8()?;
        let gtid = Gtid::new(ServerUuid(input.array()?), input.u64()?);
        let mut event = GtidEvent::default();
        if !is_anonymous {
            event.gtid = Some(validated(gtid)?);
        }
        if input.is_empty() || input.u8()? != LOGICAL_CLOCK {
            return Ok(event);
        }
        event.last_committed = input.u64()?;
        event.sequence_number = input.u64()?;
        if !input.is_empty() {
            // The highest bit announces an original commit time that differs.
            let word = input.uint(7)?;
            event.commit_micros = Some(word & !(1 << 55));
            event.original_commit_micros = Some(if word >> 55 == 1 { input.uint(7)? } else { word });
        }
        if !input.is_empty() {
            event.transaction_length = Some(input.packed()?).filter(|length| *length > 0);
        }
        if !input.is_empty() {
            event.server_version = Some(input.u32()? & !(1 << 31));
        }
        Ok(event)
    }

    /// Parses an event with a tag, which is a list of numbered fields in ascending order.
    pub(crate) fn parse_tagged(mut input: Cursor<'_>) -> Result<GtidEvent> {
        const LAST_KNOWN_FIELD: u64 = 11;
        let (version, _size, last_required_field) = (input.varlen()?, input.varlen()?, input.varlen()?);
        if version != 1 || last_required_field > LAST_KNOWN_FIELD {
            return Err(Error::Unsupported("this version of tagged GTID events".into()));
        }
        let (mut event, mut gtid) = (GtidEvent::default(), Gtid::new(ServerUuid::default(), 0));
        // The lowest bit of a signed field is its sign. No valid value is negative.
        let signed = |input: &mut Cursor<'_>| match input.varlen()? {
            word if word & 1 == 0 => Ok(word >> 1),
            _ => Err(Error::corrupt("a transaction number is negative")),
        };
        while !input.is_empty() {
            match input.varlen()? {
                1 => {
                    for byte in &mut gtid.uuid.0 {
                        *byte = narrow(input.varlen()?)?;
                    }
                }
                2 => gtid.number = signed(&mut input)?,
                3 => gtid.tag = Tag::read(&mut input)?,
                4 => event.last_committed = signed(&mut input)?,
                5 => event.sequence_number = signed(&mut input)?,
                6 => event.commit_micros = Some(input.varlen()?),
                7 => event.original_commit_micros = Some(input.varlen()?),
                8 => event.transaction_length = Some(input.varlen()?),
                9 => event.server_version = Some(narrow(input.varlen()?)?),
                0 | 10 | LAST_KNOWN_FIELD => _ = input.varlen()?,
                _ => break,
            }
        }
        event.original_commit_micros = event.original_commit_micros.or(event.commit_micros);
        event.gtid = Some(validated(gtid)?);
        Ok(event)
    }
}

fn validated(gtid: Gtid) -> Result<Gtid> {
    match gtid.number {
        1..NUMBER_END => Ok(gtid),
        number => Err(Error::corrupt(format!(
            "{number} is not a valid transaction number"
        ))),
    }
}

/// The event that opens a transaction in MariaDB's log. It also takes the place of BEGIN and XA START.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MariaGtidEvent {
    pub gtid: MariaGtid,
    pub flags: u8,
    pub extra_flags: u8,
    pub xid: Option<XaId>,
}

impl MariaGtidEvent {
    const STANDALONE: u8 = 1;
    const HAS_COMMIT_ID: u8 = 2;
    const XA_PREPARE: u8 = 64;
    const XA_COMPLETION: u8 = 128;
    const START_ALTER: u8 = 2;
    const ROLLBACK_ALTER: u8 = 8;

    pub(crate) fn parse(mut input: Cursor<'_>, server_id: u32) -> Result<MariaGtidEvent> {
        let gtid = MariaGtid {
            sequence: input.u64()?,
            domain: input.u32()?,
            server_id,
        };
        let flags = input.u8()?;
        if flags & Self::HAS_COMMIT_ID != 0 {
            input.u64()?;
        }
        let is_xa = flags & (Self::XA_PREPARE | Self::XA_COMPLETION) != 0;
        let xid = is_xa.then(|| XaId::read(&mut input, 1)).transpose()?;
        let extra_flags = input.0.first().copied().unwrap_or(0);
        Ok(MariaGtidEvent {
            gtid,
            flags,
            extra_flags,
            xid,
        })
    }

    /// Returns whether the transaction is a single statement that no commit event follows.
    pub fn is_standalone(&self) -> bool {
        self.flags & Self::STANDALONE != 0
    }

    pub fn is_xa_prepare(&self) -> bool {
        self.flags & Self::XA_PREPARE != 0
    }

    /// Returns whether the transaction is an XA COMMIT or XA ROLLBACK.
    pub fn is_xa_completion(&self) -> bool {
        self.flags & Self::XA_COMPLETION != 0
    }

    /// Returns whether the statement only announces an ALTER (`binlog_alter_two_phase`). A later transaction
    /// repeats the statement to commit it or to roll it back.
    pub fn is_start_alter(&self) -> bool {
        self.extra_flags & Self::START_ALTER != 0
    }

    pub fn is_rollback_alter(&self) -> bool {
        self.extra_flags & Self::ROLLBACK_ALTER != 0
    }
}

pub(crate) fn parse_maria_gtid_list(mut input: Cursor<'_>) -> Result<Vec<MariaGtid>> {
    // The four highest bits are flags.
    let count = input.u32()? & 0x0fff_ffff;
    let mut gtids = Vec::new();
    for _ in 0..count {
        gtids.push(MariaGtid {
            domain: input.u32()?,
            server_id: input.u32()?,
            sequence: input.u64()?,
        });
    }
    Ok(gtids)
}

/// The identifier of an XA transaction. It displays as in the XA statements of the log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct XaId {
    pub format: i32,
    pub gtrid: Vec<u8>,
    pub bqual: Vec<u8>,
}

impl XaId {
    pub(crate) fn read(input: &mut Cursor<'_>, length_bytes: usize) -> Result<XaId> {
        let format = input.u32()? as i32;
        let (gtrid_len, bqual_len) = (input.uint(length_bytes)?, input.uint(length_bytes)?);
        Ok(XaId {
            format,
            gtrid: input.take(narrow(gtrid_len)?)?.to_vec(),
            bqual: input.take(narrow(bqual_len)?)?.to_vec(),
        })
    }
}

impl fmt::Display for XaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "X'{}',X'{}',{}",
            hex::encode(&self.gtrid),
            hex::encode(&self.bqual),
            self.format
        )
    }
}
