//! Converts the parts of an import's files into rows. The conversion is the same as for LOAD DATA.

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use ilmenite_alter::{ImportInto, JobWarning};
use ilmenite_base::ErrorClass;
use ilmenite_catalog::{Catalog, TableInfo};
use ilmenite_ddl::{ImportDiagnostics, ImportPart, ImportRowSample, ImportRowSink, RowSource};
use ilmenite_error::{Error, Result, Warning, code};
use ilmenite_executor::{Format, RowNumbering, StoredRows};
use ilmenite_expr::EvalContext;
use ilmenite_parser::{LoadData, LoadTarget};
use ilmenite_store::KvBatch;
use ilmenite_types::FieldFlags;
use ilmenite_vars::{Globals, Scope, SessionVars};
use tokio_util::sync::CancellationToken;

use crate::context::{ConversionContext, ExpressionServices};
use crate::file_reader::ImportFileReader;
use crate::records::{RecordChunk, Records};
use crate::settings::ImportReadSettings;

/// The number of chunks of the first file that are checked before a job is created. Two chunks are enough to
/// reach the end of a small file.
const FIRST_PIECES: usize = 2;

/// Specifies which rows of a file to convert, and where to send them.
enum ImportRowRequest<'a> {
    All(&'a mut dyn ImportRowSink),
    /// Converts only the first rows, as a preview, and stores them in `kept`. Rows that take values from a
    /// sequence are not stored, because the real import will get different values. Such rows are converted
    /// only if `may_use_up` allows consuming sequence values.
    First {
        kept: &'a mut ImportRowSample,
        may_use_up: bool,
    },
}

/// A node's converter from import files to rows.
pub struct Importer {
    catalog: Arc<Catalog>,
    globals: Arc<Globals>,
    services: Box<dyn ExpressionServices>,
}

#[async_trait]
impl RowSource for Importer {
    async fn read(
        &self,
        part: ImportPart<'_>,
        rows: &mut dyn ImportRowSink,
    ) -> ilmenite_alter::Result<ImportDiagnostics> {
        let text = ImportFileReader::open(part.uri, part.file, part.range, part.cancel).await?;
        Ok(self
            .convert(part.import, text, ImportRowRequest::All(rows))
            .await?)
    }
}

impl Importer {
    pub fn new(catalog: Arc<Catalog>, globals: Arc<Globals>, services: Box<dyn ExpressionServices>) -> Self {
        Importer {
            catalog,
            globals,
            services,
        }
    }

    /// Converts and returns the first rows of an import that has not been submitted yet, and fails if they
    /// are invalid. `may_use_up` allows consuming sequence values.
    pub fn first_rows<'a>(
        &'a self,
        import: &'a ImportInto,
        may_use_up: bool,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<ImportRowSample>> {
        Box::pin(async move {
            let mut first = ImportRowSample::default();
            if let Some(file) = import.first_file() {
                let text = ImportFileReader::open(&import.uri, file, 0..file.bytes, cancel).await?;
                let wanted = ImportRowRequest::First {
                    kept: &mut first,
                    may_use_up,
                };
                self.convert(import, text, wanted).await?;
            }
            Ok(first)
        })
    }

    /// Converts a part of a file into rows, and adds the part's location to its errors and warnings.
    async fn convert(
        &self,
        import: &ImportInto,
        text: ImportFileReader,
        wanted: ImportRowRequest<'_>,
    ) -> Result<ImportDiagnostics> {
        let settings = ImportReadSettings::of_job(import)?;
        let mut context = ConversionContext::new(&*self.services, settings, SessionVars::new(&self.globals));
        let place = match text.part().start {
            0 => format!("file '{}'", text.file().name),
            start => format!(
                "the part of file '{}' that starts at byte {start}",
                text.file().name
            ),
        };
        let made = self.convert_records(&mut context, import, text, wanted).await;
        context.release_locks().await?;
        let mut remarks = made.map_err(|mut error| {
            if error.class() == ErrorClass::User && error.code != code::import_cannot_read {
                error.message = format!("{}, in {place}", error.message);
            }
            error
        })?;
        for warning in &mut remarks.warnings {
            warning.message = format!("{}, in {place}", warning.message);
        }
        Ok(remarks)
    }

    /// Applies the column list, time zone and handling of zero values that an SQL dump's header declares.
    /// Also disables the skipping of leading lines unless this part is the start of the file.
    fn apply_header(&self, context: &mut ConversionContext<'_>, records: &Records) -> Result<()> {
        let (load, vars) = (&mut context.settings.load, &mut context.vars);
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
            vars.set_by_name("time_zone", zone);
        }
        // A dump must be restored exactly, including zero AUTO_INCREMENT values and zero dates.
        if heading.keeps_zero {
            let mode = vars.get(&self.globals, "sql_mode", Scope::Session)?.to_string();
            let kept = mode
                .split(',')
                .filter(|mode| !["", "NO_ZERO_DATE", "NO_ZERO_IN_DATE", "TRADITIONAL"].contains(mode));
            let mode: Vec<&str> = kept.chain(["NO_AUTO_VALUE_ON_ZERO"]).collect();
            vars.set_by_name("sql_mode", &mode.join(","));
        }
        Ok(())
    }

    async fn convert_records(
        &self,
        context: &mut ConversionContext<'_>,
        import: &ImportInto,
        text: ImportFileReader,
        mut wanted: ImportRowRequest<'_>,
    ) -> Result<ImportDiagnostics> {
        let mut records = Records::open(&context.settings, text, &context.vars.time_zone)?;
        let mut piece = records.next().await?;
        self.apply_header(context, &records)?;
        let (plan, eval) = context.plan(&self.catalog, import).await?;
        let load = &context.settings.load;
        let format = Format::for_plan(load, &plan)?;
        let numbering = RowNumbering {
            catalog: &self.catalog,
            increment: context.vars.auto_increment_increment,
            offset: context.vars.auto_increment_offset,
            insert_id: None,
        };
        let mut stored = StoredRows::new(numbering, &format, load, &plan, &eval, import.tolerated_errors)?;
        // Detect a file that supplies some AUTO_INCREMENT values and omits others, because the generated
        // values then depend on the order in which its rows are read.
        let numbers = gives_numbers(load, &plan.table.info);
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
            stored.next_auto_id = Some(self.catalog.next_auto_id(plan.table.info.id).await?);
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
                    "the file was split at byte {end}, which is inside a record; use WITH thread = 1 to \
                     import it without splitting"
                );
                return Err(records.text.cannot_read(said));
            }
            if stored.ends_in_quotes() {
                return Err(records.text.cannot_read("the file ends inside a quoted field"));
            }
            taken?;
            let has_remarks =
                eval.warnings.count() > 0 || (gives_numbers && stored.first_auto_id().is_some());
            if import.load_into.is_some() && has_remarks {
                let said = "these rows cause warnings or mix explicit and generated AUTO_INCREMENT values, \
                     so LOAD DATA must load them in a transaction";
                return Err(Error::import_precheck_failed(said));
            }
            match &mut wanted {
                ImportRowRequest::All(_) if stored.is_ahead => {
                    let said = "some rows have explicit AUTO_INCREMENT values that concurrent inserts \
                         could also be assigned";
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
        Ok(diagnostics(&stored, &eval))
    }
}

fn diagnostics(stored: &StoredRows<'_>, eval: &EvalContext) -> ImportDiagnostics {
    let warnings = eval.warnings.list().into_iter();
    let warning = |warning: Warning| JobWarning {
        code: warning.code,
        message: warning.message,
    };
    ImportDiagnostics {
        warnings: warnings
            .take(ImportDiagnostics::MAX_WARNINGS)
            .map(warning)
            .collect(),
        skipped: stored.skipped,
        first_auto_id: stored.first_auto_id(),
        greatest_own_id: stored.greatest_own_id,
    }
}

/// Returns whether the file has a field for the AUTO_INCREMENT column, or `None` if the table has no such
/// column.
pub fn gives_numbers(load: &LoadData, table: &TableInfo) -> Option<bool> {
    let mut columns = table.columns.iter();
    let automatic = columns.find(|column| column.field_type.flags.has(FieldFlags::AUTO_INCREMENT));
    automatic.map(|column| load.names(&column.name.original))
}
