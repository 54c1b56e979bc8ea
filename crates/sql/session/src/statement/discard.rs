//! A result sink for statements whose rows are not needed.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_error::Result;
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_plan::ResultColumn;

/// A result sink that discards all rows.
pub struct DiscardSink;

#[ilmenite_boxed_async::boxed_async]
impl ResultSink for DiscardSink {
    async fn columns(&mut self, _columns: &Arc<[ResultColumn]>) -> Result<()> {
        Ok(())
    }

    async fn rows(&mut self, _rows: &[Row]) -> Result<()> {
        Ok(())
    }

    async fn finish(&mut self, _info: OkInfo) -> Result<()> {
        Ok(())
    }

    async fn request_file(&mut self, _name: &str) -> Result<()> {
        Ok(())
    }

    async fn read_file(&mut self) -> Result<Bytes> {
        Ok(Bytes::new())
    }
}
