//! The parameters of a restore, in a form that means the same in any session and at any time.

use ilmenite_backup::{BackupScope, Manifest};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{Backup, BackupSelection, Transfer};
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_store::Timestamp;
use serde::{Deserialize, Serialize};

use crate::selection::{scope, timestamp_of};
use crate::storage::{StorageAccess, open_storage};

#[derive(Serialize, Deserialize)]
pub(super) struct RestoreRequest {
    pub scope: BackupScope,
    pub to: Option<NewName>,
    /// The storage URI, including credentials.
    pub uri: String,
    pub point: RestorePoint,
    pub bytes_per_second: u64,
    pub concurrency: u32,
    pub checksum: bool,
    pub with_settings: Option<bool>,
    /// The client's connection, which SHOW RESTORES lists.
    pub connection: u64,
}

/// The name that the `TO` clause gives to the single restored object.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NewName {
    Database(String),
    Table { database: String, name: String },
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RestorePoint {
    /// The backup with exactly this snapshot.
    Backup(Timestamp),
    /// A time that a log covers, or the end of the log.
    Until(Option<Timestamp>),
}

impl RestoreRequest {
    /// Describes the objects under the names that they get.
    pub(super) fn target(&self) -> String {
        match &self.to {
            None => self.scope.to_string(),
            Some(NewName::Database(name)) => format!("DATABASE {}", name.to_lowercase()),
            Some(NewName::Table { database, name }) => {
                format!("TABLE {}.{}", database.to_lowercase(), name.to_lowercase())
            }
        }
    }

    pub(super) async fn new(ctx: &SessionContext, statement: &Backup) -> Result<RestoreRequest> {
        let scope = scope(ctx, &statement.of)?;
        let to = match (&statement.to, &statement.of) {
            (None, _) => None,
            (Some(to), BackupSelection::Tables(_)) => Some(NewName::Table {
                database: ctx.database_of(to)?.to_owned(),
                name: to.name.clone(),
            }),
            (Some(to), _) => Some(NewName::Database(to.name.clone())),
        };
        let storage = open_storage(ctx, &statement.uri, StorageAccess::Read, Error::restore_failed).await?;
        let point = if statement.until.is_some() {
            RestorePoint::Until(timestamp_of(ctx, &statement.until).await?)
        } else {
            // The backup is chosen now, because a newer one may arrive while the job waits.
            let at = timestamp_of(ctx, &statement.snapshot).await?;
            let manifest = Manifest::read(&storage, at, &ctx.statement.cancel).await;
            RestorePoint::Backup(
                manifest
                    .map_err(|error| failed(ctx, Transfer::Restore, error))?
                    .snapshot,
            )
        };
        Ok(RestoreRequest {
            scope,
            to,
            uri: statement.uri.clone(),
            point,
            bytes_per_second: statement.bytes_per_second,
            concurrency: statement.concurrency,
            checksum: statement.checksum,
            with_settings: statement.with_settings,
            connection: ctx.connection_id,
        })
    }
}
