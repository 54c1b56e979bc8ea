//! Tests that verification finds planted differences.
