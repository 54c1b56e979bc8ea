//! Tests of the storage format: golden vectors, round trips, key ordering and corrupt input.

mod array;
mod fulltext;
mod index;
mod partition;
mod row;
mod text;
mod values;
