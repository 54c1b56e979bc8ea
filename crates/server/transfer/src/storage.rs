//! Opens object storage from a user-supplied URI, with access checks, and renews the credentials of imports.

use std::path::Path;

use ilmenite_alter::{DdlError, JobId};
use ilmenite_backup::log_archive::ArchiveState;
use ilmenite_error::{Error, Result};
use ilmenite_objstore::ObjectStorage;
use ilmenite_objstore::uri::{Scheme, StorageUri};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::archive_error;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageAccess {
    Read,
    /// Read and write access. All required operations are probed when the storage is opened.
    ReadAndWrite,
}

/// Opens the object storage at `uri` if the user may access it. `refused` converts a failure reason, which
/// contains no secrets, into an error.
pub async fn open_storage(
    ctx: &SessionContext,
    uri: &str,
    purpose: StorageAccess,
    refused: impl Fn(String) -> Error,
) -> Result<ObjectStorage> {
    let parsed = StorageUri::parse(uri).map_err(|e| refused(e.to_string()))?;
    let directory = (parsed.scheme == Scheme::File).then_some(&*parsed.prefix);
    for path in directory.into_iter().chain(parsed.get("credentials-file")) {
        ctx.check(Privilege::File, "", "")?;
        let (files, path) = (&ctx.engine.files, Path::new(path));
        let reads_own_log = purpose == StorageAccess::Read && files.shipped_log.as_deref() == Some(path);
        if let Some(why) = files.barred(path).filter(|_| !reads_own_log) {
            return Err(refused(why));
        }
    }
    let storage = match purpose == StorageAccess::Read || is_log_archive(ctx, &parsed).await? {
        true => ObjectStorage::open(&parsed),
        false => ObjectStorage::from_uri(uri),
    };
    let storage = storage.map_err(|e| refused(e.to_string()))?;
    if purpose == StorageAccess::ReadAndWrite {
        let probed = storage.probe(&ctx.statement.cancel).await;
        ctx.statement.check()?;
        probed.map_err(|e| refused(storage.scrub(&e.to_string())))?;
    }
    Ok(storage)
}

/// Returns whether the binary log is being archived to `uri`, whose directory must then not be created again.
async fn is_log_archive(ctx: &SessionContext, uri: &StorageUri) -> Result<bool> {
    let state = ArchiveState::read(&ctx.engine.store)
        .await
        .map_err(archive_error)?;
    Ok(state.is_some_and(|state| state.value.check_destination(uri.redacted()).is_ok()))
}

/// Executes `ADMIN ALTER DDL JOBS id SOURCE_URI = uri`.
pub async fn renew_source_credentials(ctx: &SessionContext, id: JobId, uri: &str) -> Result<()> {
    ctx.check(Privilege::File, "", "")?;
    if let Some(reason) = ilmenite_import::local_path(uri)?.and_then(|path| ctx.engine.files.barred(&path)) {
        return Err(DdlError::CannotAlter { id, reason }.into());
    }
    // Try the credentials first, because an import that is denied access rolls back and loses its work.
    let files = ilmenite_import::find_files(uri, &ctx.statement.cancel).await;
    ctx.statement.check()?;
    if files?.is_empty() {
        let reason = "SOURCE_URI matches no file".into();
        return Err(DdlError::CannotAlter { id, reason }.into());
    }
    Ok(ctx.engine.ddl.renew_source_credentials(id, uri).await?)
}
