//! Materialization of a CTE that is referenced more than once. The first reader computes its rows, and the
//! other readers reuse them.

use ilmenite_boxed_async::boxed_async;
use ilmenite_error::Result;
use ilmenite_plan::Node;

use super::runtime::{BATCH_ROWS, BatchLimit, Executor, MemoryGuard, Runtime, row_bytes};
use super::spill::{SpillReader, SpillWriter, SpilledRows};
use crate::build::build;
use crate::result::Row;

/// The materialized rows of a CTE, retained until the statement ends, or the rows of one iteration of a
/// recursive CTE.
pub(crate) enum MaterializedRows {
    Memory(Vec<Row>, #[allow(dead_code)] MemoryGuard),
    File(SpilledRows),
}

impl MaterializedRows {
    /// Runs `node` to completion and materializes its rows.
    pub(crate) async fn of(node: &Node, rt: &Runtime<'_>) -> Result<MaterializedRows> {
        let (mut executor, mut keeper, mut batch) = (build(node)?, RowMaterializer::new(rt), Vec::new());
        while executor.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            keeper.keep(std::mem::take(&mut batch), rt).await?;
        }
        keeper.finish()
    }
}

/// Accumulates rows for materialization. When they exceed the statement's memory quota, all rows, including
/// the earlier ones, move to a spill file.
pub(crate) struct RowMaterializer {
    rows: Vec<Row>,
    memory: MemoryGuard,
    file: Option<SpillWriter>,
}

impl RowMaterializer {
    pub(crate) fn new(rt: &Runtime<'_>) -> RowMaterializer {
        RowMaterializer {
            rows: Vec::new(),
            memory: MemoryGuard::new(rt),
            file: None,
        }
    }

    pub(crate) async fn keep(&mut self, mut batch: Vec<Row>, rt: &Runtime<'_>) -> Result<()> {
        if self.file.is_none() && !self.memory.take(batch.iter().map(|row| row_bytes(row)).sum()) {
            self.file = Some(SpillWriter::for_intermediate_result(rt.env)?);
        }
        let Some(writer) = &mut self.file else {
            rt.env.statement.detach_retained(&mut batch);
            self.rows.extend(batch);
            return Ok(());
        };
        for (at, row) in std::mem::take(&mut self.rows)
            .into_iter()
            .chain(batch)
            .enumerate()
        {
            rt.env.statement.turn_at(at).await?;
            writer.write(&row)?;
        }
        self.memory.reset();
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<MaterializedRows> {
        Ok(match self.file {
            Some(writer) => MaterializedRows::File(writer.keep()?),
            None => MaterializedRows::Memory(self.rows, self.memory),
        })
    }
}

/// A read cursor over materialized rows.
#[derive(Default)]
pub(crate) struct MaterializedRowReader {
    /// The number of in-memory rows read so far.
    read: usize,
    file: Option<SpillReader>,
}

impl MaterializedRowReader {
    /// Reads the next batch, with the same contract as [`Executor::next`].
    pub(crate) async fn next(
        &mut self,
        kept: &MaterializedRows,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        out.clear();
        match kept {
            MaterializedRows::Memory(rows, _) => {
                let end = rows.len().min(self.read + BATCH_ROWS);
                out.extend_from_slice(&rows[self.read..end]);
                self.read = end;
            }
            MaterializedRows::File(rows) => {
                let reader = self.file.get_or_insert_with(|| rows.read());
                let mut limit = BatchLimit::new(rt.env.statement);
                while limit.has_room(out) {
                    rt.env.statement.turn_at(out.len()).await?;
                    let Some(row) = reader.next()? else { break };
                    out.push(row);
                }
            }
        }
        Ok(!out.is_empty())
    }
}

pub(crate) struct CteExecutor {
    /// The ID of the subquery whose materialized rows are read.
    subquery: usize,
    reader: MaterializedRowReader,
}

impl CteExecutor {
    pub(crate) fn new(subquery: usize) -> Self {
        let reader = MaterializedRowReader::default();
        CteExecutor { subquery, reader }
    }
}

#[boxed_async]
impl Executor for CteExecutor {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let kept = rt.subqueries.kept(rt, self.subquery).await?;
        self.reader.next(kept, rt, out).await
    }
}
