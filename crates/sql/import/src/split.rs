//! Splits the files of an import into parts that can be read concurrently.

use futures::{StreamExt, TryStreamExt, stream};
use ilmenite_alter::ImportInto;
use ilmenite_error::Result;
use ilmenite_executor::syntax_of;
use ilmenite_formats::TextEncoding;
use ilmenite_parser::DataFormat;
use ilmenite_plan::LoadPlan;
use tokio_util::sync::CancellationToken;

use crate::file_reader::ImportFileReader;
use crate::settings::ImportReadSettings;
use crate::targets::targets_of;

/// The number of bytes examined around each point at which a file is to be split. Up to `WINDOWS_AT_ONCE`
/// points are examined concurrently.
const WINDOW_BYTES: u64 = 256 << 10;
const WINDOWS_AT_ONCE: usize = 16;

/// Validates the format options, and splits the import's files into parts of about `part_bytes` where the
/// format allows. `plan` is the plan of the LOAD DATA statement in `reading`.
pub async fn split_files(
    import: &mut ImportInto,
    reading: &ImportReadSettings,
    plan: &LoadPlan,
    part_bytes: Option<u64>,
    cancel: &CancellationToken,
) -> Result<()> {
    let load = &reading.load;
    let syntax = match reading
        .detected
        .as_ref()
        .and_then(|detected| detected.csv.as_ref())
    {
        Some((dialect, _)) => dialect.syntax(),
        None => syntax_of(load, plan)?,
    };
    let targets = targets_of(load, &plan.table.info);
    // Files are not split if the statement skips more than one leading line, because those lines might extend
    // into the file's second part.
    let part_bytes = part_bytes.filter(|_| reading.format != DataFormat::Sql && load.ignore_lines <= 1);
    let part_bytes = part_bytes.unwrap_or(u64::MAX);
    for index in 0..import.files.len() {
        let file = &import.files[index];
        if file.bytes <= part_bytes || file.split_compression_extension().1.is_some() {
            continue;
        }
        let (bytes, parts) = (file.bytes, file.bytes.div_ceil(part_bytes));
        let places = (1..parts).map(|part| bytes / parts * part);
        if reading.format == DataFormat::Parquet {
            // A Parquet file can be split at any byte offset, because each part reads the row groups that
            // start within its byte range.
            import.files[index].divisions = places.collect();
            continue;
        }
        let mut text = ImportFileReader::open(&import.uri, file, 0..bytes, cancel).await?;
        let (mut encoding, mut fields) = (TextEncoding::Charset(plan.charset), plan.items.len());
        if let Some(detected) = &reading.detected {
            let examined = detected.examine(import, &mut text, &targets).await?;
            (encoding, fields) = (
                examined.encoding,
                examined.layout.map_or(fields, |layout| layout.fields),
            );
        }
        // Do not split a file that must be converted to UTF-8, because part of a multi-byte character may look
        // like a separator.
        if !matches!(encoding, TextEncoding::Charset(charset) if charset.is_kept()) {
            continue;
        }
        let file = &mut import.files[index];
        let windows = places
            .map(|at| text.reader()(at..bytes.min(at + WINDOW_BYTES)))
            .collect::<Vec<_>>();
        let mut windows = stream::iter(windows).buffered(WINDOWS_AT_ONCE);
        for at in (1..parts).map(|part| bytes / parts * part) {
            let start = windows
                .try_next()
                .await?
                .and_then(|window| syntax.likely_start(&window, fields));
            let start = start.map(|start| at + start as u64);
            file.divisions
                .extend(start.filter(|start| file.divisions.last().is_none_or(|last| last < start)));
        }
    }
    Ok(())
}
