//! Binds and plans INSERT, REPLACE, UPDATE, DELETE and LOAD DATA.
//!
//! `assignment` contains the shared code that resolves target columns and binds the values assigned to them.

mod assignment;
mod check_option;
mod insert;
mod load;
mod row_order;
mod source_columns;
mod updatable_view;
mod update_delete;

pub(crate) use insert::bind_insert;
pub(crate) use load::bind_load;
pub(crate) use update_delete::{bind_delete, bind_update};
