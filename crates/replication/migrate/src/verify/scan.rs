//! Compares chunks of rows by their hashes, and narrows a chunk that differs down to its rows.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_error::Result;

use super::layout::{BUCKETS, Layout};
use super::sides::{Cell, Rows, Side, Sides, text};
use super::suspect::{RowVersions, Suspect};
use crate::job::refused;
use crate::verify_cursor::ScanPosition;

const CHUNK_ROWS: u64 = 10_000;
/// The number of keys in one query.
const KEYS_PER_QUERY: usize = 250;
/// The number of rows that one query reads from hash buckets, unless a single bucket is larger.
const BUCKET_ROWS_PER_QUERY: u64 = 50_000;
const MAX_BUCKET_ROWS: u64 = 250_000;

/// The identity of a row: its location, and also its values if the table has no key.
type RowId = (Vec<String>, Vec<Cell>);
pub(super) type Suspects = BTreeMap<RowId, Suspect>;

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Digest {
    pub(super) rows: u64,
    pub(super) hash: u64,
}

impl Digest {
    fn of(row: &[Cell]) -> Result<Digest> {
        if row[1].is_none() && number(&row[0])? > 0 {
            return Err(refused("a server cannot compute SHA2 of the rows"));
        }
        Ok(Digest {
            rows: number(&row[0])?,
            hash: number(&row[1])?,
        })
    }

    fn of_result(rows: &Rows) -> Result<Digest> {
        Digest::of(
            rows.first()
                .ok_or_else(|| refused("a checksum query returned no row"))?,
        )
    }
}

/// Parses an integer, and keeps its low 64 bits. The sum of no rows is NULL, which counts as 0.
fn number(cell: &Cell) -> Result<u64> {
    match text(cell) {
        digits if digits.is_empty() => Ok(0),
        digits => digits
            .parse()
            .map(|number: u128| number as u64)
            .map_err(|_| refused(format!("a checksum query returned '{digits}'"))),
    }
}

/// Compares the chunk at `position`, and moves past it. Returns the digest of the source's rows.
pub(super) async fn next_chunk(
    sides: &mut Sides<'_>,
    layout: &Layout,
    position: &mut ScanPosition,
    suspects: &mut Suspects,
) -> Result<Digest> {
    let (digest, locations, next) = match &*position {
        ScanPosition::AfterKey(key) => compare_range(sides, layout, Some(key)).await?,
        ScanPosition::Bucket(first) => compare_buckets(sides, layout, *first).await?,
        _ if layout.has_key() => compare_range(sides, layout, None).await?,
        _ => compare_buckets(sides, layout, 0).await?,
    };
    for batch in batches(layout, &locations) {
        let rows = read_rows(sides, layout, &batch).await?;
        // A character that has no Unicode form was read as '?', so the key finds no row.
        let is_lost = |key: &&&Vec<String>| {
            key.iter()
                .any(|part| part.contains(['?', char::REPLACEMENT_CHARACTER]))
                && !rows.contains_key(&(key.to_vec(), Vec::new()))
        };
        if let Some(key) = batch.iter().find(is_lost) {
            return Err(refused(format!(
                "the row with the key ({}) differs, and its key has no exact Unicode form",
                key.join(", ")
            )));
        }
        for (id, (label, versions)) in rows {
            suspects.extend(Suspect::new(label, versions).map(|suspect| (id, suspect)));
        }
    }
    *position = next;
    Ok(digest)
}

/// The digest of a chunk on the source, the locations of its rows that may differ, and the next position.
type ChunkResult = (Digest, BTreeSet<Vec<String>>, ScanPosition);

async fn compare_range(
    sides: &mut Sides<'_>,
    layout: &Layout,
    after: Option<&[String]>,
) -> Result<ChunkResult> {
    let select_boundary = layout.select_boundary(&layout.key_range(after, None), CHUNK_ROWS);
    let mut boundary = sides.rows(Side::Source, &select_boundary).await?;
    let mut is_local_boundary = false;
    loop {
        let last = boundary.first().map(|row| layout.key_of(row));
        let range = layout.key_range(after, last.as_deref());
        let (source, local) = sides.both(|side| layout.select_digest(side, &range)).await?;
        let (source, local) = (Digest::of_result(&source)?, Digest::of_result(&local)?);
        if source.rows.max(local.rows) > 2 * CHUNK_ROWS {
            if is_local_boundary {
                return Err(refused("the two servers sort the table's key differently"));
            }
            // This server has many rows that the source lacks, and they would not fit into memory.
            boundary = sides.rows(Side::Local, &select_boundary).await?;
            is_local_boundary = true;
            continue;
        }
        let mut keys = BTreeSet::new();
        if source != local {
            let (source, local) = sides.both(|side| layout.select_hashes(side, &range)).await?;
            keys.extend(unmatched(&source, &local).map(|row| layout.key_of(row)));
        }
        return Ok((
            source,
            keys,
            last.map_or(ScanPosition::End, ScanPosition::AfterKey),
        ));
    }
}

/// Returns the rows that only one side has.
fn unmatched<'a>(source: &'a Rows, local: &'a Rows) -> impl Iterator<Item = &'a Vec<Cell>> {
    // Both sides usually return the rows in key order, so the equal rows at both ends need no lookup.
    let start = source.iter().zip(local).take_while(|(a, b)| a == b).count();
    let (source, local) = (&source[start..], &local[start..]);
    let end = source
        .iter()
        .rev()
        .zip(local.iter().rev())
        .take_while(|(a, b)| a == b)
        .count();
    let mut rows: std::collections::HashSet<_> = source[..source.len() - end].iter().collect();
    for row in &local[..local.len() - end] {
        if !rows.remove(row) {
            rows.insert(row);
        }
    }
    rows.into_iter()
}

/// Compares the buckets from `first` on, until those that differ have enough rows for one query.
async fn compare_buckets(sides: &mut Sides<'_>, layout: &Layout, first: u64) -> Result<ChunkResult> {
    let (source, local) = sides.both(|side| layout.select_bucket_digests(side)).await?;
    let by_bucket = |rows: Rows| -> Result<BTreeMap<u64, Digest>> {
        rows.iter()
            .map(|row| Ok((number(&row[2])?, Digest::of(row)?)))
            .collect()
    };
    let (source, local) = (by_bucket(source)?, by_bucket(local)?);
    let (mut total, mut differing, mut rows_to_read) = (Digest::default(), BTreeSet::new(), 0);
    for bucket in first..BUCKETS {
        if rows_to_read >= BUCKET_ROWS_PER_QUERY {
            return Ok((total, differing, ScanPosition::Bucket(bucket)));
        }
        let [theirs, ours] =
            [&source, &local].map(|digests| digests.get(&bucket).copied().unwrap_or_default());
        if theirs != ours {
            if theirs.rows.max(ours.rows) > MAX_BUCKET_ROWS {
                return Err(refused(
                    "the hashes differ, and the table is too large to compare without a primary key",
                ));
            }
            rows_to_read += theirs.rows.max(ours.rows);
            differing.insert(vec![bucket.to_string()]);
        }
        total = Digest {
            rows: total.rows + theirs.rows,
            hash: total.hash.wrapping_add(theirs.hash),
        };
    }
    Ok((total, differing, ScanPosition::End))
}

/// Groups locations into queries. A query for buckets scans the whole table, so its groups are larger.
fn batches<'a>(layout: &Layout, locations: &'a BTreeSet<Vec<String>>) -> Vec<Vec<&'a Vec<String>>> {
    let size = if layout.has_key() {
        KEYS_PER_QUERY
    } else {
        BUCKETS as usize
    };
    locations
        .iter()
        .collect::<Vec<_>>()
        .chunks(size)
        .map(<[_]>::to_vec)
        .collect()
}

/// Reads the rows at the given locations from both servers, and returns their labels and versions.
async fn read_rows(
    sides: &mut Sides<'_>,
    layout: &Layout,
    locations: &[&Vec<String>],
) -> Result<BTreeMap<RowId, (String, RowVersions)>> {
    let (source, local) = sides.both(|side| layout.select_values(side, locations)).await?;
    let mut found = BTreeMap::new();
    for (rows, is_local) in [(source, false), (local, true)] {
        for row in rows {
            let (location, label, mut values) = layout.split(&row);
            let identity = if layout.has_key() {
                Vec::new()
            } else {
                std::mem::take(&mut values)
            };
            let (_, versions) = found
                .entry((location, identity))
                .or_insert((label, RowVersions::default()));
            let version = if is_local {
                &mut versions.local
            } else {
                &mut versions.source
            };
            version.copies += 1;
            version.values = values;
        }
    }
    Ok(found)
}

/// Reads the suspects in the open snapshots, and removes those that this round clears.
pub(super) async fn read_again(
    sides: &mut Sides<'_>,
    layout: &Layout,
    suspects: &mut Suspects,
) -> Result<()> {
    let locations: BTreeSet<Vec<String>> = suspects.keys().map(|(location, _)| location.clone()).collect();
    let mut found = BTreeMap::new();
    for batch in batches(layout, &locations) {
        found.append(&mut read_rows(sides, layout, &batch).await?);
    }
    suspects.retain(|id, suspect| {
        let (_, versions) = found.remove(id).unwrap_or_default();
        match layout.has_key() {
            true => suspect.observe(versions, sides.primary),
            false => suspect.observe_copies(versions),
        }
    });
    Ok(())
}
