//! Tests that values and definitions arrive unchanged.
