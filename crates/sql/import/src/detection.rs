//! Examines the start of an import's files. The dialect is detected once, when the job is submitted. The
//! encoding, title rows and header are detected for each file, because they often differ.

use ilmenite_alter::{ImportInto, SourceFile};
use ilmenite_error::{Error, Result};
use ilmenite_formats::{
    CsvLayout, DateFormat, ImportDialect, ImportOptions, ImportTargets, TextEncoding, TextSample, is_dump,
    is_parquet, starts_with_sql,
};
use ilmenite_parser::DataFormat;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::file_reader::ImportFileReader;

/// The user's format options and the results of detection, as stored in the job.
#[derive(Serialize, Deserialize)]
pub(crate) struct DetectedInput {
    pub options: ImportOptions,
    /// The dialect of CSV files, and the layout of the file from which it was detected.
    pub csv: Option<(ImportDialect, CsvLayout)>,
}

/// The result of examining one text file.
pub(crate) struct ExaminedFile {
    pub encoding: TextEncoding,
    /// The layout, if the file is a CSV file.
    pub layout: Option<CsvLayout>,
}

/// Returns the extension of the file's name, apart from compression.
pub fn extension(file: &SourceFile) -> &str {
    file.split_compression_extension()
        .0
        .rsplit_once('.')
        .map_or("", |(_, extension)| extension)
}

/// Returns the format that the start of the job's first file shows, or `None` if it may be CSV.
pub async fn format_of_content(
    import: &ImportInto,
    cancel: &CancellationToken,
) -> Result<Option<DataFormat>> {
    let Some(file) = import.first_file() else {
        return Ok(None);
    };
    let mut reader = ImportFileReader::open(&import.uri, file, 0..file.bytes, cancel).await?;
    let (head, _) = reader.peek().await?;
    if starts_with_sql(&head) && !is_dump(&head) {
        return Err(Error::import_precheck_failed(
            "the file starts with an SQL statement; specify FORMAT 'sql' (--format sql) to load the rows that it \
             inserts, or FORMAT 'csv' to load its lines",
        ));
    }
    let dump = is_dump(&head).then_some(DataFormat::Sql);
    Ok(is_parquet(&head).then_some(DataFormat::Parquet).or(dump))
}

/// Detects the encoding of a text file and returns it with a sample. `reader` must be at the start of the whole
/// file, and stays there.
pub(crate) async fn sample_of(
    reader: &mut ImportFileReader,
    options: &ImportOptions,
) -> Result<(TextEncoding, TextSample)> {
    let (head, is_whole) = reader.peek().await?;
    let encoding = TextEncoding::detect(&head, options.character_set.as_deref());
    let sampled = encoding.and_then(|encoding| Ok((encoding, encoding.sample(&head, is_whole)?)));
    sampled.map_err(|error| reader.cannot_read(error))
}

/// Fails if the value of an option cannot be used.
pub(crate) fn check_options(options: &ImportOptions) -> Result<()> {
    if let Some(name) = options
        .character_set
        .as_ref()
        .filter(|name| TextEncoding::by_name(name).is_none())
    {
        return Err(Error::unknown_charset(name));
    }
    match options.date_format.as_deref().map(DateFormat::parse) {
        Some(None) => Err(Error::import_option_value(
            "date_format: it needs the specifiers of STR_TO_DATE for a day, a month and a year, as in '%d.%m.%Y'",
        )),
        _ => Ok(()),
    }
}

impl DetectedInput {
    /// Detects the dialect of the job's files, if they are CSV files.
    pub(crate) async fn of(
        import: &ImportInto,
        format: DataFormat,
        options: ImportOptions,
        targets: &ImportTargets,
        cancel: &CancellationToken,
    ) -> Result<DetectedInput> {
        check_options(&options)?;
        let mut csv = None;
        if let Some(file) = import.first_file().filter(|_| format == DataFormat::Csv) {
            let mut reader = ImportFileReader::open(&import.uri, file, 0..file.bytes, cancel).await?;
            let (_, sample) = sample_of(&mut reader, &options).await?;
            let name = file.split_compression_extension().0;
            let detected = ImportDialect::detect(&sample, name, &options, targets);
            csv = Some(detected.map_err(|error| reader.cannot_read(error))?);
        }
        Ok(DetectedInput { options, csv })
    }

    /// Examines the text file of which `reader` reads a part.
    pub(crate) async fn examine(
        &self,
        import: &ImportInto,
        reader: &mut ImportFileReader,
        targets: &ImportTargets,
    ) -> Result<ExaminedFile> {
        let (encoding, sample) = match reader.part() == (0..reader.file().bytes) {
            true => sample_of(reader, &self.options).await?,
            false => sample_of(&mut reader.reopen_whole()?, &self.options).await?,
        };
        let layout = match &self.csv {
            None => None,
            Some((_, layout))
                if import
                    .first_file()
                    .is_some_and(|first| first.name == reader.file().name) =>
            {
                Some(layout.clone())
            }
            Some((dialect, _)) => {
                let layout = CsvLayout::detect(&sample, dialect, &self.options, targets);
                Some(layout.map_err(|error| reader.cannot_read(error))?)
            }
        };
        Ok(ExaminedFile { encoding, layout })
    }
}
