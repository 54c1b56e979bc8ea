//! Serves the web console and the `/api/v1` HTTP API on the status port.
//!
//! The console is an ordinary SQL client, so an account sees and does exactly the things that its privileges
//! allow. A page request takes these steps:
//!
//! 1. `access` checks the host name and requires TLS from other machines.
//! 2. `request` finds the login in `sessions`, and checks the CSRF token of a form.
//! 3. A `page::Page` in `pages` chooses statements from `queries` or `actions`.
//! 4. `sql_client` runs the statements and collects each `result_set`.
//! 5. The page renders the results with `widgets`, and `layout` adds the navigation.
//! 6. `live` streams new renderings to the browser while the page is open.
//!
//! `api` runs the same statements and returns JSON. Every page works without JavaScript and loads nothing
//! from other servers. Text from the database is always escaped.

// The type of a statement's future is nested more deeply than the compiler's default limit.
#![recursion_limit = "256"]

mod access;
mod actions;
mod api;
mod assets;
mod layout;
mod live;
mod page;
mod pages;
mod queries;
mod request;
mod result_set;
mod sessions;
mod sql_client;
mod widgets;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn_with_state, map_response};
use ilmenite_base::lanes::Lanes;
use ilmenite_session::NodeServices;
use tokio_util::sync::CancellationToken;

pub use request::Peer;

use live::LiveStreams;
use request::Console;
use sessions::SessionStore;
use sql_client::SqlClient;

pub struct ConsoleConfig {
    pub engine: Arc<NodeServices>,
    /// The async runtimes on which the console's SQL statements run.
    pub statements: Lanes,
    /// The host names and addresses under which clients reach this server.
    pub hosts: Vec<String>,
    /// A bearer token that grants access to `/metrics` and `/status` without an account.
    pub metrics_token: Option<String>,
    /// The shutdown signal, which ends the event streams that update open pages.
    pub stop: CancellationToken,
}

/// Builds the router for the pages, the API and the `monitoring` routes, with their access checks. Every
/// request must have a [`Peer`] extension.
pub fn router(config: ConsoleConfig, monitoring: Router) -> Router {
    let host_names = access::host_names(config.hosts);
    let console = Arc::new(Console {
        metrics_token: config.metrics_token,
        client: SqlClient::new(config.engine, config.statements),
        sessions: SessionStore::default(),
        streams: LiveStreams::new(),
        stop: config.stop,
    });
    monitoring
        .merge(api::description())
        .layer(from_fn_with_state(
            console.clone(),
            access::require_monitoring_access,
        ))
        .merge(pages::pages().merge(api::routes()).with_state(console))
        .layer(DefaultBodyLimit::max(access::BODY_BYTES_MAX))
        .layer(map_response(access::add_security_headers))
        .layer(from_fn_with_state(host_names, access::check_host_and_tls))
}

/// Adds access checks to the `monitoring` routes of a worker, a standby or a store, which have no pages and
/// no API. The other arguments are those of [`ConsoleConfig`]. Every request must have a [`Peer`] extension.
pub fn monitoring_router(hosts: Vec<String>, metrics_token: Option<String>, monitoring: Router) -> Router {
    let (host_names, token) = (access::host_names(hosts), metrics_token.map(Arc::<str>::from));
    monitoring
        .layer(from_fn_with_state(token, access::require_token_unless_local))
        .layer(map_response(access::add_security_headers))
        .layer(from_fn_with_state(host_names, access::check_host_and_tls))
}
