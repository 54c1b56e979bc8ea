//! What a part of a file has, piece by piece, whatever its format: text that is yet to be split, or fields.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ilmenite_base::background;
use ilmenite_ddl::{DdlError, FileText};
use ilmenite_error::Result;
use ilmenite_executor::Row;
use ilmenite_formats::{DumpReader, Heading, ParquetFile, ReadAt};
use ilmenite_parser::DataFormat;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

pub(super) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// An empty one is the last.
pub(super) enum Piece {
    Text(Bytes),
    Fields(Vec<Row>),
}

impl Piece {
    pub(super) fn is_end(&self) -> bool {
        match self {
            Piece::Text(text) => text.is_empty(),
            Piece::Fields(rows) => rows.is_empty(),
        }
    }
}

pub(super) struct Records {
    pub text: FileText,
    pub lost_nanoseconds: bool,
    reader: Reader,
}

enum Reader {
    Csv {
        /// Nothing of the file has been read.
        at_start: bool,
    },
    Dump(Box<DumpReader>),
    Parquet {
        batches: mpsc::Receiver<ilmenite_formats::Result<Batch>>,
        file: Arc<Fetched>,
        share_read: f64,
    },
}

struct Batch {
    rows: Vec<Row>,
    share_read: f64,
    lost_nanoseconds: bool,
}

type Fetch = Box<dyn Fn(Range<u64>) -> BoxFuture<'static, ilmenite_ddl::Result<Bytes>> + Send + Sync>;

/// A file for a thread that may block.
struct Fetched {
    bytes: u64,
    fetch: Fetch,
    runtime: Handle,
    /// Why a read has failed, with its class: it may pass.
    failure: Mutex<Option<DdlError>>,
}

impl ReadAt for Fetched {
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
    /// `zone`: in which instants are to be stored.
    pub(super) fn open(format: DataFormat, text: FileText, zone: &TimeZone) -> Result<Records> {
        let reader = match format {
            DataFormat::Csv => Reader::Csv {
                at_start: text.part().start == 0,
            },
            DataFormat::Sql => Reader::Dump(Box::default()),
            DataFormat::Parquet if text.file().packing().1.is_some() => {
                return Err(text.cannot_read("Parquet is read in places, and must not be packed as a whole"));
            }
            DataFormat::Parquet => read_parquet(&text, zone.clone())?,
        };
        Ok(Records {
            text,
            lost_nanoseconds: false,
            reader,
        })
    }

    /// Of a dump, once it has given rows.
    pub(super) fn heading(&self) -> Option<&Heading> {
        match &self.reader {
            Reader::Dump(dump) => dump.heading(),
            _ => None,
        }
    }

    /// From 0 to 1.
    pub(super) fn share_read(&self) -> f64 {
        match self.reader {
            Reader::Parquet { share_read, .. } => share_read,
            _ => self.text.share_read(),
        }
    }

    pub(super) async fn next(&mut self) -> Result<Piece> {
        let text = &mut self.text;
        match &mut self.reader {
            Reader::Csv { at_start } => {
                let mut piece = text.next().await?;
                // Spreadsheets begin with it.
                if std::mem::take(at_start) && piece.starts_with(BYTE_ORDER_MARK) {
                    piece = piece.slice(BYTE_ORDER_MARK.len()..);
                    if piece.is_empty() {
                        piece = text.next().await?;
                    }
                }
                Ok(Piece::Text(piece))
            }
            Reader::Dump(dump) => loop {
                let piece = text.next().await?;
                dump.feed(&piece);
                let rows: std::result::Result<Vec<Row>, _> =
                    std::iter::from_fn(|| dump.next_row().transpose()).collect();
                let rows = rows.map_err(|error| text.cannot_read(error))?;
                if !rows.is_empty() || piece.is_empty() {
                    return Ok(Piece::Fields(rows));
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
                // The library panics over some of what cannot be.
                let batch = batch.ok_or_else(|| text.cannot_read("it is damaged"))?;
                let batch = batch.map_err(|error| text.cannot_read(error))?;
                (*share_read, self.lost_nanoseconds) = (batch.share_read, batch.lost_nanoseconds);
                Ok(Piece::Fields(batch.rows))
            }
        }
    }
}

/// On a thread of its own, which ends when nobody takes its rows.
fn read_parquet(text: &FileText, zone: TimeZone) -> Result<Reader> {
    let file = Arc::new(Fetched {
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
                // Nobody may wait for it any more.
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
