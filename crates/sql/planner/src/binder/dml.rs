//! Binds INSERT, REPLACE, UPDATE, DELETE and LOAD DATA.
//!
//! `assignment` contains the shared code that resolves target columns and binds the values assigned to them.

mod assignment;
mod check_option;
pub(super) mod insert;
pub(crate) mod load;
mod returning;
pub(super) mod row_order;
mod source_columns;
mod updatable_view;
pub(super) mod update_delete;
