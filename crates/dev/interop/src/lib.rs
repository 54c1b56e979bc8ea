//! Interoperability tests that run third-party TiKV clients against `ilmenite store`. The crate has no
//! library code; see `tests/`.
//!
//! This is a separate crate because those clients bring their own TLS and HTTP stacks, which developers of
//! the store should not have to build.
