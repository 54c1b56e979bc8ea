//! Binds the RETURNING clause of INSERT, REPLACE and DELETE.

use ilmenite_error::{Error, Result};
use ilmenite_parser::sql::SelectItem;
use ilmenite_plan::{Privilege, ResolvedTable, Returning};

use super::assignment::row_block;
use crate::binder::Binder;

pub(super) fn bind_returning(
    binder: &mut Binder<'_>,
    table: &ResolvedTable,
    alias: &str,
    items: &[SelectItem],
) -> Result<Option<Returning>> {
    if items.is_empty() {
        return Ok(None);
    }
    let level = row_block(binder, table, alias)?;
    let (bound, mut read) = (binder.items(level, items, true)?, Vec::new());
    let block = &binder.blocks[level];
    if !block.aggregates.is_empty() {
        return Err(Error::invalid_group_func());
    }
    bound
        .iter()
        .for_each(|item| block.columns_read(0, &item.expr, &mut read));
    if !read.is_empty() {
        binder.env.check_columns(Privilege::Select, table, read)?;
    }
    binder.close_row_block()?;
    let (items, columns): (_, Vec<_>) = bound.into_iter().map(|item| (item.expr, item.column)).unzip();
    Ok(Some(Returning {
        items,
        columns: columns.into(),
    }))
}
