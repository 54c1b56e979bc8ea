//! Validates fjall's journals before fjall recovers from them.
//!
//! fjall's recovery truncates a journal at the first unreadable batch and continues with the next file. That
//! is correct only for a torn write at the end of the last journal. Every earlier journal was synced
//! completely, and a synced batch cannot be torn. This module distinguishes a torn write from corruption
//! before any file is modified. To make that possible, each commit batch carries its own number and the
//! number of the newest batch that was synced when it was written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::layout;
use crate::map_io;
use ilmenite_store::{Error, Result};

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
const TRAILER: &[u8] = b"FJL\x03";

/// The metadata row in each commit batch: the batch's number, and the number of the newest synced batch at
/// that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchMark {
    pub number: u64,
    pub synced: u64,
}

impl BatchMark {
    /// The key of the row.
    pub const KEY: &[u8] = b"batch";

    pub fn encode(self) -> [u8; 16] {
        (u128::from(self.number) << 64 | u128::from(self.synced)).to_be_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let both = u128::from_be_bytes(bytes.try_into().ok()?);
        Some(BatchMark {
            number: (both >> 64) as u64,
            synced: both as u64,
        })
    }
}

pub(super) struct Batch {
    pub len: usize,
    pub mark: Option<BatchMark>,
}

fn take<'b>(bytes: &mut &'b [u8], n: usize) -> Option<&'b [u8]> {
    let (head, rest) = bytes.split_at_checked(n)?;
    *bytes = rest;
    Some(head)
}

fn take_u32(bytes: &mut &[u8]) -> Option<usize> {
    let raw = take(bytes, 4)?;
    Some(u32::from_le_bytes(raw.try_into().ok()?) as usize)
}

/// Parses the batch at the start of `bytes`. Returns `None` if the batch is incomplete or corrupt.
fn parse(bytes: &[u8]) -> Option<Batch> {
    parse_with(bytes, |_| ())
}

/// Parses a batch like `parse`, and calls `keyspace` with the keyspace id of each item.
pub(super) fn parse_with(bytes: &[u8], mut keyspace: impl FnMut(u64)) -> Option<Batch> {
    let mut rest = bytes;
    if take(&mut rest, 1)? != [START] {
        return None;
    }
    let items = take_u32(&mut rest)?;
    take(&mut rest, 8)?;
    let mut checksum = Xxh3::new();
    let mut mark = None;
    for _ in 0..items {
        let item = rest;
        match take(&mut rest, 1)? {
            [ITEM] => {
                take(&mut rest, 2)?;
                keyspace(u64::from_le_bytes(take(&mut rest, 8)?.try_into().ok()?));
                let key_len = u16::from_le_bytes(take(&mut rest, 2)?.try_into().ok()?);
                take_u32(&mut rest)?;
                let value_len = take_u32(&mut rest)?;
                let key = take(&mut rest, usize::from(key_len))?;
                let value = take(&mut rest, value_len)?;
                if key == BatchMark::KEY {
                    mark = BatchMark::decode(value);
                }
            }
            [CLEAR] => {
                take(&mut rest, 8)?;
            }
            _ => return None,
        }
        checksum.update(&item[..item.len() - rest.len()]);
    }
    if take(&mut rest, 1)? != [END] {
        return None;
    }
    let expected = u64::from_le_bytes(take(&mut rest, 8)?.try_into().ok()?);
    let intact = expected == checksum.digest() && take(&mut rest, TRAILER.len())? == TRAILER;
    intact.then_some(Batch {
        len: bytes.len() - rest.len(),
        mark,
    })
}

/// Searches `bytes` at every offset for the first intact batch that has a `BatchMark` (the row with the
/// batch's number), and returns that mark.
fn find_mark(bytes: &[u8]) -> Option<BatchMark> {
    let mut at = 0;
    while at < bytes.len() {
        match parse(&bytes[at..]) {
            Some(Batch { mark: Some(mark), .. }) => return Some(mark),
            Some(batch) => at += batch.len,
            None => at += 1,
        }
    }
    None
}

/// Returns the paths of the journal files, oldest first.
pub(super) fn list(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut journals = BTreeMap::<u64, PathBuf>::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        if file.extension().is_some_and(|e| e == layout::JOURNAL_EXTENSION) {
            let Some(number) = file.file_stem().and_then(|s| s.to_str()?.parse().ok()) else {
                let detail = format!("{} is not a valid journal file name", file.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, detail));
            };
            journals.insert(number, file);
        }
    }
    Ok(journals.into_values().collect())
}

/// Returns the number of keyspaces that have entries in sealed journals, which are all journals except the
/// newest.
pub(super) fn sealed_keyspaces(path: &Path) -> io::Result<usize> {
    let mut ids = BTreeSet::new();
    for file in list(path)?.iter().rev().skip(1) {
        whole_batches(file, |id| _ = ids.insert(id))?;
    }
    Ok(ids.len())
}

fn whole_batches(file: &Path, mut keyspace: impl FnMut(u64)) -> io::Result<Vec<u8>> {
    let (mut bytes, mut end) = (fs::read(file)?, 0);
    while let Some(batch) = parse_with(&bytes[end..], &mut keyspace) {
        end += batch.len;
    }
    bytes.truncate(end);
    Ok(bytes)
}

/// Merges the batches of all journals into the newest journal. The journals must have been validated. A crash
/// can leave some batches duplicated, which is harmless because replay is idempotent.
pub(super) fn join(path: &Path) -> io::Result<()> {
    let journals = list(path)?;
    let Some((newest, sealed @ [_, ..])) = journals.split_last() else {
        return Ok(());
    };
    let temporary = path.join("journal.new");
    let written = fs::File::create(&temporary).and_then(|mut joined| {
        for file in &journals {
            joined.write_all(&whole_batches(file, |_| ())?)?;
        }
        joined.sync_all()
    });
    // Remove the temporary file on failure, because it may have used up the free disk space.
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    fs::rename(temporary, newest)?;
    fs::File::open(path)?.sync_all()?;
    sealed.iter().try_for_each(fs::remove_file)
}

/// Checks all journals in `path` for corruption and missing batches. `watermark` is the number of a batch
/// that is known to be synced.
pub fn check(path: &Path, watermark: u64) -> Result<()> {
    let journals = list(path).map_err(|e| map_io(path, &e))?;
    let last_journal = journals.len().saturating_sub(1);
    let mut newest: Option<u64> = None;
    for (i, file) in journals.iter().enumerate() {
        let bytes = fs::read(file).map_err(|e| map_io(file, &e))?;
        let mut at = 0;
        while let Some(batch) = parse(&bytes[at..]) {
            at += batch.len;
            newest = batch.mark.map(|m| m.number).or(newest);
        }
        let rest = &bytes[at..];
        if rest.iter().all(|&b| b == 0) {
            continue;
        }
        if i < last_journal {
            return Err(damaged(
                file,
                format!(
                    "the journal is corrupt at byte {at}; this is not a torn write, because newer journals \
                     exist"
                ),
            ));
        }
        if let Some(mark) = find_mark(rest) {
            let before = newest.unwrap_or(mark.number.saturating_sub(2));
            if mark.synced > before {
                return Err(damaged(
                    file,
                    format!(
                        "the journal is corrupt at byte {at}, after commit batch {before}, although \
                         batches up to {} were synced",
                        mark.synced
                    ),
                ));
            }
        }
    }
    // If no batch in the journals has a batch number, all commit batches were flushed to SSTs. The newest
    // batch number is then read from the meta keyspace and checked after fjall has opened.
    match (newest, journals.last()) {
        (Some(newest), Some(file)) if newest < watermark => Err(damaged(
            file,
            format!(
                "the journal ends at commit batch {newest}, although batches up to {watermark} were synced"
            ),
        )),
        _ => Ok(()),
    }
}

fn damaged(file: &Path, detail: String) -> Error {
    Error::Damaged {
        path: file.display().to_string(),
        detail,
    }
}
