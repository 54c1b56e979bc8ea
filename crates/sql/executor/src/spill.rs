//! Spill files: temporary storage for rows that exceed a statement's memory quota.

use std::cell::Cell;
use std::io::{BufReader, BufWriter, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use ilmenite_base::memory::LARGE_VALUE_BYTES;
pub use ilmenite_store::SpillDir;
use ilmenite_store::SpillFile;
use ilmenite_types::{Datum, Decimal, Duration, Json, Time, TimeKind};

use crate::env::StatementEnv;
use crate::result::Row;
use ilmenite_error::{Error, Result};

pub(crate) const BUFFER_BYTES: usize = 256 << 10;

tokio::task_local! {
    static SPILLED_BYTES: Cell<u64>;
}

/// Runs `work` and also returns the total size of the spill files that it finished. Files counted by a nested
/// call are excluded.
pub(crate) async fn counting_spills<T>(work: impl Future<Output = T>) -> (T, u64) {
    let counted = async move {
        let done = work.await;
        (done, SPILLED_BYTES.with(Cell::get))
    };
    SPILLED_BYTES.scope(Cell::new(0), counted).await
}

/// Writes rows to a spill file. The file is unnamed, so it disappears when it is closed, even after a crash.
pub(crate) struct SpillWriter {
    file: BufWriter<SpillFile>,
    scratch: Vec<u8>,
    rows: u64,
    bytes: u64,
    longest: usize,
}

/// A finished spill file that can be read any number of times.
pub(crate) struct SpilledRows {
    file: Arc<SpillFile>,
    rows: u64,
    longest: usize,
}

/// Reads spilled rows in the order in which they were written.
pub(crate) struct SpillReader {
    file: BufReader<SpillFileCursor>,
    rows: u64,
    /// The encoded size of the file's longest row, in bytes.
    pub longest: usize,
    scratch: Vec<u8>,
}

/// One reader's position in a file that other readers may share.
struct SpillFileCursor {
    file: Arc<SpillFile>,
    at: u64,
}

impl Read for SpillFileCursor {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let read = self.file.read_at(into, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}

fn io_error(e: std::io::Error) -> Error {
    SpillFile::error(e).into()
}

fn damaged() -> Error {
    Error::bug("a temporary spill file is corrupt")
}

impl SpillWriter {
    /// Creates a file that the statement statistics report as a temporary table on disk.
    pub(crate) fn for_intermediate_result(env: &StatementEnv<'_>) -> Result<Self> {
        env.statement.note_spill();
        SpillWriter::new(env.spill_dir)
    }

    pub(crate) fn new(dir: &Arc<SpillDir>) -> Result<Self> {
        Ok(SpillWriter {
            file: BufWriter::with_capacity(BUFFER_BYTES, SpillFile::create(dir)?),
            scratch: Vec::new(),
            rows: 0,
            bytes: 0,
            longest: 0,
        })
    }

    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the number of bytes written, which is the offset of the next row.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn write(&mut self, row: &[Datum]) -> Result<()> {
        self.scratch.clear();
        for datum in row {
            encode(datum, &mut self.scratch)?;
        }
        self.file
            .write_all(&(row.len() as u32).to_le_bytes())
            .map_err(io_error)?;
        self.file
            .write_all(&(self.scratch.len() as u32).to_le_bytes())
            .map_err(io_error)?;
        self.file.write_all(&self.scratch).map_err(io_error)?;
        self.rows += 1;
        self.bytes += 8 + self.scratch.len() as u64;
        self.longest = self.longest.max(self.scratch.len());
        Ok(())
    }

    /// Finishes the file and returns a reader for a single pass over it.
    pub(crate) fn finish(self) -> Result<SpillReader> {
        Ok(self.keep()?.read())
    }

    pub(crate) fn keep(self) -> Result<SpilledRows> {
        let _if_anybody_counts = SPILLED_BYTES.try_with(|bytes| bytes.set(bytes.get() + self.bytes));
        let file = self.file.into_inner().map_err(|e| io_error(e.into_error()))?;
        Ok(SpilledRows {
            file: Arc::new(file),
            rows: self.rows,
            longest: self.longest,
        })
    }
}

impl SpilledRows {
    /// Returns a reader that starts at the first row.
    pub(crate) fn read(&self) -> SpillReader {
        self.read_from(0, self.rows)
    }

    /// Returns a reader for `rows` rows, starting at byte offset `at`.
    pub(crate) fn read_from(&self, at: u64, rows: u64) -> SpillReader {
        let place = SpillFileCursor {
            file: self.file.clone(),
            at,
        };
        SpillReader {
            file: BufReader::with_capacity(BUFFER_BYTES, place),
            rows,
            longest: self.longest,
            scratch: Vec::new(),
        }
    }
}

impl SpillReader {
    pub(crate) fn next(&mut self) -> Result<Option<Row>> {
        if self.rows == 0 {
            return Ok(None);
        }
        self.rows -= 1;
        let mut header = [0; 8];
        self.file.read_exact(&mut header).map_err(io_error)?;
        let number = |at: usize| {
            u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]) as usize
        };
        self.scratch.resize(number(4), 0);
        self.file.read_exact(&mut self.scratch).map_err(io_error)?;
        let bytes = match self.scratch.len() {
            0..LARGE_VALUE_BYTES => Bytes::copy_from_slice(&self.scratch),
            _ => std::mem::take(&mut self.scratch).into(),
        };
        let mut row = Vec::with_capacity(number(0));
        let mut at = 0;
        for _ in 0..number(0) {
            row.push(decode(&bytes, &mut at)?);
        }
        Ok(Some(row))
    }
}

/// Appends a value. A backfill stores its selected rows in this format, so it must stay readable.
pub(crate) fn encode(datum: &Datum, out: &mut Vec<u8>) -> Result<()> {
    let fixed = |tag: u8, bytes: [u8; 8], out: &mut Vec<u8>| {
        out.push(tag);
        out.extend_from_slice(&bytes);
    };
    let sized = |tag: u8, bytes: &[u8], out: &mut Vec<u8>| {
        out.push(tag);
        out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(bytes);
    };
    match datum {
        Datum::Null => out.push(0),
        Datum::Int(n) => fixed(1, n.to_le_bytes(), out),
        Datum::UInt(n) => fixed(2, n.to_le_bytes(), out),
        Datum::Float(f) => fixed(3, f64::from(*f).to_le_bytes(), out),
        Datum::Double(f) => fixed(4, f.to_le_bytes(), out),
        Datum::Decimal(d) => sized(5, d.to_string().as_bytes(), out),
        Datum::Bytes(bytes) => sized(6, bytes, out),
        Datum::Time(t) => {
            fixed(7, t.to_packed().to_le_bytes(), out);
            out.push(match t.kind() {
                TimeKind::Date => 0,
                TimeKind::DateTime => 1,
                TimeKind::Timestamp => 2 + u8::from(t.is_repeated()),
            });
            out.push(t.fsp());
        }
        Datum::Duration(d) => {
            fixed(8, d.micros().to_le_bytes(), out);
            out.push(d.fsp());
        }
        Datum::Enum(n) => fixed(9, n.to_le_bytes(), out),
        Datum::Set(n) => fixed(10, n.to_le_bytes(), out),
        Datum::Bit(n) => fixed(11, n.to_le_bytes(), out),
        Datum::Json(json) => sized(12, json.as_slice(), out),
    }
    Ok(())
}

pub(crate) fn decode(bytes: &Bytes, at: &mut usize) -> Result<Datum> {
    let mut take = |len: usize| -> Result<Bytes> {
        let end = at
            .checked_add(len)
            .filter(|end| *end <= bytes.len())
            .ok_or_else(damaged)?;
        let part = bytes.slice(*at..end);
        *at = end;
        Ok(part)
    };
    let tag = take(1)?[0];
    let number = |bytes: &[u8]| {
        bytes
            .first_chunk::<8>()
            .map(|b| u64::from_le_bytes(*b))
            .ok_or_else(damaged)
    };
    let mut sized = || -> Result<Bytes> {
        let len = take(4)?;
        let len = len
            .first_chunk::<4>()
            .map(|b| u32::from_le_bytes(*b))
            .ok_or_else(damaged)?;
        take(len as usize)
    };
    Ok(match tag {
        0 => Datum::Null,
        5 => {
            let text = sized()?;
            Datum::Decimal(Decimal::parse(
                std::str::from_utf8(&text).map_err(|_| damaged())?,
            )?)
        }
        6 => Datum::Bytes(sized()?),
        12 => Datum::Json(Json::from_bytes(sized()?)?),
        1 => Datum::Int(number(&take(8)?)? as i64),
        2 => Datum::UInt(number(&take(8)?)?),
        3 => Datum::Float(f64::from_bits(number(&take(8)?)?) as f32),
        4 => Datum::Double(f64::from_bits(number(&take(8)?)?)),
        7 => {
            let packed = number(&take(8)?)?;
            let rest = take(2)?;
            let kind = match rest[0] {
                0 => TimeKind::Date,
                1 => TimeKind::DateTime,
                2 | 3 => TimeKind::Timestamp,
                _ => return Err(damaged()),
            };
            Datum::Time(Time::from_packed(packed, kind, rest[1])?.repeated(rest[0] == 3))
        }
        8 => {
            let micros = number(&take(8)?)? as i64;
            Datum::Duration(Duration::from_micros(micros, take(1)?[0])?)
        }
        9 => Datum::Enum(number(&take(8)?)?),
        10 => Datum::Set(number(&take(8)?)?),
        11 => Datum::Bit(number(&take(8)?)?),
        _ => return Err(damaged()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Spills `rows` rows of 17 bytes each.
    fn spilled(dir: &Arc<SpillDir>, rows: i64) -> Result<SpillReader> {
        let mut writer = SpillWriter::new(dir)?;
        (0..rows).try_for_each(|n| writer.write(&[Datum::Int(n)]))?;
        writer.finish()
    }

    #[test]
    fn spill_files_count_against_a_shared_quota_until_dropped() {
        let dir = SpillDir::new(std::env::temp_dir(), Some(17 * 50_000), None);
        let first = spilled(&dir, 30_000).unwrap();
        for rows in [20_001, 100_000] {
            let refused = spilled(&dir, rows).err().unwrap();
            assert!(refused.message.contains("--tmp-storage-quota"), "{refused}");
        }
        assert!(spilled(&dir, 20_000).is_ok());
        drop(first);
        assert!(spilled(&dir, 50_000).is_ok());
        assert_eq!(dir.used_bytes(), 0);
    }

    #[test]
    fn stored_values_keep_their_format() {
        let time = Time::from_packed(0x19b2_8a00_0000_0007, TimeKind::DateTime, 6).unwrap();
        for (datum, stored) in [
            (Datum::Null, &b"\0"[..]),
            (Datum::Int(-2), b"\x01\xfe\xff\xff\xff\xff\xff\xff\xff"),
            (Datum::UInt(2), b"\x02\x02\0\0\0\0\0\0\0"),
            (Datum::Float(2.0), b"\x03\0\0\0\0\0\0\0\x40"),
            (Datum::Double(2.0), b"\x04\0\0\0\0\0\0\0\x40"),
            (
                Datum::Decimal(Decimal::parse("1.50").unwrap()),
                b"\x05\x04\0\0\x001.50",
            ),
            (Datum::Bytes("ab".into()), b"\x06\x02\0\0\0ab"),
            (Datum::Time(time), b"\x07\x07\0\0\0\0\x8a\xb2\x19\x01\x06"),
            (
                Datum::Duration(Duration::from_micros(3, 6).unwrap()),
                b"\x08\x03\0\0\0\0\0\0\0\x06",
            ),
            (Datum::Enum(4), b"\x09\x04\0\0\0\0\0\0\0"),
            (Datum::Set(5), b"\x0a\x05\0\0\0\0\0\0\0"),
            (Datum::Bit(6), b"\x0b\x06\0\0\0\0\0\0\0"),
            (
                Datum::Json(Json::from_bytes("\x04\x01".into()).unwrap()),
                b"\x0c\x02\0\0\0\x04\x01",
            ),
        ] {
            let mut encoded = Vec::new();
            encode(&datum, &mut encoded).unwrap();
            assert_eq!(encoded, stored, "{datum:?}");
            assert_eq!(decode(&encoded.into(), &mut 0).unwrap(), datum);
        }
    }

    #[test]
    fn spilling_does_not_use_the_disk_reserve_of_the_store() {
        let dir = SpillDir::new(std::env::temp_dir(), None, Some(u64::MAX));
        assert_eq!(spilled(&dir, 1).err().map(|refused| refused.code), Some(1021));
        assert_eq!(dir.used_bytes(), 0);
    }

    #[test]
    fn spilled_rows_round_trip() {
        let rows = vec![
            vec![
                Datum::Null,
                Datum::Int(-5),
                Datum::UInt(u64::MAX),
                Datum::Float(1.5),
                Datum::Double(-0.25),
            ],
            vec![
                Datum::Decimal(Decimal::parse("-123.4500").unwrap()),
                Datum::Bytes(Bytes::from_static(b"\0a")),
                Datum::Enum(3),
                Datum::Set(5),
                Datum::Bit(7),
                Datum::Duration(Duration::from_micros(-1_500_000, 3).unwrap()),
                Datum::Time(Time::zero(TimeKind::Timestamp, 6)),
            ],
            vec![],
        ];
        let mut writer = SpillWriter::new(&SpillDir::new(std::env::temp_dir(), None, None)).unwrap();
        for row in &rows {
            writer.write(row).unwrap();
        }
        assert_eq!(writer.rows(), 3);
        let written = writer.keep().unwrap();
        let (mut reader, mut other) = (written.read(), written.read());
        for row in rows {
            assert_eq!(reader.next().unwrap().as_ref(), Some(&row));
            assert_eq!(other.next().unwrap(), Some(row));
        }
        assert_eq!(reader.next().unwrap(), None);
    }
}
