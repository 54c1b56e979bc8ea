//! Binds and plans INSERT, REPLACE, UPDATE, DELETE and LOAD DATA.
//!
//! `plan` defines the resulting plan types. `row` contains the shared code that resolves target columns and
//! binds the values assigned to them.

mod change;
mod insert;
mod load;
pub(crate) mod plan;
mod row;
mod source_columns;
mod through;

pub(crate) use change::{bind_delete, bind_update};
pub(crate) use insert::bind_insert;
pub(crate) use load::bind_load;
pub(crate) use plan::{DeletePlan, InsertPlan, LoadPlan, UpdatePlan};
