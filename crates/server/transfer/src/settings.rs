//! Decides whether BACKUP and RESTORE include the *settings*: accounts, global variables and plan bindings.
//!
//! `WITH_SYS_TABLE` decides if it is given. Otherwise a backup of all databases includes them, and a restore of all
//! databases brings them back unless the server is in use.

use bytes::Bytes;
use ilmenite_auth::Account;
use ilmenite_backup::{BackupScope, Manifest};
use ilmenite_base::JsonCodec;
use ilmenite_catalog::{Settings, StoreDefaults};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{Backup, BackupSelection};
use ilmenite_plan::Privilege;
use ilmenite_session::SessionContext;
use serde::{Deserialize, Serialize};

use crate::result::warn;

/// Requires SUPER and CREATE USER, because settings contain password hashes and secret values.
fn check_privileges(ctx: &SessionContext) -> Result<()> {
    let mut needed = [Privilege::Super, Privilege::CreateUser].into_iter();
    needed
        .try_for_each(|privilege| ctx.check(privilege, "", ""))
        .map_err(|mut error| {
            error.message += "; to leave out accounts and settings, specify WITH_SYS_TABLE = FALSE";
            error
        })
}

pub(crate) fn are_backed_up(ctx: &SessionContext, backup: &Backup) -> Result<bool> {
    let is_included = backup
        .with_settings
        .unwrap_or(matches!(backup.of, BackupSelection::Everything));
    if is_included {
        check_privileges(ctx)?;
    }
    Ok(is_included)
}

/// The settings that a restore writes (`Some`) or removes (`None`).
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RestoredSettings(Vec<(Settings, Vec<SettingChange>)>);

type SettingChange = (String, Option<Bytes>);

/// Takes the settings out of `manifest`, and returns those to restore. `is_rolled_forward` is whether the tables
/// will be newer than the manifest.
pub(crate) async fn choose(
    ctx: &mut SessionContext,
    scope: &BackupScope,
    with_settings: Option<bool>,
    manifest: &mut Manifest,
    is_rolled_forward: bool,
) -> Result<RestoredSettings> {
    const ABSENT: &str = "the backup has no accounts, global variables or plan bindings";
    let (settings, is_explicit) = (std::mem::take(&mut manifest.settings), with_settings.is_some());
    if !with_settings.unwrap_or(*scope == BackupScope::Everything) {
        return Ok(RestoredSettings::default());
    }
    if !is_explicit && is_in_use(ctx) {
        if !settings.is_empty() {
            let message = "the backup's accounts, global variables and plan bindings were not restored, because \
                           this server already has tables or accounts; WITH_SYS_TABLE = TRUE restores them";
            warn(ctx, message.into());
        }
        return Ok(RestoredSettings::default());
    }
    check_privileges(ctx)?;
    if settings.is_empty() && is_explicit {
        return Err(Error::restore_failed(format!("{ABSENT}; omit WITH_SYS_TABLE")));
    } else if settings.is_empty() {
        warn(ctx, format!("{ABSENT}, so those of this server are unchanged"));
    } else if is_rolled_forward {
        let message = format!(
            "accounts, global variables and plan bindings are restored as of the backup at timestamp {}, because \
             the binary log does not record them",
            manifest.snapshot
        );
        warn(ctx, message);
    }
    let mut restored = RestoredSettings::default();
    for (of, values) in settings {
        let mut values = Vec::from_iter(values);
        if of == Settings::Variables {
            values.extend(StoreDefaults::missing_from(&values));
        }
        let mut changes = Vec::from_iter(values.into_iter().map(|(name, value)| (name, Some(value))));
        if of == Settings::Users {
            reconcile_root(ctx, &mut changes, is_explicit).await?;
        }
        restored.0.push((of, changes));
    }
    Ok(restored)
}

/// Returns whether the server has more than a new one: a table, a stored program, or an account other than `root`.
fn is_in_use(ctx: &SessionContext) -> bool {
    let view = ctx.engine.catalog.view();
    view.table_count() > 0
        || view
            .schemas()
            .any(|schema| view.programs(&schema.name.lower).next().is_some())
        || ctx.engine.accounts().iter().any(|account| account.user != "root")
}

/// Removes a `root` without a password that the backup lacks, because it would leave the restored data open. A
/// `root` that has got a password on this server is replaced only on request.
async fn reconcile_root(
    ctx: &mut SessionContext,
    changes: &mut Vec<SettingChange>,
    replaces: bool,
) -> Result<()> {
    for (name, stored) in ctx.engine.catalog.settings(Settings::Users).await? {
        let Some(root) = Account::from_json(&stored)
            .ok()
            .filter(|account| account.user == "root")
        else {
            continue;
        };
        match (
            changes.iter().position(|(other, _)| *other == name),
            root.credential.is_passwordless(),
        ) {
            (None, true) => changes.push((name, None)),
            (Some(at), false) if !replaces => {
                changes.remove(at);
                warn(
                    ctx,
                    format!("account {name} was not restored, because it has a password on this server"),
                );
            }
            _ => {}
        }
    }
    Ok(())
}

impl RestoredSettings {
    /// Replaces the settings of the same names.
    pub(crate) async fn store(&self, ctx: &mut SessionContext) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        for (of, changes) in &self.0 {
            ctx.engine.catalog.put_settings(*of, changes.clone()).await?;
        }
        ctx.spread_settings().await
    }
}
