//! A CTE that is named more than once: its rows are made for the first who reads them, and kept for the others.

use async_trait::async_trait;
use ilmenite_planner::Node;

use super::runtime::{BATCH_BYTES, BATCH_ROWS, Executor, MemoryGuard, Runtime, build, row_bytes};
use super::spill::{SpillReader, SpillWriter, SpilledRows};
use crate::result::Row;
use ilmenite_error::Result;

/// The rows of one, to the end of the statement.
pub(crate) enum KeptRows {
    Memory(Vec<Row>, #[allow(dead_code)] MemoryGuard),
    File(SpilledRows),
}

impl KeptRows {
    /// Runs the node to its end. What does not fit the statement's memory goes to a file with all that came before.
    pub(crate) async fn of(node: &Node, rt: &Runtime<'_>) -> Result<KeptRows> {
        let mut executor = build(node)?;
        let mut memory = MemoryGuard::new(rt);
        let mut rows: Vec<Row> = Vec::new();
        let mut file: Option<SpillWriter> = None;
        let mut batch = Vec::new();
        while executor.next(rt, &mut batch).await? {
            rt.env.statement.turn().await?;
            if file.is_none() && !memory.try_grow(batch.iter().map(|row| row_bytes(row)).sum()) {
                file = Some(SpillWriter::new(rt.env.spill_dir)?);
            }
            let Some(writer) = &mut file else {
                rows.append(&mut batch);
                continue;
            };
            for (at, row) in rows.drain(..).chain(batch.drain(..)).enumerate() {
                rt.env.statement.turn_at(at).await?;
                writer.write(&row)?;
            }
            memory.reset();
        }
        Ok(match file {
            Some(writer) => KeptRows::File(writer.keep()?),
            None => KeptRows::Memory(rows, memory),
        })
    }
}

pub(crate) struct CteExecutor {
    /// Whose rows are kept.
    subquery: usize,
    /// How many were read.
    read: usize,
    file: Option<SpillReader>,
}

impl CteExecutor {
    pub(crate) fn new(subquery: usize) -> Self {
        CteExecutor {
            subquery,
            read: 0,
            file: None,
        }
    }
}

#[async_trait]
impl Executor for CteExecutor {
    async fn next(&mut self, rt: &Runtime<'_>, out: &mut Vec<Row>) -> Result<bool> {
        out.clear();
        match rt.subqueries.kept(rt, self.subquery).await? {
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
