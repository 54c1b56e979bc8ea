//! Pins protect the backups or log segments that a restore is reading from being deleted by the retention
//! policy.
//!
//! A pin is an object in the same storage location, because the restoring process and the deleting process
//! may share nothing else.

use std::time::Duration;

use ilmenite_base::{clock, rng};
use ilmenite_objstore::ObjectStorage;
use ilmenite_store::Timestamp;

use crate::archive::{Archive, Pin};
use crate::error::Result;

const PINS: &str = "pins";
const RENEWAL: Duration = Duration::from_secs(300);
/// A restore pin protects data from deletion while its last renewal is within this duration of the wall
/// clock. An abandoned pin therefore expires, and clock skew of almost this duration is tolerated.
const LIFE: Duration = Duration::from_secs(3600);
/// The timeout for deleting a restore's pin when the restore ends. It is short so that a restore that is
/// being killed is not delayed.
const PATIENCE: Duration = Duration::from_millis(500);

/// Runs `restore` while pinning the backup or base backup taken at `since`, and all later data. The restore
/// proceeds even if the pin cannot be written, for example with read-only credentials.
pub async fn pinned<T>(storage: &ObjectStorage, since: Timestamp, restore: impl Future<Output = T>) -> T {
    let (archive, name) = (Archive::new(storage), rng::hex_id());
    let renewing = async {
        loop {
            let renewed_ms = clock::wall_ms();
            if let Err(error) = archive.put_in(PINS, &name, &Pin { since, renewed_ms }).await {
                tracing::warn!(%error, "cannot write the restore pin, which marks a restore as in progress; the retention \
                     policy may delete the data being restored");
            }
            tokio::time::sleep(RENEWAL).await;
        }
    };
    let restored = tokio::select! {
        biased;
        never = renewing => never,
        restored = restore => restored,
    };
    // If the deletion fails, the pin expires later.
    drop(tokio::time::timeout(PATIENCE, archive.delete_in(PINS, &name)).await);
    restored
}

/// Returns the oldest timestamp that a running restore needs, or `Timestamp::MAX` if no restore is running.
/// Also deletes expired pins.
pub async fn pinned_since(storage: &ObjectStorage) -> Result<Timestamp> {
    let (archive, mut since) = (Archive::new(storage), Timestamp::MAX);
    for (name, pin) in archive.all_in::<Pin>(PINS).await? {
        match Duration::from_millis(clock::wall_ms().abs_diff(pin.renewed_ms)) < LIFE {
            true => since = since.min(pin.since),
            false => archive.delete_in(PINS, &name).await?,
        }
    }
    Ok(since)
}
