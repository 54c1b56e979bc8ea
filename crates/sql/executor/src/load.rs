//! Executes `LOAD DATA [LOCAL] INFILE`: splits a text file into fields and writes the rows in batches within
//! one transaction. `ilmenite_formats` parses the text, `field_rules` checks the fields, and `rows` converts
//! records to rows. IMPORT INTO uses these modules too, and stages a query's rows in the format of
//! `encoded_rows`.

mod encoded_rows;
mod encoding;
mod field_rules;
mod rows;

use std::path::Path;

use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::EvalContext;
use ilmenite_formats::{MAX_RECORD_BYTES, RecordReader};
use ilmenite_parser::LoadData;
use ilmenite_plan::LoadPlan;
use ilmenite_store::{Transaction, TxnMode};
use tokio::io::AsyncReadExt;

use crate::env::StatementEnv;
use crate::insert::{DuplicateKeyAction, InsertSummary, WRITE_ROWS, write_rows};
use crate::result::{ResultSink, Row};
use crate::retry::Retries;
use crate::table_cache::WritableTable;
use crate::write::WriteContext;

pub use encoded_rows::{EncodedRowReader, encode_row};
pub use field_rules::{FieldRules, LoadInput};
use rows::TextRows;
pub use rows::{StoredRows, syntax_of};

const READ_BYTES: usize = 256 << 10;
/// A batch is written when its fields reach this many bytes, even if it has few rows.
const WRITE_BYTES: usize = 8 << 20;

/// The result of loading a file.
#[derive(Debug, Default)]
pub struct LoadDataSummary {
    pub inserted: InsertSummary,
    /// The number of records that were skipped because they could not be converted to rows.
    pub skipped: u64,
}

/// Reads the file and writes its rows. `path` is the file's location on the server, or `None` if the client
/// sends the file (LOCAL).
pub fn load<'a>(
    env: &'a StatementEnv<'a>,
    load: &'a LoadData,
    path: Option<&'a Path>,
    plan: &'a LoadPlan,
    eval: &'a EvalContext,
    transaction: &'a mut Transaction,
    sink: &'a mut dyn ResultSink,
) -> BoxFuture<'a, Result<LoadDataSummary>> {
    Box::pin(async move {
        let records = LoadInput {
            reader: RecordReader::new(
                syntax_of(load, plan)?,
                plan.items.len(),
                load.ignore_lines,
                MAX_RECORD_BYTES,
            ),
            rules: FieldRules::LoadData,
            place: String::new(),
        };
        let table = env.target(&plan.table.info)?;
        let mut input = Input::open(load, path, sink).await?;
        let mut loader = Loader {
            env,
            plan,
            table: &table,
            eval,
            transaction,
            rows: Vec::with_capacity(WRITE_ROWS),
            bytes: 0,
            loaded: LoadDataSummary::default(),
        };
        let mut text = TextRows::new(records, plan, table.clone(), eval);
        loop {
            let bytes = input.read().await?;
            env.statement.progress.read(bytes.len());
            text.feed(&bytes);
            while let Some(made) = text.next().await? {
                loader.take(made.row, made.bytes)?;
                if loader.rows.len() >= WRITE_ROWS || loader.bytes >= WRITE_BYTES {
                    loader.write(text.read).await?;
                }
            }
            if bytes.is_empty() {
                break;
            }
        }
        loader.write(text.read).await?;
        Ok(loader.loaded)
    })
}

/// The source of the file's bytes.
enum Input<'s> {
    Client(&'s mut dyn ResultSink),
    File(tokio::fs::File),
}

impl<'s> Input<'s> {
    async fn open(load: &LoadData, path: Option<&Path>, sink: &'s mut dyn ResultSink) -> Result<Input<'s>> {
        let Some(path) = path else {
            sink.request_file(&load.file).await?;
            return Ok(Input::Client(sink));
        };
        let file = tokio::fs::File::open(path).await;
        let file = file.map_err(|e| Error::cannot_stat(&load.file, e.raw_os_error().unwrap_or(0)))?;
        Ok(Input::File(file))
    }

    /// Returns the next chunk of the file. An empty chunk marks the end.
    async fn read(&mut self) -> Result<Bytes> {
        match self {
            Input::Client(sink) => sink.read_file().await,
            Input::File(file) => {
                let mut buffer = BytesMut::with_capacity(READ_BYTES);
                let failed = |e| {
                    Error::other(
                        ErrorClass::Permanent,
                        format!("cannot read the LOAD DATA input file: {e}"),
                    )
                };
                file.read_buf(&mut buffer).await.map_err(failed)?;
                Ok(buffer.freeze())
            }
        }
    }
}

struct Loader<'a> {
    env: &'a StatementEnv<'a>,
    plan: &'a LoadPlan,
    table: &'a WritableTable,
    eval: &'a EvalContext,
    transaction: &'a mut Transaction,
    /// The rows of the next batch.
    rows: Vec<Row>,
    /// The total size of the fields in `rows`, in bytes.
    bytes: usize,
    loaded: LoadDataSummary,
}

impl Loader<'_> {
    fn take(&mut self, made: Result<Row>, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        match made {
            Ok(row) => self.rows.push(row),
            Err(e) if self.plan.ignore && e.code != code::invalid_character_string => {
                self.eval.warn(e);
                self.loaded.skipped += 1;
            }
            Err(e) => return Err(e),
        }
        Ok(())
    }

    /// Writes the batch. On a write conflict only this batch is retried, because the file cannot be read
    /// again. `records` is the number of records read so far.
    async fn write(&mut self, records: u64) -> Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let collision = if self.plan.replace {
            DuplicateKeyAction::Replace
        } else if self.plan.ignore {
            DuplicateKeyAction::Skip
        } else {
            DuplicateKeyAction::Fail
        };
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        let mode = self.transaction.mode();
        let mut retries = Retries::default();
        loop {
            self.env.statement.turn().await?;
            let for_update_ts = match mode {
                TxnMode::Optimistic => self.transaction.start_ts(),
                TxnMode::Pessimistic => self.env.store.timestamp().await?,
            };
            let write = WriteContext {
                env: self.env,
                eval: self.eval,
                for_update_ts,
                locks_first: false,
                partitions: self.plan.partitions.as_deref(),
            };
            let before = self.transaction.savepoint();
            self.transaction.set_in_batch(true);
            let mut inserted = self.loaded.inserted.clone();
            let written = write_rows(
                self.table,
                rows.clone(),
                collision,
                self.transaction,
                &write,
                &mut inserted,
            );
            let written = written.await;
            self.transaction.set_in_batch(false);
            match written {
                Ok(()) => {
                    self.loaded.inserted = inserted;
                    self.env.statement.progress.set_rows(records);
                    return Ok(self.transaction.stage_large().await?);
                }
                Err(e) if retries.again(&e, mode, false, self.env.statement).await => {
                    self.transaction.rollback_to(before);
                }
                Err(e) => return Err(e),
            }
        }
    }
}
