//! Tests the gRPC messages, clients and servers, and checks that the generated code is current.

mod client_server;
mod generated;
mod golden;
mod pairs;
