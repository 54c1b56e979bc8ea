//! The network server: the MySQL wire protocol and the HTTP status port.
//!
//! - `server` binds the ports, accepts connections and shuts down. `admission` enforces connection limits.
//!   `disconnect_monitor` detects clients that disconnect during a statement.
//! - `handshake` and `password_key` authenticate a client. `tls` and `certificate` add TLS.
//! - `stream`, `compress` and `packet` turn the byte stream into protocol packets.
//! - `connection` runs the command loop. `reply`, `sink`, `values` and `cursor` encode the responses, and
//!   `idle_timer` enforces `wait_timeout`.
//! - `status_listener` and `status` serve the status port. `peers` and `shuffle` carry requests between
//!   nodes.
//! - `webhook` sends schema change events to an external URL.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]

mod admission;
mod certificate;
mod compress;
mod connection;
mod cursor;
mod disconnect_monitor;
mod handshake;
mod idle_timer;
mod packet;
mod password_key;
mod peers;
mod reply;
mod server;
mod shuffle;
mod sink;
mod status;
mod status_listener;
mod stream;
mod tls;
mod values;
mod webhook;

pub use server::{Server, ServerConfig, ServerError};
