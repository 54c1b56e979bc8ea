//! Maps URLs to the console's pages.

mod axis;
mod change;
mod charts;
mod heat_map;
mod job;
mod job_controls;
mod jobs;
mod login;
mod migrations;
mod nodes;
mod overview;
mod replication;
mod running;
mod schema_diff;
mod settings;
mod standbys;
mod statements;
mod tables;
mod timeline;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};

use crate::assets;
use crate::request::Console;

/// Returns the page routes. Only the login page and the assets are served without a session.
pub(crate) fn pages() -> Router<Arc<Console>> {
    Router::new()
        .route("/", get(jobs::show))
        .route("/overview", get(overview::show))
        .route("/jobs/{id}", get(job::show).post(job_controls::submit))
        .route("/change", get(change::show).post(change::submit))
        .route("/tables", get(tables::show))
        .route("/statements", get(statements::by_time))
        .route("/statements/slow", get(statements::slow))
        .route("/statements/running", get(running::show))
        .route("/statements/{digest}", get(statements::plans))
        .route("/recommend", post(statements::recommend))
        .route("/kill", post(running::kill))
        .route("/migrations", get(migrations::show))
        .route("/replication", get(replication::show))
        .route("/nodes", get(nodes::show))
        .route("/settings", get(settings::show))
        .route("/login", get(login::show).post(login::log_in))
        .route("/logout", post(login::log_out))
        .route("/assets/{name}", get(assets::show))
}
