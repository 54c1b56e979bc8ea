//! A CTE that is named more than once: its rows are made for the first who reads them, and kept for the others.

use async_trait::async_trait;
use ilmenite_planner::Node;

use super::runtime::{BATCH_BYTES, BATCH_ROWS, Executor, MemoryGuard, Runtime, build, row_bytes};
use super::spill::{SpillReader, SpillWriter, SpilledRows};
use crate::result::Row;
use ilmenite_error::Result;

/// The rows of one, to the end of the statement; or those of a step of one that reads itself.
pub(crate) enum KeptRows {
    Memory(Vec<Row>, #[allow(dead_code)] MemoryGuard),
    File(SpilledRows),
}

impl KeptRows {
    /// Runs the node to its end.
    pub(crate) async fn of(node: &Node, rt: &Runtime<'_>) -> Result<KeptRows> {
        let (mut executor, mut keeper, mut batch) = (build(node)?, Keeper::new(rt), Vec::new());
        while executor.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            keeper.keep(std::mem::take(&mut batch), rt).await?;
        }
        keeper.finish()
    }
}

/// Rows on their way to be kept. What does not fit the statement's memory goes to a file with all that came before.
pub(crate) struct Keeper {
    rows: Vec<Row>,
    memory: MemoryGuard,
    file: Option<SpillWriter>,
}

impl Keeper {
    pub(crate) fn new(rt: &Runtime<'_>) -> Keeper {
        Keeper {
            rows: Vec::new(),
            memory: MemoryGuard::new(rt),
            file: None,
        }
    }

    pub(crate) async fn keep(&mut self, batch: Vec<Row>, rt: &Runtime<'_>) -> Result<()> {
        if self.file.is_none() && !self.memory.take(batch.iter().map(|row| row_bytes(row)).sum()) {
            self.file = Some(SpillWriter::new(rt.env.spill_dir)?);
        }
        let Some(writer) = &mut self.file else {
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

    pub(crate) fn finish(self) -> Result<KeptRows> {
        Ok(match self.file {
            Some(writer) => KeptRows::File(writer.keep()?),
            None => KeptRows::Memory(self.rows, self.memory),
        })
    }
}

/// Where one who reads kept rows stands.
#[derive(Default)]
pub(crate) struct KeptReader {
    /// How many were read of those in memory.
    read: usize,
    file: Option<SpillReader>,
}

impl KeptReader {
    /// As [`Executor::next`].
    pub(crate) async fn next(
        &mut self,
        kept: &KeptRows,
        rt: &Runtime<'_>,
        out: &mut Vec<Row>,
    ) -> Result<bool> {
        out.clear();
        match kept {
            KeptRows::Memory(rows, _) => {
                let end = rows.len().min(self.read + BATCH_ROWS);
                out.extend_from_slice(&rows[self.read..end]);
                self.read = end;
            }
            KeptRows::File(rows) => {
                let reader = self.file.get_or_insert_with(|| rows.read());
                let mut bytes = 0;
                while out.len() < BATCH_ROWS && bytes < BATCH_BYTES {
                    rt.env.statement.turn_at(out.len()).await?;
                    let Some(row) = reader.next()? else { break };
                    bytes += row_bytes(&row);
                    out.push(row);
                }
            }
        }
        Ok(!out.is_empty())
    }
}

pub(crate) struct CteExecutor {
    /// Whose rows are kept.
    subquery: usize,
    reader: KeptReader,
}

impl CteExecutor {
    pub(crate) fn new(subquery: usize) -> Self {
        let reader = KeptReader::default();
        CteExecutor { subquery, reader }
    }
}

#[async_trait]
impl Executor for CteExecutor {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        let kept = rt.subqueries.kept(rt, self.subquery).await?;
        self.reader.next(kept, rt, out).await
    }
}
