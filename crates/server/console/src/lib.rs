//! The console: pages at the status port's `/`, on which people see schema changes coming, watch them, and hold them.
//!
//! `client` asks the SQL engine as the account that has logged in, and `answer` is what it says. `visitors` knows who is logged
//! in, `doors` and `visit` let nobody else past; `live` has open pages follow what happens. `shell` is what all pages share, `parts` are
//! the pieces that they are made of, `page` says what one is, and `pages` are they themselves.
//! What they ask is in `queries`, what their buttons do in `orders`; `api` has both for programs.
//!
//! No page needs its script, none asks anything of another server, and whatever a database says is text and never markup.

// The future of a statement is nested deeper than the compiler looks by itself.
#![recursion_limit = "256"]

mod answer;
mod api;
mod assets;
mod client;
mod doors;
mod live;
mod orders;
mod page;
mod pages;
mod parts;
mod queries;
mod shell;
mod visit;
mod visitors;

use std::sync::Arc;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::middleware::{from_fn_with_state, map_response};
use ilmenite_base::lanes::Lanes;
use ilmenite_session::NodeServices;
use tokio_util::sync::CancellationToken;

pub use visit::Peer;

use client::Client;
use live::Followers;
use visit::Console;
use visitors::Visitors;

pub struct ConsoleConfig {
    pub engine: Arc<NodeServices>,
    /// Where the statements of the pages run.
    pub statements: Lanes,
    /// By which others reach this server.
    pub hosts: Vec<String>,
    /// Who shows it reads `/metrics` and `/status` without an account.
    pub metrics_token: Option<String>,
    /// Ends pages that follow what happens.
    pub stop: CancellationToken,
}

/// The pages, and `figures` for programs, which are shown to nobody else than the pages are. Requests need a [`Peer`].
pub fn router(config: ConsoleConfig, figures: Router) -> Router {
    let console = Arc::new(Console {
        names: doors::names(config.hosts),
        metrics_token: config.metrics_token,
        client: Client::new(config.engine, config.statements),
        visitors: Visitors::default(),
        followers: Followers::new(),
        stop: config.stop,
    });
    figures
        .merge(api::description())
        .layer(from_fn_with_state(console.clone(), doors::readers))
        .merge(pages::pages().merge(api::routes()).with_state(console.clone()))
        .layer(DefaultBodyLimit::max(doors::BODY_BYTES_MAX))
        .layer(map_response(doors::guarded))
        .layer(from_fn_with_state(console, doors::by_own_name))
}
