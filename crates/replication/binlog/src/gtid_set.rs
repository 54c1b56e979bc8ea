//! Implements sets of MySQL GTIDs, with their text and binary forms.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use crate::cursor::{Cursor, put_uint};
use crate::error::{Error, Result};
use crate::gtid::{Gtid, NUMBER_END, ServerUuid, Tag, parse_number, serialize_as_text};

/// The format code of a binary set that has tags. It is both the first and the last byte of the count.
const TAGGED_FORMAT: u64 = 1;

/// A set of GTIDs.
///
/// Each UUID and tag has at least one range. The ranges are sorted, and neither overlap nor touch, so equal
/// sets have equal representations.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct GtidSet(BTreeMap<(ServerUuid, Tag), Vec<Range<u64>>>);

serialize_as_text!(GtidSet);

impl GtidSet {
    /// Returns the set of a server's first `count` transactions.
    pub fn first(uuid: ServerUuid, count: u64) -> GtidSet {
        let mut set = GtidSet::default();
        set.insert_range(uuid, Tag::default(), 1..count.saturating_add(1));
        set
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of GTIDs, or `u64::MAX` if there are more.
    pub fn count(&self) -> u64 {
        let ranges = self.0.values().flatten();
        ranges.fold(0, |count, range| count.saturating_add(range.end - range.start))
    }

    pub fn contains(&self, gtid: &Gtid) -> bool {
        let ranges = self.tagged_ranges(gtid.uuid, gtid.tag);
        let at = ranges.partition_point(|range| range.end <= gtid.number);
        ranges.get(at).is_some_and(|range| range.start <= gtid.number)
    }

    pub fn insert(&mut self, gtid: Gtid) {
        self.insert_range(gtid.uuid, gtid.tag, gtid.number..gtid.number.saturating_add(1));
    }

    pub fn insert_range(&mut self, uuid: ServerUuid, tag: Tag, mut numbers: Range<u64>) {
        if numbers.is_empty() {
            return;
        }
        let ranges = self.0.entry((uuid, tag)).or_default();
        let first = ranges.partition_point(|range| range.end < numbers.start);
        let end = ranges.partition_point(|range| range.start <= numbers.end);
        if first == end {
            return ranges.insert(first, numbers);
        }
        numbers.start = numbers.start.min(ranges[first].start);
        numbers.end = numbers.end.max(ranges[end - 1].end);
        ranges[first] = numbers;
        ranges.drain(first + 1..end);
    }

    pub fn union(&self, other: &GtidSet) -> GtidSet {
        let mut union = self.clone();
        for (uuid, tag, ranges) in other.iter() {
            for range in ranges {
                union.insert_range(uuid, tag, range.clone());
            }
        }
        union
    }

    pub fn subtract(&self, other: &GtidSet) -> GtidSet {
        let mut difference = GtidSet::default();
        for (uuid, tag, ranges) in self.iter() {
            let holes = other.tagged_ranges(uuid, tag);
            for range in ranges {
                let mut start = range.start;
                let first = holes.partition_point(|hole| hole.end <= start);
                for hole in holes[first..].iter().take_while(|hole| hole.start < range.end) {
                    difference.insert_range(uuid, tag, start..hole.start);
                    start = hole.end;
                }
                difference.insert_range(uuid, tag, start..range.end);
            }
        }
        difference
    }

    /// Returns whether `other` contains every GTID of this set.
    pub fn is_subset(&self, other: &GtidSet) -> bool {
        self.subtract(other).is_empty()
    }

    /// Returns a server's transaction numbers that have no tag.
    pub fn ranges(&self, uuid: ServerUuid) -> &[Range<u64>] {
        self.tagged_ranges(uuid, Tag::default())
    }

    fn tagged_ranges(&self, uuid: ServerUuid, tag: Tag) -> &[Range<u64>] {
        self.0.get(&(uuid, tag)).map_or(&[], Vec::as_slice)
    }

    pub fn iter(&self) -> impl Iterator<Item = (ServerUuid, Tag, &[Range<u64>])> {
        self.0
            .iter()
            .map(|((uuid, tag), ranges)| (*uuid, *tag, &ranges[..]))
    }

    /// Appends the binary form. A set without tags gets the older format, which every version reads.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let has_tags = self.0.keys().any(|(_, tag)| !tag.is_empty());
        let count = self.0.len() as u64;
        let tagged_count = TAGGED_FORMAT << 56 | count << 8 | TAGGED_FORMAT;
        put_uint(out, if has_tags { tagged_count } else { count }, 8);
        for (uuid, tag, ranges) in self.iter() {
            out.extend_from_slice(&uuid.0);
            if has_tags {
                tag.write(out);
            }
            put_uint(out, ranges.len() as u64, 8);
            for range in ranges {
                put_uint(out, range.start, 8);
                put_uint(out, range.end, 8);
            }
        }
    }

    /// Decodes the binary form. No bytes stand for the empty set.
    pub fn decode(bytes: &[u8]) -> Result<GtidSet> {
        if bytes.is_empty() {
            return Ok(GtidSet::default());
        }
        let mut input = Cursor(bytes);
        let word = input.u64()?;
        let (has_tags, count) = match word >> 56 {
            0 => (false, word),
            TAGGED_FORMAT => (true, word << 8 >> 16),
            format => return Err(Error::Unsupported(format!("GTID set format {format}"))),
        };
        let mut all = Vec::new();
        for _ in 0..count {
            let uuid = ServerUuid(input.array()?);
            let tag = if has_tags {
                Tag::read(&mut input)?
            } else {
                Tag::default()
            };
            for _ in 0..input.u64()? {
                let range = input.u64()?..input.u64()?;
                if range.start == 0 || range.is_empty() || range.end > NUMBER_END {
                    return Err(Error::corrupt("a GTID set has an invalid interval"));
                }
                all.push((uuid, tag, range));
            }
        }
        input.finish()?;
        Ok(GtidSet::from_ranges(all))
    }

    fn from_ranges(mut all: Vec<(ServerUuid, Tag, Range<u64>)>) -> GtidSet {
        // Inserting in descending order would take quadratic time.
        all.sort_by_key(|(_, _, range)| range.start);
        let mut set = GtidSet::default();
        for (uuid, tag, range) in all {
            set.insert_range(uuid, tag, range);
        }
        set
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut previous = None;
        for (uuid, tag, ranges) in self.iter() {
            match previous.replace(uuid) {
                None => write!(f, "{uuid}")?,
                Some(previous) if previous != uuid => write!(f, ",\n{uuid}")?,
                Some(_) => {}
            }
            if !tag.is_empty() {
                write!(f, ":{tag}")?;
            }
            for range in ranges {
                match range.end - range.start {
                    1 => write!(f, ":{}", range.start)?,
                    _ => write!(f, ":{}-{}", range.start, range.end - 1)?,
                }
            }
        }
        Ok(())
    }
}

impl fmt::Debug for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.to_string())
    }
}

impl FromStr for GtidSet {
    type Err = Error;

    /// Parses `uuid:1-5:7:tag:1-3,uuid:9`. As in MySQL, the text may have white space, empty elements,
    /// overlapping intervals, and intervals that end before they start, which are empty.
    fn from_str(text: &str) -> Result<GtidSet> {
        let invalid = || Error::syntax("GTID set", text);
        let mut all = Vec::new();
        for element in text.split(',').filter(|element| !element.trim().is_empty()) {
            let mut parts = element.split(':').map(str::trim);
            let uuid = parts.next().unwrap_or_default().parse().map_err(|_| invalid())?;
            let mut tag = Tag::default();
            for part in parts {
                if !part.starts_with(|c: char| c.is_ascii_digit()) {
                    tag = part.parse().map_err(|_| invalid())?;
                    continue;
                }
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let (first, last) = parse_number(first).zip(parse_number(last)).ok_or_else(invalid)?;
                all.push((uuid, tag, first..last + 1));
            }
        }
        Ok(GtidSet::from_ranges(all))
    }
}
