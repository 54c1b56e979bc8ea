//! A restore tells whoever deletes what is old, in a place of logs or of backups, that it still reads: by an object there, since the
//! two may have nothing else in common.

use std::time::Duration;

use ilmenite_base::{clock, rng};
use ilmenite_sort::ObjectStorage;
use ilmenite_store::Timestamp;

use crate::archive::{Archive, Pin};
use crate::error::Result;

const RENEWAL: Duration = Duration::from_secs(300);
/// A pin counts while the time of day is so near to that of its renewal: one that is left behind holds no longer, and clocks may differ
/// by almost as much.
const LIFE: Duration = Duration::from_secs(3600);
/// With deleting one: the restore may have been killed.
const PATIENCE: Duration = Duration::from_millis(500);

/// As long as `restore` takes, the backup or the base of `since` is kept in the place, with all that follows it. A place that takes
/// no pin is read all the same.
pub async fn pinned<T>(storage: &ObjectStorage, since: Timestamp, restore: impl Future<Output = T>) -> T {
    let (archive, name) = (Archive::new(storage), rng::hex_id());
    let renewing = async {
        loop {
            let renewed_ms = clock::wall_ms();
            if let Err(error) = archive.put_pin(&name, &Pin { since, renewed_ms }).await {
                tracing::warn!(%error, "nothing keeps what is being restored from being deleted for its age");
            }
            tokio::time::sleep(RENEWAL).await;
        }
    };
    let restored = tokio::select! {
        biased;
        never = renewing => never,
        restored = restore => restored,
    };
    // Or it runs out.
    drop(tokio::time::timeout(PATIENCE, archive.delete_pin(&name)).await);
    restored
}

/// From when on restores need what the place has; `Timestamp::MAX`: none runs. Deletes pins that have run out.
pub async fn pinned_since(storage: &ObjectStorage) -> Result<Timestamp> {
    let (archive, mut since) = (Archive::new(storage), Timestamp::MAX);
    for (name, pin) in archive.pins().await? {
        match Duration::from_millis(clock::wall_ms().abs_diff(pin.renewed_ms)) < LIFE {
            true => since = since.min(pin.since),
            false => archive.delete_pin(&name).await?,
        }
    }
    Ok(since)
}
