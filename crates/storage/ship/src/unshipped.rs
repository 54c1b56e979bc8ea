//! Opens a store without log shipping, and ends the shipping of a store.
//!
//! A store that ships or follows a log does not open without it, because a standby may take over meanwhile, and
//! because its commits would be missing from the archive.

use std::path::Path;

use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_objstore::ObjectStorage;

use crate::archive::{Archive, Segment};
use crate::blocking;
use crate::directory::{self, Demotion};
use crate::error::{Error, Result};
use crate::settings::ShipSettings;

/// Opens the store in `path` without a log. Fails with `Refused` if the store belongs to an archive.
pub async fn open_unshipped(path: &Path, mut options: EmbeddedOptions) -> Result<EmbeddedStore> {
    options.refuses_logged_store = directory::may_have_archive(path);
    let store = open_store(path, options, |archive| {
        format!(
            "{} ships its log to {archive}, or follows it; start with the same --ship-to as before, or end \
             log shipping with --ship off",
            path.display()
        )
    });
    let store = store.await?;
    directory::note_no_archive(path)?;
    Ok(store)
}

/// Opens a store. `refusal` returns the message for `EmbeddedOptions::refuses_logged_store`, from a description
/// of the store's archive.
pub(crate) async fn open_store(
    path: &Path,
    options: EmbeddedOptions,
    refusal: impl FnOnce(String) -> String,
) -> Result<EmbeddedStore> {
    let (directory, may_refuse) = (path.to_owned(), options.refuses_logged_store);
    match blocking(move || Ok(EmbeddedStore::open(directory, options)?)).await {
        Err(Error::Store(ilmenite_store::Error::Invalid(_))) if may_refuse => {
            let archive = directory::archive_location(path).unwrap_or_else(|| "an archive".into());
            Err(Error::Refused(refusal(archive)))
        }
        opened => opened,
    }
}

/// Separates the store from its archive, and opens it without a log. With `storage`, the store must have been that
/// archive's last leader, and gives up its lease there, so that no standby takes over automatically.
pub async fn end_shipping(
    path: &Path,
    options: EmbeddedOptions,
    storage: Option<&ObjectStorage>,
) -> Result<EmbeddedStore> {
    if !directory::may_have_archive(path) {
        return open_unshipped(path, options).await;
    }
    let mut leased = None;
    if let Some(archive) = storage.map(Archive::new)
        && let Some(last) = archive.last_segment().await?
    {
        if !directory::has_written(path, &last) {
            return Err(Error::Refused(format!(
                "another store leads the log at {}; to run {} as a separate database, omit --ship-to",
                archive.place(),
                path.display()
            )));
        }
        leased = Some((archive, last));
    }
    // Open the store first, because its lock shows that the leader has stopped.
    let directory = path.to_owned();
    let store = blocking(move || Ok(EmbeddedStore::open(directory, options)?)).await?;
    if let Some((archive, last)) = leased {
        give_up_lease(&archive, last).await?;
    }
    Demotion::clear(path)?;
    directory::note_no_archive(path)?;
    tracing::warn!("log shipping has ended; later commits are not archived, and reach no standby");
    Ok(store)
}

/// Appends an empty segment without a lease after `last`.
async fn give_up_lease(archive: &Archive, last: Segment) -> Result<()> {
    let segment = Segment {
        number: last.number + 1,
        from: last.to,
        lease_ms: None,
        handover: None,
        settings: Some(ShipSettings::recorded(Some(&last))),
        ..last
    };
    let object = Archive::encode_segment(&segment, &[])?;
    match archive.append(segment.number, object, false).await? {
        true => Ok(()),
        false => Err(Error::Fenced),
    }
}
