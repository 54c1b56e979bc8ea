//! A result sink that materializes the result of a cursor or of SELECT … INTO within the memory quota.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ilmenite_base::memory::MemoryTracker;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_plan::ResultColumn;
use ilmenite_program::RowBuffer;
use ilmenite_types::Datum;

pub(super) struct RowSink {
    pub buffer: RowBuffer,
    pub max_rows: usize,
}

impl RowSink {
    /// Creates a sink that stops the query with error 1172 if it has more than `max_rows` rows.
    pub(super) fn new(memory: &Arc<MemoryTracker>, max_rows: usize) -> Self {
        let buffer = RowBuffer {
            types: Vec::new(),
            rows: VecDeque::new(),
            is_truncated: false,
            memory: memory.holder(),
        };
        RowSink { buffer, max_rows }
    }
}

#[async_trait]
impl ResultSink for RowSink {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.buffer.types = columns.iter().map(|column| column.field_type.clone()).collect();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        let buffer = &mut self.buffer;
        for row in rows {
            if buffer.rows.len() == self.max_rows {
                buffer.is_truncated = true;
                return Err(Error::too_many_rows());
            }
            let values: usize = row.iter().map(Datum::memory_bytes).sum();
            buffer.memory.grow((size_of::<Row>() + values) as u64)?;
            buffer.rows.push_back(row.clone());
        }
        Ok(())
    }

    async fn finish(&mut self, _info: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Err(Error::local_infile_disabled())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Err(Error::local_infile_disabled())
    }
}
