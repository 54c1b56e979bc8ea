//! Builds the output of EXPLAIN for an import, in the row format of EXPLAIN for schema changes.

use ilmenite_ddl::{ImportInto, ImportPreview, OnDuplicate};
use ilmenite_error::Error;

use crate::context::SessionContext;
use crate::ddl_translate::{PreviewRow, what_it_takes};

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
    rows.extend(preview.refusals.iter().map(|refusal| {
        let error = Error::from(refusal.clone());
        PreviewRow::new(format!("error {}", error.code), "fails", error.message)
    }));
    if estimate.old_rows > 0 {
        rows.push(PreviewRow {
            rows: Some(estimate.old_rows),
            bytes: Some(estimate.old_bytes),
            ..PreviewRow::new("rows of the table", "copied", "with all their entries")
        });
    }
    if sampled == 0 {
        let why = "the first file begins with none that can be made, or only with values of a sequence";
        rows.push(PreviewRow::new("new rows", "not known", why));
        return rows;
    }
    let mut info = format!("with all their entries, by the first {sampled}");
    if preview.unknown_files > 0 {
        info += &format!(
            "; without files that are packed otherwise: {}",
            preview.unknown_files
        );
    }
    rows.push(PreviewRow {
        rows: Some(estimate.new_rows),
        bytes: Some(estimate.new_bytes),
        ..PreviewRow::new("new rows", "built", info)
    });
    let (with_table, among) = (preview.conflicts_with_table, preview.conflicts_among);
    let fate = match job.on_duplicate {
        OnDuplicate::Error => "refused",
        OnDuplicate::Ignore => "ignored",
        OnDuplicate::Replace => "replaced",
        OnDuplicate::Capture => "captured",
    };
    let info =
        format!("of the first {sampled} rows, with the table: {with_table}, with earlier ones: {among}");
    rows.push(PreviewRow {
        rows: Some(with_table + among),
        ..PreviewRow::new("conflicts", fate, info)
    });
    rows.extend(what_it_takes(
        &estimate.build,
        ctx.engine.price(&estimate.build.cost),
    ));
    rows.extend(preview.free_bytes.map(|free| PreviewRow {
        bytes: Some(free),
        ..PreviewRow::new("disk", "has", "free, where the store lies")
    }));
    rows
}
