//! The network server: the MySQL wire protocol and the HTTP status port.
//!
//! - `listeners` binds the ports and the Unix socket. `server` accepts connections and shuts down.
//!   `admission` enforces connection limits. `disconnect_monitor` detects clients that disconnect during a
//!   statement.
//! - `client` takes a connection from its admission to its end. `handshake`, `authentication` and
//!   `password_key` log it in. `tls` and `certificate` add TLS.
//! - `stream`, `compress` and `packet` turn the byte stream into protocol packets.
//! - `connection` runs the command loop, for the codes in `command`. `reply`, `sink`, `values` and `cursor`
//!   encode the responses, and `idle_timer` enforces `wait_timeout`. `dump` sends the binary log.
//!   `prepared_state` holds parameters and cursors between commands.
//! - `status_listener`, `status`, `health` and `metrics` serve the status port. `peers` and
//!   `shuffle` carry requests between nodes. `worker_server` opens the status port of a worker, and
//!   `store_status` that of a standby or a store.
//! - `webhook` sends schema change events to an external URL.

// A statement's future type is nested more deeply than the compiler's default recursion limit allows.
#![recursion_limit = "256"]

mod admission;
mod authentication;
mod certificate;
mod client;
mod command;
mod compress;
mod connection;
mod cursor;
mod disconnect_monitor;
mod dump;
mod handshake;
mod health;
mod idle_timer;
mod job_json;
mod listeners;
mod metrics;
mod packet;
mod password_key;
mod peers;
mod prepared_state;
mod reply;
mod server;
mod shuffle;
mod sink;
mod status;
mod status_listener;
mod store_status;
mod stream;
mod tls;
mod values;
mod vector_text;
mod webhook;
mod worker_server;

pub use listeners::{ListenConfig, ServerError};
pub use server::{Server, ServerConfig};
pub use store_status::{StatusPortConfig, StatusSource, StoreStatusServer};
pub use worker_server::WorkerServer;
