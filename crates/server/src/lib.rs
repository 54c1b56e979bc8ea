//! MySQL's protocol, the status port, and a server's life from binding its ports to its last connection.
//!
//! - `server`: binds, accepts, stops; `admission`: who may come in; `clients`: who has left meanwhile;
//! - `handshake`, `keys`: from a socket to a known client; `tls`, `certificate`: with TLS; `stream`, `compress`, `packet`: bytes to packets;
//! - `connection`: commands in, answers out: `reply`, `sink`, `values`, `cursor`; `idle`: when none has come for too long;
//! - `door`, `status`: the status port; `peers`, `shuffle`: what nodes send each other; `webhook`: others are told of schema changes.

// The future of a statement is nested deeper than the compiler looks by itself.
#![recursion_limit = "256"]

mod admission;
mod certificate;
mod clients;
mod compress;
mod connection;
mod cursor;
mod door;
mod handshake;
mod idle;
mod keys;
mod packet;
mod peers;
mod reply;
mod server;
mod shuffle;
mod sink;
mod status;
mod stream;
mod tls;
mod values;
mod webhook;

pub use server::{Server, ServerConfig, ServerError};
