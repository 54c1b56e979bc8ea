//! The pages, and their addresses.

mod change;
mod charts;
mod heat;
mod job;
mod jobs;
mod login;
mod nodes;
mod running;
mod settings;
mod statements;
mod tables;
mod timeline;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};

use crate::assets;
use crate::visit::Console;

/// The pages. Those who have not logged in see the door, and what it looks like.
pub(crate) fn pages() -> Router<Arc<Console>> {
    Router::new()
        .route("/", get(jobs::show))
        .route("/jobs/{id}", get(job::show).post(job::order))
        .route("/change", get(change::show).post(change::order))
        .route("/tables", get(tables::show))
        .route("/statements", get(statements::by_time))
        .route("/statements/slow", get(statements::slow))
        .route("/statements/running", get(running::show))
        .route("/statements/{digest}", get(statements::plans))
        .route("/recommend", post(statements::recommend))
        .route("/kill", post(running::kill))
        .route("/nodes", get(nodes::show))
        .route("/settings", get(settings::show))
        .route("/login", get(login::show).post(login::enter))
        .route("/logout", post(login::leave))
        .route("/assets/{name}", get(assets::show))
}
