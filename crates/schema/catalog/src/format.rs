//! Checks the format of all metadata in the store, and upgrades that of releases before rolling upgrades. One number
//! covers schemas, settings, accounts, jobs, tasks and every other row under `i/`. It is stored in the bootstrap row.
//!
//! From `cluster_version::OLDEST` on, that number is the cluster version, which the `upgrade` module raises. A node
//! converts an older format at startup, with the steps in `UPGRADES`. They work on raw JSON and bytes, because the
//! older version's Rust types no longer exist.

mod collation_weights;
mod locks;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_store::cluster_version::{self, OLDEST, StandbyReports};
use ilmenite_store::format::Format;
use ilmenite_store::rows::ConditionalWrite;
use ilmenite_store::{CommitOptions, Precondition, StoreRef, Timestamp};

use crate::error::{Error, Result};
use crate::keys;

/// An upgrade step from one format to the next. A node may crash partway, and several nodes may run the step
/// concurrently. A step must therefore use transactions and leave already upgraded rows unchanged.
pub(crate) type Upgrade = for<'a> fn(&'a StoreRef) -> BoxFuture<'a, Result<()>>;

/// The steps that lead to the oldest cluster version, in order. The first converts format 1 to format 2.
pub(crate) const UPGRADES: &[Upgrade; OLDEST.number as usize - 1] = &[
    collation_weights::keep,
    locks::gather,
    exclude_older_nodes,
    exclude_older_nodes,
    exclude_older_nodes,
];

/// Upgrades to format 4, 5 or 6 without changing any row. The new number only keeps older nodes out:
///
/// - Format 4 adds DDL job steps and dropped columns retained for undo, which they would misread or discard.
/// - Format 5 adds negative zeros, MySQL's rounding, the collation of table expressions, foreign keys between
///   different collations, and the byte order of `latin1_bin`. They would compute other keys for these.
/// - Format 6 adds kinds of jobs, and rules that writers must apply to a column while it changes.
fn exclude_older_nodes(_: &StoreRef) -> BoxFuture<'_, Result<()>> {
    Box::pin(async { Ok(()) })
}

/// Returns the store's format and the raw bootstrap row. Fails with the store's `NewerFormat` error if this program
/// does not support the format.
pub(crate) async fn known_at(store: &StoreRef, ts: Timestamp) -> Result<(Format, Bytes)> {
    let raw = store.get(keys::BOOTSTRAP, ts).await?;
    let missing = "the bootstrap row, which records the catalog's format version, is missing";
    let raw = raw.ok_or_else(|| Error::Damaged(missing.into()))?;
    let found = Format::decode("the bootstrap row", &raw)?;
    found.check("the store", cluster_version::newest())?;
    Ok((found, raw))
}

/// Applies the steps that the store lacks. There is no way back from them, so the last one leads to the version of
/// a new store. `running` lists the addresses of other live nodes, which would misread upgraded rows.
///
/// Fails with `OlderNodes` if an upgrade is needed while such nodes run, or with the store's `NewerFormat`
/// error.
pub(crate) async fn upgrade(store: &StoreRef, upgrades: &[Upgrade], running: &[String]) -> Result<()> {
    loop {
        let ts = store.timestamp().await?;
        let (found, raw) = known_at(store, ts).await?;
        let Some(step) = upgrades.get(found.version as usize - 1) else {
            return Ok(());
        };
        if !running.is_empty() {
            return Err(Error::OlderNodes {
                found: found.version,
                known: cluster_version::newest(),
                nodes: running.join(", "),
            });
        }
        let next = Format::of_this_program(match found.version + 1 {
            next if next < OLDEST.number => next,
            _ => initial_version(store).await?,
        });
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

/// Returns the cluster version of a store that has no older version to go back to, after raising the store to it.
pub(crate) async fn initial_version(store: &StoreRef) -> Result<u32> {
    let (versions, own) = (
        store.cluster_versions(StandbyReports::Cached).await?,
        cluster_version::newest(),
    );
    let version = versions.map_or(own, |versions| versions.newest.min(own));
    store.raise_cluster_version(version).await?;
    Ok(version)
}
