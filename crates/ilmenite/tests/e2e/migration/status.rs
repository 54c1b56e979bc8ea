//! Tests that a stopped stream is shown as stopped.
