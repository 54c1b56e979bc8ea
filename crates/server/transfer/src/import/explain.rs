//! Builds the output of EXPLAIN for an import, in the row format of EXPLAIN for schema changes.

use ilmenite_alter::{ImportInto, OnDuplicate};
use ilmenite_ddl::ImportPreview;
use ilmenite_error::Error;
use ilmenite_explain::preview::{PreviewRow, resource_rows};
use ilmenite_import::ImportFilePreview;
use ilmenite_session::SessionContext;

/// The maximum number of warnings of the first rows that are shown.
const WARNINGS_SHOWN: usize = 10;

/// Returns the row for an error with which the import would fail.
pub(super) fn refusal(error: Error) -> PreviewRow {
    PreviewRow::new(format!("error {}", error.code), "fails", error.message)
}

/// Returns the rows that show how the first file is read: what was detected, the first rows and the warnings.
pub(super) fn file_rows(file: ImportFilePreview) -> impl Iterator<Item = PreviewRow> {
    let detected = file
        .detected
        .into_iter()
        .map(|(subject, info)| PreviewRow::new(subject, "detected", info));
    let rows = file.rows.into_iter().zip(1..);
    let rows = rows.map(|(row, number)| PreviewRow::new(format!("row {number}"), "read", row));
    let warnings = file.warnings.into_iter().take(WARNINGS_SHOWN);
    detected
        .chain(rows)
        .chain(warnings.map(|warning| PreviewRow::new("warning", "warns", warning)))
}

/// Returns the EXPLAIN rows of an import. The first row shows `statement` and `why`, which describes how or
/// why the statement runs as an import.
pub(crate) fn explained(
    ctx: &SessionContext,
    (statement, why): (&str, &str),
    job: &ImportInto,
    preview: &ImportPreview,
) -> Vec<PreviewRow> {
    let (estimate, sampled) = (&preview.estimate, preview.sampled);
    let parts: usize = job.files.iter().map(|file| file.divisions.len() + 1).sum();
    let mut rows = vec![
        PreviewRow {
            rows: (sampled > 0).then_some(estimate.new_rows),
            ..PreviewRow::new(statement, "import", why)
        },
        PreviewRow {
            bytes: Some(job.bytes()),
            ..PreviewRow::new(
                "files",
                "read",
                format!("{}; files: {}, parts: {parts}", job.source, job.files.len()),
            )
        },
    ];
    rows.extend(preview.errors.iter().cloned().map(Error::from).map(refusal));
    if estimate.old_rows > 0 {
        rows.push(PreviewRow {
            rows: Some(estimate.old_rows),
            bytes: Some(estimate.old_bytes),
            ..PreviewRow::new("rows of the table", "copied", "including index entries")
        });
    }
    if sampled == 0 {
        let why = "no rows could be sampled: the start of the first file has no valid rows, or its rows need \
             sequence values";
        rows.push(PreviewRow::new("new rows", "not known", why));
        return rows;
    }
    let mut info = format!("including index entries; estimated from the first {sampled} rows");
    if preview.unknown_files > 0 {
        info += &format!(
            "; files not counted because their compression differs from the sampled file's: {}",
            preview.unknown_files
        );
    }
    rows.push(PreviewRow {
        rows: Some(estimate.new_rows),
        bytes: Some(estimate.new_bytes),
        ..PreviewRow::new("new rows", "built", info)
    });
    let (with_table, among) = (preview.conflicts_with_table, preview.conflicts_within_sample);
    let fate = match job.on_duplicate {
        OnDuplicate::Error => "refused",
        OnDuplicate::Ignore => "ignored",
        OnDuplicate::Replace => "replaced",
        OnDuplicate::Capture => "captured",
    };
    let info = format!(
        "among the first {sampled} rows, {with_table} conflict with existing rows and {among} with \
             earlier imported rows"
    );
    rows.push(PreviewRow {
        rows: Some(with_table + among),
        ..PreviewRow::new("conflicts", fate, info)
    });
    rows.extend(resource_rows(
        &estimate.build,
        ctx.engine.price(&estimate.build.cost),
    ));
    rows.extend(preview.free_bytes.map(|free| PreviewRow {
        bytes: Some(free),
        ..PreviewRow::new("disk", "has", "free space on the store's disk")
    }));
    rows
}
