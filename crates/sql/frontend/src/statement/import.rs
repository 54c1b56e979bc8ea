//! Converts files into rows for IMPORT INTO. The conversion is the same as for LOAD DATA, but it can run on
//! any node and at any time that the import task requires.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use ilmenite_alter::{ImportInto, JobWarning};
use ilmenite_auth::UserPrivileges;
use ilmenite_base::ErrorClass;
use ilmenite_ddl::{ImportDiagnostics, ImportFileReader, ImportRowSample, ImportRowSink};
use ilmenite_error::{Error, Result};
use ilmenite_executor::{Format, StoredRows};
use ilmenite_parser::{DataFormat, LoadData, LoadTarget};
use ilmenite_session::statement::{StatementTables, eval_context};
use ilmenite_session::{NodeServices, SessionContext, definer_privileges};
use ilmenite_store::KvBatch;
use ilmenite_vars::Scope;
use serde::{Deserialize, Serialize};

use super::load::{gives_numbers, plan, tables_of};
use super::records::{RecordChunk, Records};

/// The session variables that affect how a file's text is converted to values.
const VARIABLES: &[&str] = &[
    "auto_increment_increment",
    "auto_increment_offset",
    "block_encryption_mode",
    "character_set_client",
    "character_set_connection",
    "collation_connection",
    "default_collation_for_utf8mb4",
    "default_week_format",
    "div_precision_increment",
    "group_concat_max_len",
    "max_allowed_packet",
    "sql_mode",
];

/// The number of bytes examined around each point at which a file is to be split. Up to `WINDOWS_AT_ONCE`
/// points are examined concurrently.
const WINDOW_BYTES: u64 = 256 << 10;
const WINDOWS_AT_ONCE: usize = 16;

/// The number of chunks of the first file that are checked before a job is created. Two chunks are enough to
/// reach the end of a small file.
const FIRST_PIECES: usize = 2;

/// Specifies which rows of a file to convert, and where to send them.
pub(crate) enum ImportRowRequest<'a> {
    All(&'a mut dyn ImportRowSink),
    /// Converts only the first rows, as a preview, and stores them in `kept`. Rows that take values from a
    /// sequence are not stored, because the real import will get different values. Such rows are converted
    /// only if `may_use_up` allows consuming sequence values.
    First {
        kept: &'a mut ImportRowSample,
        may_use_up: bool,
    },
}

/// The settings for reading an import's files, as stored in the job.
#[derive(Serialize, Deserialize)]
pub(crate) struct ImportReadSettings {
    load: LoadData,
    variables: Vec<(String, String)>,
    #[serde(default)]
    format: DataFormat,
    /// The values of USER(), CURRENT_USER() and CURRENT_ROLE().
    #[serde(default)]
    users: [String; 3],
}

impl ImportReadSettings {
    /// Captures the session's settings for an import. `load` must include its database and omit the URI,
    /// which can contain secrets. `time_zone` must have the same meaning on all nodes.
    pub(crate) fn of(
        ctx: &SessionContext,
        load: LoadData,
        format: DataFormat,
        time_zone: &str,
    ) -> Result<ImportReadSettings> {
        let value = |name: &&str| {
            Ok((
                (*name).to_owned(),
                ctx.variable(name, Scope::Session)?.to_string(),
            ))
        };
        let mut variables = VARIABLES.iter().map(value).collect::<Result<Vec<_>>>()?;
        let now_micros = ctx.now().as_microsecond();
        let now = format!("{}.{:06}", now_micros / 1_000_000, now_micros % 1_000_000);
        variables.push(("timestamp".into(), now));
        variables.push(("time_zone".into(), time_zone.into()));
        Ok(ImportReadSettings {
            load,
            variables,
            format,
            users: [&ctx.users.user, &ctx.users.account, &ctx.users.roles].map(String::clone),
        })
    }
}

/// Returns the import's target table, which may be a table that the import has yet to create.
async fn target_of(ctx: &SessionContext, import: &ImportInto, load: &LoadData) -> Result<StatementTables> {
    let Some(created) = import.creates.as_deref() else {
        return tables_of(ctx, load, false).await;
    };
    let mut tables = StatementTables::default();
    tables.put_new(&import.table.schema.original, Arc::new(created.clone()));
    Ok(tables)
}

/// Validates an import before a job is created for it, and splits its files into parts of about `part_bytes`
/// where the format allows.
pub(crate) async fn prepare_import(
    ctx: &SessionContext,
    import: &mut ImportInto,
    reading: &ImportReadSettings,
    part_bytes: Option<u64>,
) -> Result<()> {
    let (load, cancel) = (&reading.load, &ctx.statement.cancel);
    let (tables, eval) = (target_of(ctx, import, load).await?, eval_context(ctx, true, &[]));
    let (plan, _) = plan(ctx, load, &tables, &eval, ctx.engine.store.timestamp().await?)?;
    let format = Format::for_plan(load, &plan)?;
    // Files are not split if the statement skips more than one leading line, because those lines might extend
    // into the file's second part.
    let part_bytes = part_bytes.filter(|_| reading.format != DataFormat::Sql && load.ignore_lines <= 1);
    let part_bytes = part_bytes.unwrap_or(u64::MAX);
    let divided = import.files.iter_mut();
    for file in divided.filter(|file| file.bytes > part_bytes && file.packing().1.is_none()) {
        let (bytes, parts) = (file.bytes, file.bytes.div_ceil(part_bytes));
        let places = (1..parts).map(|part| bytes / parts * part);
        if reading.format == DataFormat::Parquet {
            // A Parquet file can be split at any byte offset, because each part reads the row groups that
            // start within its byte range.
            file.divisions = places.collect();
            continue;
        }
        let text = ImportFileReader::open(&import.uri, file, 0..bytes, cancel).await?;
        let windows = places
            .map(|at| text.reader()(at..bytes.min(at + WINDOW_BYTES)))
            .collect::<Vec<_>>();
        let mut windows = stream::iter(windows).buffered(WINDOWS_AT_ONCE);
        for at in (1..parts).map(|part| bytes / parts * part) {
            let start = windows
                .try_next()
                .await?
                .and_then(|window| format.divide(&plan, &window));
            let start = start.map(|start| at + start as u64);
            file.divisions
                .extend(start.filter(|start| file.divisions.last().is_none_or(|last| last < start)));
        }
    }
    Ok(())
}

/// Converts and returns the first rows of a prepared import, and fails if they are invalid. `may_use_up`
/// allows consuming sequence values.
pub(crate) async fn first_rows(
    ctx: &SessionContext,
    import: &ImportInto,
    may_use_up: bool,
) -> Result<ImportRowSample> {
    let mut first = ImportRowSample::default();
    if let Some(file) = import.first_file() {
        let text = ImportFileReader::open(&import.uri, file, 0..file.bytes, &ctx.statement.cancel).await?;
        let wanted = ImportRowRequest::First {
            kept: &mut first,
            may_use_up,
        };
        Box::pin(make_rows(&ctx.engine, import, text, wanted)).await?;
    }
    Ok(first)
}

/// An internal session for converting rows. Named locks taken by its expressions are released when it is
/// dropped, even if the conversion is cancelled.
struct ImportSession(SessionContext);

impl Drop for ImportSession {
    fn drop(&mut self) {
        self.0.engine.user_locks.abandon_all(self.0.connection_id);
    }
}

/// Converts a part of a file into rows, in a separate internal session.
pub(crate) async fn make_rows(
    engine: &Arc<NodeServices>,
    import: &ImportInto,
    text: ImportFileReader,
    wanted: ImportRowRequest<'_>,
) -> Result<ImportDiagnostics> {
    let reading = ImportReadSettings::deserialize(&import.reading);
    let reading = reading.map_err(|error| {
        Error::other(
            ErrorClass::Permanent,
            format!("the stored settings of the import job are corrupt: {error}"),
        )
    })?;
    let mut session = ImportSession(SessionContext::internal(engine));
    let ImportSession(ctx) = &mut session;
    for (name, value) in &reading.variables {
        ctx.vars.set_by_name(name, value);
    }
    // Access sequences with the privileges of the user who submitted the import. Other privileges were
    // checked at submission, but sequence privileges are checked only when a value is taken.
    let (user, host) = reading.users[1].rsplit_once('@').unwrap_or_default();
    let rights = definer_privileges(engine, user, host).unwrap_or_else(UserPrivileges::none);
    ctx.sequences.act_as(Arc::new(rights));
    ctx.database = Some(import.table.schema.original.clone());
    let place = match text.part().start {
        0 => format!("file '{}'", text.file().name),
        start => format!(
            "the part of file '{}' that starts at byte {start}",
            text.file().name
        ),
    };
    let made = make(ctx, import, reading, text, wanted).await;
    ctx.release_user_locks().await;
    ctx.txn.rollback().await?;
    let mut remarks = made.map_err(|mut error| {
        if error.class() == ErrorClass::User && error.code != ilmenite_error::code::import_cannot_read {
            error.message = format!("{}, in {place}", error.message);
        }
        error
    })?;
    for warning in &mut remarks.warnings {
        warning.message = format!("{}, in {place}", warning.message);
    }
    Ok(remarks)
}

/// Applies the column list, time zone and handling of zero values that an SQL dump's header declares to the
/// session and to `load`. Also disables the skipping of leading lines unless this part is the start of the
/// file.
fn heed(ctx: &mut SessionContext, load: &mut LoadData, records: &Records) -> Result<()> {
    if records.text.part().start > 0 {
        load.ignore_lines = 0;
    }
    let Some(heading) = records.heading() else {
        return Ok(());
    };
    if load.columns.is_empty() {
        load.columns = heading.columns.iter().cloned().map(LoadTarget::Column).collect();
    }
    if let Some(zone) = &heading.time_zone {
        let unknown = || records.text.cannot_read(format!("unknown time zone '{zone}'"));
        ilmenite_types::time_zone(zone).ok_or_else(unknown)?;
        ctx.vars.set_by_name("time_zone", zone);
    }
    // A dump must be restored exactly, including zero AUTO_INCREMENT values and zero dates.
    if heading.keeps_zero {
        let mode = ctx.variable("sql_mode", Scope::Session)?.to_string();
        let kept = mode
            .split(',')
            .filter(|mode| !["", "NO_ZERO_DATE", "NO_ZERO_IN_DATE", "TRADITIONAL"].contains(mode));
        let mode: Vec<&str> = kept.chain(["NO_AUTO_VALUE_ON_ZERO"]).collect();
        ctx.vars.set_by_name("sql_mode", &mode.join(","));
    }
    Ok(())
}

async fn make(
    ctx: &mut SessionContext,
    import: &ImportInto,
    reading: ImportReadSettings,
    text: ImportFileReader,
    mut wanted: ImportRowRequest<'_>,
) -> Result<ImportDiagnostics> {
    let ImportReadSettings { mut load, format, .. } = reading;
    let [user, account, roles] = reading.users;
    ctx.users = Arc::new(ilmenite_expr::UserNames { user, account, roles });
    let mut records = Records::open(format, text, &ctx.vars.time_zone)?;
    let mut piece = records.next().await?;
    heed(ctx, &mut load, &records)?;
    let (tables, eval) = (target_of(ctx, import, &load).await?, eval_context(ctx, true, &[]));
    let (plan, _) = plan(ctx, &load, &tables, &eval, ctx.engine.store.timestamp().await?)?;
    let (format, env) = (Format::for_plan(&load, &plan)?, ctx.statement_env());
    let mut stored = StoredRows::new(&env, &format, &load, &plan, &eval, import.tolerated_errors)?;
    // Detect a file that supplies some AUTO_INCREMENT values and omits others, because the generated values
    // then depend on the order in which its rows are read.
    let numbers = gives_numbers(&load, &plan.table.info);
    let (is_numbered, gives_numbers) = (numbers.is_some(), numbers == Some(true));
    if stored.may_wait()
        && matches!(
            wanted,
            ImportRowRequest::First {
                may_use_up: false,
                ..
            }
        )
    {
        return Ok(ImportDiagnostics::default());
    }
    stored.is_trial = matches!(wanted, ImportRowRequest::First { .. });
    // A table that has not been created yet has no AUTO_INCREMENT counter.
    if (import.found.in_place || stored.is_trial) && is_numbered && import.creates.is_none() {
        stored.next_auto_id = Some(ctx.engine.catalog.next_auto_id(plan.table.info.id).await?);
    }
    let keeps = !(stored.is_trial && stored.may_wait());
    let mut batch = KvBatch::new();
    for pieces in 1_usize.. {
        batch.clear();
        let (ends, out) = (piece.is_end(), keeps.then_some(&mut batch));
        let taken = match piece {
            RecordChunk::Text(text) => stored.take_text(&text, out).await,
            RecordChunk::Fields(fields) => stored.take_fields(fields, out).await,
        };
        let end = records.text.part().end;
        if ends && end < records.text.file().bytes && !stored.ends_with_line() {
            let said = format!(
                "the file was split at byte {end}, which is inside a record; use WITH thread = 1 to import \
                 it without splitting"
            );
            return Err(records.text.cannot_read(said));
        }
        if stored.ends_in_quotes() {
            return Err(records.text.cannot_read("the file ends inside a quoted field"));
        }
        taken?;
        let has_remarks = eval.warnings.count() > 0 || (gives_numbers && stored.first_auto_id().is_some());
        if import.load_into.is_some() && has_remarks {
            let said = "these rows cause warnings or mix explicit and generated AUTO_INCREMENT values, so LOAD \
                 DATA must load them in a transaction";
            return Err(Error::import_precheck_failed(said));
        }
        match &mut wanted {
            ImportRowRequest::All(_) if stored.is_ahead => {
                let said = "some rows have explicit AUTO_INCREMENT values that concurrent inserts could also be \
                     assigned";
                return Err(Error::import_precheck_failed(said));
            }
            ImportRowRequest::All(_) if batch.is_empty() => {}
            ImportRowRequest::All(rows) => rows.take(&mut batch, records.share_read()).await?,
            ImportRowRequest::First { kept, .. } => {
                batch.iter().for_each(|(key, row)| kept.rows.push(key, row));
                kept.share = if ends { 1.0 } else { records.share_read() };
                kept.are_ahead = stored.is_ahead;
                kept.are_numbered = stored.first_auto_id().is_some();
            }
        }
        if ends || (stored.is_trial && (pieces == FIRST_PIECES || !keeps)) {
            break;
        }
        piece = records.next().await?;
    }
    if records.lost_nanoseconds {
        eval.warn(Error::import_lost_nanoseconds());
    }
    let warnings = eval
        .warnings
        .list()
        .into_iter()
        .take(ImportDiagnostics::MAX_WARNINGS);
    let warning = |warning: ilmenite_error::Warning| JobWarning {
        code: warning.code,
        message: warning.message,
    };
    Ok(ImportDiagnostics {
        warnings: warnings.map(warning).collect(),
        skipped: stored.skipped,
        first_auto_id: stored.first_auto_id(),
        greatest_own_id: stored.greatest_own_id,
    })
}
