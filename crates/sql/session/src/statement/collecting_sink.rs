//! A result sink that keeps the few rows of a standalone expression or an internal query.

use std::sync::Arc;

use bytes::Bytes;
use ilmenite_boxed_async::boxed_async;
use ilmenite_error::{Error, Result};
use ilmenite_executor::{OkInfo, ResultSink, Row};
use ilmenite_plan::ResultColumn;
use ilmenite_types::{Datum, FieldType};

type ValueCheck = Box<dyn Fn(&Datum, &FieldType) -> Result<()> + Send>;

#[derive(Default)]
pub struct CollectingSink {
    pub columns: Arc<[ResultColumn]>,
    pub rows: Vec<Row>,
    /// A test of each value and its type, whose error fails the statement.
    pub check: Option<ValueCheck>,
}

#[boxed_async]
impl ResultSink for CollectingSink {
    async fn columns(&mut self, columns: &Arc<[ResultColumn]>) -> Result<()> {
        self.columns = columns.clone();
        Ok(())
    }

    async fn rows(&mut self, rows: &[Row]) -> Result<()> {
        if let Some(check) = &self.check {
            for (value, column) in rows.iter().flat_map(|row| row.iter().zip(&*self.columns)) {
                check(value, &column.field_type)?;
            }
        }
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
