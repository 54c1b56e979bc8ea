//! Decompresses MySQL's compressed transactions as a stream.

use std::io::{self, BufReader, Read};

use bytes::Bytes;

use crate::cursor::Cursor;
use crate::error::{Error, Result};
use crate::header::{EventHeader, EventType, HEADER_LEN, MAX_EVENT_LEN};

const ZSTD: u64 = 0;
const UNCOMPRESSED: u64 = 255;

/// The events of one transaction after its GTID, in compressed form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Payload {
    is_compressed: bool,
    events_len: u64,
    data: Bytes,
}

impl Payload {
    pub(crate) fn parse(body: &Bytes) -> Result<Payload> {
        let mut input = Cursor(body);
        let (mut data_len, mut algorithm, mut events_len) = (None, None, None);
        loop {
            let field = match input.packed()? {
                0 => break,
                1 => &mut data_len,
                2 => &mut algorithm,
                3 => &mut events_len,
                _ => {
                    input.packed_bytes()?;
                    continue;
                }
            };
            *field = Some(Cursor(input.packed_bytes()?).packed()?);
        }
        if data_len != Some(input.0.len() as u64) {
            return Err(Error::corrupt(
                "the compressed data does not have its declared length",
            ));
        }
        let (is_compressed, events_len) = match algorithm {
            Some(ZSTD) => (true, events_len),
            Some(UNCOMPRESSED) => (false, data_len),
            Some(other) => return Err(Error::Unsupported(format!("compression algorithm {other}"))),
            None => return Err(Error::corrupt("the compression algorithm is missing")),
        };
        match events_len {
            Some(events_len @ 1..) => Ok(Payload {
                is_compressed,
                events_len,
                data: body.slice_ref(input.0),
            }),
            _ => Err(Error::corrupt("the transaction has no events")),
        }
    }

    /// Returns the events. They have no checksums, so `EventParser::new(false)` parses them.
    pub fn raw_events(&self) -> Result<PayloadEvents> {
        let data = io::Cursor::new(self.data.clone());
        let input: Box<dyn Read + Send + Sync> = match self.is_compressed {
            true => Box::new(BufReader::new(
                zstd::Decoder::with_buffer(data).map_err(unreadable)?,
            )),
            false => Box::new(data),
        };
        Ok(PayloadEvents {
            input,
            remaining: self.events_len,
        })
    }
}

/// An iterator over the events of a [`Payload`]. It decompresses one event at a time, and ends after an
/// error.
pub struct PayloadEvents {
    input: Box<dyn Read + Send + Sync>,
    remaining: u64,
}

impl PayloadEvents {
    fn read_event(&mut self) -> Result<Bytes> {
        let mut event = vec![0; HEADER_LEN];
        self.input.read_exact(&mut event).map_err(unreadable)?;
        let header = EventHeader::parse(&event)?;
        let size = u64::from(header.size);
        if size > self.remaining.min(MAX_EVENT_LEN) {
            return Err(Error::corrupt(
                "an event is larger than its compressed transaction",
            ));
        }
        if matches!(
            header.event_type,
            EventType::TRANSACTION_PAYLOAD | EventType::FORMAT_DESCRIPTION
        ) {
            let name = header.event_type.name();
            return Err(Error::corrupt(format!(
                "a compressed transaction contains a {name} event"
            )));
        }
        event.reserve(size.min(1 << 16) as usize);
        let mut body = self.input.by_ref().take(size - HEADER_LEN as u64);
        body.read_to_end(&mut event).map_err(unreadable)?;
        if event.len() as u64 != size {
            return Err(Error::corrupt("a compressed transaction ends inside an event"));
        }
        self.remaining -= size;
        // The last event is the commit, so the end of the data is checked before that event is returned.
        if self.remaining == 0 && self.input.read(&mut [0]).map_err(unreadable)? > 0 {
            return Err(Error::corrupt(
                "a compressed transaction is longer than its declared length",
            ));
        }
        Ok(event.into())
    }
}

impl Iterator for PayloadEvents {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Result<Bytes>> {
        (self.remaining > 0).then(|| self.read_event().inspect_err(|_| self.remaining = 0))
    }
}

fn unreadable(error: io::Error) -> Error {
    Error::corrupt(format!("cannot decompress a transaction: {error}"))
}
