//! Allocates the numbers of a [`RowNumbering`](crate::RowNumbering). They have their own counter, because the
//! table's AUTO_INCREMENT counter may still serve another column. Nodes cache none of them.

use crate::auto_id::Counter;
use crate::error::Result;
use crate::meta::{Meta, parse_decimal, row_number_key};
use crate::{Catalog, SchemaId, TableId};

impl Catalog {
    /// Allocates `n` consecutive row numbers and returns the first.
    pub async fn alloc_row_numbers(&self, table: TableId, n: u64) -> Result<u64> {
        self.auto_id(table, Counter::RowNumber).alloc(n, 1, 1).await
    }

    /// Ensures that the row numbers that are allocated from now on are greater than `used`.
    pub async fn raise_row_numbers(&self, table: TableId, used: u64) -> Result<()> {
        self.auto_id(table, Counter::RowNumber).rebase(used).await
    }
}

impl Meta<'_> {
    /// Returns the last row number that is in use or reserved.
    pub async fn row_number(&self, schema: SchemaId, table: TableId) -> Result<u64> {
        Ok(parse_decimal(self.txn.get(&row_number_key(schema, table)).await?)? as u64)
    }

    /// Sets the last row number that is in use.
    pub fn set_row_number(&mut self, schema: SchemaId, table: TableId, last: u64) -> Result<()> {
        self.put_counter(row_number_key(schema, table), last)
    }
}
