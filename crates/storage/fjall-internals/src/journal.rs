//! Validates and repairs fjall's journals before fjall recovers from them.
//!
//! fjall's recovery truncates a journal at the first unreadable batch and continues with the next file. That
//! is correct only for a torn write at the end of the last journal. Every earlier journal was synced
//! completely, and a synced batch cannot be torn. This module distinguishes a torn write from corruption
//! before any file is modified. To make that possible, each commit batch carries its own number and the
//! number of the newest batch that was synced when it was written.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::journal_witness::{self, JournalStart};
use super::layout;
use super::salvage::FlushedMetadata;
use crate::map_io;
use ilmenite_base::disk;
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
    /// The batch's sequence number, which its checksum does not cover.
    pub seqno: u64,
    pub mark: Option<BatchMark>,
    /// The value of the row `journal_witness::KEY`, if the batch writes it.
    witnesses: Option<Vec<u8>>,
}

/// One write of a batch.
pub(super) struct Item<'b> {
    pub keyspace: u64,
    pub key: &'b [u8],
    /// The stored bytes of the value, or `None` for a tombstone.
    pub value: Option<&'b [u8]>,
    /// The original length of the value, if it is compressed with LZ4.
    pub uncompressed_len: Option<usize>,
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

fn take_u64(bytes: &mut &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(take(bytes, 8)?.try_into().ok()?))
}

/// Parses the batch at the start of `bytes`. Returns `None` if the batch is incomplete or corrupt.
fn parse(bytes: &[u8]) -> Option<Batch> {
    parse_with(bytes, |_| ())
}

/// Parses a batch like `parse`, and calls `visit` with each item before the checksum is verified.
pub(super) fn parse_with<'b>(bytes: &'b [u8], mut visit: impl FnMut(Item<'b>)) -> Option<Batch> {
    let mut rest = bytes;
    if take(&mut rest, 1)? != [START] {
        return None;
    }
    let items = take_u32(&mut rest)?;
    let seqno = take_u64(&mut rest)?;
    let mut checksum = Xxh3::new();
    let (mut mark, mut witnesses) = (None, None);
    for _ in 0..items {
        let item = rest;
        match take(&mut rest, 1)? {
            [ITEM] => {
                let [value_type, compression] = take(&mut rest, 2)?.try_into().ok()?;
                let keyspace = take_u64(&mut rest)?;
                let key_len = u16::from_le_bytes(take(&mut rest, 2)?.try_into().ok()?);
                let original_len = take_u32(&mut rest)?;
                let value_len = take_u32(&mut rest)?;
                let key = take(&mut rest, usize::from(key_len))?;
                let value = take(&mut rest, value_len)?;
                if key == BatchMark::KEY {
                    mark = BatchMark::decode(value);
                } else if key == journal_witness::KEY {
                    witnesses = Some(value.to_vec());
                }
                visit(Item {
                    keyspace,
                    key,
                    value: (value_type == 0).then_some(value),
                    uncompressed_len: (compression != 0).then_some(original_len),
                });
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
    let expected = take_u64(&mut rest)?;
    let intact = expected == checksum.digest() && take(&mut rest, TRAILER.len())? == TRAILER;
    intact.then_some(Batch {
        len: bytes.len() - rest.len(),
        seqno,
        mark,
        witnesses,
    })
}

/// Searches `bytes` at every offset for intact batches, and returns them with their offsets.
pub(super) fn find_batches(bytes: &[u8]) -> Vec<(usize, Batch)> {
    let (mut at, mut batches) = (0, Vec::new());
    while let Some(skipped) = bytes[at..].iter().position(|byte| *byte == START) {
        let start = at + skipped;
        let batch = parse(&bytes[start..]);
        at = start + batch.as_ref().map_or(1, |batch| batch.len);
        batches.extend(batch.map(|batch| (start, batch)));
    }
    batches
}

fn find_marks(bytes: &[u8]) -> Vec<BatchMark> {
    let batches = find_batches(bytes).into_iter();
    batches.filter_map(|(_, batch)| batch.mark).collect()
}

/// Returns the paths of the journal files, oldest first.
pub(super) fn list(path: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(by_number(path)?.into_values().collect())
}

pub(super) fn by_number(path: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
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
    Ok(journals)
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
    while let Some(batch) = parse_with(&bytes[end..], |item| keyspace(item.keyspace)) {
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
    disk::sync_directory(path)?;
    sealed.iter().try_for_each(fs::remove_file)
}

/// Returns whether the journals contain more than the creation of a store writes, which ends with batch 1.
pub fn has_commits(path: &Path) -> io::Result<bool> {
    const CREATION_BYTES: usize = 2 << 10;
    for file in list(path)? {
        let bytes = fs::read(&file)?;
        if file.file_stem().is_some_and(|number| number != "0")
            || bytes.iter().skip(CREATION_BYTES).any(|byte| *byte != 0)
            || find_marks(&bytes).iter().any(|mark| mark.number > 1)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The part of the newest journal that is not known to be synced.
pub struct UnsyncedTail {
    file: PathBuf,
    start: u64,
    /// The intact batches from `start` on.
    batches: Vec<u8>,
    /// Whether the remains of further batches follow.
    is_torn: bool,
}

impl UnsyncedTail {
    /// Makes the intact batches durable, and discards the rest.
    ///
    /// The batches are written again, because Linux marks a page as clean even if its sync fails. A torn
    /// batch must go, because fjall refuses to open if only a page in its middle is missing.
    pub fn repair(self) -> Result<()> {
        let repaired = fs::File::options().write(true).open(&self.file).and_then(|file| {
            file.write_all_at(&self.batches, self.start)?;
            if self.is_torn {
                tracing::info!(file = %self.file.display(), "discarding the torn end of the journal");
                file.set_len(self.start + self.batches.len() as u64)?;
            }
            file.sync_all()
        });
        repaired.map_err(|e| map_io(&self.file, &e))
    }
}

/// Checks all journals in `path` for corruption and missing batches, and changes nothing. `watermark` is the
/// number of a batch that is known to be synced. `flushed` has the metadata that is in SSTs, if those are
/// readable. fjall deletes a journal only after its marks are flushed.
pub fn check(path: &Path, watermark: u64, flushed: Option<FlushedMetadata>) -> Result<UnsyncedTail> {
    let journals = by_number(path).map_err(|e| map_io(path, &e))?;
    let (mut starts, last_number) = (Vec::new(), journals.keys().last().copied().unwrap_or(0));
    let (flushed, mut witnesses) = flushed.map(|flushed| (flushed.batch, flushed.witnesses)).unzip();
    let (mut newest, mut tail): (Option<u64>, Option<UnsyncedTail>) = (None, None);
    for (number, file) in journals {
        if let Some(sealed) = tail.take().filter(|tail| tail.is_torn) {
            let at = sealed.start + sealed.batches.len() as u64;
            let detail = format!(
                "the journal is corrupt at byte {at}; this is not a torn write, because newer journals exist"
            );
            return Err(damaged(&sealed.file, detail));
        }
        let bytes = fs::read(&file).map_err(|e| map_io(&file, &e))?;
        let (mut at, mut synced_end) = (0, 0);
        while let Some(batch) = parse(&bytes[at..]) {
            if at == 0 {
                let seqno = batch.seqno;
                starts.push(JournalStart { number, seqno });
            }
            at += batch.len;
            witnesses = batch.witnesses.or(witnesses);
            if let Some((mark, flushed)) = batch.mark.zip(flushed)
                && let found = flushed.max(newest.unwrap_or(0))
                && mark.synced > found
            {
                let (first, last) = (found + 1, mark.synced);
                let detail = format!(
                    "commit batches {first} to {last} are missing; the previous journal was removed or truncated"
                );
                return Err(damaged(&file, detail));
            }
            newest = batch.mark.map(|m| m.number).or(newest);
            if batch.mark.is_some_and(|mark| mark.number <= watermark) {
                synced_end = at;
            }
        }
        let is_torn = bytes[at..].iter().any(|byte| *byte != 0);
        let later = if is_torn {
            find_marks(&bytes[at..])
        } else {
            Vec::new()
        };
        if let Some(first) = later.first() {
            let before = newest.unwrap_or(first.number.saturating_sub(1));
            let synced = later.iter().map(|mark| mark.synced).fold(watermark, u64::max);
            if synced > before {
                let detail = format!(
                    "the journal is corrupt at byte {at}, after commit batch {before}, although batches up to \
                     {synced} were synced"
                );
                return Err(damaged(&file, detail));
            }
        }
        tail = Some(UnsyncedTail {
            file,
            start: synced_end as u64,
            batches: bytes[synced_end..at].to_vec(),
            is_torn,
        });
    }
    let tail = tail.ok_or_else(|| damaged(path, "the data directory has no journal file (*.jnl)".into()))?;
    let witnesses = witnesses.unwrap_or_default();
    if let Some((file, _)) = journal_witness::find_gap(path, &witnesses, &starts, last_number)? {
        let detail = "writes that are in no SST are missing; the previous journal was removed or truncated";
        return Err(damaged(&file, detail.into()));
    }
    // If no batch in the journals has a batch number, all commit batches were flushed to SSTs. The newest
    // batch number is then read from the meta keyspace and checked after fjall has opened.
    match newest {
        Some(newest) if newest < watermark => Err(damaged(
            &tail.file,
            format!(
                "the journal ends at commit batch {newest}, although batches up to {watermark} were synced"
            ),
        )),
        _ => Ok(tail),
    }
}

fn damaged(file: &Path, detail: String) -> Error {
    Error::Damaged {
        path: file.display().to_string(),
        detail,
    }
}
