//! Tracks the file and offset in a log. Offsets have 64 bits, although event headers have only 32.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use crate::error::{Error, Result};
use crate::event::{Event, EventBody};
use crate::gtid::serialize_as_text;
use crate::header::EventHeader;

/// A position in a log. Its text is `file:offset`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct FilePosition {
    pub file: String,
    pub offset: u64,
}

serialize_as_text!(FilePosition);

impl FilePosition {
    /// Moves past an event of a dump. The events inside a compressed transaction have no position, and must
    /// not be passed.
    pub fn advance(&mut self, event: &Event) {
        let header = &event.header;
        let is_in_file = header.flags & EventHeader::ARTIFICIAL == 0;
        match &event.body {
            EventBody::Rotate(next) => self.clone_from(next),
            EventBody::Heartbeat(at) if at.file != self.file && *at > *self => self.clone_from(at),
            EventBody::Heartbeat(at) if at.file != self.file => {}
            EventBody::Heartbeat(at) => match u32::try_from(at.offset) {
                Ok(low_bits) => self.move_forward(low_bits),
                Err(_) => self.offset = self.offset.max(at.offset),
            },
            // A dump that starts in the middle of a file begins with a copy of the file's first event.
            EventBody::FormatDescription(_) => self.offset = self.offset.max(header.next_position.into()),
            _ if header.next_position != 0 => self.move_forward(header.next_position),
            // MariaDB 11.4 omits the position of the events inside a transaction.
            _ if is_in_file => self.offset = self.offset.saturating_add(header.size.into()),
            _ => {}
        }
    }

    /// Moves to an offset of which only the low 32 bits are known. A large step backwards means that the file
    /// has passed a multiple of 4 GiB, because no event is larger than 2 GiB.
    fn move_forward(&mut self, low_bits: u32) {
        let current = self.offset as u32;
        if low_bits >= current || current - low_bits > 1 << 31 {
            self.offset = self.offset.saturating_add(low_bits.wrapping_sub(current).into());
        }
    }

    /// Returns the sort key. The file's number is compared as a number, because it can outgrow its six
    /// digits.
    fn key(&self) -> (Option<u64>, &str, u64) {
        let number = self
            .file
            .rsplit_once('.')
            .and_then(|(_, number)| number.parse().ok());
        (number, &self.file, self.offset)
    }
}

impl Ord for FilePosition {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl PartialOrd for FilePosition {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for FilePosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)
    }
}

impl FromStr for FilePosition {
    type Err = Error;

    fn from_str(text: &str) -> Result<FilePosition> {
        let parse = || {
            let (file, offset) = text.rsplit_once(':')?;
            Some(FilePosition {
                file: file.into(),
                offset: offset.parse().ok()?,
            })
        };
        parse().ok_or_else(|| Error::syntax("binary log position", text))
    }
}
