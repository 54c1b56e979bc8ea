//! Converts the parts of an import's files into rows. The conversion is the same as for LOAD DATA.

use std::sync::Arc;

use futures::future::BoxFuture;
use ilmenite_alter::{DdlError, ImportInto, JobWarning};
use ilmenite_base::ErrorClass;
use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, TableInfo};
use ilmenite_ddl::{ImportDiagnostics, ImportPart, ImportRowSample, ImportRowSink, RowSource};
use ilmenite_error::{Error, Result, Warning, code};
use ilmenite_executor::{FieldRules, LoadInput, RowNumbering, StoredRows, syntax_of};
use ilmenite_expr::EvalContext;
use ilmenite_formats::{CsvLayout, MAX_RECORD_BYTES, RecordReader, TextDecoder, TextEncoding};
use ilmenite_parser::{DataFormat, LoadData, LoadTarget};
use ilmenite_plan::LoadPlan;
use ilmenite_store::KvBatch;
use ilmenite_types::{Collation, FieldFlags};
use ilmenite_vars::{Globals, Scope, SessionVars};
use tokio_util::sync::CancellationToken;

use crate::context::{ConversionContext, ExpressionServices, resolve_target};
use crate::external::{EXTERNAL_SCHEME, RecordConverter, RecordSource, RecordSources};
use crate::file_reader::ImportFileReader;
use crate::preview::ImportFilePreview;
use crate::records::{RecordChunk, Records, record_limit};
use crate::settings::ImportReadSettings;
use crate::targets::{apply_mapping, targets_of};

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
        preview: &'a mut ImportFilePreview,
        may_use_up: bool,
    },
}

impl ImportRowRequest<'_> {
    fn preview(&mut self) -> Option<&mut ImportFilePreview> {
        match self {
            ImportRowRequest::All(_) => None,
            ImportRowRequest::First { preview, .. } => Some(preview),
        }
    }

    fn may_use_up(&self) -> bool {
        match self {
            ImportRowRequest::All(_) => true,
            ImportRowRequest::First { may_use_up, .. } => *may_use_up,
        }
    }
}

/// A part of a file whose first chunk has been read.
struct OpenedPart {
    records: Records,
    first: RecordChunk,
    /// The layout of a CSV file, unless it is read exactly as by LOAD DATA.
    layout: Option<CsvLayout>,
    /// The assumptions about the whole file, which its first part reports.
    notices: Vec<String>,
}

/// A node's converter from import files to rows.
pub struct Importer {
    catalog: Arc<Catalog>,
    globals: Arc<Globals>,
    services: Box<dyn ExpressionServices>,
    sources: RecordSources,
}

#[boxed_async]
impl RowSource for Importer {
    async fn read(
        &self,
        part: ImportPart<'_>,
        rows: &mut dyn ImportRowSink,
    ) -> ilmenite_alter::Result<ImportDiagnostics> {
        if part.uri.starts_with(EXTERNAL_SCHEME) {
            let converting = self.convert_external(&part, rows);
            let converted = part.cancel.run_until_cancelled(converting).await;
            return Ok(converted.ok_or(DdlError::JobCancelled)??);
        }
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
            sources: RecordSources::default(),
        }
    }

    /// Makes imports from `uri` read from `source`, until the caller drops it.
    pub fn register(&self, uri: String, source: &Arc<dyn RecordSource>) {
        self.sources.register(uri, source);
    }

    /// Converts one part of a [`RecordSource`] into rows.
    async fn convert_external(
        &self,
        part: &ImportPart<'_>,
        rows: &mut dyn ImportRowSink,
    ) -> Result<ImportDiagnostics> {
        let source = self.sources.find(part.uri).await?;
        let number = part.file.name.parse::<usize>();
        let number = number.map_err(|_| Error::bug("a part of a migration's import has no number"))?;
        let settings = ImportReadSettings::of_job(part.import)?;
        let context = ConversionContext::new(&*self.services, settings, SessionVars::new(&self.globals));
        let (plan, eval) = context.plan(&self.catalog, part.import).await?;
        let syntax = syntax_of(&context.settings.load, &plan)?;
        let input = LoadInput {
            reader: RecordReader::new(syntax, plan.items.len(), 0, MAX_RECORD_BYTES),
            rules: FieldRules::Plain,
            place: part.import.source.clone(),
        };
        let mut converter = RecordConverter {
            stored: StoredRows::new(self.numbering(&context), input, &plan, &eval, 0)?,
            batch: KvBatch::new(),
            rows,
        };
        source.read(number, &mut converter).await?;
        Ok(diagnostics(&converter.stored, &eval))
    }

    fn numbering(&self, context: &ConversionContext<'_>) -> RowNumbering<'_> {
        RowNumbering {
            catalog: &self.catalog,
            increment: context.vars.auto_increment_increment,
            offset: context.vars.auto_increment_offset,
            insert_id: None,
        }
    }

    /// Converts and returns the first rows of an import that has not been submitted yet, and fails if they
    /// are invalid. `may_use_up` allows consuming sequence values. `preview` receives a description of the
    /// file, even if the call fails.
    pub fn first_rows<'a>(
        &'a self,
        import: &'a ImportInto,
        may_use_up: bool,
        preview: &'a mut ImportFilePreview,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<ImportRowSample>> {
        Box::pin(async move {
            let mut first = ImportRowSample::default();
            if let Some(file) = import.first_file() {
                let text = ImportFileReader::open(&import.uri, file, 0..file.bytes, cancel).await?;
                let wanted = ImportRowRequest::First {
                    kept: &mut first,
                    preview,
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
        let place = place_of(&text);
        let made = self.convert_records(&mut context, import, text, wanted).await;
        context.release_locks().await?;
        let locate = |message: &mut String| {
            if !message.contains(&place) {
                *message += &format!(", in {place}");
            }
        };
        let mut remarks = made.map_err(|mut error| {
            if error.class() == ErrorClass::User && error.code != code::import_cannot_read {
                locate(&mut error.message);
            }
            error
        })?;
        remarks
            .warnings
            .iter_mut()
            .for_each(|warning| locate(&mut warning.message));
        Ok(remarks)
    }

    /// Reads the start of a part, and adapts the job's statement to what the file says about itself: its
    /// encoding, its column names and the settings of a dump.
    async fn open_part(
        &self,
        context: &mut ConversionContext<'_>,
        import: &ImportInto,
        mut text: ImportFileReader,
        preview: Option<&mut ImportFilePreview>,
    ) -> Result<OpenedPart> {
        let (settings, starts_file) = (&mut context.settings, text.part().start == 0);
        let targets = targets_of(&settings.load, &resolve_target(&self.catalog, import)?.info);
        let unconverted = TextEncoding::Charset(Collation::UTF8MB4_BIN.charset());
        let (mut encoding, mut layout, mut notices) = (unconverted, None, Vec::new());
        if let Some(detected) = settings
            .detected
            .as_ref()
            .filter(|_| settings.format != DataFormat::Parquet)
        {
            let examined = detected.examine(import, &mut text, &targets).await?;
            let dialect = detected.csv.as_ref().map(|(dialect, _)| dialect);
            if let Some(preview) = preview {
                preview.describe_file(&examined, dialect);
            }
            if import
                .first_file()
                .is_some_and(|first| first.name == text.file().name)
            {
                notices.extend(dialect.into_iter().flat_map(|dialect| dialect.notices.clone()));
            }
            (encoding, layout) = (examined.encoding, examined.layout);
            settings.load.charset = match encoding {
                TextEncoding::Charset(charset) => Some(charset.name.into()),
                TextEncoding::Foreign(_) => None,
            };
        }
        let decoder = TextDecoder::new(encoding, starts_file);
        let mut records = Records::open(settings, text, decoder, &context.vars.time_zone)?;
        let first = records.next().await?;
        let mut mapping = layout.as_ref().map(|layout| layout.mapping.clone());
        if let (Some(names), RecordChunk::Fields(rows)) = (records.column_names(), &first)
            && settings.detected.is_some()
            && rows.first().is_some_and(|row| row.len() == names.len())
            && records.heading().is_none_or(|heading| heading.columns.is_empty())
        {
            let matched = targets.match_names(names, false);
            mapping = Some(matched.map_err(|error| records.text.cannot_read(error))?);
        }
        if let Some(mapping) = mapping {
            apply_mapping(&mut settings.load, &mapping);
            notices.extend(mapping.notices);
        }
        notices.retain(|_| starts_file);
        self.apply_header(context, &records)?;
        Ok(OpenedPart {
            records,
            first,
            layout,
            notices,
        })
    }

    /// Applies the column list, time zone and handling of zero values that an SQL dump's header declares.
    fn apply_header(&self, context: &mut ConversionContext<'_>, records: &Records) -> Result<()> {
        let (load, vars) = (&mut context.settings.load, &mut context.vars);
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
        let opened = self.open_part(context, import, text, wanted.preview()).await?;
        let (plan, eval) = context.plan(&self.catalog, import).await?;
        let input = load_input(&context.settings, &opened, &plan)?;
        let (mut records, mut piece, load) = (opened.records, opened.first, &context.settings.load);
        opened
            .notices
            .into_iter()
            .for_each(|notice| eval.warn(Error::import_notice(notice)));
        if let Some(preview) = wanted.preview() {
            preview.describe_columns(&plan);
        }
        let numbering = self.numbering(context);
        let mut stored = StoredRows::new(numbering, input, &plan, &eval, import.tolerated_errors)?;
        // Detect a file that supplies some AUTO_INCREMENT values and omits others, because the generated
        // values then depend on the order in which its rows are read.
        let numbers = gives_numbers(load, &plan.table.info);
        let (is_numbered, gives_numbers) = (numbers.is_some(), numbers == Some(true));
        if stored.may_wait() && !wanted.may_use_up() {
            return Ok(ImportDiagnostics::default());
        }
        stored.is_trial = matches!(wanted, ImportRowRequest::First { .. });
        // A table that has not been created yet has no AUTO_INCREMENT counter.
        if (import.state.in_place || stored.is_trial) && is_numbered && import.creates.is_none() {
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
            check_end(&records.text, stored.reader(), ends)?;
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
                ImportRowRequest::First { kept, preview, .. } => {
                    preview.show_rows(&plan, &stored.shown);
                    preview.warnings = eval
                        .warnings
                        .list()
                        .into_iter()
                        .map(|warning| warning.message)
                        .collect();
                    batch.iter().for_each(|(key, row)| kept.rows.push(key, row));
                    kept.share = if ends { 1.0 } else { records.share_read() };
                    kept.has_unallocated_ids = stored.is_ahead;
                    kept.needs_auto_ids = stored.first_auto_id().is_some();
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
        let lacks_header = opened
            .layout
            .is_some_and(|layout| layout.header.is_empty() && layout.skip_lines > 0);
        if stored.records_read() == 0 && lacks_header && records.text.file().bytes > 0 {
            eval.warn(Error::import_notice(
                "No rows follow the skipped lines; check skip_rows and lines_terminated_by",
            ));
        }
        Ok(diagnostics(&stored, &eval))
    }
}

/// Describes a part of a file for messages.
fn place_of(text: &ImportFileReader) -> String {
    match text.part().start {
        0 => format!("file '{}'", text.file().name),
        start => format!(
            "the part of file '{}' that starts at byte {start}",
            text.file().name
        ),
    }
}

/// Returns the reader of a part's text, and the rules for its fields.
fn load_input(settings: &ImportReadSettings, opened: &OpenedPart, plan: &LoadPlan) -> Result<LoadInput> {
    let (load, text) = (&settings.load, &opened.records.text);
    let (starts_file, ends_file) = (text.part().start == 0, text.part().end == text.file().bytes);
    let csv = settings
        .detected
        .as_ref()
        .and_then(|detected| detected.csv.as_ref());
    let (reader, rules) = match (csv, &opened.layout) {
        (Some((dialect, _)), Some(layout)) => {
            let limit = record_limit(MAX_RECORD_BYTES);
            let rules = FieldRules::Csv {
                notation: dialect.notation.clone(),
                may_start_with_header: starts_file && layout.header.is_empty(),
            };
            (
                RecordReader::lenient(dialect, layout, (starts_file, ends_file), limit),
                rules,
            )
        }
        _ => {
            let skip_lines = if starts_file { load.ignore_lines } else { 0 };
            let rules = match (&settings.detected, opened.records.heading()) {
                (None, _) => FieldRules::Plain,
                (Some(_), Some(heading)) => FieldRules::Dump {
                    is_binary: heading.is_binary,
                },
                (Some(detected), None) => FieldRules::Parquet(detected.options.notation()),
            };
            (
                RecordReader::new(
                    syntax_of(load, plan)?,
                    plan.items.len(),
                    skip_lines,
                    MAX_RECORD_BYTES,
                ),
                rules,
            )
        }
    };
    let place = place_of(text);
    Ok(LoadInput { reader, rules, place })
}

/// Fails if the text of a part has ended inside a record. `ends` is whether the whole part has been read.
fn check_end(text: &ImportFileReader, reader: &RecordReader, ends: bool) -> Result<()> {
    let end = text.part().end;
    if ends && end < text.file().bytes && !reader.ends_with_line() {
        return Err(text.cannot_read(format!(
            "the file was split at byte {end}, which is inside a record; use WITH thread = 1 to import it \
             without splitting"
        )));
    }
    if reader.ends_in_quotes() {
        return Err(Error::import_cannot_read(format!(
            "{}, line {}: the file ends inside a quoted field, which starts in '{}'; close the quote, or add \
             WITH fields_enclosed_by = '' if the file does not use quotes",
            place_of(text),
            reader.line(),
            reader.excerpt()
        )));
    }
    Ok(())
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
