//! Tests the store server through its gRPC services.

mod assertions;
mod bank;
mod flush;
mod import;
mod locks;
mod protocol;
mod refusals;
mod regions;
mod support;
