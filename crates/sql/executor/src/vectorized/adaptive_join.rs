//! Chooses at run time how to execute a join that was planned as an index join.
//!
//! The left rows are materialized first, if they need little memory, so their exact count is known. For few
//! left rows, the right rows are looked up in batches of thousands. For many left rows, the right table is
//! scanned in full and the matching rows are put in a hash table. Both strategies produce the same rows.

use std::sync::Arc;

use ilmenite_error::Result;
use ilmenite_expr::vectorized::Batch;
use ilmenite_expr::{Comparer, Expr};
use ilmenite_plan::{Join, TableScan};
use ilmenite_store::KeyRange;
use ilmenite_types::column::ChunkRowIndex;

use super::column_pruning::NeededSlots;
use super::join::{HashStep, JoinOutputSpec, add_keys, gathered, key_table};
use super::lookup::{LEFTS, LookupStep};
use super::materialize::{all_of, keep, retract_warnings, unless_too_large};
use super::runtime_filter::RuntimeFilter;
use super::scan::{TableSource, all};
use super::stream::{Pipeline, Source, Step};
use crate::runtime::{MemoryGuard, Runtime};

/// The join strategy is chosen at run time, by materializing the left side first, only if the estimated
/// number of left rows is in this range.
const KEPT_ROWS: std::ops::Range<f64> = 2.0..1_000_000.0;
/// An adaptive join may materialize at most `KEPT_BYTES` of one input, and at most `1 / KEPT_SHARE` of the
/// memory quota. The limits are low because the alternative, index lookups, needs almost no memory.
const KEPT_BYTES: u64 = 64 << 20;
const KEPT_SHARE: u64 = 8;
/// The number of morsels (units of parallel work) to split a small left input into, because each left row may
/// produce much work.
const SPREAD: usize = 8;
/// With fewer left rows than this, the join always uses index lookups, because they take no longer than
/// starting a scan of the right table.
const FEW_LOOKUPS: usize = 64;
/// For wide rows, scanning this many bytes costs about as much as scanning one row.
const ROW_BYTES: u64 = 256;

fn kept_bytes(rt: &Runtime<'_>) -> u64 {
    KEPT_BYTES.min(rt.env.statement.memory.quota_bytes() / KEPT_SHARE)
}

/// Appends the join to the `left` pipeline, as either index lookups or a hash join. The join produces only
/// the columns that later operators read. `filters` are the runtime filters for the right side.
pub(super) async fn joined(
    join: &Join,
    scan: &Arc<TableScan>,
    left: Pipeline,
    needed: NeededSlots,
    filters: &[RuntimeFilter],
    rt: &Runtime<'_>,
) -> Result<Pipeline> {
    let lookups = |needed: NeededSlots| Step::Lookup(Box::new(LookupStep::new(join, scan, needed, filters)));
    if !KEPT_ROWS.contains(&join.left.rows) {
        return Ok(left.then(lookups(needed)));
    }
    let warned = rt.eval.warnings.mark();
    let kept = all_of(left.clone(), kept_bytes(rt), rt).await;
    let Some((lefts, memory)) = unless_too_large(kept, rt)? else {
        retract_warnings(&warned, rt);
        return Ok(left.then(lookups(needed)));
    };
    drop(left);
    let lefts = evened(lefts);
    let warned = rt.eval.warnings.mark();
    let hashed = by_scan(join, scan, &lefts, &needed, filters, rt).await;
    let step = match unless_too_large(hashed, rt)?.flatten() {
        Some(step) => Step::Join(Box::new(step)),
        None => {
            retract_warnings(&warned, rt);
            lookups(needed)
        }
    };
    Ok(Pipeline::of_kept(lefts, Some(memory)).then(step))
}

/// Regroups the rows into batches of about equal size, so that each worker gets some and the tiny batches
/// left by a filter are combined.
fn evened(pieces: Vec<Batch>) -> Vec<Batch> {
    let count: usize = pieces.iter().map(|piece| piece.rows).sum();
    let most = count.div_ceil(SPREAD).clamp(1, *LEFTS.end());
    let (mut even, mut open, mut rows) = (Vec::new(), Vec::new(), 0);
    for piece in pieces {
        for part in all(piece.rows).chunks(most) {
            if rows + part.len() > most {
                even.push(concatenated(std::mem::take(&mut open)));
                rows = 0;
            }
            rows += part.len();
            open.push(piece.take(part));
        }
    }
    if rows > 0 {
        even.push(concatenated(open));
    }
    even
}

/// Concatenates the batches. `pieces` must not be empty.
fn concatenated(mut pieces: Vec<Batch>) -> Batch {
    if pieces.len() == 1 {
        return pieces.remove(0);
    }
    let mut places: Vec<ChunkRowIndex> = Vec::new();
    for (nth, piece) in pieces.iter().enumerate() {
        places.extend((0..piece.rows as u32).map(|row| (nth as u32, row)));
    }
    let columns = (0..pieces[0].columns.len()).map(|slot| gathered(&pieces, slot, &places));
    Batch {
        rows: places.len(),
        columns: columns.collect(),
    }
}

/// Scans the whole right table and builds a hash table of the rows that match a left row. Returns `None` if
/// lookups are cheaper or the scan has no equality keys.
async fn by_scan(
    join: &Join,
    scan: &TableScan,
    lefts: &[Batch],
    needed: &NeededSlots,
    filters: &[RuntimeFilter],
    rt: &Runtime<'_>,
) -> Result<Option<HashStep>> {
    let count: usize = lefts.iter().map(|piece| piece.rows).sum();
    let most_rows = scan.rows_for_lookups(count);
    let planned = scan.table_rows.unwrap_or(f64::INFINITY);
    if count < FEW_LOOKUPS || planned >= most_rows {
        return Ok(None);
    }
    let Some(keys) = scan.equalities() else {
        return Ok(None);
    };
    // Check the table's current size in the store, because the table may have grown since the plan was made.
    let (start, end) = ilmenite_codec::record_range(scan.table.id);
    let size = rt.view.store.approximate_size(&KeyRange::new(start, end)).await?;
    let (stored, bytes) = (size.keys, size.bytes);
    if stored.max(bytes / ROW_BYTES) as f64 >= most_rows {
        return Ok(None);
    }
    let whole = Arc::new(scan.whole(planned.max(stored as f64))?);
    let mut memory = MemoryGuard::new(rt);
    // Filter on the first join key column alone before filtering on the whole key, because that rejects most
    // non-matching rows before their other key columns are decoded.
    let mut bounding = vec![asked_for(&keys[..1], lefts, &mut memory, rt).await?];
    if keys.len() > 1 {
        bounding.push(asked_for(&keys, lefts, &mut memory, rt).await?);
    }
    let read = |later: &[Expr]| needed.clone().and(&join.conditions).and(later);
    let of_right = |later: &[Expr]| read(later).and(keys.iter().map(|(_, right, _)| right));
    let (source, later) = TableSource::joined(&whole, &join.right_slots, of_right);
    let source = source.filtered_by(filters, &join.right).bounded_by(bounding);
    let rights = Pipeline::of(Source::Table(Box::new(source))).counted_as(&join.right);
    let (pieces, kept) = all_of(rights, kept_bytes(rt), rt).await?;
    drop(memory);
    let needed = read(&later);
    HashStep::new(JoinOutputSpec::new(join, later, needed), &keys, pieces, kept, rt).map(Some)
}

/// Builds a runtime filter that passes the right rows whose `keys` equal those of some left row.
async fn asked_for(
    keys: &[(Expr, Expr, Comparer)],
    lefts: &[Batch],
    memory: &mut MemoryGuard,
    rt: &Runtime<'_>,
) -> Result<RuntimeFilter> {
    let mut table = key_table(keys);
    for piece in lefts {
        rt.env.statement.turn().await?;
        let before = table.memory_bytes();
        add_keys(&mut table, keys.iter().map(|(left, ..)| left), piece, &rt.eval)?;
        keep(memory, table.memory_bytes().saturating_sub(before) as u64, rt)?;
    }
    let mut slots = Vec::new();
    for (_, right, _) in keys {
        right.slots(&mut slots);
    }
    Ok(RuntimeFilter::of(slots, table))
}
