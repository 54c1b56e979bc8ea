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
use ilmenite_catalog::TriggerEvent;
use ilmenite_error::{Error, Result, code};
use ilmenite_expr::EvalContext;
use ilmenite_formats::{MAX_RECORD_BYTES, RecordReader};
use ilmenite_parser::LoadData;
use ilmenite_plan::{LoadItem, LoadPlan};
use ilmenite_store::{Transaction, TxnMode};
use ilmenite_types::Datum;
use tokio::io::AsyncReadExt;

use crate::env::StatementEnv;
use crate::insert::{DuplicateKeyAction, InsertSummary, WRITE_ROWS, write_rows};
use crate::result::{ResultSink, Row};
use crate::retry::Retries;
use crate::shared_transaction::{ProgramHost, TxnHandle};
use crate::table_cache::WritableTable;
use crate::triggers::{NullRules, TriggeredTable};
use crate::write::{WriteContext, column_value};

pub use encoded_rows::{EncodedRowReader, encode_row};
pub use field_rules::{FieldRules, LoadInput};
pub use rows::{StoredRows, syntax_of};
use rows::{TextRows, null_field_value};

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
    transaction: TxnHandle<'a>,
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
        let transaction = match transaction {
            TxnHandle::Exclusive(transaction) => transaction,
            TxnHandle::Shared(host) => {
                let input = Input::open(load, path, sink);
                return Box::pin(load_by_row(env, plan, eval, host, records, input)).await;
            }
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

/// Writes each row before the next one is computed, because the statement runs stored programs.
async fn load_by_row<'s>(
    env: &StatementEnv<'_>,
    plan: &LoadPlan,
    eval: &EvalContext,
    host: &dyn ProgramHost,
    records: LoadInput,
    input: impl Future<Output = Result<Input<'s>>>,
) -> Result<LoadDataSummary> {
    let (mode, start_ts) = {
        let txn = host.transaction().read()?;
        (txn.mode(), txn.start_ts())
    };
    let write = WriteContext {
        env,
        eval,
        for_update_ts: match mode {
            TxnMode::Optimistic => start_ts,
            TxnMode::Pessimistic => env.store.timestamp().await?,
        },
        is_pessimistic: mode == TxnMode::Pessimistic,
        changes_duplicates: plan.replace,
        partitions: plan.partitions.as_deref(),
    };
    let mut target = TriggeredTable::new(host, write, &plan.table, TriggerEvent::Insert)?;
    target.retries_writes = true;
    let (table, mut input) = (target.table.clone(), input.await?);
    let mut text = TextRows::new(records, plan, target.input_table()?, eval);
    let is_assigned = |at| plan.assignments.iter().any(|assignment| assignment.column == at);
    let is_field = |at| {
        plan.items
            .iter()
            .any(|item| matches!(item, LoadItem::Column(column) if *column == at))
    };
    let rules = NullRules {
        ignore_keeps_row: false,
        is_omitted: &|at| !is_assigned(at) && !is_field(at),
        replacement: &|at| match is_assigned(at) {
            true => column_value(
                &table,
                at,
                Datum::Null,
                &table.info().columns[at].field_type,
                eval,
                false,
            ),
            false => null_field_value(&table, at, eval),
        },
    };
    let mut loaded = LoadDataSummary::default();
    loop {
        let bytes = input.read().await?;
        env.statement.progress.read(bytes.len());
        text.feed(&bytes);
        while let Some(made) = text.next().await? {
            if let Some(mut row) = loaded.accept(made.row, plan, eval)? {
                match target.before_insert(&mut row, rules).await? {
                    true => target.insert(row, collision(plan), &mut loaded.inserted).await?,
                    false => loaded.skipped += 1,
                }
            }
            target.wrote(text.read).await?;
        }
        if bytes.is_empty() {
            return Ok(loaded);
        }
    }
}

fn collision(plan: &LoadPlan) -> DuplicateKeyAction<'static> {
    if plan.replace {
        DuplicateKeyAction::Replace
    } else if plan.ignore {
        DuplicateKeyAction::Skip
    } else {
        DuplicateKeyAction::Fail
    }
}

impl LoadDataSummary {
    /// Returns the row of a converted record, or `None` if IGNORE skips the record.
    fn accept(&mut self, made: Result<Row>, plan: &LoadPlan, eval: &EvalContext) -> Result<Option<Row>> {
        const NEVER_IGNORED: [u16; 4] = [
            code::invalid_character_string,
            code::invalid_geometry_for_column,
            code::wrong_srid_for_column,
            code::invalid_vector_for_column,
        ];
        match made {
            Err(e) if plan.ignore && !NEVER_IGNORED.contains(&e.code) => {
                eval.warn(e);
                self.skipped += 1;
                Ok(None)
            }
            made => made.map(Some),
        }
    }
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
        self.rows.extend(self.loaded.accept(made, self.plan, self.eval)?);
        Ok(())
    }

    /// Writes the batch. On a write conflict only this batch is retried, because the file cannot be read
    /// again. `records` is the number of records read so far.
    async fn write(&mut self, records: u64) -> Result<()> {
        if self.rows.is_empty() {
            return Ok(());
        }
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
                is_pessimistic: mode == TxnMode::Pessimistic,
                changes_duplicates: self.plan.replace,
                partitions: self.plan.partitions.as_deref(),
            };
            let before = self.transaction.savepoint();
            self.transaction.set_in_batch(true);
            let mut inserted = self.loaded.inserted.clone();
            let written = write_rows(
                self.table,
                rows.clone(),
                collision(self.plan),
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
