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
use ilmenite_formats::{MAX_RECORD_BYTES, Record, RecordReader};
use ilmenite_parser::LoadData;
use ilmenite_plan::{LoadItem, LoadPlan};
use ilmenite_store::TxnMode;
use tokio::io::AsyncReadExt;

use crate::attempt::AttemptContext;
use crate::dml::auto_increment::count_missing_ids;
use crate::dml::batch::BatchSize;
use crate::dml::context::DmlContext;
use crate::dml::insert::{DuplicateKeyAction, Inserter};
use crate::dml::not_null::{NotNullRules, omitted_columns};
use crate::dml::summary::InsertSummary;
use crate::dml::target::Target;
use crate::dml::write_context::WriteContext;
use crate::env::StatementEnv;
use crate::result::{ResultSink, Row};
use crate::runtime::{SubqueryRows, SubqueryRunner, row_bytes};
use crate::shared_transaction::TxnHandle;

pub use encoded_rows::{EncodedRowReader, encode_row};
pub use field_rules::{FieldRules, LoadInput};
use rows::TextRows;
pub use rows::{StoredRows, syntax_of};

const READ_BYTES: usize = 256 << 10;
/// The conversion errors for which IGNORE does not skip the record.
const NEVER_IGNORED: [u16; 4] = [
    code::invalid_character_string,
    code::invalid_geometry_for_column,
    code::wrong_srid_for_column,
    code::invalid_vector_for_column,
];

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
    mut transaction: TxnHandle<'a>,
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
        let (mode, start_ts) = transaction.lock().map(|txn| (txn.mode(), txn.start_ts()))?;
        let write = WriteContext {
            env,
            eval,
            for_update_ts: match mode {
                TxnMode::Optimistic => start_ts,
                TxnMode::Pessimistic => env.store.timestamp().await?,
            },
            is_pessimistic: mode == TxnMode::Pessimistic,
            is_repeatable: true,
            changes_duplicates: plan.replace,
            partitions: None,
        };
        let runner = SubqueryRunner::new(&[], SubqueryRows::new(0));
        let work = AttemptContext {
            runner: &runner,
            reads: None,
            locks: None,
            write,
        };
        let mut loader = Loader::new(DmlContext::new(&work, &mut transaction, false), plan, records)?;
        let mut input = Input::open(load, path, sink).await?;
        let (mut records, mut size) = (Vec::new(), BatchSize::default());
        loop {
            let bytes = input.read().await?;
            env.statement.progress.read(bytes.len());
            loader.text.feed(&bytes);
            while let Some(record) = loader.text.next_record()? {
                let is_full = size.add(row_bytes(&record.fields), env.statement);
                records.push(record);
                if is_full {
                    loader.write(&mut records).await?;
                    size = BatchSize::default();
                }
            }
            if bytes.is_empty() {
                break;
            }
        }
        loader.write(&mut records).await?;
        Ok(LoadDataSummary {
            inserted: loader.inserter.summary,
            skipped: loader.skipped,
        })
    })
}

struct Loader<'a> {
    cx: DmlContext<'a>,
    text: TextRows<'a>,
    inserter: Inserter<'a>,
    /// The position of the field for the AUTO_INCREMENT column.
    id_field: Option<usize>,
    skipped: u64,
}

impl<'a> Loader<'a> {
    fn new(cx: DmlContext<'a>, plan: &'a LoadPlan, records: LoadInput) -> Result<Self> {
        let mut target = Target::new(&cx, &plan.table, plan.partitions.as_deref())?;
        // The file cannot be read again.
        target.retries_writes = true;
        let table = &target.table;
        let is_assigned = |at| plan.assignments.iter().any(|assignment| assignment.column == at);
        let field_of = |at| {
            plan.items
                .iter()
                .position(|item| matches!(item, LoadItem::Column(column) if *column == at))
        };
        let nulls = NotNullRules {
            is_deferred: true,
            omitted: omitted_columns(table, &plan.defaults, |at| {
                is_assigned(at) || field_of(at).is_some()
            }),
            fields: (0..table.public).filter(|at| !is_assigned(*at)).collect(),
            ..NotNullRules::default()
        };
        let action = if plan.replace {
            DuplicateKeyAction::Replace
        } else {
            DuplicateKeyAction::Refuse
        };
        let mut text = TextRows::new(records, plan, table.clone(), target.write.eval);
        text.defers_nulls = true;
        let id_field = table.auto_increment.and_then(field_of);
        let mut inserter = Inserter::new(&cx, target, action, nulls, false);
        inserter.checks = &plan.checks;
        Ok(Loader {
            text,
            id_field,
            inserter,
            cx,
            skipped: 0,
        })
    }

    /// Converts and writes all `records`, and removes them.
    async fn write(&mut self, records: &mut Vec<Record>) -> Result<()> {
        let write = &self.cx.work.write;
        let ids = count_missing_ids(
            records.iter().map(|record| &record.fields),
            self.id_field,
            write.eval,
        );
        self.inserter.expect_ids(ids);
        let converted = async {
            for (at, record) in records.drain(..).enumerate() {
                write.env.statement.turn_at(at).await?;
                let error = match self.text.make(record).await {
                    Ok(row) => match self.inserter.push(&mut self.cx, row, Row::new()).await {
                        Ok(()) => continue,
                        // The column's type has no value that can replace NULL.
                        Err(error) if error.code == code::column_cannot_be_null => error,
                        Err(error) => return Err(error),
                    },
                    Err(error) if NEVER_IGNORED.contains(&error.code) => return Err(error),
                    Err(error) => error,
                };
                write.forgive(error)?;
                self.skipped += 1;
            }
            Ok(())
        }
        .await;
        self.inserter.flush(&mut self.cx, converted).await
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
