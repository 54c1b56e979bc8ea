//! Executes INSERT, REPLACE, UPDATE and DELETE, and writes the rows of LOAD DATA.
//!
//! Every row goes through the same steps, in MySQL's order:
//!
//! 1. The statement reads the row (`input`) and computes its values (`insert_source`, `assignments`).
//! 2. The BEFORE triggers run (`target`), and may change the new row.
//! 3. NOT NULL (`not_null`), a view's CHECK OPTION, generated columns and CHECK constraints are applied.
//! 4. A new row gets its AUTO_INCREMENT value (`auto_increment`).
//! 5. The row is written, and its foreign keys cascade (`cascade`) without firing triggers.
//! 6. The statement (`insert`, `update`, `delete`) handles the outcome: it fails, skips the row, resolves a
//!    duplicate key (`duplicates`), or counts the row and runs the AFTER triggers.
//!
//! If nothing can observe the tables between two rows, rows wait in a `batch` after step 3, so that step 5
//! locks and reads their keys together. Otherwise each batch has one row. `visibility` decides which of the
//! statement's own changes its expressions see. If no row depends on another, steps 1 to 3 and the encoding run for a
//! whole `chunk` of rows, on all cores.

mod assignments;
pub(crate) mod auto_increment;
pub(crate) mod batch;
mod cascade;
mod chunk;
pub(crate) mod column_values;
pub(crate) mod context;
pub(crate) mod delete;
mod duplicates;
mod input;
pub(crate) mod insert;
pub(crate) mod insert_source;
pub(crate) mod not_null;
pub(crate) mod returning;
pub(crate) mod selection;
pub(crate) mod summary;
pub(crate) mod target;
mod unfilled_limit;
pub(crate) mod update;
mod vector_dimensions;
pub(crate) mod visibility;
pub(crate) mod write_context;
