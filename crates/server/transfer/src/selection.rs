//! Resolves the objects and the time that a BACKUP, RESTORE or EXPORT statement selects.

use ilmenite_alter::schema::default_sequences;
use ilmenite_backup::{BackupScope, Error as BackupError};
use ilmenite_catalog::{SchemaView, TableInfo};
use ilmenite_error::{Error, Result};
use ilmenite_parser::{BackupSelection, PointInTimeSpec, Transfer};
use ilmenite_session::SessionContext;
use ilmenite_session::backup_error::failed;
use ilmenite_store::Timestamp;
use ilmenite_types::{DateFlags, Time, TimeKind};

/// Converts a point in time to a timestamp. Returns `None` if no time is given or the latest one is
/// requested. Fails with error 1292 if the string is not a valid time.
pub(crate) async fn timestamp_of(
    ctx: &SessionContext,
    moment: &Option<PointInTimeSpec>,
) -> Result<Option<Timestamp>> {
    let millis = match moment {
        None | Some(PointInTimeSpec::Newest) => return Ok(None),
        Some(PointInTimeSpec::Timestamp(ts)) => return Ok(Some(Timestamp(*ts))),
        Some(PointInTimeSpec::SecondsAgo(seconds)) => {
            let now = ctx.engine.store.timestamp().await?;
            now.millis().saturating_sub(seconds.saturating_mul(1000))
        }
        Some(PointInTimeSpec::Time(text)) => {
            let parsed = Time::parse(text.as_bytes(), TimeKind::DateTime, 6, DateFlags::ZEROS).ok();
            let micros = parsed.filter(|parsed| !parsed.truncated).and_then(|parsed| {
                let offset = parsed
                    .offset_seconds
                    .and_then(|seconds| jiff::tz::Offset::from_seconds(seconds).ok());
                let zone = offset.map_or_else(|| ctx.vars.time_zone.clone(), jiff::tz::TimeZone::fixed);
                u64::try_from(parsed.time.to_unix_micros(&zone).ok()?).ok()
            });
            let millis = micros
                .map(|micros| micros / 1000)
                .filter(|millis| *millis < Timestamp::MAX.millis());
            millis.ok_or_else(|| Error::truncated_wrong_value("DATETIME", text))?
        }
    };
    // Use the last timestamp of that millisecond, so that all its commits are included.
    Ok(Some(Timestamp::from_millis(millis + 1).prev()))
}

/// Returns the snapshot timestamp for `moment`, or the current timestamp if no time is given. Fails if the
/// time is in the future.
pub(crate) async fn snapshot_of(
    ctx: &SessionContext,
    moment: &Option<PointInTimeSpec>,
    what: Transfer,
) -> Result<Timestamp> {
    let (named, now) = (
        timestamp_of(ctx, moment).await?,
        ctx.engine.store.timestamp().await?,
    );
    match named {
        Some(ts) if ts.millis() > now.millis() => Err(failed(
            ctx,
            what,
            BackupError::Refused("the snapshot time is in the future".into()),
        )),
        _ => Ok(now.min(named.unwrap_or(now))),
    }
}

/// Converts the statement's object list to a `BackupScope`. Names are lowercased, and table names are
/// qualified with their database.
pub(crate) fn scope(ctx: &SessionContext, of: &BackupSelection) -> Result<BackupScope> {
    Ok(match of {
        BackupSelection::Everything => BackupScope::Everything,
        BackupSelection::Databases(names) => {
            BackupScope::Databases(names.iter().map(|name| name.to_lowercase()).collect())
        }
        BackupSelection::Tables(tables) => {
            let whole = tables.iter().map(|table| {
                let database = ctx.database_of(table)?;
                Ok((database.to_lowercase(), table.name.to_lowercase()))
            });
            BackupScope::Tables(whole.collect::<Result<_>>()?)
        }
    })
}

/// Checks that all objects in the scope exist. Fails with error 1049 for a missing database and 1146 for a
/// missing table.
pub(crate) fn check_there(view: &SchemaView, scope: &BackupScope) -> Result<()> {
    match scope {
        BackupScope::Everything => Ok(()),
        BackupScope::Databases(names) => match names.iter().find(|name| view.schema(name).is_none()) {
            Some(name) => Err(Error::unknown_database(name)),
            None => Ok(()),
        },
        BackupScope::Tables(tables) => match tables.iter().find(|(d, t)| view.table(d, t).is_none()) {
            Some((database, table)) => Err(Error::no_such_table(database, table)),
            None => Ok(()),
        },
    }
}

/// Extends a scope of single tables by the sequences of their defaults. `find` looks up a table or sequence.
pub(crate) fn add_sequences<'a>(scope: &mut BackupScope, find: impl Fn(&str, &str) -> Option<&'a TableInfo>) {
    let BackupScope::Tables(names) = scope else {
        return;
    };
    let tables = Vec::from_iter(names.iter().filter_map(|(database, name)| find(database, name)));
    for sequence in tables
        .iter()
        .flat_map(|table| &table.columns)
        .flat_map(default_sequences)
    {
        let name = (sequence.schema.lower, sequence.table.lower);
        if find(&name.0, &name.1).is_some_and(|found| found.sequence.is_some()) && !names.contains(&name) {
            names.push(name);
        }
    }
}
