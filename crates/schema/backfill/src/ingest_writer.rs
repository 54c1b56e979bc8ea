//! Writes sorted entries to the store in bulk, at the build's snapshot timestamp.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_base::clock;
use ilmenite_catalog::IndexId;
use ilmenite_codec::key::partition_prefix_len;
use ilmenite_store::{Ingest, KeyRange, KvBatch};
use ilmenite_task::{Bottleneck, RetryStatus, SubtaskContext, TaskError, hold_point};
use tokio::time::Instant;

use crate::distinct_counts::{DistinctCounts, KeyColumns};
use crate::engine::{Backfill, LiveSettings};
use crate::meta::{BuildMeta, COPIES, cancelled, store_error};

/// Opens an ingest whose stalls are shown in the subtask's status.
async fn open_ingest(
    engine: &Backfill,
    context: &SubtaskContext,
    meta: &BuildMeta,
    range: KeyRange,
) -> Result<Box<dyn Ingest>, TaskError> {
    let mut ingest = engine
        .store()
        .ingest(range, meta.snapshot)
        .await
        .map_err(store_error)?;
    let report = context.report.clone();
    ingest.on_stall(Arc::new(move |stall_error| {
        let now_ms = clock::wall_ms();
        report.retrying(stall_error.map(|error| RetryStatus {
            error: TaskError::new(error.class(), error.to_string()),
            attempts: 1,
            since_ms: now_ms,
            next_try_ms: now_ms,
        }));
    }));
    Ok(ingest)
}

/// A writer that ingests entries at the build's snapshot timestamp, throttled to the job's maximum write
/// speed.
pub(crate) struct IngestWriter<'a> {
    context: &'a SubtaskContext,
    engine: &'a Backfill,
    meta: &'a BuildMeta,
    settings: Arc<LiveSettings>,
    ingest: Box<dyn Ingest>,
    entries: u64,
    /// Whether the keys may belong to several tables, partitions or indexes, which need an ingest each.
    has_many_prefixes: bool,
    /// Used if there are many prefixes: the key prefix of the table or index currently being ingested, and
    /// the number of entries ingested under earlier prefixes.
    prefix: Vec<u8>,
    ingested: u64,
    /// The index columns whose distinct values are counted, or `None` if nothing is counted.
    columns: Option<KeyColumns>,
    distinct: DistinctCounts,
    settings_read_at: Instant,
    /// Whether a batch has bypassed the speed limit, to reach the checkpoint before a pause.
    has_bypassed_limit: bool,
}

impl<'a> IngestWriter<'a> {
    pub(crate) async fn begin(
        engine: &'a Backfill,
        context: &'a SubtaskContext,
        meta: &'a BuildMeta,
        range: KeyRange,
    ) -> Result<Self, TaskError> {
        let (settings, _) = engine.settings(meta.job_id).await?;
        if meta.is_in_place() {
            let (pending, prefixes) = (engine.pending_ingests()?, meta.written_prefixes());
            pending
                .open(meta.snapshot, &prefixes)
                .await
                .map_err(store_error)?;
        }
        let ingest = open_ingest(engine, context, meta, range).await?;
        let settings_read_at = Instant::now();
        Ok(IngestWriter {
            context,
            engine,
            meta,
            settings,
            ingest,
            entries: 0,
            has_many_prefixes: meta.copies_rows(),
            prefix: Vec::new(),
            ingested: 0,
            columns: None,
            distinct: DistinctCounts::default(),
            settings_read_at,
            has_bypassed_limit: false,
        })
    }

    /// Prepares for the entries of an index that were sorted without `sort_prefix`, and continues counting
    /// their distinct values from `distinct`.
    pub(crate) fn for_index(
        self,
        index: IndexId,
        sort_prefix: &[u8],
        distinct: DistinctCounts,
    ) -> Result<Self, TaskError> {
        let columns = match index {
            COPIES => None,
            index => KeyColumns::for_index(self.meta.index(index)?),
        };
        Ok(IngestWriter {
            columns,
            distinct,
            has_many_prefixes: sort_prefix.is_empty(),
            ..self
        })
    }

    pub(crate) async fn write(&mut self, batch: &KvBatch) -> Result<(), TaskError> {
        let context = self.context;
        if context.cancel.is_cancelled() {
            return Err(cancelled());
        }
        loop {
            if self.settings_read_at.elapsed() > Duration::from_secs(1) {
                self.settings = self.engine.settings(self.meta.job_id).await?.0;
                self.settings_read_at = Instant::now();
            }
            let Some(wait) = self.settings.limiter.take(batch.bytes() as u64) else {
                break;
            };
            let sleep = context
                .report
                .waiting_for(Bottleneck::WriteSpeed, tokio::time::sleep(wait));
            tokio::select! {
                biased;
                () = context.cancel.cancelled() => return Err(cancelled()),
                () = context.pausing.cancelled(), if !self.has_bypassed_limit => {
                    self.has_bypassed_limit = true;
                    break;
                }
                () = sleep => {}
            }
        }
        let written = async {
            match self.has_many_prefixes {
                true => self.write_by_prefix(batch).await,
                false => self.ingest.write(batch).await.map_err(store_error),
            }
        };
        context.report.waiting_for(Bottleneck::Store, written).await?;
        self.entries += batch.len() as u64;
        if let Some(columns) = &self.columns {
            self.distinct.add(columns, batch);
        }
        Ok(())
    }

    /// Writes a batch that may span several tables and indexes, starting a separate ingest for each key
    /// prefix.
    async fn write_by_prefix(&mut self, batch: &KvBatch) -> Result<(), TaskError> {
        let has_prefix = |at: usize| !self.prefix.is_empty() && batch.key(at).starts_with(&self.prefix);
        if batch.is_empty() || (has_prefix(0) && has_prefix(batch.len() - 1)) {
            return self.ingest.write(batch).await.map_err(store_error);
        }
        let prefix_of = |key: &[u8]| key[..partition_prefix_len(key).unwrap_or(key.len())].to_vec();
        let mut part = KvBatch::new();
        for (key, value) in batch.iter() {
            if !key.starts_with(&self.prefix) || self.prefix.is_empty() {
                if !part.is_empty() {
                    self.ingest.write(&part).await.map_err(store_error)?;
                    part.clear();
                }
                self.prefix = prefix_of(key);
                let next = open_ingest(
                    self.engine,
                    self.context,
                    self.meta,
                    KeyRange::prefix(&self.prefix),
                );
                let previous = std::mem::replace(&mut self.ingest, next.await?);
                self.ingested += previous.finish_deferred().await.map_err(store_error)?.entries;
            }
            part.push(key, value);
        }
        self.ingest.write(&part).await.map_err(store_error)
    }

    /// Makes all written entries visible at the snapshot timestamp, and returns the distinct-value counts.
    /// The entries are durable at the latest with the subtask's next checkpoint or its result.
    pub(crate) async fn finish(self) -> Result<DistinctCounts, TaskError> {
        hold_point("ingest", &self.context.cancel).await?;
        if self.context.cancel.is_cancelled() {
            return Err(cancelled());
        }
        let finished = self
            .context
            .report
            .waiting_for(Bottleneck::Store, self.ingest.finish_deferred());
        let ingested = self.ingested + finished.await.map_err(store_error)?.entries;
        if ingested != self.entries {
            let text = format!(
                "the store ingested {ingested} entries, but {} were written",
                self.entries
            );
            return Err(ilmenite_alter::DdlError::bug(text).into());
        }
        Ok(self.distinct)
    }
}
