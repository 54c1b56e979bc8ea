//! Tests the copy of accounts.
