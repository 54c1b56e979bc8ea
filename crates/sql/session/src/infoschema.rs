//! Implements virtual tables: `information_schema`, `performance_schema` and the system tables in `mysql`.
//! Queries read them like ordinary tables.
//!
//! `define` builds a table from a list of column names and types. The other modules define the tables,
//! grouped by topic.

mod cluster;
mod columns;
mod constraints;
mod ddl;
mod define;
mod empty;
mod hot_ranges;
mod keys;
mod keywords;
mod mysql;
mod objects;
mod partitions;
mod privileges;
mod registry;
mod server;
mod statements;
mod tables;
#[cfg(test)]
mod tests;
mod transactions;
mod types;
mod variables;
mod views;

pub(crate) use columns::default_text;
pub(crate) use define::column_type;
pub(crate) use keys::{Key, checks, foreign_keys, keys};
pub(crate) use keywords::is_keyword;
pub(crate) use objects::{TableLike, find_table, stored_tables, table_entries};
pub(crate) use partitions::listed_values;
pub(crate) use privileges::PRIVILEGES;
pub(crate) use registry::resolve;
#[cfg(test)]
pub(crate) use registry::tables as all_tables;
pub(crate) use tables::auto_increment;
pub(crate) use types::{type_name, type_text};
