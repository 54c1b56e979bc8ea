//! The keys of migration jobs in the store, and reads of their rows.

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_catalog::Catalog;
use ilmenite_error::{Error, Result};
use ilmenite_session::NodeServices;
use ilmenite_session::secrets::{self, SealedSecret, SecretKind};
use ilmenite_store::rows::{self, RowError, StoredMetadataRow};
use ilmenite_store::{Check, CommitOptions, KeyRange, ScanOptions, StoreRef, Transaction, TxnMode, run_txn};

use crate::job::{MigrationJob, Phase, refused};
use crate::object::{ACCOUNT, MigrationObject, VIEW};
use crate::source_server::has_password;

const JOBS: &str = "i/migration/job/";

pub(crate) const URLS: SecretKind = SecretKind {
    name: "migration",
    stored: stored_urls,
};

pub(crate) fn job_key(id: u64) -> Bytes {
    format!("{JOBS}{id:020}").into()
}

/// Returns the key of the source's URL, which is deleted when the job ends.
pub(crate) fn url_key(id: u64) -> Bytes {
    format!("i/migration/url/{id:020}").into()
}

fn objects_prefix(id: u64) -> String {
    format!("i/migration/object/{id:020}/")
}

/// Returns the key of an object. The keys sort in the order in which the job creates the objects.
pub(crate) fn object_key(id: u64, object: &MigrationObject) -> Bytes {
    let rank = match object.kind.as_str() {
        ACCOUNT => 0,
        VIEW => 2,
        _ => 1,
    };
    let (database, name) = (&object.name.database, &object.name.name);
    format!("{}{rank}{database}\0{name}\0{}", objects_prefix(id), object.kind).into()
}

fn row_error(error: RowError) -> Error {
    ilmenite_catalog::Error::from(error).into()
}

/// Returns all jobs, oldest first.
pub(crate) async fn jobs(store: &StoreRef) -> Result<Vec<StoredMetadataRow<MigrationJob>>> {
    let range = KeyRange::prefix(JOBS.as_bytes());
    rows::scan(store, range, ScanOptions::default())
        .await
        .map_err(row_error)
}

/// Ends the unfinished jobs of a store that has been restored from another cluster's log, because the
/// original may still be running them against the same source. Nothing is sent to the source.
pub async fn end_after_restore(store: &StoreRef) -> Result<()> {
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await?;
    for row in jobs(store).await? {
        let mut job = row.value;
        if !job.phase.is_final() {
            let state = job.state();
            job.enter(Phase::Failed);
            job.error = Some(format!(
                "the store was restored from a log while the migration was in the state '{state}'; the \
                 source was not changed, and the copy may be incomplete"
            ));
            txn.put(row.key, rows::encode(&job)?, Check::Unchanged)?;
            txn.delete(url_key(job.id), Check::None)?;
        }
    }
    txn.commit(CommitOptions::default()).await?;
    Ok(())
}

pub(crate) async fn job(store: &StoreRef, id: u64) -> Result<StoredMetadataRow<MigrationJob>> {
    let row = rows::read(store, job_key(id)).await.map_err(row_error)?;
    row.ok_or_else(|| no_such_job(id))
}

pub(crate) fn no_such_job(id: u64) -> Error {
    refused(format!(
        "migration {id} does not exist; see ADMIN SHOW MIGRATIONS"
    ))
}

/// Returns the source's URL, or `None` if its key is lost.
pub(crate) async fn url(services: &NodeServices, id: u64) -> Result<Option<String>> {
    let url = services.store.newest(&url_key(id)).await?;
    let url = url.ok_or_else(|| refused(format!("migration {id} has ended")))?;
    let url = String::from_utf8_lossy(&url).into_owned();
    match secrets::is_sealed(&url) || has_password(&url) {
        true => secrets::reveal(services, &url).await,
        false => Ok(Some(url)),
    }
}

/// Encrypts the URLs whose passwords an earlier release has stored in clear. Call it before any job runs.
pub async fn seal_stored_urls(services: &NodeServices) -> Result<()> {
    let is_in_clear = |url: &str| !secrets::is_sealed(url) && has_password(url);
    for id in jobs(&services.store).await?.iter().map(|row| row.value.id) {
        let stored = services.store.newest(&url_key(id)).await?;
        let Some(stored) = stored.filter(|url| is_in_clear(&String::from_utf8_lossy(url))) else {
            continue;
        };
        let sealed = URLS.seal(services, &String::from_utf8_lossy(&stored))?;
        run_txn(&services.store, services.catalog.commit_options()?, |txn| {
            let (stored, text) = (stored.clone(), sealed.text.clone());
            Box::pin(async move {
                // Another node may have been faster.
                if txn.get(&url_key(id)).await? == Some(stored) {
                    txn.put(url_key(id), text, Check::Unchanged)?;
                    Catalog::touch_settings(txn)?;
                }
                Ok::<_, Error>(())
            })
        })
        .await?;
    }
    Ok(())
}

/// Stores the source's URL, encrypted if it has a password. The result must be retained until `txn` has
/// committed.
pub(crate) fn put_url(
    services: &NodeServices,
    txn: &mut Transaction,
    id: u64,
    url: &str,
) -> Result<Option<SealedSecret>> {
    let sealed = has_password(url).then(|| URLS.seal(services, url)).transpose()?;
    let text = sealed.as_ref().map_or(url, |sealed| &sealed.text);
    txn.put(url_key(id), text.to_owned(), Check::None)?;
    Ok(sealed)
}

fn stored_urls(store: &StoreRef) -> BoxFuture<'_, Result<Vec<String>>> {
    Box::pin(async move {
        let mut urls = Vec::new();
        for row in jobs(store).await? {
            if !row.value.phase.is_final() {
                let url = store.newest(&url_key(row.value.id)).await?;
                urls.extend(url.map(|url| String::from_utf8_lossy(&url).into_owned()));
            }
        }
        Ok(urls)
    })
}

pub(crate) async fn objects(store: &StoreRef, id: u64) -> Result<Vec<MigrationObject>> {
    let range = KeyRange::prefix(objects_prefix(id).as_bytes());
    let rows = rows::scan(store, range, ScanOptions::default()).await;
    Ok(rows
        .map_err(row_error)?
        .into_iter()
        .map(|row| row.value)
        .collect())
}
