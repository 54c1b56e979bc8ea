//! A result sink that keeps the only row of a standalone expression.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_plan::ResultColumn;

#[derive(Default)]
pub(crate) struct CollectingSink {
    pub columns: Arc<[ResultColumn]>,
    pub rows: Vec<Row>,
}

#[boxed_async]
impl ResultSink for CollectingSink {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.columns = columns.clone();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        self.rows.extend_from_slice(rows);
        Ok(())
    }

    async fn finish(&mut self, _info: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Err(Error::not_supported_yet("LOAD DATA in this context"))
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Ok(Bytes::new())
    }
}
