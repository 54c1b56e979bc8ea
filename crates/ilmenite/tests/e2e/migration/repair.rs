//! Tests that tables are copied again, on request and automatically.
