//! Reads a part of an import file in chunks, in any supported format. A chunk is either unparsed text or rows
//! of decoded fields.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::DdlError;
use ilmenite_base::{background, memory};
use ilmenite_error::Result;
use ilmenite_executor::{EncodedRowReader, Row};
use ilmenite_formats::{DumpHeader, DumpReader, ParquetFile, ReadAt, TextDecoder};
use ilmenite_parser::DataFormat;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::file_reader::ImportFileReader;
use crate::settings::ImportReadSettings;

/// The maximum size of a row of a dump. It allows for binary values in hexadecimal.
const MAX_DUMP_ROW_BYTES: usize = 160 << 20;
/// The number of copies of a large row that exist while it is parsed, converted, sorted and ingested.
const ROW_COPIES: u64 = 10;
const CORRUPT: &str = "the Parquet file is corrupt";

/// Returns the maximum size of a record: `most`, or less if the server's memory limit requires that.
pub(crate) fn record_limit(most: usize) -> usize {
    memory::limit().map_or(most, |limit| (most as u64).min(limit / ROW_COPIES) as usize)
}

/// A chunk of an import file. An empty chunk marks the end.
pub(crate) enum RecordChunk {
    Text(Bytes),
    Fields(Vec<Row>),
}

impl RecordChunk {
    pub(crate) fn is_end(&self) -> bool {
        match self {
            RecordChunk::Text(text) => text.is_empty(),
            RecordChunk::Fields(rows) => rows.is_empty(),
        }
    }
}

pub(crate) struct Records {
    pub text: ImportFileReader,
    pub lost_nanoseconds: bool,
    reader: Reader,
}

enum Reader {
    Csv(TextDecoder),
    Dump(Box<DumpReader>, TextDecoder),
    Encoded(EncodedRowReader),
    Parquet {
        batches: mpsc::Receiver<ilmenite_formats::Result<Batch>>,
        file: Arc<BlockingFileReader>,
        share_read: f64,
        names: Arc<[String]>,
    },
}

struct Batch {
    names: Arc<[String]>,
    rows: Vec<Row>,
    share_read: f64,
    lost_nanoseconds: bool,
}

type Fetch = Box<dyn Fn(Range<u64>) -> BoxFuture<'static, ilmenite_alter::Result<Bytes>> + Send + Sync>;

/// A blocking random-access reader over an asynchronously fetched file, for use on the Parquet thread.
struct BlockingFileReader {
    bytes: u64,
    fetch: Fetch,
    runtime: Handle,
    /// The original error of a failed read. It is retained for its error class, because the failure may be
    /// transient.
    failure: Mutex<Option<DdlError>>,
}

impl ReadAt for BlockingFileReader {
    fn bytes(&self) -> u64 {
        self.bytes
    }

    fn read_at(&self, range: Range<u64>) -> std::io::Result<Bytes> {
        self.runtime.block_on((self.fetch)(range)).map_err(|error| {
            *self.failure.lock() = Some(error);
            std::io::ErrorKind::Other.into()
        })
    }
}

impl Records {
    /// Opens a reader for the import's format. `zone` is the time zone to which absolute timestamps are
    /// converted, and `decoder` applies to the text formats.
    pub(crate) fn open(
        settings: &ImportReadSettings,
        text: ImportFileReader,
        decoder: TextDecoder,
        zone: &TimeZone,
    ) -> Result<Records> {
        let reader = match settings.format {
            _ if settings.encoded => Reader::Encoded(EncodedRowReader::default()),
            DataFormat::Csv => Reader::Csv(decoder),
            DataFormat::Sql => Reader::Dump(
                Box::new(DumpReader::new(record_limit(MAX_DUMP_ROW_BYTES))),
                decoder,
            ),
            DataFormat::Parquet => read_parquet(&text, zone.clone())?,
        };
        Ok(Records {
            text,
            lost_nanoseconds: false,
            reader,
        })
    }

    /// Returns the header of an SQL dump, which is available after the first rows have been read.
    pub(crate) fn heading(&self) -> Option<&DumpHeader> {
        match &self.reader {
            Reader::Dump(dump, _) => dump.heading(),
            _ => None,
        }
    }

    /// Returns the column names of a Parquet schema, or of a dump's CREATE TABLE statement. They are available
    /// after the first rows have been read.
    pub(crate) fn column_names(&self) -> Option<&[String]> {
        match &self.reader {
            Reader::Dump(dump, _) => dump.created_columns(),
            Reader::Parquet { names, .. } => Some(names),
            _ => None,
        }
    }

    /// Returns the fraction of the input that has been read, from 0 to 1.
    pub(crate) fn share_read(&self) -> f64 {
        match self.reader {
            Reader::Parquet { share_read, .. } => share_read,
            _ => self.text.share_read(),
        }
    }

    pub(crate) async fn next(&mut self) -> Result<RecordChunk> {
        let text = &mut self.text;
        match &mut self.reader {
            Reader::Csv(decoder) => Ok(RecordChunk::Text(next_text(text, decoder).await?)),
            Reader::Dump(dump, decoder) => loop {
                let piece = next_text(text, decoder).await?;
                dump.feed(&piece);
                let rows: std::result::Result<Vec<Row>, _> =
                    std::iter::from_fn(|| dump.next_row().transpose()).collect();
                let rows = rows.map_err(|error| text.cannot_read(error))?;
                if !rows.is_empty() || piece.is_empty() {
                    return Ok(RecordChunk::Fields(rows));
                }
            },
            Reader::Encoded(encoded) => loop {
                let piece = text.next().await?;
                let rows = encoded.decode(&piece);
                let rows = rows.map_err(|error| text.cannot_read(error.message))?;
                if !rows.is_empty() || piece.is_empty() {
                    return Ok(RecordChunk::Fields(rows));
                }
            },
            Reader::Parquet {
                batches,
                file,
                share_read,
                names,
            } => {
                let batch = batches.recv().await;
                if !batch
                    .as_ref()
                    .is_some_and(|batch| batch.as_ref().is_ok_and(|batch| !batch.rows.is_empty()))
                {
                    text.check_unchanged().await?;
                }
                if let Some(failure) = file.failure.lock().take() {
                    return Err(failure.into());
                }
                // A closed channel means that the reader thread panicked, which the Parquet library does on
                // some corrupt files.
                let batch = batch.ok_or_else(|| text.cannot_read(CORRUPT))?;
                let batch = batch.map_err(|error| text.cannot_read(error))?;
                (*share_read, self.lost_nanoseconds) = (batch.share_read, batch.lost_nanoseconds);
                *names = batch.names;
                Ok(RecordChunk::Fields(batch.rows))
            }
        }
    }
}

/// Returns the next chunk of converted text. It is empty only at the end of the part.
async fn next_text(file: &mut ImportFileReader, decoder: &mut TextDecoder) -> Result<Bytes> {
    loop {
        let chunk = file.next().await?;
        let is_last = chunk.is_empty();
        let text = decoder
            .decode(chunk, is_last)
            .map_err(|error| file.cannot_read(error))?;
        if is_last || !text.is_empty() {
            return Ok(text);
        }
    }
}

fn parquet_file(text: &ImportFileReader) -> Result<Arc<BlockingFileReader>> {
    if text.file().split_compression_extension().1.is_some() {
        return Err(text.cannot_read(
            "a Parquet file needs random access and cannot be compressed as a whole; decompress it first",
        ));
    }
    Ok(Arc::new(BlockingFileReader {
        bytes: text.file().bytes,
        fetch: Box::new(text.reader()),
        runtime: Handle::current(),
        failure: Mutex::default(),
    }))
}

/// Returns the names and the SQL types of a Parquet file's columns.
pub(crate) async fn parquet_columns(text: &ImportFileReader) -> Result<(Vec<String>, Vec<String>)> {
    let file = parquet_file(text)?;
    let read = file.clone();
    let columns = move || ParquetFile::open(read).map(|file| (file.columns(), file.sql_types()));
    let columns = tokio::task::spawn_blocking(columns).await;
    if let Some(failure) = file.failure.lock().take() {
        return Err(failure.into());
    }
    let columns = columns.map_err(|_| text.cannot_read(CORRUPT))?;
    columns.map_err(|error| text.cannot_read(error))
}

/// Starts reading a Parquet file on a dedicated thread, which exits when the returned reader is dropped.
fn read_parquet(text: &ImportFileReader, zone: TimeZone) -> Result<Reader> {
    let file = parquet_file(text)?;
    let (sender, batches) = mpsc::channel(1);
    let (read, part, in_background) = (file.clone(), text.part(), background::is_background_thread());
    let thread = std::thread::Builder::new()
        .name("import-parquet".into())
        .spawn(move || {
            if in_background {
                background::enter();
            }
            let send_all = || {
                let file = ParquetFile::open(read)?;
                let names: Arc<[String]> = file.columns().into();
                let (mut rows, mut count) = (file.rows(part, zone), 0);
                loop {
                    let next = rows.next_batch()?;
                    count += next.len();
                    let (ends, share_read) = (next.is_empty(), count as f64 / rows.expected.max(1) as f64);
                    let batch = Batch {
                        names: names.clone(),
                        rows: next,
                        share_read,
                        lost_nanoseconds: rows.lost_nanoseconds(),
                    };
                    if sender.blocking_send(Ok(batch)).is_err() || ends {
                        return Ok(());
                    }
                }
            };
            if let Err(error) = send_all() {
                // The receiver may already have been dropped.
                let _ = sender.blocking_send(Err(error));
            }
        });
    thread.map_err(|error| {
        ilmenite_error::Error::other(ilmenite_base::ErrorClass::Transient, error.to_string())
    })?;
    Ok(Reader::Parquet {
        batches,
        file,
        share_read: 0.0,
        names: Arc::default(),
    })
}
