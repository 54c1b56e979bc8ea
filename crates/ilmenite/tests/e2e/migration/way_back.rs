//! Tests that the old server can keep following after a cut-over.
