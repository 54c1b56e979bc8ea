//! Infers the column definitions of a new table from an import's first file.

use ilmenite_alter::ImportInto;
use ilmenite_base::off_the_runtime;
use ilmenite_error::{Error, Result};
use ilmenite_formats::{
    ImportDialect, ImportOptions, ImportTargets, MAX_RECORD_BYTES, RecordReader, TextDecoder, TextEncoding,
    TypeInference, column_definitions,
};
use ilmenite_parser::DataFormat;
use tokio_util::sync::CancellationToken;

use crate::detection::{check_options, sample_of};
use crate::file_reader::ImportFileReader;
use crate::records::{parquet_columns, record_limit};

/// The amount of text from which the types of a CSV file's columns are inferred.
const SCANNED_BYTES: usize = 256 << 20;

/// Returns the column definitions, in parentheses, of a table that can hold the files' rows.
pub async fn infer_columns(
    import: &ImportInto,
    format: DataFormat,
    options: &ImportOptions,
    cancel: &CancellationToken,
) -> Result<String> {
    check_options(options)?;
    let file = import.first_file();
    let file =
        file.ok_or_else(|| Error::import_precheck_failed("no columns can be inferred from an empty file"))?;
    let mut reader = ImportFileReader::open(&import.uri, file, 0..file.bytes, cancel).await?;
    let (names, types) = match format {
        DataFormat::Csv => csv_columns(&mut reader, options, import.files.len() == 1).await?,
        DataFormat::Parquet => parquet_columns(&reader).await?,
        DataFormat::Sql => {
            return Err(
                reader.cannot_read("columns are not inferred from a dump; run its CREATE TABLE statement")
            );
        }
    };
    Ok(column_definitions(&names, &types))
}

/// Returns the names and the SQL types of a CSV file's columns.
async fn csv_columns(
    file: &mut ImportFileReader,
    options: &ImportOptions,
    is_only_file: bool,
) -> Result<(Vec<String>, Vec<String>)> {
    let (encoding, sample) = sample_of(file, options).await?;
    let detected = ImportDialect::detect(
        &sample,
        file.file().split_compression_extension().0,
        options,
        &ImportTargets::default(),
    );
    let (dialect, layout) = detected.map_err(|error| file.cannot_read(error))?;
    let mut records = RecordReader::lenient(&dialect, &layout, (true, true), record_limit(MAX_RECORD_BYTES));
    let mut inference = TypeInference::new(layout.fields, &dialect.notation);
    let mut decoder = TextDecoder::new(encoding, true);
    let (mut scanned, mut is_last) = (0, false);
    while !is_last && scanned < SCANNED_BYTES {
        let chunk = file.next().await?;
        (scanned, is_last) = (scanned + chunk.len(), chunk.is_empty());
        let text = decoder
            .decode(chunk, is_last)
            .map_err(|error| file.cannot_read(error))?;
        match encoding {
            TextEncoding::Charset(charset) => records.feed_encoded(&text, is_last, charset),
            TextEncoding::Foreign(_) => records.feed(&text, is_last),
        }
        let scan = off_the_runtime(|| {
            while let Some(record) = records.next_record()? {
                inference.add(&record.fields);
            }
            Ok::<_, ilmenite_formats::Error>(())
        });
        scan.map_err(|error| file.cannot_read(format!("line {}: {error}", records.line())))?;
    }
    Ok((layout.header, inference.types(is_last && is_only_file)))
}
