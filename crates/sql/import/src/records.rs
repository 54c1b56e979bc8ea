//! Reads a part of an import file in chunks, in any supported format. A chunk is either unparsed text or rows
//! of decoded fields.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_alter::DdlError;
use ilmenite_base::background;
use ilmenite_error::Result;
use ilmenite_executor::{EncodedRowReader, Row};
use ilmenite_formats::{DumpHeader, DumpReader, ParquetFile, ReadAt};
use ilmenite_parser::DataFormat;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::file_reader::ImportFileReader;
use crate::settings::ImportReadSettings;

pub const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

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
    Csv {
        /// Whether the reader is still at the start of the file.
        at_start: bool,
    },
    Dump(Box<DumpReader>),
    Encoded(EncodedRowReader),
    Parquet {
        batches: mpsc::Receiver<ilmenite_formats::Result<Batch>>,
        file: Arc<BlockingFileReader>,
        share_read: f64,
    },
}

struct Batch {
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
    /// converted.
    pub(crate) fn open(
        settings: &ImportReadSettings,
        text: ImportFileReader,
        zone: &TimeZone,
    ) -> Result<Records> {
        let reader = match settings.format {
            _ if settings.encoded => Reader::Encoded(EncodedRowReader::default()),
            DataFormat::Csv => Reader::Csv {
                at_start: text.part().start == 0,
            },
            DataFormat::Sql => Reader::Dump(Box::default()),
            DataFormat::Parquet if text.file().packing().1.is_some() => {
                return Err(text.cannot_read(
                    "a Parquet file needs random access and cannot be compressed as a whole; decompress it \
                     first",
                ));
            }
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
            Reader::Dump(dump) => dump.heading(),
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
            Reader::Csv { at_start } => {
                let mut piece = text.next().await?;
                // Skip the byte order mark that spreadsheet programs write.
                if std::mem::take(at_start) && piece.starts_with(BYTE_ORDER_MARK) {
                    piece = piece.slice(BYTE_ORDER_MARK.len()..);
                    if piece.is_empty() {
                        piece = text.next().await?;
                    }
                }
                Ok(RecordChunk::Text(piece))
            }
            Reader::Dump(dump) => loop {
                let piece = text.next().await?;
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
                let batch = batch.ok_or_else(|| text.cannot_read("the Parquet file is corrupt"))?;
                let batch = batch.map_err(|error| text.cannot_read(error))?;
                (*share_read, self.lost_nanoseconds) = (batch.share_read, batch.lost_nanoseconds);
                Ok(RecordChunk::Fields(batch.rows))
            }
        }
    }
}

/// Starts reading a Parquet file on a dedicated thread, which exits when the returned reader is dropped.
fn read_parquet(text: &ImportFileReader, zone: TimeZone) -> Result<Reader> {
    let file = Arc::new(BlockingFileReader {
        bytes: text.file().bytes,
        fetch: Box::new(text.reader()),
        runtime: Handle::current(),
        failure: Mutex::default(),
    });
    let (sender, batches) = mpsc::channel(1);
    let (read, part, in_background) = (file.clone(), text.part(), background::entered());
    let thread = std::thread::Builder::new()
        .name("import-parquet".into())
        .spawn(move || {
            if in_background {
                background::enter();
            }
            let send_all = || {
                let (mut rows, mut count) = (ParquetFile::open(read)?.rows(part, zone), 0);
                loop {
                    let next = rows.next_batch()?;
                    count += next.len();
                    let (ends, share_read) = (next.is_empty(), count as f64 / rows.expected.max(1) as f64);
                    let batch = Batch {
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
    })
}
