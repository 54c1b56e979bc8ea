//! Stores the description of a migration's old server, which depends on the log until the migration ends.

use ilmenite_catalog::{Catalog, Meta, OwnerTerm, ReverseStream};
use ilmenite_error::{Error, Result};
use ilmenite_store::run_txn;

use crate::lifecycle::publish;

/// Changes the description, where `None` means that there is no reverse stream. Does nothing if the log is off.
/// With a `term`, the change commits only while this node is the DDL owner.
pub async fn update_reverse_stream(
    catalog: &Catalog,
    term: Option<&OwnerTerm>,
    change: impl FnOnce(&mut Option<Box<ReverseStream>>) + Clone + Send + Sync + 'static,
) -> Result<()> {
    let has_changed = run_txn(catalog.store(), catalog.commit_options()?, |txn| {
        let (change, guard) = (change.clone(), term.map(OwnerTerm::guard));
        Box::pin(async move {
            let Some(stored) = Meta::new(txn).read().binary_log().await? else {
                return Ok(false);
            };
            let mut info = stored.clone();
            change(&mut info.reverse_stream);
            if info == stored {
                return Ok(false);
            }
            if let Some(guard) = guard {
                txn.require(guard.key, guard.value);
            }
            Meta::new(txn).set_binary_log(Some(&info)).await?;
            Ok::<_, Error>(true)
        })
    })
    .await?;
    if has_changed {
        publish(catalog).await?;
    }
    Ok(())
}

/// Returns the number of the oldest file that the old server needs, or `u32::MAX` without a reverse stream.
pub(crate) async fn needed_file(catalog: &Catalog) -> Result<u32> {
    catalog.refresh().await?;
    Ok(catalog
        .view()
        .reverse_stream()
        .map_or(u32::MAX, |stream| stream.needed_file))
}

pub(crate) fn refusal(problem: &str) -> Error {
    Error::unsupported_ddl(ReverseStream::refusal(problem))
}
