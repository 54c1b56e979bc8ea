//! Versions and upgrades the format of all metadata in the store: schemas, settings, accounts, jobs, tasks
//! and every other row under `i/`. One format number covers them all. It is stored in the bootstrap row and
//! checked when a node starts.
//!
//! Adding a field with a default needs no new format, because rows without the field remain readable.
//! Changing a field's meaning does, and so does adding a job type that an older version would misread. Each
//! new format adds a step to `UPGRADES` that converts the rows of the previous format. Steps work on raw JSON
//! and bytes, because the older version's Rust types no longer exist.

mod collation_weights;
mod locks;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_store::format::Format;
use ilmenite_store::rows::ConditionalWrite;
use ilmenite_store::{CommitOptions, Precondition, StoreRef, Timestamp};

use crate::error::{Error, Result};
use crate::keys;

/// An upgrade step from one format to the next. A node may crash partway, and several nodes may run the step
/// concurrently. A step must therefore use transactions and leave already upgraded rows unchanged.
pub(crate) type Upgrade = for<'a> fn(&'a StoreRef) -> BoxFuture<'a, Result<()>>;

/// The steps that upgrade the metadata format, in order. The first converts format 1 to format 2.
pub(crate) const UPGRADES: &[Upgrade] = &[
    collation_weights::keep,
    locks::gather,
    exclude_older_nodes,
    exclude_older_nodes,
];

/// Upgrades to format 4 or 5 without changing any row. The new number only keeps older nodes out:
///
/// - Format 4 adds DDL job steps and dropped columns retained for undo, which they would misread or discard.
/// - Format 5 adds negative zeros, MySQL's rounding, the collation of table expressions, foreign keys between
///   different collations, and the byte order of `latin1_bin`. They would compute other keys for these.
fn exclude_older_nodes(_: &StoreRef) -> BoxFuture<'_, Result<()>> {
    Box::pin(async { Ok(()) })
}

/// Returns the format number that results from applying all `upgrades`.
pub(crate) const fn newest(upgrades: &[Upgrade]) -> u32 {
    1 + upgrades.len() as u32
}

/// Returns the store's format and the raw bootstrap row. Fails with the store's `NewerFormat` error if the
/// format is newer than `known`.
pub(crate) async fn known_at(store: &StoreRef, ts: Timestamp, known: u32) -> Result<(Format, Bytes)> {
    let raw = store.get(keys::BOOTSTRAP, ts).await?;
    let missing = "the bootstrap row, which records the catalog's format version, is missing";
    let raw = raw.ok_or_else(|| Error::Damaged(missing.into()))?;
    let found = Format::decode("the bootstrap row", &raw)?;
    found.check("the store", known)?;
    Ok((found, raw))
}

/// Upgrades the store to the newest format that this version supports. `running` lists the addresses of other
/// live nodes, which would misread upgraded rows.
///
/// Fails with `OlderNodes` if an upgrade is needed while such nodes run, or with the store's `NewerFormat`
/// error.
pub(crate) async fn upgrade(store: &StoreRef, upgrades: &[Upgrade], running: &[String]) -> Result<()> {
    let known = newest(upgrades);
    loop {
        let ts = store.timestamp().await?;
        let (found, raw) = known_at(store, ts, known).await?;
        let Some(step) = upgrades.get(found.version as usize - 1) else {
            return Ok(());
        };
        if !running.is_empty() {
            return Err(Error::OlderNodes {
                found: found.version,
                known,
                nodes: running.join(", "),
            });
        }
        let next = Format::of_this_program(found.version + 1);
        tracing::info!(
            from = found.version,
            to = next.version,
            "upgrading the store's metadata format"
        );
        step(store).await?;
        let mut change = ConditionalWrite::default();
        change.require(Precondition {
            key: keys::BOOTSTRAP.into(),
            value: Some(raw),
        });
        change.put(keys::BOOTSTRAP.into(), next.encode());
        // A failed precondition means that another node finished the same step. The loop rereads the format
        // either way.
        let _ = change.commit(store, CommitOptions::default()).await?;
    }
}
