//! Tests how the source's password and certificate are handled.
