//! Interoperability tests that run third-party TiKV clients against `ilmenite store`. The crate has no
//! library code; see `tests/`.
//!
//! The crate is outside the workspace, because those clients bring their own TLS and HTTP stacks. The slice
//! `tikv` of the long tier runs it.
