//! Determines the format of an import's files and the format options that the statement specifies.

use ilmenite_alter::SourceFile;
use ilmenite_error::{Error, Result};
use ilmenite_formats::ImportOptions;
use ilmenite_import::{extension, format_of_content};
use ilmenite_parser::{DataFormat, ImportInto};
use tokio_util::sync::CancellationToken;

/// Returns the format options that the statement specifies. All others are left to detection.
pub(super) fn specified_options(import: &ImportInto) -> ImportOptions {
    let (load, has) = (&import.load, |name: &str| {
        import.csv_options.iter().any(|given| given == name)
    });
    let text = |name: &str, value: &String| has(name).then(|| value.clone());
    let nothing = has("rfc4180").then(String::new);
    ImportOptions {
        separator: text("fields_terminated_by", &load.fields_terminated_by),
        quote: text("fields_enclosed_by", &load.fields_enclosed_by),
        escape: text("fields_escaped_by", &load.fields_escaped_by).or(nothing.clone()),
        line_end: text("lines_terminated_by", &load.lines_terminated_by),
        null: load.null.clone().or(nothing),
        character_set: load.charset.clone(),
        skip_rows: has("skip_rows").then_some(load.ignore_lines),
        header: has("header"),
        date_format: import.date_format.clone(),
        decimal_separator: import.decimal_separator.clone(),
    }
}

/// Determines the source format: from the FORMAT clause, else from the file extensions, else from the start of
/// the first file. The default is CSV.
pub(super) async fn format_of(
    import: &ImportInto,
    job: &ilmenite_alter::ImportInto,
    cancel: &CancellationToken,
) -> Result<DataFormat> {
    let named = |file: &SourceFile| import.format.or_else(|| DataFormat::by_name(extension(file)));
    let first = job.files.first();
    let first = first.ok_or_else(|| Error::import_precheck_failed("no file matches the URI"))?;
    let unnamed =
        match job.first_file().is_some_and(|file| named(file).is_none()) && import.csv_options.is_empty() {
            true => format_of_content(job, cancel).await?.unwrap_or_default(),
            false => DataFormat::Csv,
        };
    let format = named(first).unwrap_or(unnamed);
    if let Some(other) = job
        .files
        .iter()
        .find(|file| named(file).unwrap_or(unnamed) != format)
    {
        let said = format!(
            "files '{}' and '{}' have different formats",
            first.name, other.name
        );
        return Err(Error::import_precheck_failed(said));
    }
    let has_frame =
        |file: &SourceFile| format == DataFormat::Parquet || file.split_compression_extension().1.is_some();
    if let Some(cut) = job.files.iter().find(|file| file.bytes == 0 && has_frame(file)) {
        let said = format!(
            "file '{}' is empty, which is not valid for a Parquet or compressed file",
            cut.name
        );
        return Err(Error::import_precheck_failed(said));
    }
    let csv_option = import
        .csv_options
        .last()
        .map(String::as_str)
        .filter(|_| format != DataFormat::Csv);
    let value_option = match (&import.date_format, &import.decimal_separator) {
        (Some(_), _) => Some("date_format"),
        (_, Some(_)) => Some("decimal_separator"),
        _ => None,
    };
    match csv_option.or(value_option.filter(|_| format == DataFormat::Sql)) {
        Some(option) => Err(Error::import_option_unsupported(option, format.as_str())),
        None => Ok(format),
    }
}
